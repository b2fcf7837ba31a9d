//! Warnings about rule entries that are valid, but probably do not mean what their author intended.

use smol_str::SmolStr;

use super::pattern::{
    CLIENT_ID_PLACEHOLDER, exception, is_built_in, overlap, parse_condition, split_condition, widen,
};
use super::rule::Action;
use crate::mqtt::topic::levels;

/// Text in a pattern, with advice for each. The syntax of other brokers is valid, because topics may contain it.
const SUSPICIOUS_TEXT: [(&str, &str); 5] = [
    ("%u", "%u is literal text; use {id} for the username"),
    ("%c", "%c is literal text; use {id}, {name} or {client_id}"),
    ("${", "the $ before a placeholder is literal text; write {name}, not ${name}"),
    ("*", "* is literal text; use + for one topic level or # for all remaining levels"),
    (
        CLIENT_ID_PLACEHOLDER,
        "a client can choose any client ID, including that of another client; prefer {id} or {name}",
    ),
];

const LITERAL_CONDITION: &str =
    "[KEY=VALUE] is literal text here; a label condition replaces the device ID in a built-in topic";

const IDLE_EXCEPTION: &str =
    "the exception overlaps no pattern of its list, and does not affect other lists or rules";

/// The warnings about one entry of a rule's `list` for `action`.
pub fn entry_warnings(entry: &str, list: &[SmolStr], action: Action) -> Vec<&'static str> {
    let suspicious = SUSPICIOUS_TEXT.into_iter().filter(|(text, _)| entry.contains(text));
    let mut warnings: Vec<_> = suspicious.map(|(_, advice)| advice).collect();
    let (pattern, _) = split_condition(exception(entry).unwrap_or(entry));
    if levels(&pattern).any(|level| parse_condition(level).is_some()) {
        warnings.push(LITERAL_CONDITION);
    }
    if exception(entry).is_some() && !removes_anything(&widen(&pattern, None), list, action) {
        warnings.push(IDLE_EXCEPTION);
    }
    warnings
}

fn removes_anything(excepted: &str, list: &[SmolStr], action: Action) -> bool {
    list.iter().filter(|entry| exception(entry).is_none()).any(|pattern| {
        overlap(&widen(&split_condition(pattern).0, None), excepted)
            .is_some_and(|both| !is_built_in(&both) || !action.usable_parts(&both, pattern).is_empty())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_without_the_intended_effect_are_reported() {
        let list = ["$devices/[owner={name}]/#".into(), "dt/{name}/#".into()];
        for (entry, expected) in [
            ("$devices/[owner={name}]/#", &[][..]),
            ("{except}$devices/+/events/audio/#", &[]),
            ("{except}dt/+/secret", &[]),
            ("{except}$devices/+/event/audio/#", &[IDLE_EXCEPTION]),
            ("{except}+/+/events", &[]),
            ("{except}devices/+/events", &[IDLE_EXCEPTION]),
            ("dt/[owner={name}]/#", &[LITERAL_CONDITION]),
            ("dt/{client_id}", &[SUSPICIOUS_TEXT[4].1]),
        ] {
            assert_eq!(entry_warnings(entry, &list, Action::Subscribe), expected, "{entry}");
        }
    }
}
