//! Request IDs, which correlate an API call with its log records.

use smol_str::SmolStr;
use tonic::codegen::http::HeaderMap;

/// The request and response header that carries the ID.
pub const REQUEST_ID: &str = "x-request-id";
/// The header in which Yandex clients send their own ID.
const CLIENT_REQUEST_ID: &str = "x-client-request-id";
/// Maximum length of a caller-supplied ID. Shorter than a token, so a token cannot be logged as an ID.
const REQUEST_ID_BYTES_MAX: usize = 64;

/// The ID of a call, stored in the request's extensions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RequestId {
    /// Only letters, digits and `._:-`, which are safe in any log format.
    pub text: SmolStr,
    /// Whether the caller supplied the ID.
    pub is_given: bool,
}

impl RequestId {
    /// Returns the caller's ID if it is valid, and otherwise generates one.
    pub fn of(headers: &HeaderMap) -> Self {
        let is_plain = |text: &&str| {
            (1..=REQUEST_ID_BYTES_MAX).contains(&text.len())
                && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._:-".contains(&byte))
        };
        let given = |name| headers.get(name)?.to_str().ok().filter(is_plain);
        match given(REQUEST_ID).or_else(|| given(CLIENT_REQUEST_ID)) {
            Some(text) => Self { text: text.into(), is_given: true },
            None => Self { text: format!("{:016x}", rand::random::<u64>()).into(), is_given: false },
        }
    }
}
