//! Names a device's active alarms, and its mutes.

use rookery_engine::domain::timestamp::Timestamp;

use super::language::{Language, followed_by};
use super::words::{Words, minute, short};

/// The most keys that are named for one rule.
const KEYS_NAMED_MAX: usize = 3;

/// The alarms of one device.
#[derive(Debug, Clone, Default)]
pub struct AlarmFacts {
    /// The rule and key of each active alarm, in that order.
    pub active: Vec<(String, String)>,
    /// The rule and end of each mute. An empty name stands for all rules.
    pub mutes: Vec<(String, Timestamp)>,
}

impl AlarmFacts {
    fn by_rule(&self) -> impl Iterator<Item = &[(String, String)]> {
        self.active.chunk_by(|one, other| one.0 == other.0)
    }

    /// The rules that have an active alarm.
    pub fn names(&self) -> Vec<String> {
        self.by_rule().map(|alarms| alarms[0].0.clone()).collect()
    }

    /// Appends a sentence for the active alarms, and one for each mute.
    pub fn after(&self, words: Words, language: Language) -> Words {
        let heading = match (language, self.active.len()) {
            (_, 0) => None,
            (Language::English, 1) => Some("Active alarm"),
            (Language::English, _) => Some("Active alarms"),
            (Language::Russian, 1) => Some("Активная тревога"),
            (Language::Russian, _) => Some("Активные тревоги"),
        };
        let names = self.by_rule().map(with_keys).collect::<Vec<_>>().join(", ");
        let mutes = self.mutes.iter().map(|(name, end)| {
            let (date, time) = minute(*end);
            match (language, name.as_str()) {
                (Language::English, "") => format!("All alarms are muted until {date} {time} UTC."),
                (Language::English, name) => format!("The alarm {name} is muted until {date} {time} UTC."),
                (Language::Russian, "") => format!("Все тревоги заглушены до {date} {time} UTC."),
                (Language::Russian, name) => format!("Тревога {name} заглушена до {date} {time} UTC."),
            }
        });
        let sentences = heading.map(|heading| format!("{heading}: {names}.")).into_iter().chain(mutes);
        sentences.fold(words, |words, sentence| followed_by(&words, &Words::new(sentence, "")))
    }
}

/// A rule's name, followed by the first keys of its alarms.
fn with_keys(alarms: &[(String, String)]) -> String {
    let keys = alarms.iter().map(|(_, key)| key).filter(|key| !key.is_empty());
    let mut keys: Vec<String> = keys.take(KEYS_NAMED_MAX + 1).map(|key| short(key)).collect();
    if let Some(further) = keys.get_mut(KEYS_NAMED_MAX) {
        "…".clone_into(further);
    }
    let name = &alarms[0].0;
    if keys.is_empty() { name.clone() } else { format!("{name} [{}]", keys.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts(active: &[(&str, &str)], muted: &[&str]) -> AlarmFacts {
        AlarmFacts {
            active: active.iter().map(|(name, key)| ((*name).to_owned(), (*key).to_owned())).collect(),
            mutes: muted
                .iter()
                .map(|name| ((*name).to_owned(), Timestamp::default().plus_seconds(3661)))
                .collect(),
        }
    }

    fn said(facts: &AlarmFacts) -> Words {
        facts.after(Words::new("It is offline.", "Check it."), Language::English)
    }

    #[test]
    fn alarms_follow_the_diagnosis_and_keep_its_advice() {
        assert_eq!(said(&facts(&[], &[])), Words::new("It is offline.", "Check it."));
        assert_eq!(
            said(&facts(&[("door", "")], &[])),
            Words::new("It is offline. Active alarm: door.", "Check it.")
        );
    }

    #[test]
    fn keys_are_grouped_by_rule_and_mutes_have_their_end() {
        let facts = facts(&[("door", ""), ("hot", "1"), ("hot", "2"), ("hot", "3"), ("hot", "4")], &["leak"]);
        assert_eq!(facts.names(), ["door", "hot"]);
        let expected = "It is offline. Active alarms: door, hot [1, 2, 3, …]. The alarm leak is muted until \
                        1970-01-01 01:01 UTC.";
        assert_eq!(said(&facts).sentence, expected);
    }
}
