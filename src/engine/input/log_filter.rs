//! Normalizes log filters, accepting the level names of other programs.
//!
//! `tracing` treats an unknown level as a module name, and then logs nothing else, not even errors.

use strsim::damerau_levenshtein;

/// The accepted level names, each with its `tracing` equivalent.
const LEVELS: [(&str, &str); 26] = [
    ("off", "off"),
    ("error", "error"),
    ("warn", "warn"),
    ("info", "info"),
    ("debug", "debug"),
    ("trace", "trace"),
    ("none", "off"),
    ("quiet", "off"),
    ("silent", "off"),
    ("emerg", "error"),
    ("emergency", "error"),
    ("alert", "error"),
    ("crit", "error"),
    ("critical", "error"),
    ("fatal", "error"),
    ("panic", "error"),
    ("severe", "error"),
    ("err", "error"),
    ("errors", "error"),
    ("warning", "warn"),
    ("warnings", "warn"),
    ("notice", "info"),
    ("information", "info"),
    ("verbose", "debug"),
    ("fine", "debug"),
    ("all", "trace"),
];

/// A normalized filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NormalizedFilter {
    /// The filter with `tracing` level names.
    pub filter: String,
    /// The first misspelled level, and the level that it was corrected to.
    pub misspelled: Option<(String, &'static str)>,
}

/// Normalizes the level names in a filter such as `info` or `warning,rookery::api=verbose`.
pub fn understand(filter: &str) -> NormalizedFilter {
    let mut misspelled = None;
    let directives = filter.split(',').map(|directive| {
        let (target, word) = match directive.rsplit_once('=') {
            Some((target, word)) if !word.contains([']', '}', '"']) => (Some(target.trim()), word.trim()),
            Some(_) => return directive.to_owned(),
            None => (None, directive.trim()),
        };
        let lower = word.to_ascii_lowercase();
        let known = LEVELS.iter().find(|(name, _)| *name == lower);
        let near =
            || LEVELS.iter().find(|(name, _)| name.len() > 2 && damerau_levenshtein(name, &lower) == 1);
        let level = match known {
            Some((_, level)) => level,
            None => match near() {
                Some((_, level)) => {
                    misspelled.get_or_insert_with(|| (word.to_owned(), *level));
                    level
                }
                None => return directive.to_owned(),
            },
        };
        target.map_or_else(|| (*level).to_owned(), |target| format!("{target}={level}"))
    });
    let filter = directives.collect::<Vec<_>>().join(",");
    NormalizedFilter { filter, misspelled }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_of_other_programs_are_understood_and_the_rest_stays() {
        for (given, expected) in [
            ("warning", "warn"),
            ("WARNING, rookery::api=verbose", "warn,rookery::api=debug"),
            ("fatal", "error"),
            ("info", "info"),
            // Names of modules.
            ("hyper", "hyper"),
            ("tracing,info", "tracing,info"),
            (
                "info,openraft=error,openraft::replication=off",
                "info,openraft=error,openraft::replication=off",
            ),
            ("rookery[connect{client=\"a,b\"}]=debug", "rookery[connect{client=\"a,b\"}]=debug"),
            ("", ""),
        ] {
            assert_eq!(
                understand(given),
                NormalizedFilter { filter: expected.into(), misspelled: None },
                "{given}"
            );
        }
    }

    #[test]
    fn a_typo_is_noticed() {
        for (given, expected, word, level) in [
            ("inof", "info", "inof", "info"),
            ("rookery=debgu,warn", "rookery=debug,warn", "debgu", "debug"),
            ("wraning", "warn", "wraning", "warn"),
        ] {
            let misspelled = Some((word.to_owned(), level));
            assert_eq!(understand(given), NormalizedFilter { filter: expected.into(), misspelled });
        }
    }
}
