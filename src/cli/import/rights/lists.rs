//! Packs patterns into the lists of topic rules. A pattern always moves together with its exceptions.

use std::collections::{BTreeMap, BTreeSet};

use rookery_engine::domain::pattern::{CLIENT_ID_PLACEHOLDER, EXCEPT};
use rookery_engine::domain::rule::{PATTERNS_PER_RULE_MAX, Rule, check_rules};

use super::topics::SourceFilter;
use crate::import::STANDARD_TOPICS;

const BRACES: &str = "braces are reserved for device placeholders in a rule";

const NO_PATTERN: &str = "no rule can have this pattern";

const NO_EXCEPTION: &str = "a part of it is denied, and no rule can have that exception";

const TOO_MANY_EXCEPTIONS: &str = "it has more denied parts than one rule can have exceptions";

/// A pattern with the exceptions that it must never be granted without.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ImportedPattern {
    pub is_subscribe: bool,
    pub pattern: String,
    pub exceptions: BTreeSet<String>,
}

/// The `publish` and `subscribe` entries of one rule.
pub type RuleLists = [Vec<String>; 2];

impl ImportedPattern {
    /// Converts a filter with its exceptions. `is_valid` checks one entry, as [`is_valid_pattern`] does.
    ///
    /// # Errors
    /// The reason for the import report.
    pub fn new(
        is_subscribe: bool,
        (filter, exceptions): (&SourceFilter, &[SourceFilter]),
        mut is_valid: impl FnMut(&str) -> bool,
    ) -> Result<Self, &'static str> {
        let has_braces = |filter: &SourceFilter| filter.text.contains(['{', '}']);
        if has_braces(filter) {
            return Err(BRACES);
        }
        if !is_valid(&filter.template) {
            return Err(NO_PATTERN);
        }
        // No custom pattern matches a topic that starts with `$`, so such topics need no exception.
        let exceptions = exceptions.iter().filter(|it| !it.text.starts_with('$'));
        if exceptions.clone().any(|it| has_braces(it) || !is_valid(&it.template)) {
            return Err(NO_EXCEPTION);
        }
        let exceptions: BTreeSet<String> = exceptions.map(|it| it.template.clone()).collect();
        if exceptions.len() >= PATTERNS_PER_RULE_MAX {
            return Err(TOO_MANY_EXCEPTIONS);
        }
        Ok(Self { is_subscribe, pattern: filter.template.clone(), exceptions })
    }

    /// Whether the pattern has exceptions or depends on the client ID.
    pub fn is_conditional(&self) -> bool {
        !self.exceptions.is_empty() || self.pattern.contains(CLIENT_ID_PLACEHOLDER)
    }
}

/// Whether the registry that an import creates accepts this pattern in a rule.
pub fn is_valid_pattern(pattern: &str) -> bool {
    check_rules(&[Rule { publish: vec![pattern.into()], ..Rule::default() }], STANDARD_TOPICS).is_empty()
}

/// Distributes patterns over rules that have at most `patterns_max` patterns besides their exceptions. Patterns without
/// exceptions come first, in their own rules.
pub fn pack(patterns: &BTreeSet<ImportedPattern>, patterns_max: usize) -> Vec<RuleLists> {
    let mut groups: BTreeMap<&BTreeSet<String>, Vec<&ImportedPattern>> = BTreeMap::new();
    patterns.iter().for_each(|it| groups.entry(&it.exceptions).or_default().push(it));
    let mut rules = Vec::new();
    for (exceptions, group) in groups {
        let (mut lists, mut count, mut entries) = (RuleLists::default(), 0, 0);
        for ImportedPattern { is_subscribe, pattern, .. } in group {
            let side = usize::from(*is_subscribe);
            let needed = |lists: &RuleLists| 1 + if lists[side].is_empty() { exceptions.len() } else { 0 };
            if count == patterns_max || entries + needed(&lists) > PATTERNS_PER_RULE_MAX {
                rules.push(with_exceptions(std::mem::take(&mut lists), exceptions));
                (count, entries) = (0, 0);
            }
            (count, entries) = (count + 1, entries + needed(&lists));
            lists[side].push(pattern.clone());
        }
        rules.push(with_exceptions(lists, exceptions));
    }
    rules
}

fn with_exceptions(mut lists: RuleLists, exceptions: &BTreeSet<String>) -> RuleLists {
    for list in lists.iter_mut().filter(|list| !list.is_empty()) {
        list.extend(exceptions.iter().map(|pattern| format!("{EXCEPT}{pattern}")));
    }
    lists
}
