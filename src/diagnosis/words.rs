//! The wording of a finding, and helpers that all languages share.

use rookery_engine::domain::timestamp::Timestamp;

/// Longest subject in a sentence, in characters; the evidence has all of it.
const SUBJECT_CHARACTERS_MAX: usize = 100;

/// The text for the person who looks after a device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Words {
    /// What is the matter, in one sentence.
    pub sentence: String,
    /// What to do about it; empty if there is nothing to do.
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

/// The beginning of a text that may be long.
pub(super) fn short(subject: &str) -> String {
    match subject.char_indices().nth(SUBJECT_CHARACTERS_MAX) {
        Some((end, _)) => format!("{}…", &subject[..end]),
        None => subject.to_owned(),
    }
}
