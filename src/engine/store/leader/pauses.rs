//! Records the pauses of the running time, and holds back expiry while this node knows of an unrecorded pause.
//!
//! Three paths expire something by running time: a tick, a queue's leader, and the CONNECT of an overdue session.

use std::sync::atomic::Ordering;

use crate::domain::catalog::Command;
use crate::domain::running_time::PauseChange;
use crate::store::error::StoreError;
use crate::store::handle::catalog::CatalogHandle;

impl CatalogHandle {
    /// Whether this node may propose ticks, and drop messages because of their age.
    pub fn may_expire(&self) -> bool {
        !self.waits().is_expiry_held.load(Ordering::Acquire)
    }

    /// Sets [`Self::may_expire`].
    pub fn allow_expiry(&self, is_allowed: bool) {
        self.waits().is_expiry_held.store(!is_allowed, Ordering::Release);
    }

    /// Sets whether this node's clock may be past a pause that the log lacks. No session opens meanwhile.
    pub fn set_unrecorded_pause(&self, is_unrecorded: bool) {
        self.waits().has_unrecorded_pause.store(is_unrecorded, Ordering::Release);
    }

    /// Call this after reading the time of a CONNECT. A node that cannot commit the pause could hardly commit the
    /// session either, but the session might get through first.
    pub(in crate::store) fn check_pauses_recorded(&self) -> Result<(), StoreError> {
        if self.waits().has_unrecorded_pause.load(Ordering::Acquire) {
            let reason = "this node has not recorded its downtime or a clock step yet".to_owned();
            return Err(StoreError::Unavailable { reason, may_have_applied: false });
        }
        Ok(())
    }

    /// Changes the pauses, and returns whether the caller is done; otherwise it should retry.
    ///
    /// This waits as long as any other command, so that a disk on which clients can connect is fast enough.
    pub async fn change_pauses(&self, change: PauseChange) -> bool {
        self.propose_essential(&Command::ChangePauses(change)).await.is_ok()
    }
}
