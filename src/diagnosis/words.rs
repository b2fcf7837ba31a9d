//! What people are told of a finding, in their language.

use super::{Finding, english, russian};
use rookery_engine::domain::connection_event::Refusal;
use rookery_engine::domain::timestamp::Timestamp;

/// Longest subject in a sentence, in characters; the evidence has all of it.
const SUBJECT_CHARACTERS_MAX: usize = 100;

/// The languages of sentences.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Language {
    /// English, also for all who speak neither.
    #[default]
    English,
    /// Russian.
    Russian,
}

impl Language {
    /// The language that a tag such as `ru` or `ru-RU` asks for.
    pub fn of_tag(tag: &str) -> Self {
        let primary = tag.split(['-', '_']).next().unwrap_or_default();
        if primary.eq_ignore_ascii_case("ru") { Self::Russian } else { Self::English }
    }
}

/// What somebody who looks after a device is told.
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

/// Says a finding.
pub fn say(finding: &Finding, language: Language) -> Words {
    match language {
        Language::English => english::say(finding),
        Language::Russian => russian::say(finding),
    }
}

/// What is wrong with a refused client, as the rest of a sentence about it, and what to do. `None` if the refusal is known
/// by a text only.
pub fn refusal(refusal: Refusal, language: Language) -> Option<(&'static str, &'static str)> {
    match language {
        Language::English => english::refusal(refusal),
        Language::Russian => russian::refusal(refusal),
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
