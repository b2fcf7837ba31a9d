//! Delivery failures: their classification, and the redaction of secrets from a target's response.

use std::collections::HashSet;
use std::error::Error;
use std::fmt::{self, Display};
use std::io;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// Maximum bytes of a target's response to keep.
const ANSWER_BYTES_MAX: usize = 256;
/// Maximum bytes of a response to search for secrets. The rest is dropped.
const SEARCHED_BYTES_MAX: usize = 16 * 1024;
/// A word that shares this many consecutive bytes with a secret is hidden.
const SECRET_RUN_BYTES: usize = 6;
const HIDDEN: &str = "[secret]";

/// The cause of a failure, which decides between a retry and a dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Blame {
    /// The target permanently rejects the content.
    Content,
    /// The target is unavailable, so any batch would have failed. This is the safe default, because it loses nothing.
    Target,
    /// The cause may be either the content or the target.
    Unclear,
}

/// A failed attempt to send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SendFailure {
    pub blame: Blame,
    /// The failed step, as shown by `output test`.
    pub step: &'static str,
    /// Rookery's description, visible to all viewers.
    pub problem: String,
    /// The target's response, visible to editors, and to readers in dead letters.
    pub answer: String,
    /// The delay that the target requested before the next attempt.
    pub retry_after: Option<Duration>,
    /// Whether the request took too long, so that a smaller one may succeed.
    pub is_timeout: bool,
    /// Whether the target ran out of a resource that a smaller request needs less of.
    pub exceeds_limit: bool,
}

impl SendFailure {
    pub fn new(blame: Blame, step: &'static str, problem: impl Display) -> Self {
        Self {
            blame,
            step,
            problem: problem.to_string(),
            answer: String::new(),
            retry_after: None,
            is_timeout: false,
            exceeds_limit: false,
        }
    }

    pub fn not_ready(step: &'static str, problem: impl Display) -> Self {
        Self::new(Blame::Target, step, problem)
    }

    pub fn timeout(limit: Duration) -> Self {
        Self {
            is_timeout: true,
            ..Self::not_ready("send", format_args!("the target does not answer within {limit:?}"))
        }
    }

    #[must_use]
    pub fn saying(self, answer: impl Display) -> Self {
        Self { answer: answer.to_string(), ..self }
    }

    /// Redacts secrets from the response: some targets echo the request, possibly escaped or truncated.
    #[must_use]
    pub fn hiding<'a>(self, secrets: impl Iterator<Item = &'a str>) -> Self {
        let mut text = self.answer[..self.answer.floor_char_boundary(SEARCHED_BYTES_MAX)].to_owned();
        let mut forms = Vec::new();
        for secret in secrets.filter(|_| !self.answer.is_empty()) {
            // A target may also echo a token without `Bearer`, or Basic credentials in Base64.
            let last_word = secret.rsplit([' ', ':']).next().unwrap_or(secret);
            for form in
                [&STANDARD.encode(secret), secret, last_word].into_iter().filter(|form| !form.is_empty())
            {
                text = text.replace(form, HIDDEN);
                text.truncate(text.floor_char_boundary(SEARCHED_BYTES_MAX));
                forms.push(form.to_ascii_lowercase());
            }
        }
        let runs: HashSet<_> =
            forms.iter().flat_map(|form| form.as_bytes().windows(SECRET_RUN_BYTES)).collect();
        let is_separator = |character: char| character.is_whitespace() || "\"'<>".contains(character);
        let mut answer = String::new();
        for piece in text.split_inclusive(is_separator) {
            let word = piece.trim_end_matches(is_separator);
            let is_secret =
                word.to_ascii_lowercase().as_bytes().windows(SECRET_RUN_BYTES).any(|run| runs.contains(run));
            answer.push_str(if is_secret { HIDDEN } else { word });
            answer.push_str(&piece[word.len()..]);
        }
        Self { answer, ..self }
    }

    /// Redacts and truncates the failure, for display and storage.
    #[must_use]
    pub fn without<'a>(self, secrets: impl Iterator<Item = &'a str>) -> Self {
        let failure = self.hiding(secrets);
        let answer = failure.answer.trim();
        Self { answer: answer[..answer.floor_char_boundary(ANSWER_BYTES_MAX)].to_owned(), ..failure }
    }
}

impl Display for SendFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.problem)?;
        if self.answer.is_empty() { Ok(()) } else { write!(f, ": {}", self.answer) }
    }
}

/// The innermost cause of an error. Outer errors are often generic, such as "error communicating".
pub fn root_cause(mut error: &dyn Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

/// The TLS error among the causes of an error.
pub fn tls_cause<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    // `source` of an I/O error skips the error that it wraps.
    match error.downcast_ref::<io::Error>() {
        Some(wrapper) => tls_cause(wrapper.get_ref()?),
        None => error.downcast_ref().or_else(|| tls_cause(error.source()?)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_hidden_in_other_spellings() {
        for spelling in [
            r"q8Zt4Lw1\/Xc7Vb2\u002b5Hd=",
            "q8Zt4Lw1%2FXc7Vb2%2B5Hd%3D",
            "Q8ZT4LW1/XC7VB2+5HD=",
            "q8Zt4Lw...",
        ] {
            let failure =
                SendFailure::not_ready("login", "401").saying(format!(r#"{{"bad key":"{spelling}"}}"#));
            assert_eq!(
                failure.without(["q8Zt4Lw1/Xc7Vb2+5Hd="].into_iter()).answer,
                r#"{"bad key":"[secret]"}"#
            );
        }
    }

    #[test]
    fn a_tls_error_is_recognized_by_its_type() {
        assert!(tls_cause(&io::Error::other(rustls::Error::DecryptError)).is_some());
        assert!(tls_cause(&io::Error::other("no route to alerts.example.com")).is_none());
    }

    #[test]
    fn encoded_credentials_are_redacted_from_a_response() {
        let failure = SendFailure::not_ready("login", "401").saying("Basic aW90OnNlc2FtZQ== is wrong");
        assert_eq!(failure.without(["iot:sesame"].into_iter()).answer, "Basic [secret] is wrong");
    }

    #[test]
    fn secrets_are_redacted_before_truncation() {
        let answer = format!("{}token sesame-123 is wrong", "é".repeat(122));
        let failure =
            SendFailure::not_ready("login", "401").saying(answer).without(["Bearer sesame-123"].into_iter());
        assert!(failure.answer.ends_with("token [secre"), "{failure}");
    }
}
