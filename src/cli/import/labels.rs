//! Converts table columns and attributes from other products to valid labels.

use std::collections::{BTreeMap, BTreeSet};

use rookery_engine::domain::imported_label::{distinct, plain, replacement};

use super::report::{ImportReport, code};
use crate::source::{RIGHTS_LABEL, SOURCE_LABEL};

/// Rewritten label values: maps the key and the original value to the new value.
pub type Changed = BTreeMap<(String, String), String>;

/// Converts text to a valid label key; `None` if it has no ASCII letter.
pub fn key(text: &str) -> Option<String> {
    let key = plain(text);
    let key = key.trim_start_matches(|first: char| !first.is_ascii_lowercase());
    (!key.is_empty()).then(|| key.to_owned())
}

/// Maps each text to a unique label key. Colliding keys get a hash suffix.
pub fn keys<'a>(texts: impl IntoIterator<Item = &'a str>) -> BTreeMap<&'a str, String> {
    let texts: BTreeSet<&str> = texts.into_iter().collect();
    let mut uses = BTreeMap::from([(SOURCE_LABEL.to_owned(), 1), (RIGHTS_LABEL.to_owned(), 1)]);
    for key in texts.iter().filter_map(|text| key(text)) {
        *uses.entry(key).or_default() += 1;
    }
    let own = |text: &str| match key(text) {
        Some(key) if uses[&key] == 1 || (key == text && ![SOURCE_LABEL, RIGHTS_LABEL].contains(&text)) => key,
        key => distinct(&key.unwrap_or_default(), text),
    };
    texts.iter().map(|text| (*text, own(text))).collect()
}

/// Converts text to a valid label value. The mapping is one-to-one and stable across imports, because topic rules
/// select devices by label.
pub fn value(key: &str, text: &str, changed: &mut Changed) -> String {
    let Some(value) = replacement(text) else { return text.to_owned() };
    changed.insert((key.to_owned(), text.to_owned()), value.clone());
    value
}

/// Adds the rewritten values to the report.
pub fn report(changed: &Changed, report: &mut ImportReport) {
    report.missing(
        "Label values that had to change",
        "Rules and expressions that name a label must use the second form. A text search accepts both.",
        changed
            .iter()
            .map(|((key, text), value)| format!("{}: {} is {}", code(key), code(text), code(value)))
            .collect(),
    );
}

#[cfg(test)]
mod tests {
    use rookery_engine::domain::labels::Labels;

    use super::*;

    #[test]
    fn texts_become_labels() {
        assert_eq!(key("Site Name").as_deref(), Some("site-name"));
        assert_eq!((key("7 Ort").as_deref(), key("№ 7")), (Some("ort"), None));
    }

    #[test]
    fn different_texts_stay_different() {
        let (long, longer) = ("a".repeat(70), "a".repeat(71));
        let texts =
            ["riga-nord", "Riga Nord", "riga nord", "Москва", "Казань", "b/1-2", "b-1/2", &long, &longer];
        let mut changed = Changed::new();
        let values: BTreeSet<String> = texts.iter().map(|text| value("site", text, &mut changed)).collect();
        assert_eq!((values.len(), changed.len()), (texts.len(), texts.len() - 1));
        assert!(values.iter().all(|value| Labels::parse([("site", value)]).is_ok()), "{values:?}");
        let keys = keys(texts.into_iter().chain(["Site", SOURCE_LABEL]));
        assert_eq!((keys["riga-nord"].as_str(), keys["Site"].as_str()), ("riga-nord", "site"));
        assert_ne!(keys[SOURCE_LABEL], SOURCE_LABEL);
        assert_eq!(Labels::parse(keys.values().map(|key| (key, "x"))).unwrap().len(), keys.len());
    }
}
