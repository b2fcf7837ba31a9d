//! Why a target has not taken a batch.

use std::error::Error;
use std::fmt::{self, Display};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// Most bytes of a target's answer that are kept.
const ANSWER_BYTES_MAX: usize = 256;

/// What follows from a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Blame {
    /// The content is refused, and always will be.
    Content,
    /// The target is not ready: any other batch would have failed too. When in doubt it is this, which loses nothing.
    Target,
    /// Either.
    Unclear,
}

/// One failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SendFailure {
    pub blame: Blame,
    /// As `output test` names it.
    pub step: &'static str,
    /// In our words, for every viewer.
    pub problem: String,
    /// In the target's, for editors.
    pub answer: String,
    /// How long the target wants to be left alone.
    pub retry_after: Option<Duration>,
    /// The message that has failed, if the target is known to have all before it.
    pub at: Option<usize>,
}

impl SendFailure {
    pub fn new(blame: Blame, step: &'static str, problem: impl Display) -> Self {
        Self { blame, step, problem: problem.to_string(), answer: String::new(), retry_after: None, at: None }
    }

    pub fn not_ready(step: &'static str, problem: impl Display) -> Self {
        Self::new(Blame::Target, step, problem)
    }

    #[must_use]
    pub fn saying(self, answer: impl Display) -> Self {
        Self { answer: answer.to_string(), ..self }
    }

    /// Makes it fit to be shown: some targets repeat the request in their answer.
    #[must_use]
    pub fn without<'a>(self, secrets: impl Iterator<Item = &'a str>) -> Self {
        // A target may also repeat a token without its `Bearer`, or a login as Basic authentication has sent it.
        let parts = secrets.flat_map(|secret| {
            let last_word = secret.rsplit([' ', ':']).next().unwrap_or(secret);
            [STANDARD.encode(secret), secret.to_owned(), last_word.to_owned()]
        });
        let answer =
            parts.filter(|it| !it.is_empty()).fold(self.answer, |text, it| text.replace(&it, "[secret]"));
        let answer = answer.trim();
        Self { answer: answer[..answer.floor_char_boundary(ANSWER_BYTES_MAX)].to_owned(), ..self }
    }
}

impl Display for SendFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.problem)?;
        if self.answer.is_empty() { Ok(()) } else { write!(f, ": {}", self.answer) }
    }
}

/// The innermost cause of an error. Libraries wrap what a person needs in words such as "error communicating".
pub(crate) fn root_cause(mut error: &dyn Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_loses_an_encoded_login() {
        let failure = SendFailure::not_ready("login", "401").saying("Basic aW90OnNlc2FtZQ== is wrong");
        assert_eq!(failure.without(["iot:sesame"].into_iter()).answer, "Basic [secret] is wrong");
    }

    #[test]
    fn an_answer_loses_secrets_before_it_is_cut() {
        let answer = format!("{}token sesame-123 is wrong", "é".repeat(122));
        let failure =
            SendFailure::not_ready("login", "401").saying(answer).without(["Bearer sesame-123"].into_iter());
        assert!(failure.answer.ends_with("token [secre"), "{failure}");
    }
}
