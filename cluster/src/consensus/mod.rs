//! Leader election, and replication of the log from the leader to its followers.
//!
//! openraft implements the protocol. This module supplies its [`config`], its RPC client ([`raft_client`],
//! [`append_sender`], [`append_calls`], [`purge`]) and incoming snapshots ([`snapshot_intake`]). It adds leader failure
//! detection ([`leader_contact`]), protection against rolled-back data directories ([`history`], [`vote_recovery`]),
//! pre-votes ([`ballot`]) and the timing of campaigns ([`election`]). [`assumptions`] lists the undocumented behaviour
//! of openraft that the catalog and the partitions rely on.

mod append_calls;
mod append_sender;
#[cfg(test)]
mod append_sender_tests;
pub(crate) mod assumptions;
pub(crate) mod ballot;
pub(crate) mod config;
pub(crate) mod election;
pub(crate) mod history;
pub(crate) mod leader_contact;
pub(crate) mod purge;
pub(crate) mod raft_client;
pub(crate) mod snapshot_intake;
pub(crate) mod vote_recovery;

use std::sync::{Arc, OnceLock};

use crate::entries::raft::Raft;
use crate::machine::applied::Applied;
use crate::storage::local_member::LocalMember;
use crate::transport::Channels;
use ballot::Voters;
use history::History;
use leader_contact::LeaderContact;
use vote_recovery::VoteRecovery;

/// A node's election state, which outlives its Raft cores. Clones share the state.
#[derive(Clone)]
pub(crate) struct ElectionContext {
    pub(crate) local_member: Arc<OnceLock<LocalMember>>,
    pub(crate) channels: Channels,
    pub(crate) applied: Arc<Applied>,
    /// Whether this process can trust the Raft state that it found on disk.
    pub(crate) history: Arc<History>,
    pub(crate) vote_recovery: Arc<VoteRecovery>,
    /// The last contact with a leader.
    pub(crate) leader_contact: Arc<LeaderContact>,
}

impl ElectionContext {
    /// A client for the voters in this Raft core's membership.
    pub(crate) fn voters(&self, raft: &Raft) -> Voters {
        Voters {
            raft: raft.clone(),
            node_id: self.local_member.get().expect("a Raft core runs only on a cluster member").node_id,
            channels: self.channels.clone(),
            applied: Arc::clone(&self.applied),
            history: Arc::clone(&self.history),
        }
    }
}
