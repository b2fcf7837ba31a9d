//! The registry setting `support_commands`: the subtopics of the commands that the role `support` may send.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use smol_str::SmolStr;

use crate::mqtt::topic::{TopicFilterError, levels_match, validate_topic_filter};

const FILTERS_MAX: usize = 64;
const FILTER_BYTES_MAX: usize = 256;

/// Topic filters over the part of a command's topic after `commands/`. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct SupportCommands(Option<Arc<Vec<SmolStr>>>);

/// Why a list is not a valid `support_commands`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SupportCommandsError {
    #[error("must have at most {FILTERS_MAX} filters (got {filters})")]
    TooMany { filters: usize },
    #[error("a filter must have at most {FILTER_BYTES_MAX} bytes (got {bytes})")]
    TooLong { bytes: usize },
    #[error("{filter:?}: {error}")]
    Malformed { filter: SmolStr, error: TopicFilterError },
    #[error("{filter:?}: a filter must be only the part of the topic after `commands/`, such as diag/#")]
    WholeTopic { filter: SmolStr },
}

impl SupportCommands {
    /// Allows nothing.
    pub const NONE: Self = Self(None);

    /// # Errors
    /// The first invalid filter.
    pub fn new(filters: &[impl AsRef<str>]) -> Result<Self, SupportCommandsError> {
        if filters.len() > FILTERS_MAX {
            return Err(SupportCommandsError::TooMany { filters: filters.len() });
        }
        let filters = filters.iter().map(|it| checked(it.as_ref())).collect::<Result<Vec<_>, _>>()?;
        Ok(Self((!filters.is_empty()).then(|| Arc::new(filters))))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub fn filters(&self) -> impl Iterator<Item = &str> {
        self.0.iter().flat_map(|filters| filters.iter()).map(SmolStr::as_str)
    }

    /// The filters, for a message of the API or of storage.
    pub fn to_vec(&self) -> Vec<String> {
        self.filters().map(str::to_owned).collect()
    }

    /// Whether a command with this subtopic is allowed. One without a subtopic never is, even by `#`.
    pub fn allows(&self, subtopic: Option<&str>) -> bool {
        subtopic.is_some_and(|subtopic| self.filters().any(|filter| levels_match(filter, subtopic)))
    }
}

fn checked(filter: &str) -> Result<SmolStr, SupportCommandsError> {
    if filter.len() > FILTER_BYTES_MAX {
        return Err(SupportCommandsError::TooLong { bytes: filter.len() });
    }
    let filter = SmolStr::new(filter);
    match validate_topic_filter(&filter) {
        Err(error) => Err(SupportCommandsError::Malformed { filter, error }),
        Ok(()) if filter.starts_with("$devices/") || filter.starts_with("$me/") => {
            Err(SupportCommandsError::WholeTopic { filter })
        }
        Ok(()) => Ok(filter),
    }
}

/// Parses filters that are separated by commas. An empty text allows nothing.
impl FromStr for SupportCommands {
    type Err = SupportCommandsError;

    fn from_str(text: &str) -> Result<Self, SupportCommandsError> {
        match text.trim() {
            "" => Ok(Self::NONE),
            text => Self::new(&text.split(',').map(str::trim).collect::<Vec<_>>()),
        }
    }
}

/// As a list in a fleet file.
impl fmt::Display for SupportCommands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_needs_a_subtopic_that_matches_a_filter() {
        let allowed: SupportCommands = "defrost, diag/#,door/+/status".parse().unwrap();
        assert_eq!(allowed.to_string(), r#"["defrost", "diag/#", "door/+/status"]"#);
        for subtopic in ["defrost", "diag", "diag/a/b", "door/1/status"] {
            assert!(allowed.allows(Some(subtopic)), "{subtopic}");
        }
        for subtopic in ["defrost/", "defrost/all", "Defrost", "diagnose", "/diag", "door/1/open"] {
            assert!(!allowed.allows(Some(subtopic)), "{subtopic}");
        }
        assert!(!"#".parse::<SupportCommands>().unwrap().allows(None));
        assert!(!SupportCommands::NONE.allows(Some("defrost")));
        assert_eq!(" ".parse(), Ok(SupportCommands::NONE));
    }

    #[test]
    fn invalid_filters_are_rejected() {
        for text in ["a,,b", "a#", "#/a", "$devices/+/commands/a", &"a".repeat(257), &["a"; 65].join(",")] {
            assert!(text.parse::<SupportCommands>().is_err(), "{text}");
        }
    }
}
