//! The Raft core of one replica with its log and what it has applied, and what all parts of a replica work with.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use futures::FutureExt as _;
use parking_lot::Mutex;
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{FrameItem, ReplicaRecord};
use tokio::task::JoinSet;

use super::adapters::{CallingReplica, GroupEvent, GroupMachine, GroupSender};
use super::environment::Tree;
use super::log::{GroupLog, SharedLog};
use super::owner::{PartitionLayout, PartitionOwner, ReplicaSet, node_of};
use super::peers::PartitionPeers;
use super::raft::{self, GroupRaft};
use super::records::{self, MachineRecords, REPLICA};
use crate::consensus::ballot::bare_vote;
use crate::entries::convert;
use crate::entries::raft::{LogId, Vote};

/// What the replicas of a node share, beside their storage.
pub(super) struct Surroundings {
    pub(super) owner: Box<dyn PartitionOwner>,
    pub(super) peers: PartitionPeers,
    pub(super) layout: PartitionLayout,
    /// The node is about to stop.
    pub(super) is_leaving: bool,
    /// The partitions that this node leads have changed since its last heartbeat.
    pub(super) has_news: bool,
}

pub(super) struct GroupCore {
    pub(super) partition: u16,
    pub(super) replica: u64,
    pub(super) placed: ReplicaSet,
    pub(super) raft: GroupRaft,
    pub(super) log: GroupLog,
    pub(super) tree: Arc<dyn Tree>,
    pub(super) events: GroupSender,
    /// What is applied.
    pub(super) record: ReplicaRecord,
    /// The last entry whose effect is in the tree, if perhaps not on disk.
    pub(super) saved: Option<LogId>,
    /// They end with the replica: openraft logs errors for each call that outlives its core.
    calls: Mutex<JoinSet<()>>,
}

impl GroupCore {
    pub(super) fn start(
        (replica, placed): (u64, ReplicaSet),
        record: ReplicaRecord,
        (log, tree): (&SharedLog, &Arc<dyn Tree>),
        events: GroupSender,
    ) -> io::Result<GroupCore> {
        let (saved, sender) = (record.applied.map(convert::log_id), events.clone());
        let log = log.attach(replica, saved, Arc::new(move || sender.send(GroupEvent::Logged)))?;
        let machine = GroupMachine::new(events.clone(), &record);
        // It waits only for the log and the machine, which answer from memory or block.
        let raft =
            GroupRaft::new(replica, raft::config(), events.clone(), log.clone(), machine).now_or_never();
        let raft = raft.ok_or(io::ErrorKind::WouldBlock)?.map_err(io::Error::other)?;
        let (partition, tree) = (events.partition, Arc::clone(tree));
        let calls = Mutex::default();
        Ok(GroupCore { partition, replica, placed, raft, log, tree, events, record, saved, calls })
    }

    pub(super) fn applied(&self) -> Option<LogId> {
        self.record.applied.map(convert::log_id)
    }

    pub(super) fn records(&self) -> MachineRecords {
        MachineRecords::new(Arc::clone(&self.tree), self.record.prefix)
    }

    /// Brings the tree up to what is applied.
    pub(super) fn save(&mut self, owner: &mut dyn PartitionOwner) -> io::Result<()> {
        if self.saved != self.applied() {
            let record = records::replica_record(REPLICA, self.replica, Some(&self.record));
            self.records().change(owner.save(self.partition)?, vec![record]);
            self.saved = self.applied();
        }
        Ok(())
    }

    /// One set of voters; two while they change; none on a replica that has nothing yet.
    pub(super) fn voters(&self) -> Vec<BTreeSet<u64>> {
        self.raft.metrics().borrow().membership_config.membership().get_joint_config().clone()
    }

    /// Why the core has ended, if it has.
    pub(super) fn failure(&self) -> Option<String> {
        let metrics = self.raft.metrics();
        let fatal = metrics.borrow().running_state.as_ref().err().map(ToString::to_string);
        fatal.or_else(|| metrics.has_changed().err().map(|_| "a Raft core has ended".to_owned()))
    }

    pub(super) fn send(&self, peers: &mut PartitionPeers, to: u64, call: u64, body: Body) {
        let (partition, from) = (self.partition.into(), self.replica);
        peers.send(node_of(to), FrameItem { partition, to, from, call, body: Some(body) });
    }

    pub(super) fn answer(&self, peers: &mut PartitionPeers, caller: CallingReplica, body: Body) {
        self.send(peers, caller.replica, caller.call, body);
    }

    /// Runs something that waits for the core. Tasks begin in the order in which they were spawned.
    pub(super) fn spawn<Work>(&self, work: impl FnOnce(GroupRaft, GroupSender) -> Work)
    where
        Work: Future<Output = ()> + Send + 'static,
    {
        let mut calls = self.calls.lock();
        while calls.try_join_next().is_some() {}
        calls.spawn(work(self.raft.clone(), self.events.clone()));
    }

    /// Stands for election in the next term.
    pub(super) fn stand(&self) {
        let vote = self.log.vote();
        if vote.is_committed() && vote.leader_id.node_id == self.replica {
            // The core still takes itself for the leader, after it has lost its quorum, and would not stand.
            self.adopt(Vote::new(vote.leader_id.term + 1, self.replica));
        } else {
            drop(self.raft.trigger().elect().now_or_never());
        }
    }

    /// Gives up the present leader for `vote`, and stands in the term after it if the vote names this replica.
    pub(super) fn adopt(&self, vote: Vote) {
        let stands = vote.leader_id.node_id == self.replica;
        // A core that has led goes on leading under a vote for itself, so that vote goes to replica 0, which is nobody.
        let vote = if stands { Vote::new(vote.leader_id.term, 0) } else { vote };
        self.spawn(|raft, _| async move {
            if raft.append_entries(bare_vote(vote)).await.is_ok_and(|answer| answer.is_conflict()) && stands {
                let _ended = raft.trigger().elect().await;
            }
        });
    }
}

impl Drop for GroupCore {
    fn drop(&mut self) {
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let raft = self.raft.clone();
            runtime.spawn(async move { drop(raft.shutdown().await) });
        }
    }
}
