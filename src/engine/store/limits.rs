//! Puts the configured limits of the catalog in force when a node starts.

use std::time::Duration;

use rookery_cluster::Lease;

use super::catalog::CatalogHandle;
use super::duty::{Background, until_stored};
use crate::domain::quota::CatalogLimits;

const LOG_TARGET: &str = "rookery::store::limits";

/// How long the start of a node waits for a change that can probably be made at once.
const AT_ONCE: Duration = Duration::from_secs(2);

/// Puts the configured limits in force: at once if that is possible, else by a task in the background.
pub(super) async fn put_limits(
    catalog: &CatalogHandle,
    lease: Lease,
    limits: CatalogLimits,
) -> Option<Background> {
    if lease.is_valid() {
        let at_once = tokio::time::timeout(AT_ONCE, catalog.ensure_limits(limits.clone())).await;
        if matches!(at_once, Ok(Ok(()))) {
            return None;
        }
    }
    let catalog = catalog.clone();
    Some(Background(tokio::spawn(async move {
        let attempt = || catalog.ensure_limits(limits.clone());
        if let Err(error) = until_stored(lease, "the configured limits of the catalog", attempt).await {
            tracing::warn!(target: LOG_TARGET, %error, "the configured limits of the catalog are not in force");
        }
    })))
}
