//! Labels out of columns and attributes of other products.

use std::collections::BTreeMap;

use rookery_engine::domain::labels::{LABEL_CHARACTERS_MAX, Labels};

use super::report::{ImportReport, code};

/// Texts that had to change to be values of labels: label, text, value.
pub type Changed = BTreeMap<(String, String), String>;

/// A key in the form that keys have here; `None` if no letter is in it.
pub fn key(text: &str) -> Option<String> {
    let key = plain(text);
    let key = key.trim_start_matches(|first: char| !first.is_ascii_lowercase());
    (!key.is_empty()).then(|| key.to_owned())
}

/// A value in the form that values have here. Equal texts stay equal, which is all that rules ask for.
pub fn value(key: &str, text: &str, changed: &mut Changed) -> String {
    if Labels::parse([(key, text)]).is_ok() {
        return text.to_owned();
    }
    let value = plain(text);
    changed.insert((key.to_owned(), text.to_owned()), value.clone());
    value
}

/// Says which texts had to change.
pub fn report(changed: &Changed, report: &mut ImportReport) {
    report.missing(
        "Values of labels that had to change",
        "Rules that name a label must use the second form.",
        changed
            .iter()
            .map(|((key, text), value)| format!("{}: {} is {}", code(key), code(text), code(value)))
            .collect(),
    );
}

fn plain(text: &str) -> String {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || "-_".contains(character);
    let plain = text
        .trim()
        .chars()
        .map(|character| if is_allowed(character) { character.to_ascii_lowercase() } else { '-' });
    plain.take(LABEL_CHARACTERS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_become_labels() {
        assert_eq!(key("Site Name").as_deref(), Some("site-name"));
        assert_eq!((key("7 Ort").as_deref(), key("№ 7")), (Some("ort"), None));
        let mut changed = Changed::new();
        for (text, expected) in
            [("riga-1", "riga-1"), ("Riga Nord", "riga-nord"), ("", ""), (&"a".repeat(70), &"a".repeat(63))]
        {
            let value = value("site", text, &mut changed);
            assert_eq!(value, expected);
            assert!(Labels::parse([("site", value)]).is_ok());
        }
        assert_eq!(changed.len(), 2);
    }
}
