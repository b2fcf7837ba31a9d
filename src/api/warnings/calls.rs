//! The notice about callers that will fail once the cluster switches to data format 12.

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::observe::calls::CallStatistics;

use super::kind::WarningKind;
use super::set::{Affected, WarningSet};

/// Adds each token that has called a device through this node without an idempotency key, unless it was revoked.
pub fn add_missing_keys(notices: &mut WarningSet<'_>, catalog: &Catalog, calls: &CallStatistics) {
    for (id, at) in calls.tokens_without_key() {
        let Some(token) = catalog.token(&id) else { continue };
        let detail = format!("token {:?} ({id}), last at {}", token.name.as_str(), at.rfc3339());
        notices.add(&WarningKind::CALLS_WITHOUT_KEY, Affected::Cluster, at.seconds(), &detail);
    }
}
