//! Any bytes as a token, device authorization or error response: nothing panics, a token cannot add a header, times
//! are bounded, and text is safe to show on a terminal.

#![cfg_attr(not(test), no_main)]

use rookery_engine::domain::plain_text::is_plain;
use rookery_identity::oauth::{DeviceAuthorization, error_text};
use rookery_outputs::parse_token_response;
use serde_json::Value;

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz(input));

pub fn fuzz(input: &[u8]) {
    if let Some((header, lifetime)) = parse_token_response(input) {
        assert!(!header.as_bytes().iter().any(|byte| b"\r\n\0".contains(byte)));
        assert!((1..=86_400).contains(&lifetime.as_secs()));
    }
    let response: Value = serde_json::from_slice(input).unwrap_or_default();
    if let Ok(device) = DeviceAuthorization::parse(&response) {
        assert!(device.user_code.chars().chain(device.verification_url.chars()).all(is_plain));
        assert!([device.interval_s, device.expires_in_s].iter().all(|seconds| (1..=1800).contains(seconds)));
    }
    let shown = error_text(response["error_description"].as_str().unwrap_or_default(), &["SESAME"]);
    assert!(
        shown.chars().all(is_plain) && shown.chars().count() <= 200 && !shown.contains("SESAME"),
        "{shown}"
    );
}
