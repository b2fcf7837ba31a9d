//! Undoes merge patches.

use super::{TwinDocument, TwinValue};

fn null() -> TwinValue {
    TwinValue::Scalar("null".into())
}

impl TwinDocument {
    /// The patch that undoes this one: the values that `config` has for its keys, and `null` for the absent keys. A
    /// patch cannot store `null`, so a key with that value is removed.
    #[must_use]
    pub fn inverse(&self, config: &Self) -> Self {
        let previous = self.beside(config).map(|(key, value, known)| match (value, known) {
            (TwinValue::Object(patch), Some(TwinValue::Object(inner))) => {
                (key.clone(), TwinValue::Object(patch.inverse(inner)))
            }
            _ => (key.clone(), known.cloned().unwrap_or_else(null)),
        });
        Self(previous.collect())
    }

    /// Applies the [`inverse`](Self::inverse) of `patch`. An object that the patch has created stays if a later change
    /// has added a key to it.
    pub fn revert(&mut self, patch: &Self, inverse: &Self) {
        let mut inverse = inverse.clone();
        inverse.keep_added_keys(patch, self);
        self.merge(&inverse);
    }

    fn keep_added_keys(&mut self, patch: &Self, config: &Self) {
        for (key, previous) in &mut self.0 {
            let (Some(TwinValue::Object(patch)), Some(TwinValue::Object(config))) =
                (patch.get(key), config.get(key))
            else {
                continue;
            };
            if previous.is_null() {
                let mut added = config.clone();
                added.remove_keys_of(patch);
                if !added.is_empty() {
                    *previous = TwinValue::Object(patch.inverse(&Self::default()));
                }
            }
            if let TwinValue::Object(previous) = previous {
                previous.keep_added_keys(patch, config);
            }
        }
    }

    /// Whether `config` has any value of this merge patch, or lacks any key that the patch removes.
    pub fn is_partly_applied_in(&self, config: &Self) -> bool {
        self.beside(config).any(|(_, wanted, known)| match (wanted, known) {
            (TwinValue::Object(wanted), Some(TwinValue::Object(inner))) => wanted.is_partly_applied_in(inner),
            (_, None) => wanted.is_null(),
            (_, Some(known)) => wanted.means(known),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_map;
    use proptest::prelude::{Strategy, prop_assert, prop_assert_eq, proptest};
    use proptest::sample::select;

    use super::*;

    fn document(text: &str) -> TwinDocument {
        TwinDocument::parse(text.as_bytes()).unwrap()
    }

    fn object_of(value: impl Strategy<Value = String>) -> impl Strategy<Value = String> {
        btree_map("[abc]", value, 0..4).prop_map(|entries| {
            let entries: Vec<_> = entries.iter().map(|(key, value)| format!("{key:?}:{value}")).collect();
            format!("{{{}}}", entries.join(","))
        })
    }

    /// Has few distinct keys, so that a patch and a config overlap at every depth.
    fn documents(scalars: &'static [&'static str]) -> impl Strategy<Value = TwinDocument> {
        let value = select(scalars).prop_map(str::to_owned).prop_recursive(3, 20, 3, object_of);
        object_of(value).prop_map(|text| document(&text))
    }

    proptest! {
        #[test]
        fn a_patch_and_its_inverse_restore_any_config_without_null(
            before in documents(&["1", "1.10", "\"x\"", "[]", "[{\"a\":1}]"]),
            patch in documents(&["null", "1", "2", "[null]"]),
        ) {
            let (mut config, inverse) = (before.clone(), patch.inverse(&before));
            config.merge(&patch);
            prop_assert!(patch.is_applied_in(&config));
            config.revert(&patch, &document(&inverse.to_string()));
            prop_assert_eq!(config, before);
        }
    }

    #[test]
    fn reverting_keeps_the_keys_that_were_added_later() {
        let patch = document(r#"{"ota":{"image":{"url":"u"},"version":2}}"#);
        let inverse = patch.inverse(&document("{}"));
        assert_eq!(inverse.to_string(), r#"{"ota":null}"#);
        for (later, after) in [
            (r#"{"site":1}"#, r#"{"site":1}"#),
            (r#"{"ota":{"hour":3}}"#, r#"{"ota":{"hour":3}}"#),
            (r#"{"ota":{"image":{"proxy":"p"}}}"#, r#"{"ota":{"image":{"proxy":"p"}}}"#),
        ] {
            let mut config = patch.clone();
            config.merge(&document(later));
            config.revert(&patch, &inverse);
            assert_eq!(config.to_string(), after);
        }
    }

    #[test]
    fn a_patch_is_partly_applied_while_one_of_its_values_remains() {
        let patch = document(r#"{"a":{"b":1,"c":2},"d":null}"#);
        for (config, remains) in [
            (r#"{"a":{"b":9,"c":2.0},"d":1}"#, true),
            (r#"{"a":9}"#, true),
            (r#"{"a":{"b":9},"d":1}"#, false),
        ] {
            assert_eq!(patch.is_partly_applied_in(&document(config)), remains, "{config}");
        }
    }
}
