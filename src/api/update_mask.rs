//! Parses update masks. An update changes the masked fields, or all fields if there is no mask. Unknown paths are
//! rejected (U-P5).
//!
//! As in AIP-161, a path names a field or one of its entries: `labels.site`, `log_options.min_level`. A key with
//! characters other than letters, digits, `_` and `-` is enclosed in backticks, and backticks inside it are doubled. An
//! entry that is in the mask but not in the request is removed.

use std::collections::BTreeSet;

use prost_types::FieldMask;

use super::validate::FieldViolation;

/// The fields to overwrite.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpdateMask {
    /// Pairs of a field and an optional entry key. `None` means all fields.
    paths: Option<BTreeSet<(String, Option<String>)>>,
}

impl UpdateMask {
    /// Parses a mask. `updatable` lists the allowed fields, and `with_entries` the fields that allow subpaths. A
    /// missing or empty mask selects all fields.
    ///
    /// # Errors
    /// A violation that names the first path which is not updatable.
    pub fn parse(
        mask: Option<&FieldMask>,
        updatable: &[&str],
        with_entries: &[&str],
    ) -> Result<Self, FieldViolation> {
        let Some(mask) = mask.filter(|mask| !mask.paths.is_empty()) else { return Ok(Self { paths: None }) };
        let mut paths = BTreeSet::new();
        for path in &mask.paths {
            let is_known = |(field, entry): &(String, Option<String>)| match entry {
                None => updatable.contains(&field.as_str()),
                Some(_) => with_entries.contains(&field.as_str()),
            };
            let Some(known) = split(path).filter(is_known) else {
                let path: String = path.chars().take(64).collect();
                let rule = format!("must list only {} (got {path:?})", updatable.join(", "));
                return Err(FieldViolation::new("update_mask", rule));
            };
            paths.insert(known);
        }
        Ok(Self { paths: Some(paths) })
    }

    /// Whether the mask selects the whole field.
    pub fn covers(&self, field: &str) -> bool {
        self.paths.as_ref().is_none_or(|paths| paths.contains(&(field.to_owned(), None)))
    }

    /// The selected entries of a field. Empty if the whole field is selected.
    pub fn entries(&self, field: &str) -> impl Iterator<Item = &str> {
        let paths = self.paths.iter().flatten().filter(move |(of, _)| of == field);
        let whole = self.covers(field);
        paths.filter_map(move |(_, entry)| entry.as_deref().filter(|_| !whole))
    }
}

/// Splits a path into its field and optional entry key.
fn split(path: &str) -> Option<(String, Option<String>)> {
    let Some((field, entry)) = path.split_once('.') else { return Some((path.to_owned(), None)) };
    let key = match entry.strip_circumfix('`', '`') {
        Some(quoted) => {
            let key = quoted.replace("``", "`");
            // Every backtick inside must be doubled.
            (quoted.len() - key.len() == key.matches('`').count()).then_some(key)?
        }
        None => {
            let is_plain = |char: char| char.is_ascii_alphanumeric() || matches!(char, '_' | '-');
            Some(entry).filter(|entry| entry.chars().all(is_plain))?.to_owned()
        }
    };
    Some((field.to_owned(), Some(key).filter(|key| !key.is_empty())?.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(paths: &[&str]) -> Result<UpdateMask, FieldViolation> {
        let fields = FieldMask { paths: paths.iter().map(|path| (*path).to_owned()).collect() };
        UpdateMask::parse(Some(&fields), &["name", "labels"], &["labels"])
    }

    #[test]
    fn no_mask_and_an_empty_mask_cover_everything() {
        let none = UpdateMask::parse(None, &["name", "labels"], &[]).expect("good mask");
        for mask in [none, parse(&[]).expect("good mask")] {
            assert!(mask.covers("name") && mask.covers("labels"));
        }
    }

    #[test]
    fn a_mask_covers_what_it_lists() {
        let mask = parse(&["labels"]).expect("good mask");
        assert!(mask.covers("labels") && !mask.covers("name"));
    }

    #[test]
    fn an_entry_is_named_by_its_key_whatever_characters_it_has() {
        let mask = parse(&["labels.site", "labels.`a.b/``c`", "labels.x-1"]).expect("good mask");
        assert!(!mask.covers("labels"));
        assert_eq!(mask.entries("labels").collect::<Vec<_>>(), ["a.b/`c", "site", "x-1"]);
        assert_eq!(mask.entries("name").count(), 0);
        let whole = parse(&["labels.site", "labels"]).expect("good mask");
        assert!(whole.covers("labels") && whole.entries("labels").count() == 0);
        for path in ["labels.", "labels.a.b", "labels.``", "labels.`a`b`", "labels.`", "name.first", ".a", ""]
        {
            assert!(parse(&[path]).is_err(), "{path}");
        }
    }

    #[test]
    fn unknown_paths_are_refused_by_name() {
        let violation = parse(&["name", "folder_id"]).expect_err("unknown path");
        assert_eq!(violation.to_string(), r#"update_mask: must list only name, labels (got "folder_id")"#);
    }
}
