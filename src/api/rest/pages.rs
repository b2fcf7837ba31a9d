//! Serves the console's static files on the API port, with security and caching headers.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http_body_util::Full;
use sha2::{Digest as _, Sha256};
use tonic::body::Body;
use tonic::codegen::http::header::{
    CACHE_CONTROL, CONTENT_LENGTH, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, IF_NONE_MATCH,
    REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use tonic::codegen::http::{HeaderValue, Method, Request, Response, StatusCode};

use crate::console::{self, Asset};

/// Serves a console file; `None` if the request is not for one.
pub fn response(request: &Request<Body>) -> Option<Response<Body>> {
    let is_head = request.method() == Method::HEAD;
    if !is_head && request.method() != Method::GET {
        return None;
    }
    let asset = console::find(request.uri().path())?;
    let tag = format!("\"{}\"", URL_SAFE_NO_PAD.encode(&Sha256::digest(asset.bytes)[..12]));
    let known = request.headers().get_all(IF_NONE_MATCH).iter();
    if known.filter_map(|value| value.to_str().ok()).any(|value| value.contains(&tag)) {
        let mut response = with_headers(Body::empty(), &asset, &tag);
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        return Some(response);
    }
    let body = if is_head { Body::empty() } else { Body::new(Full::new(Bytes::from_static(asset.bytes))) };
    let mut response = with_headers(body, &asset, &tag);
    response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(asset.bytes.len()));
    Some(response)
}

fn with_headers(body: Body, asset: &Asset, tag: &str) -> Response<Body> {
    let mut response = Response::new(body);
    let fixed = [
        (CONTENT_TYPE, asset.content_type),
        // Always revalidate, because file names stay the same across releases.
        (CACHE_CONTROL, "no-cache"),
        (CONTENT_SECURITY_POLICY, console::CONTENT_SECURITY_POLICY),
        (REFERRER_POLICY, "no-referrer"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    let headers = response.headers_mut();
    headers.extend(fixed.map(|(name, value)| (name, HeaderValue::from_static(value))));
    headers.extend(HeaderValue::from_str(tag).map(|tag| (ETAG, tag)));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(method: &str, path: &str, known: &str) -> Option<(u16, String)> {
        let request = Request::builder().method(method).uri(path).header(IF_NONE_MATCH, known);
        let response = response(&request.body(Body::empty()).expect("a request"))?;
        let tag = response.headers()[ETAG].to_str().expect("text").to_owned();
        assert!(response.headers().contains_key(CONTENT_SECURITY_POLICY));
        Some((response.status().as_u16(), tag))
    }

    #[test]
    fn a_matching_etag_returns_not_modified() {
        let (status, tag) = answer("GET", "/", "").expect("the page");
        assert_eq!(status, 200);
        assert_eq!(answer("HEAD", "/", "").expect("the page").0, 200);
        assert_eq!(answer("GET", "/", &format!("\"other\", {tag}")), Some((304, tag.clone())));
        assert_eq!(answer("GET", "/console/app.js", &tag).expect("a file").0, 200);
        assert_eq!(answer("POST", "/", ""), None);
        assert_eq!(answer("GET", "/iot-devices/v1/devices", ""), None);
    }
}
