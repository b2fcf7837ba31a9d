//! REST errors: a `google.rpc.Status` in JSON, with the corresponding HTTP status.

use http_body_util::Full;
use prost_reflect::{DynamicMessage, Value};
use serde_json::{Value as Json, json};
use tonic::body::Body;
use tonic::codegen::http::header::{ALLOW, WWW_AUTHENTICATE};
use tonic::codegen::http::{HeaderValue, Method, Response, StatusCode};
use tonic::{Code, Status};

use super::response::json_response;
use crate::api::validate;

/// Maps a gRPC code to an HTTP status, as `google/rpc/code.proto` specifies.
const fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        // `StatusCode` has no constant for 499, "Client Closed Request".
        Code::Cancelled => match StatusCode::from_u16(499) {
            Ok(status) => status,
            Err(_) => StatusCode::BAD_REQUEST,
        },
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Builds the response for a failed call.
pub fn response(status: &Status) -> Response<Body> {
    let mut response =
        json_response(http_status(status.code()), Body::new(Full::from(json(status).to_string())));
    if status.code() == Code::Unauthenticated {
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

/// Builds the response for a known path with an unsupported HTTP method.
pub fn method_not_allowed(verb: &Method, allowed: &[Method]) -> Response<Body> {
    let allowed = allowed.iter().map(Method::as_str).collect::<Vec<_>>().join(", ");
    let status = Status::unimplemented(format!("{verb} is not allowed on this path; allowed: {allowed}"));
    let mut response = response(&status);
    *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
    response.headers_mut().extend(HeaderValue::from_str(&allowed).map(|allowed| (ALLOW, allowed)));
    response
}

/// An error as a `google.rpc.Status`.
pub fn json(status: &Status) -> Json {
    json!({
        "code": i32::from(status.code()),
        "message": status.message(),
        "details": details(status).unwrap_or_else(|| json!([])),
    })
}

/// An error's structured details, such as its field violations.
fn details(status: &Status) -> Option<Json> {
    let descriptor = validate::descriptors().get_message_by_name("google.rpc.Status")?;
    let status = DynamicMessage::decode(descriptor, status.details()).ok()?;
    let Value::List(details) = status.get_field_by_name("details")?.into_owned() else { return None };
    let details = details.iter().filter_map(Value::as_message).map(serde_json::to_value);
    details.collect::<Result<Vec<_>, _>>().ok().map(Json::Array)
}
