//! Parses an issuer's OAuth responses during a login. Text that reaches a terminal is escaped here.

use rookery_engine::domain::plain_text;
use serde_json::Value;

use crate::http::ProviderError;

/// The polling interval if the issuer names none (RFC 8628, section 3.2).
const INTERVAL_DEFAULT_S: u64 = 5;
/// Maximum lifetime of a device flow.
const DEVICE_FLOW_MAX_S: u64 = 30 * 60;
/// How much of an issuer's error text is passed on.
const ERROR_CHARACTERS_MAX: usize = 200;

/// The response of the device authorization endpoint.
pub struct DeviceAuthorization {
    /// Secret.
    pub device_code: String,
    /// The code that the person confirms.
    pub user_code: String,
    /// Where the person confirms the code.
    pub verification_url: String,
    /// The polling interval.
    pub interval_s: u32,
    /// The lifetime of both codes.
    pub expires_in_s: u32,
}

impl DeviceAuthorization {
    /// Fails if a code or the URL is missing.
    pub fn parse(response: &Value) -> Result<Self, ProviderError> {
        let seconds = |name: &str, default| {
            response[name].as_u64().unwrap_or(default).clamp(1, DEVICE_FLOW_MAX_S) as u32
        };
        // Google and Entra ID v1 use `verification_url`, from a draft of RFC 8628.
        let url = text(response, "verification_uri_complete")
            .or_else(|_| text(response, "verification_uri"))
            .or_else(|error| response["verification_url"].as_str().ok_or(error))?;
        Ok(Self {
            device_code: text(response, "device_code")?.to_owned(),
            user_code: plain_text::one_line(text(response, "user_code")?).into_owned(),
            verification_url: plain_text::one_line(url).into_owned(),
            interval_s: seconds("interval", INTERVAL_DEFAULT_S),
            expires_in_s: seconds("expires_in", DEVICE_FLOW_MAX_S),
        })
    }
}

fn text<'a>(response: &'a Value, name: &str) -> Result<&'a str, ProviderError> {
    response[name].as_str().ok_or_else(|| ProviderError::new(format!("its response has no {name}")))
}

/// Shortens an error code or description, and removes `secrets` from it.
pub fn error_text(text: &str, secrets: &[&str]) -> String {
    let secrets = secrets.iter().filter(|secret| !secret.is_empty());
    let text = secrets.fold(text.to_owned(), |text, secret| text.replace(secret, "***"));
    plain_text::one_line(&text).chars().take(ERROR_CHARACTERS_MAX).collect()
}
