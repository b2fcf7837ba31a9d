//! The wording of a finding, and helpers that all languages share.

use rookery_engine::domain::plain_text::abridged;
use rookery_engine::domain::timestamp::Timestamp;

/// Maximum length of a topic or other detail inside a sentence. The accompanying log records show it in full.
const SUBJECT_CHARACTERS_MAX: usize = 100;

/// A finding as user-facing text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Words {
    /// The explanation.
    pub sentence: String,
    /// The suggested action; empty if none is needed.
    pub advice: String,
}

impl Words {
    pub(super) fn new(sentence: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { sentence: sentence.into(), advice: advice.into() }
    }
}

/// A time to the minute, as `(date, time)`: `2026-12-23`, `08:05`.
pub(super) fn minute(at: Timestamp) -> (String, String) {
    let text = at.rfc3339();
    (text[..10].to_owned(), text[11..16].to_owned())
}

/// Truncates a long string, and appends an ellipsis.
pub(super) fn short(subject: &str) -> String {
    abridged(subject, SUBJECT_CHARACTERS_MAX, "…")
}
