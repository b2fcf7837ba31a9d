//! Renders diagnosis findings in the requested language.

use rookery_engine::domain::connection_event::{ConnectionEvent, Refusal};

use super::message::RefusedMessage;
use super::sessions::{PersistentSessionFacts, WaitingCommands, notable};
use super::words::{Words, minute};
use super::{DeviceFacts, Finding, english, rejected_certificate, russian};

/// How long a past event is mentioned.
const DAY_S: u64 = 24 * 60 * 60;

/// The supported languages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Language {
    /// English, also the fallback for other languages.
    #[default]
    English,
    Russian,
}

impl Language {
    /// The language that a tag such as `ru` or `ru-RU` asks for.
    pub fn of_tag(tag: &str) -> Self {
        let primary = tag.split(['-', '_']).next().unwrap_or_default();
        if primary.eq_ignore_ascii_case("ru") { Self::Russian } else { Self::English }
    }
}

/// Renders a finding as an explanation and advice.
pub fn say(finding: &Finding, language: Language) -> Words {
    match language {
        Language::English => english::say(finding),
        Language::Russian => russian::say(finding),
    }
}

/// Renders a finding about the clients of a registry or broker, in English.
pub fn say_of_backend(finding: &Finding, known: &DeviceFacts, message: Option<&RefusedMessage>) -> Words {
    let mut words = english::say_of_backend(finding, known.log_begins_at);
    if let Some(message) = message {
        let more = english::refused_backend_message(message);
        words.sentence = format!("{} {}", words.sentence, more.sentence);
        words.advice = format!("{} {}", more.advice, words.advice).trim_end().to_owned();
    }
    with_limit(words, known, Language::English)
}

/// Gives the ID that a client should use instead of a name.
pub fn name_is_not_id(name: &str, id: &str, language: Language) -> String {
    match language {
        Language::English => format!("{name} is a name; its ID is {id}."),
        Language::Russian => format!("{name} — это имя, а идентификатор — {id}."),
    }
}

/// Adds why the certificate of a device without credentials was rejected. That advice is the more specific one.
pub fn with_rejected_certificate(
    words: Words,
    finding: &Finding,
    known: &DeviceFacts,
    language: Language,
) -> Words {
    let rejected = rejected_certificate(known).filter(|_| *finding == Finding::NoCredential);
    let Some(more) = rejected.map(|it| say(&it, language)) else { return words };
    Words::new(format!("{} {}", words.sentence, more.sentence), more.advice)
}

/// Appends a sentence about a rejected message.
pub fn with_message(words: &Words, message: &RefusedMessage, language: Language) -> Words {
    let more = match language {
        Language::English => english::refused_message(message),
        Language::Russian => russian::refused_message(message),
    };
    let advice = format!("{} {}", more.advice, words.advice);
    Words::new(format!("{} {}", words.sentence, more.sentence), advice.trim_end())
}

/// Appends the queued and dropped message counts of a device's persistent sessions.
pub fn with_sessions(mut words: Words, sessions: &[PersistentSessionFacts], language: Language) -> Words {
    let (named, more) = notable(sessions);
    let named = named.into_iter().map(|session| match language {
        Language::English => english::kept_session(session),
        Language::Russian => russian::kept_session(session),
    });
    let rest = (more > 0).then(|| match language {
        Language::English => english::more_sessions(more),
        Language::Russian => russian::more_sessions(more),
    });
    for Words { sentence, advice } in named.chain(rest) {
        words.sentence = format!("{} {sentence}", words.sentence);
        if !words.advice.contains(&advice) {
            words.advice = format!("{} {advice}", words.advice).trim_start().to_owned();
        }
    }
    words
}

/// Adds the latest persistent session that was deleted to make room for another, if that was within a day.
pub fn with_displaced_session(words: Words, known: &DeviceFacts, language: Language) -> Words {
    let latest = known.happenings.iter().find(|it| it.event == Some(ConnectionEvent::SessionDisplaced));
    let more = match (latest.filter(|it| known.now < it.at.plus_seconds(DAY_S)), language) {
        (None, _) => return words,
        (Some(it), Language::English) => english::displaced_session(&it.subject, it.at),
        (Some(it), Language::Russian) => russian::displaced_session(&it.subject, it.at),
    };
    followed_by(&words, &more)
}

/// Adds the latest limit that a connected client reached, if that was within a day and the advice does not name the
/// setting yet. A client that reconnects after it was disconnected at a limit would otherwise look healthy.
pub fn with_limit(words: Words, known: &DeviceFacts, language: Language) -> Words {
    let latest = known.happenings.iter().find_map(|it| match it.event? {
        ConnectionEvent::Refused(why) if why.is_during_session() => Some((it.at, why, why.limit()?)),
        _ => None,
    });
    let Some((at, why, limit)) = latest else { return words };
    let is_news = known.now < at.plus_seconds(DAY_S) && !words.advice.contains(limit.setting);
    let Some((problem, remedy)) = refusal(why, language).filter(|_| is_news) else { return words };
    let (date, time) = minute(at);
    let sentence = match language {
        Language::English => format!("At {date} {time} UTC, {problem}."),
        Language::Russian => format!("{date} в {time} UTC {problem}."),
    };
    followed_by(&words, &Words::new(sentence, remedy))
}

/// Appends how many commands are queued for a device, and why.
pub fn with_commands(words: Words, commands: Option<&WaitingCommands>, language: Language) -> Words {
    let more = match (commands, language) {
        (None, _) => return words,
        (Some(commands), Language::English) => english::waiting_commands(commands),
        (Some(commands), Language::Russian) => russian::waiting_commands(commands),
    };
    followed_by(&words, &more)
}

pub(super) fn followed_by(words: &Words, more: &Words) -> Words {
    let advice = format!("{} {}", words.advice, more.advice);
    Words::new(format!("{} {}", words.sentence, more.sentence), advice.trim())
}

/// Adds that the reported state of a device cannot be read. `error` is in English, and starts with "must".
pub fn with_unreadable_state(words: &Words, error: &str, language: Language) -> Words {
    let (sentence, advice) = match language {
        Language::English => (
            format!("The reported state cannot be read: it {error}."),
            "Publish the state as one JSON object, with nothing after it.",
        ),
        Language::Russian => (
            format!("Его состояние (state) не удаётся прочитать: {error}."),
            "Публикуйте состояние как один объект JSON, без лишних байтов после него.",
        ),
    };
    Words::new(format!("{} {sentence}", words.sentence), format!("{} {advice}", words.advice).trim())
}

/// The reason for a rejected connection, as a sentence fragment, and the advice. `None` if the rejection has only a
/// free-text reason.
pub fn refusal(refusal: Refusal, language: Language) -> Option<(&'static str, &'static str)> {
    match language {
        Language::English => english::refusal(refusal),
        Language::Russian => russian::refusal(refusal),
    }
}
