//! Records the pauses of the running time, and holds back expiry while this node knows of an unrecorded pause.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::timeout;

use super::catalog::CatalogHandle;
use super::wire::FORMAT_5;
use crate::domain::catalog::Command;
use crate::domain::running_time::PauseChange;

const COMMIT_WAIT: Duration = Duration::from_secs(2);

impl CatalogHandle {
    /// Whether this node may propose ticks, and drop messages because of their age.
    pub fn may_expire(&self) -> bool {
        !self.waits().is_expiry_held.load(Ordering::Acquire)
    }

    /// Sets [`Self::may_expire`].
    pub fn allow_expiry(&self, is_allowed: bool) {
        self.waits().is_expiry_held.store(!is_allowed, Ordering::Release);
    }

    /// Changes the pauses, and returns whether the caller is done; otherwise it should retry. Formats before 5 have no
    /// pauses, so the change is then discarded. `newest_format` is the newest format that this node may write.
    pub async fn change_pauses(&self, change: PauseChange, newest_format: u32) -> bool {
        // Without a leader, the format that this node knows may be outdated.
        if self.catch_up(Some(COMMIT_WAIT)).await.is_err() {
            return false;
        }
        // The first start after an upgrade switches the format within moments.
        if newest_format < FORMAT_5 || self.until_format("pauses", FORMAT_5).await.is_err() {
            return true;
        }
        matches!(
            timeout(COMMIT_WAIT, self.propose_essential(&Command::ChangePauses(change))).await,
            Ok(Ok(()))
        )
    }
}
