//! A replica's Raft core, log and applied state, and the context that all replicas on a node share.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use futures::FutureExt as _;
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{EntryCommands, FrameItem, ReplicaRecord};
use tokio::task::JoinSet;

use super::adapters::{
    CallingReplica, ReplicaClients, ReplicaEvent, ReplicaMachine, ReplicaRaft, ReplicaSender,
};
use super::disk_room::{self, DiskPressure, DiskShortfall};
use super::environment::{Tree, damaged};
use super::log::{ReplicaLog, SharedLog};
use super::owner::{PartitionLayout, PartitionOwner, ReplicaSet, node_of};
use super::peers::PartitionPeers;
use super::raft;
use super::records::{self, MachineRecords, REPLICA};
use crate::consensus::assumptions;
use crate::consensus::purge::LogPurges;
use crate::entries::convert;
use crate::entries::raft::{LogId, Vote};

/// State that all replicas on a node share, apart from storage.
pub(super) struct HostContext {
    pub(super) owner: Box<dyn PartitionOwner>,
    pub(super) peers: PartitionPeers,
    pub(super) layout: PartitionLayout,
    pub(super) disk_pressure: DiskPressure,
    pub(super) disk_shortfall: DiskShortfall,
    /// The node is about to stop.
    pub(super) is_leaving: bool,
    /// A heartbeat must be sent in this turn, because the interval has passed or leadership has changed.
    pub(super) is_heartbeat_due: bool,
}

impl HostContext {
    /// Whether a replica on another node should not lead, because that node is evicted or has a bad disk.
    pub(super) fn is_unfit(&self, replica: u64) -> bool {
        let node_id = node_of(replica);
        node_id != self.peers.own_id
            && (!self.layout.serving.contains(&node_id) || self.peers.has_unfit_disk(node_id))
    }
}

pub(super) struct ReplicaCore {
    pub(super) partition: u16,
    pub(super) replica: u64,
    pub(super) placed: ReplicaSet,
    pub(super) raft: ReplicaRaft,
    pub(super) log: ReplicaLog,
    pub(super) tree: Arc<dyn Tree>,
    pub(super) events: ReplicaSender,
    /// The applied index, membership and deduplication table.
    pub(super) record: ReplicaRecord,
    /// The last entry whose effect is in the tree, flushed or not.
    pub(super) saved: Option<LogId>,
    /// The damage that this replica has read. Its log is intact, so it still follows and votes, but it does not lead.
    pub(super) damage: Option<String>,
    /// False after the state machine has failed to open, apply or save. Entries are then logged, but not applied.
    pub(super) has_machine: bool,
    purges: LogPurges,
    /// Pending calls to the core. Aborted with the replica, because openraft logs an error for each call that outlives
    /// its core.
    calls: Mutex<JoinSet<()>>,
}

impl ReplicaCore {
    pub(super) fn start(
        replica: u64,
        placed: ReplicaSet,
        record: ReplicaRecord,
        log: &SharedLog,
        tree: &Arc<dyn Tree>,
        events: ReplicaSender,
    ) -> io::Result<ReplicaCore> {
        let saved = record.applied.map(convert::log_id);
        let sender = events.clone();
        let log = log.attach(replica, saved, Arc::new(move || sender.send(ReplicaEvent::Logged)))?;
        let machine = ReplicaMachine::new(events.clone(), log.clone(), &record);
        let purges = LogPurges::default();
        let clients = ReplicaClients { events: events.clone(), purges: purges.clone() };
        // Construction awaits only the log and the state machine, and neither returns `Pending`.
        let raft = ReplicaRaft::new(replica, raft::config(), clients, log.clone(), machine).now_or_never();
        let raft = raft.ok_or(io::ErrorKind::WouldBlock)?.map_err(io::Error::other)?;
        let partition = events.partition;
        let tree = Arc::clone(tree);
        let calls = Mutex::default();
        Ok(ReplicaCore {
            partition,
            replica,
            placed,
            raft,
            log,
            tree,
            events,
            record,
            saved,
            damage: None,
            has_machine: false,
            purges,
            calls,
        })
    }

    pub(super) fn applied(&self) -> Option<LogId> {
        self.record.applied.map(convert::log_id)
    }

    /// Whether a replica of this partition takes no entries for lack of disk space.
    pub(super) fn is_paused(&self, peers: &PartitionPeers, replica: u64) -> bool {
        disk_room::is_paused(&self.placed, peers, replica)
    }

