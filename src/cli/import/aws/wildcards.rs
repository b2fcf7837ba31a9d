//! Names the rule patterns that policy wildcards became, if they match less than the wildcard did.

use std::collections::BTreeSet;

use super::glob::PARTLY;
use crate::import::report::{ImportReport, code};
use crate::import::rights::SourceRights;
use crate::import::rights::topics::DeniedTopics as _;

pub(super) fn report(rights: &[SourceRights], report: &mut ImportReport) {
    let mut narrowed = BTreeSet::new();
    for topics in rights.iter().flat_map(|rights| [&rights.publish, &rights.subscribe]) {
        for lost in topics.lost.iter().filter(|lost| lost.reason == PARTLY) {
            let granted = topics.sure.iter().filter(|filter| lost.filter.covers(filter));
            narrowed.extend(granted.map(|filter| (lost.written.as_str(), filter.template.as_str())));
        }
    }
    report.missing(
        "Wildcards that became narrower rules",
        "These rules are usually enough. Devices need more only if they put several levels, or part of a level, in \
         the place of the wildcard.",
        narrowed.into_iter().map(|(written, pattern)| format!("{} is {}", code(written), code(pattern))).collect(),
    );
}
