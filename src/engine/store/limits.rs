//! Writes the configured limits to the catalog when a node starts.

use std::time::Duration;

use rookery_cluster::Lease;
use tokio::sync::watch;

use super::catalog::CatalogHandle;
use super::duty::{Background, until_stored};
use super::error::StoreError;
use super::features::Feature;
use crate::domain::quota::CatalogLimits;

const LOG_TARGET: &str = "rookery::store::limits";

/// How long startup waits for the first attempt, if that can probably be made immediately.
const FIRST_ATTEMPT_WAIT: Duration = Duration::from_secs(5);

/// The background task that writes the limits.
pub(super) struct ConfiguredLimits {
    /// Whether the first attempt has finished. The node serves even if it failed, for example on a full disk.
    pub(super) is_tried: watch::Receiver<bool>,
    _task: Background,
}

impl ConfiguredLimits {
    /// Starts the task, which makes its first attempt as soon as the node serves. With `is_soon`, waits briefly for
    /// that attempt.
    pub(super) async fn put(
        catalog: &CatalogHandle,
        lease: Lease,
        limits: CatalogLimits,
        is_soon: bool,
    ) -> Self {
        let (tried, mut is_tried) = watch::channel(false);
        let catalog = catalog.clone();
        let task = Background(tokio::spawn(async move {
            let attempt = || async {
                let result = ensure(&catalog, &limits).await;
                tried.send_replace(true);
                result
            };
            if let Err(error) = until_stored(lease, "the configured limits of the catalog", attempt).await {
                tracing::warn!(target: LOG_TARGET, %error, "cannot apply the configured catalog limits");
            }
        }));
        if is_soon {
            // After a timeout, the task continues in the background.
            let _ = tokio::time::timeout(FIRST_ATTEMPT_WAIT, is_tried.wait_for(|is_tried| *is_tried)).await;
        }
        Self { is_tried, _task: task }
    }
}

/// Writes the limits, waiting for a newer format if needed. An upgraded cluster briefly writes the previous one.
async fn ensure(catalog: &CatalogHandle, limits: &CatalogLimits) -> Result<(), StoreError> {
    match catalog.ensure_limits(limits.clone()).await {
        Err(StoreError::OldFormat { what, needed, .. }) => {
            catalog.until_supported(Feature::since(needed, what)).await?;
            catalog.ensure_limits(limits.clone()).await
        }
        result => result,
    }
}