    pub(super) fn records(&self) -> MachineRecords {
        MachineRecords::new(Arc::clone(&self.tree), self.record.prefix)
    }

    /// Loads the state machine from the tree.
    pub(super) fn open_machine(&mut self, owner: &mut dyn PartitionOwner) -> io::Result<()> {
        let opened = owner.open(self.partition, self.records());
        self.has_machine = opened.is_ok();
        opened
    }

    /// Writes all applied changes to the tree. A state machine that fails to save has forgotten what it had changed.
    pub(super) fn save(&mut self, owner: &mut dyn PartitionOwner) -> io::Result<()> {
        debug_assert!(self.saved <= self.applied(), "only applied entries are saved");
        if !self.has_machine {
            return Err(damaged(self.damage.as_deref().unwrap_or("the state of a replica is unreadable")));
        }
        if self.saved != self.applied() || owner.has_deferred_changes(self.partition) {
            let changes = owner.save(self.partition).inspect_err(|_| self.has_machine = false)?;
            let record = records::replica_record(REPLICA, self.replica, Some(&self.record));
            self.records().change(changes, vec![record]);
            self.saved = self.applied();
        }
        Ok(())
    }

    /// The voter sets: normally one, two during joint consensus, none on an empty replica.
    pub(super) fn voters(&self) -> Vec<BTreeSet<u64>> {
        self.raft.metrics().borrow_watched().membership_config.membership().get_joint_config().clone()
    }

    /// The reason why the core has stopped, if it has.
    pub(super) fn failure(&self) -> Option<String> {
        let mut metrics = self.raft.metrics();
        let fatal = metrics.borrow_and_update().running_state.as_ref().err().map(ToString::to_string);
        fatal.or_else(|| metrics.changed().now_or_never()?.err().map(|_| "a Raft core has ended".to_owned()))
    }

    pub(super) fn send(&self, peers: &mut PartitionPeers, to: u64, call: u64, body: Body) {
        let partition = self.partition.into();
        let from = self.replica;
        peers.send(node_of(to), FrameItem { partition, to, from, call, body: Some(body) });
    }

    pub(super) fn answer(&self, peers: &mut PartitionPeers, caller: CallingReplica, body: Body) {
        self.send(peers, caller.replica, caller.call, body);
    }

    /// Spawns a task that calls the core. Tasks start in the order in which they were spawned.
    pub(super) fn spawn<Work>(&self, work: impl FnOnce(ReplicaRaft, ReplicaSender) -> Work)
    where
        Work: Future<Output = ()> + Send + 'static,
    {
        let mut calls = self.calls.lock();
        while calls.try_join_next().is_some() {}
        calls.spawn(work(self.raft.clone(), self.events.clone()));
    }

    /// Proposes an entry as the leader of `vote`. Entries reach the log in the order of the calls.
    pub(super) fn write(&self, vote: Vote, commands: EntryCommands) {
        self.spawn(|raft, events| async move {
            if raft.client_write(commands.into()).await.is_err() {
                events.send(ReplicaEvent::WriteFailed(vote));
            }
        });
    }

    /// Purges the log up to `index`. A follower that lacks these entries gets a snapshot.
    pub(super) fn purge(&self, index: u64) {
        let purges = self.purges.clone();
        self.spawn(|raft, _| async move { purges.request(&raft, index).await });
    }

    /// Starts an election in the next term.
    pub(super) fn campaign(&self) {
        let vote = self.log.vote();
        // openraft remains leader after losing its quorum, and would ignore the election trigger.
        let is_leader = vote.is_committed() && vote.leader_id.node_id == self.replica;
        self.campaign_after(is_leader.then_some(vote.leader_id.term + 1));
    }

    /// Campaigns in the term after `term`, or after the current term.
    pub(super) fn campaign_after(&self, term: Option<u64>) {
        self.spawn(|raft, _| async move {
            if let Some(term) = term
                && !assumptions::step_down_to(&raft, term).await
            {
                return;
            }
            assumptions::campaign(&raft).await;
        });
    }

    /// Abandons the current leader and adopts a later vote, which must not be for this replica.
    pub(super) fn adopt(&self, vote: Vote) {
        debug_assert_ne!(
            vote.leader_id.node_id, self.replica,
            "a leader would remain leader under its own vote"
        );
        self.spawn(|raft, _| async move { _ = assumptions::adopt(&raft, vote).await });
    }
}

impl Drop for ReplicaCore {
    fn drop(&mut self) {
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let raft = self.raft.clone();
            runtime.spawn(async move { drop(raft.shutdown().await) });
        }
    }
}
