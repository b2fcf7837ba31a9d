//! Repeats the check of [`super::original`] while a node runs, and takes a node's place back from a stopped copy.
//!
//! The check at startup finds nothing if a clone boots before its network is up, or while its original restarts. So the
//! check is repeated until a member has confirmed this process, and again whenever no leader reaches this node, or
//! this node leads without a lease.

use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use rookery_background::Backoff;
use tokio::time::{Instant, sleep};

use super::original::{AddressHolder, PROBE_WAIT};
use super::{MembershipModule, controller};
use crate::consensus::ElectionContext;
use crate::entries::raft::{Raft, RaftMember};
use crate::interface::error::DuplicateNode;
use crate::interface::lease::Lease;

/// The time between two checks of a node that hears no leader.
const ROUND: Duration = Duration::from_secs(2);
/// The time between the checks of a node that has a leader, until a member confirms the process.
const UNCONFIRMED: Backoff = Backoff::new(ROUND, Duration::from_secs(60));
/// How long the other address must stay abandoned, so that a deliberately moved node can restart in peace.
const RECLAIM_AFTER: Duration = Duration::from_secs(10);

impl MembershipModule {
    /// Returns when this process must end, because another process runs as this node.
    pub(crate) async fn watch_duplicates(
        &self,
        raft: &Raft,
        elections: &ElectionContext,
        lease: &Lease,
    ) -> DuplicateNode {
        let (mut backoff, mut next_check) = (UNCONFIRMED, Some(Instant::now()));
        let mut abandoned_since = None;
        loop {
            sleep(ROUND).await;
            let contact = &elections.leader_contact;
            let is_cut_off = !contact.is_recent() && contact.needs_leader(raft);
            // If a clone has taken the leader's address, heartbeats still succeed, but lease requests reach the clone.
            let is_fenced_leader =
                !lease.is_valid() && raft.metrics().borrow_watched().state == ServerState::Leader;
            let is_due =
                is_cut_off || is_fenced_leader || next_check.is_some_and(|due| due <= Instant::now());
            let was_abandoned_since = abandoned_since.take();
            if !is_due || elections.applied.is_removed() {
                continue;
            }
            next_check = Some(Instant::now() + backoff.next_delay());
            let stored = raft.metrics().borrow_watched().membership_config.clone();
            match self.find_holder(&stored, PROBE_WAIT).await {
                AddressHolder::ThisProcess => next_check = None,
                AddressHolder::Duplicate(duplicate) => return duplicate,
                AddressHolder::Abandoned(address) => {
                    let since = was_abandoned_since.unwrap_or_else(Instant::now);
                    if since.elapsed() < RECLAIM_AFTER {
                        abandoned_since = Some(since);
                    } else if let Some(me) = stored.membership().get_node(&self.router.changer().node_id()) {
                        self.reclaim(me, &address, elections).await;
                    }
                }
                AddressHolder::Unknown => {}
            }
        }
    }

    /// Announces this node's address again. The copy has voted and acknowledged entries under this node's ID, so this
    /// data directory is like a rolled-back volume. Only a process that has not followed a leader yet allows for that.
    async fn reclaim(&self, me: &RaftMember, copy_address: &str, elections: &ElectionContext) {
        if elections.history.is_log_verified() {
            tracing::error!(
                copy_address,
                "a copy took this node's place while this process was cut off, and has stopped; restart this node, \
                 for example with `systemctl restart rookery`"
            );
            return;
        }
        match self.router.ask_any_member(controller::announcement(self.router.changer().node_id(), me)).await
        {
            Ok(_) => tracing::warn!(copy_address, "this node has taken its place back from a stopped copy"),
            Err(error) => tracing::warn!(
                %error,
                copy_address,
                "cannot take this node's place back from a stopped copy; retrying. If this persists while the other \
                 members have a quorum, run `rookery node rejoin` on this machine and restart the node"
            ),
        }
    }
}
