//! The id by which a call is found in the logs.

use smol_str::SmolStr;
use tonic::codegen::http::HeaderMap;

/// The header that has it, in requests and answers.
pub const REQUEST_ID: &str = "x-request-id";
/// Where the official clients put an id of their own.
const CLIENT_REQUEST_ID: &str = "x-client-request-id";
/// Longest id that is taken from a caller; a token is longer.
const REQUEST_ID_BYTES_MAX: usize = 64;

/// The id of a call; it is in the request's extensions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RequestId {
    /// Letters, digits and `._:-`, so that it can stand in any log.
    pub text: SmolStr,
    /// Whether the caller chose it.
    pub is_given: bool,
}

impl RequestId {
    /// The caller's id if it is short and plain, otherwise a new one.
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
