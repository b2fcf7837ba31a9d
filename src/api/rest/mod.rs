//! REST on the gRPC port. Each request is transcoded to the gRPC method whose `google.api.http` annotation matches, so
//! both protocols share authorization, validation, limits and tracing.
//!
//! Reading order: `routes` matches paths to methods, `request` builds the request message, and `mask` parses update
//! masks. `response` converts responses to JSON, `failure` converts errors, and `documents` handles embedded JSON
//! fields. `openapi` generates the OpenAPI document, with `openapi_names` and `openapi_headers`, and `pages`
//! serves the console.

mod documents;
mod failure;
mod mask;
mod openapi;
mod openapi_headers;
mod openapi_names;
mod pages;
mod request;
mod response;
mod routes;

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use futures::future::BoxFuture;
use futures::stream;
use http_body_util::StreamBody;
use hyper::body::Frame;
use prost::Message as _;
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::header::{
    ACCEPT_ENCODING, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, TE, TRANSFER_ENCODING,
};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::http::{HeaderValue, Method, Request, Response, Uri, Version};
use tower::{Layer, Service};

use self::routes::{ROUTES, RouteMatch};
use super::access::{ANONYMOUS_REQUEST_BYTES_MAX, needs_token};
use super::body::{collect, convert};
use super::error::ApiError;
use super::waiting::WaitRefusal;
use super::{crl, device_csv};

/// An extension of a request that tells an outer layer when the handler has responded, and only the conversion is left.
#[derive(Debug, Clone, Default)]
pub struct ConversionFlag(Arc<AtomicBool>);

impl ConversionFlag {
    pub fn begin(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub fn has_begun(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Puts REST in front of the services of the API.
#[derive(Debug, Clone)]
pub struct RestLayer {
    /// Maximum size of a request body.
    pub request_bytes_max: usize,
    /// Maximum time until the response starts. Shorter than the server's timeout, which would respond in gRPC format.
    pub call_timeout: Duration,
}

impl<S> Layer<S> for RestLayer {
    type Service = Rest<S>;

    fn layer(&self, inner: S) -> Rest<S> {
        Rest { inner, limits: self.clone() }
    }
}

/// Wraps the gRPC services so that they also accept REST.
#[derive(Debug, Clone)]
pub struct Rest<S> {
    inner: S,
    limits: RestLayer,
}

impl<S> Service<Request<Body>> for Rest<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        // Use the service that reported ready; its clone is for the next call.
        let clone = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, clone);
        if is_grpc(&request) {
            return Box::pin(inner.call(request));
        }
        let limits = self.limits.clone();
        Box::pin(async move {
            let answering = timeout(limits.call_timeout, respond(inner, request, limits.request_bytes_max));
            Ok(answering.await.unwrap_or_else(|_| {
                let text = format!("the request timed out after {} s", limits.call_timeout.as_secs());
                failure::response(&Status::deadline_exceeded(text))
            }))
        })
    }
}

/// The gRPC path of the method that a request calls through either protocol. `None` if no REST route matches.
pub fn called_path(request: &Request<Body>) -> Option<&str> {
    if is_grpc(request) {
        return Some(request.uri().path());
    }
    match ROUTES.find(request.method(), request.uri().path()) {
        RouteMatch::Route(route, _) => Some(route.path.path()),
        RouteMatch::OtherMethods(_) | RouteMatch::Nothing => None,
    }
}

/// Whether a request uses gRPC rather than REST.
pub fn is_grpc(request: &Request<Body>) -> bool {
    let content_type = request.headers().get(CONTENT_TYPE);
    content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

async fn respond<S>(mut inner: S, request: Request<Body>, bytes_max: usize) -> Response<Body>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
{
    if request.uri().path() == openapi::PATH {
        return openapi::response();
    }
    if let Some(page) = pages::response(&request) {
        return page;
    }
    let (route, captured) = match ROUTES.find(request.method(), request.uri().path()) {
        RouteMatch::Route(route, captured) => (route, captured),
        RouteMatch::OtherMethods(allowed) => return failure::method_not_allowed(request.method(), &allowed),
        RouteMatch::Nothing => {
            let text = "unknown path; see /rookery/v1/openapi.json for the API";
            return failure::response(&Status::not_found(text));
        }
    };
    let (mut parts, body) = request.into_parts();
    let query = parts.uri.query().unwrap_or_default().to_owned();
    let bytes_max = match route.path.path() {
        device_csv::PARSE_PATH => device_csv::REQUEST_BYTES_MAX,
        path if crl::METHODS.contains(&path) => bytes_max.max(crl::JSON_BYTES_MAX),
        path if needs_token(path) => bytes_max,
        _ => ANONYMOUS_REQUEST_BYTES_MAX,
    };
    // This future runs only when the body is polled, which is after authentication. So the body of a call that fails
    // authentication is never buffered or parsed.
    let message = async move {
        let body = collect(body, bytes_max).await?;
        let message = convert(body.len(), move || request::message(route, captured, &query, &body)).await?;
        Ok::<_, Status>(Frame::data(frame(&message.map_err(ApiError::from)?)))
    };
    parts.uri = uri_of_call(&parts.uri, &route.path);
    let is_multiplexed = parts.version >= Version::HTTP_2;
    (parts.method, parts.version) = (Method::POST, Version::HTTP_2);
    for header in [CONTENT_LENGTH, TRANSFER_ENCODING, ACCEPT_ENCODING] {
        parts.headers.remove(header);
    }
    parts.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    parts.headers.insert(TE, HeaderValue::from_static("trailers"));
    let conversion = parts.extensions.remove::<ConversionFlag>().unwrap_or_default();
    let call = Request::from_parts(parts, Body::new(StreamBody::new(stream::once(message))));
    let Ok(answer) = inner.call(call).await;
    conversion.begin();
    // A caller that may not wait must not keep the connection either.
    let closes = !is_multiplexed && answer.extensions().get().is_some_and(WaitRefusal::is_cause_of);
    let mut response = response::response(route, answer).await;
    if closes {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// Replaces the path but keeps the host, which endpoint discovery returns.
fn uri_of_call(uri: &Uri, path: &PathAndQuery) -> Uri {
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(path.clone());
    Uri::from_parts(parts).expect("replacing the path keeps the URI valid")
}

/// Encodes a message as an uncompressed, length-prefixed gRPC frame.
fn frame(message: &prost_reflect::DynamicMessage) -> Bytes {
    let length = message.encoded_len();
    let mut frame = BytesMut::with_capacity(5 + length);
    frame.put_u8(0);
    frame.put_u32(u32::try_from(length).expect("requests are limited"));
    message.encode(&mut frame).expect("the buffer grows");
    frame.freeze()
}

#[cfg(test)]
mod tests;
