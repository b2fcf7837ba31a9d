//! Adds headers to every gRPC and REST response: the request ID, and whether the node's data is stale.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream;
use http_body_util::StreamBody;
use hyper::body::Frame;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, HeaderValue, Request, Response};
use tonic::{Code, Status};

use super::access::method::Method;
use super::middleware::{Middleware, ResponseFuture};
use super::operators::Operators;
use super::request_id::{REQUEST_ID, RequestId};

/// The header with the time at which the node stopped serving, in RFC 3339. Absent while the node serves.
const STALE_SINCE: &str = "stale-since";

/// The outermost layer of the API.
#[derive(Clone)]
pub struct ResponseHeaders(pub Arc<dyn Operators>);

impl Middleware for ResponseHeaders {
    fn call(
        &self,
        mut request: Request<Body>,
        next: impl FnOnce(Request<Body>) -> ResponseFuture,
    ) -> ResponseFuture {
        let id = RequestId::of(request.headers());
        request.extensions_mut().insert(id.clone());
        let is_unary = Method::of(request.uri().path()).is_unary;
        let (answering, operators) = (next(request), Arc::clone(&self.0));
        Box::pin(async move {
            let mut response = answering.await?;
            let stale_since = operators.stale_since().map(|since| since.rfc3339());
            for (name, value) in [(REQUEST_ID, Some(id.text.as_str())), (STALE_SINCE, stale_since.as_deref())]
            {
                if let Some(value) = value.and_then(|value| HeaderValue::from_str(value).ok()) {
                    response.headers_mut().insert(name, value);
                }
            }
            Ok(if is_unary && id.is_given { with_status_in_trailers(response) } else { response })
        })
    }
}

/// Splits a trailers-only gRPC error into headers and trailers, because Yandex clients that send a request ID look for
/// the server's ID only in the headers. Retryable errors stay trailers-only, because gRPC never retries a call once it
/// has received headers.
fn with_status_in_trailers(mut response: Response<Body>) -> Response<Body> {
    let code = Status::from_header_map(response.headers()).map(|status| status.code());
    if matches!(code, None | Some(Code::Unavailable | Code::ResourceExhausted)) {
        return response;
    }
    let (headers, mut trailers) = (response.headers_mut(), HeaderMap::new());
    for name in [Status::GRPC_STATUS, Status::GRPC_MESSAGE, Status::GRPC_STATUS_DETAILS] {
        if let Some(value) = headers.remove(&name) {
            trailers.insert(name, value);
        }
    }
    if let Some(id) = headers.get(REQUEST_ID) {
        trailers.insert(REQUEST_ID, id.clone());
    }
    let frames = stream::iter([Ok::<_, Status>(Frame::<Bytes>::trailers(trailers))]);
    response.map(|_| Body::new(StreamBody::new(frames)))
}
