//! Converts a gRPC response to JSON: one object, or one object per line for a stream.

use bytes::{Buf as _, Bytes, BytesMut};
use futures::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Frame;
use prost_reflect::{DynamicMessage, MessageDescriptor, SerializeOptions};
use serde_json::json;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::header::{CACHE_CONTROL, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use tonic::codegen::http::{HeaderValue, Response, StatusCode};

use super::convert;
use super::documents;
use super::failure;
use super::routes::RestRoute;

/// The size of the gRPC message prefix: a compression flag and a length.
const HEAD_BYTES: usize = 5;

/// `prost-reflect` adds a non-standard `value` field to an `Any` that holds `Empty`, the result of a deletion. Text
/// replacement removes it safely, because quotes inside JSON strings are escaped and cannot match these patterns.
const EMPTY: &str = r#""@type":"type.googleapis.com/google.protobuf.Empty""#;
const EMPTY_WITH_VALUE: &str = r#""@type":"type.googleapis.com/google.protobuf.Empty","value":{}"#;

/// The JSON encoding of one method's responses.
#[derive(Clone)]
struct JsonStyle {
    descriptor: MessageDescriptor,
    is_published: bool,
}

impl JsonStyle {
    fn of(route: &RestRoute) -> Self {
        Self { descriptor: route.method.output(), is_published: route.is_published() }
    }

    /// Yandex-compatible responses omit default values, and encode 64-bit integers as strings. Rookery's own responses
    /// use numbers and include every field, so that callers need not know the defaults.
    fn json(&self, message: &[u8]) -> Result<String, Status> {
        let unreadable =
            |error: &dyn std::fmt::Display| Status::internal(format!("cannot encode the response: {error}"));
        let message =
            DynamicMessage::decode(self.descriptor.clone(), message).map_err(|it| unreadable(&it))?;
        let options = SerializeOptions::new()
            .skip_default_fields(self.is_published)
            .stringify_64_bit_integers(self.is_published);
        let mut text = Vec::new();
        let written = message.serialize_with_options(&mut serde_json::Serializer::new(&mut text), &options);
        written.map_err(|error| unreadable(&error))?;
        let text = String::from_utf8(text).map_err(|error| unreadable(&error))?;
        if let Some(text) = documents::unquoted(&self.descriptor, &text) {
            return Ok(text);
        }
        Ok(if text.contains(EMPTY_WITH_VALUE) { text.replace(EMPTY_WITH_VALUE, EMPTY) } else { text })
    }
}

/// Builds a JSON response with caching and content sniffing disabled.
pub fn json_response(status: StatusCode, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// Converts the gRPC response of `route` to a REST response.
pub async fn response(route: &RestRoute, answer: Response<Body>) -> Response<Body> {
    if let Some(status) = Status::from_header_map(answer.headers()) {
        return failure::response(&status);
    }
    let form = JsonStyle::of(route);
    if route.method.is_server_streaming() {
        return lines(form, answer.into_body());
    }
    match object(form, answer.into_body()).await {
        Ok(text) => json_response(StatusCode::OK, Body::new(Full::from(text))),
        Err(status) => failure::response(&status),
    }
}

async fn object(form: JsonStyle, body: Body) -> Result<String, Status> {
    let body = body.collect().await?;
    match body.trailers().and_then(Status::from_header_map) {
        Some(status) if status.code() != tonic::Code::Ok => return Err(status),
        _ => {}
    }
    let mut received = BytesMut::from(body.to_bytes());
    let message = next_message(&mut received).ok_or_else(|| Status::internal("the response is empty"))?;
    convert(message.len(), move || form.json(&message)).await?
}

/// Removes the first message from the buffer, if it is complete.
fn next_message(received: &mut BytesMut) -> Option<Bytes> {
    let length = received.get(1..HEAD_BYTES)?.try_into().map(u32::from_be_bytes).ok()?;
    let end = HEAD_BYTES.checked_add(usize::try_from(length).ok()?)?;
    if received.len() < end {
        return None;
    }
    received.advance(HEAD_BYTES);
    Some(received.split_to(end - HEAD_BYTES).freeze())
}

/// Converts a gRPC stream to newline-delimited JSON.
struct Lines {
    form: JsonStyle,
    body: Body,
    received: BytesMut,
    is_over: bool,
}

impl Lines {
    /// Returns all lines that are available, to batch small messages into few writes. If the stream fails, its last
    /// line is the error.
    async fn next(&mut self) -> Option<String> {
        let mut text = String::new();
        while text.is_empty() {
            if self.is_over {
                return None;
            }
            let end = match self.body.frame().await {
                None => Some(None),
                Some(Err(status)) => Some(Some(status)),
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => {
                        self.received.extend_from_slice(&data);
                        None
                    }
                    Err(frame) => Some(frame.trailers_ref().and_then(Status::from_header_map)),
                },
            };
            let mut failed = end.as_ref().and_then(Clone::clone).filter(|it| it.code() != tonic::Code::Ok);
            self.is_over = end.is_some();
            while let Some(message) = next_message(&mut self.received) {
                match self.form.json(&message) {
                    Ok(line) => text.push_str(&line),
                    Err(status) => {
                        (failed, self.is_over) = (Some(status), true);
                        break;
                    }
                }
                text.push('\n');
            }
            if let Some(status) = failed {
                text.push_str(&json!({ "error": failure::json(&status) }).to_string());
                text.push('\n');
            }
        }
        Some(text)
    }
}

fn lines(form: JsonStyle, body: Body) -> Response<Body> {
    let lines = Lines { form, body, received: BytesMut::new(), is_over: false };
    let frames = stream::unfold(lines, async |mut lines| Some((lines.next().await?, lines)));
    let frames = frames.map(|text| Ok::<_, Status>(Frame::data(Bytes::from(text))));
    let mut response = json_response(StatusCode::OK, Body::new(StreamBody::new(frames)));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/x-ndjson"));
    response
}
