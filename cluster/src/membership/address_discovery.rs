//! Finds members whose addresses differ from those in the Raft membership.
//!
//! A member that starts with a new address notifies the leader, and the others learn it from the log. If all addresses
//! change at once, there is no leader to notify. A node without a leader therefore searches for unreachable members at
//! its `join` addresses, and at the other members' addresses in case they were swapped. The certificate presented at an
//! address identifies a node and its cluster. This is only a hint: every connection still verifies the member's
//! certificate, so no other node can impersonate it.
//!
//! The search can also find members that this node's log does not list. They are asked whether this node was removed,
//! because a pre-vote reports that only if the log lists a voter that still runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::dial::Dialer;
use crate::consensus::leader_contact::LeaderContact;
use crate::entries::raft::Raft;
use crate::interface::node_names::{node_labels, node_name};
use crate::machine::applied::Applied;
use crate::pki::PeerIdentity;
use crate::transport::Channels;
use crate::transport::dial::unverified_identity_at;
use crate::transport::removal_probe::reports_removal;

/// Time between two searches.
const ROUND: Duration = Duration::from_secs(1);
/// How often unreachable members are logged.
const REPORT: Duration = Duration::from_secs(15);
/// Maximum number of addresses probed in one search.
const ASKED_MAX: usize = 64;

/// The search task of one Raft core.
pub(crate) struct AddressDiscovery {
    pub(crate) raft: Raft,
    pub(crate) leader_contact: Arc<LeaderContact>,
    pub(crate) applied: Arc<Applied>,
    pub(crate) channels: Channels,
    /// This node's identity.
    pub(crate) identity: PeerIdentity,
    /// The configured `join` addresses.
    pub(crate) join: Vec<String>,
}

impl AddressDiscovery {
    /// Runs as long as the Raft core.
    pub(crate) async fn run(self) {
        let mut rounds = interval(ROUND);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut reported = Instant::now();
        loop {
            rounds.tick().await;
            if !self.leader_contact.needs_leader(&self.raft) || self.applied.is_removed() {
                reported = Instant::now();
                continue;
            }
            let missing = self.search().await;
            let membership = Arc::clone(&self.raft.metrics().borrow_watched().membership_config);
            // A search takes seconds, so a leader may have been elected meanwhile.
            if !self.leader_contact.needs_leader(&self.raft) || has_majority(membership.voter_ids(), &missing)
            {
                reported = Instant::now();
            } else if reported.elapsed() >= REPORT {
                reported = Instant::now();
                tracing::warn!(
                    ?missing,
                    nodes = node_labels(missing.keys()),
                    "there is no leader, and these members are unreachable at their recorded addresses; if they have \
                     new ones, start the nodes with them in --join; if they are permanently lost, see `rookery cluster recover`"
                );
            }
        }
    }

    /// Searches for unreachable members. Returns those that were not found, with their recorded addresses.
    async fn search(&self) -> BTreeMap<u64, String> {
        let known = self.channels.addresses();
        let others = known.iter().filter(|(node_id, _)| **node_id != self.identity.node_id);
        let asked = others.map(async |(node_id, address)| {
            let answers = self.channels.answers(*node_id).await;
            (!answers).then(|| (*node_id, address.clone()))
        });
        let mut missing: BTreeMap<u64, String> = join_all(asked).await.into_iter().flatten().collect();
        let has_own_admission = known.contains_key(&self.identity.node_id);
        if missing.is_empty() && has_own_admission {
            return missing;
        }
        let mut unlisted = BTreeMap::new();
        let places: BTreeSet<&String> = self.join.iter().chain(known.values()).collect();
        for (found, address) in self.who_is_at(places).await {
            if found.cluster_id != self.identity.cluster_id || found.node_id == self.identity.node_id {
                continue;
            }
            if missing.remove(&found.node_id).is_some() {
                tracing::info!(
                    node_id = found.node_id,
                    node_name = node_name(found.node_id),
                    address,
                    "a member was found at a new address"
                );
                self.channels.set_found(found.node_id, address);
            } else if !known.contains_key(&found.node_id) {
                unlisted.insert(found.node_id, address);
            }
        }
        self.ask_if_removed(unlisted).await;
        missing
    }

    /// Fences this node permanently if one of these members reports its removal.
    async fn ask_if_removed(&self, members: BTreeMap<u64, String>) {
        let asked = members.into_iter().map(async |(node_id, address)| {
            let channel = self.channels.channel_at(node_id, &address).ok()?;
            reports_removal(channel, self.identity.node_id).await
        });
        if join_all(asked).await.contains(&Some(true)) {
            self.applied.report_removed();
        }
    }

    /// Identifies the nodes at these addresses. A DNS name may resolve to several nodes.
    async fn who_is_at(&self, places: BTreeSet<&String>) -> Vec<(PeerIdentity, String)> {
        let resolved = join_all(places.into_iter().map(|place| Dialer::resolve(place))).await;
        let addresses: BTreeSet<_> = resolved.into_iter().flatten().flatten().take(ASKED_MAX).collect();
        let asked = addresses.into_iter().map(async |address| {
            let found = unverified_identity_at(address, self.channels.source()).await.ok()?;
            Some((found, address.to_string()))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }
}

/// Whether the reachable voters can elect a leader without the missing members.
fn has_majority(voters: impl Iterator<Item = u64>, missing: &BTreeMap<u64, String>) -> bool {
    let (gone, there): (Vec<u64>, Vec<u64>) = voters.partition(|voter| missing.contains_key(voter));
    gone.is_empty() || there.len() > gone.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test: a node must not advise `cluster recover` when only a minority of voters is offline.
    #[test]
    fn missing_members_are_blamed_only_if_the_others_are_no_majority() {
        let missing = |ids: &[u64]| ids.iter().map(|id| (*id, String::new())).collect();
        assert!(has_majority(1..=3, &missing(&[3])));
        assert!(has_majority(1..=3, &missing(&[3, 4, 5])), "learners do not count");
        assert!(!has_majority(1..=3, &missing(&[2, 3])));
        assert!(!has_majority(1..=2, &missing(&[2])));
        assert!(has_majority(std::iter::empty(), &missing(&[])), "a new member knows nobody yet");
    }
}
