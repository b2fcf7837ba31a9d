//! Names a device's active alarms.

use super::language::{Language, followed_by};
use super::words::Words;

/// Appends the names of the active alarms, if there are any.
pub fn with_alarms(words: Words, names: &[String], language: Language) -> Words {
    let heading = match (language, names.len()) {
        (_, 0) => return words,
        (Language::English, 1) => "Active alarm",
        (Language::English, _) => "Active alarms",
        (Language::Russian, 1) => "Активная тревога",
        (Language::Russian, _) => "Активные тревоги",
    };
    followed_by(&words, &Words::new(format!("{heading}: {}.", names.join(", ")), ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarms_follow_the_diagnosis_and_keep_its_advice() {
        let said = |names: &[&str]| {
            let names: Vec<_> = names.iter().map(ToString::to_string).collect();
            with_alarms(Words::new("It is offline.", "Check it."), &names, Language::English)
        };
        assert_eq!(said(&[]), Words::new("It is offline.", "Check it."));
        assert_eq!(said(&["door"]), Words::new("It is offline. Active alarm: door.", "Check it."));
        assert_eq!(said(&["door", "too-hot"]).sentence, "It is offline. Active alarms: door, too-hot.");
    }
}
