//! Checks the cluster's data format before a change, because an older server silently ignores unknown fields.

use std::time::Duration;

use rookery_engine::store::Feature;
use rookery_engine::store::features::FORMAT_11;
use rookery_proto::rookery::admin::v1::CallerDetails;
use serde_json::json;

use super::Client;
use crate::error::CliError;

/// What every change needs: the previous release's format.
const CHANGES: Feature = Feature::since(FORMAT_11, "changes with this CLI");

/// Together five seconds, which covers several of the leader's format checks.
const FORMAT_POLLS_MAX: usize = 20;
const FORMAT_POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Client {
    /// Fails unless the cluster writes the format of `feature`. Call this before a request with a field that the
    /// previous release would ignore. Waits briefly for a cluster that has just been upgraded, because its leader
    /// switches to the newest format only after checking the members.
    ///
    /// # Errors
    /// [`CliError`], which tells the user to upgrade.
    pub async fn require_feature(&mut self, feature: Feature) -> Result<(), CliError> {
        let mut written = self.caller.as_ref().map_or(0, |caller| caller.data_format);
        for poll in 0..FORMAT_POLLS_MAX {
            if feature.is_in(written) {
                break;
            }
            if poll > 0 {
                tokio::time::sleep(FORMAT_POLL_INTERVAL).await;
            }
            written = self.data_format().await?;
        }
        let Feature { name, format } = feature;
        match feature.is_in(written) {
            true => Ok(()),
            false => Err(CliError::NotDone(format!(
                "{name} need data format {format}: upgrade all nodes to release 0.{format} or later, and remove \
                 cluster.hold_format if it is set"
            ))),
        }
    }

    /// Runs the check of [`Self::checks_format`], once.
    pub(super) async fn check_format(&mut self) -> Result<(), CliError> {
        if self.checks_format {
            Box::pin(self.require_feature(CHANGES)).await?;
            self.checks_format = false;
        }
        Ok(())
    }

    /// The format never decreases, so a stale answer is safe. Some changes work on a node without a quorum.
    async fn data_format(&mut self) -> Result<u32, CliError> {
        let settings = (self.stale, self.warns_if_stale);
        (self.stale, self.warns_if_stale) = (true, false);
        let caller = self.call_access("GetCaller", json!({})).await;
        (self.stale, self.warns_if_stale) = settings;
        caller.map(|it: CallerDetails| it.data_format)
    }
}
