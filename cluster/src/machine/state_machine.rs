//! Applies the log to the application's [`crate::Replica`].
//!
//! [`Machine`] lives as long as the node and survives a storage failure, so reads continue and no replay is needed
//! afterwards. Each Raft core accesses it through a [`StateMachine`] handle, which is invalidated when a new core takes
//! over.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use openraft::EntryPayload;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::entries::command::{CommandBatch, CommandGroup, EvictionReason, SystemChange, SystemCommand};
use crate::entries::nodes::Nodes;
use crate::entries::nodes::ProcessId;
use crate::entries::raft::{
    CatalogMachine, Entry, LogId, MachineAdapter, Snapshot, SnapshotFile, SnapshotMeta, SnapshotWrite,
    StoredMembership,
};
use crate::entries::record::{self, LogIdRecord, MembershipRecord, SnapshotHeader};
use crate::interface::error::{ClusterStartError, CommandOutcome, ProposeError, UnavailableReason};
use crate::interface::formats::WrittenFormat;
use crate::interface::node_names;
use crate::interface::replica::{AnyReplica, AnyResponse, NodeChange, RestoreError, SnapshotView};
use crate::machine::applied::Applied;
use crate::machine::dedup::{self, DedupTable, DedupVerdict};
use crate::proposer::pending::PendingCommands;
use crate::storage::local_member::LocalMember;
use crate::storage::snapshot::format::Verified;
use crate::storage::snapshot::progress::LoggedProgress;
#[cfg(test)]
use crate::storage::snapshot::steps::SnapshotStep;

/// The replica, and the replicated metadata that must change atomically with it.
pub(crate) struct Machine {
    replica: Box<AnyReplica>,
    pending: Arc<PendingCommands<AnyResponse>>,
    local_member: Arc<OnceLock<LocalMember>>,
    applied: Arc<Applied>,
    /// Locked while an entry is applied, so that an old and a new Raft core never apply concurrently.
    state: Mutex<State>,
    /// The index after the last entry applied, for readers that must not wait for the lock.
    applied_next: AtomicU64,
    /// Bytes of commands applied by this process, including the replay at startup.
    applied_bytes: AtomicU64,
    /// The value of `applied_bytes` at the newest snapshot.
    snapshot_bytes: AtomicU64,
}

#[derive(Default)]
struct State {
    last_applied: Option<LogId>,
    membership: StoredMembership,
    dedup: DedupTable,
    nodes: Nodes,
    /// The generation of the only Raft core that may apply entries.
    generation: u64,
    /// Why the replica can no longer be trusted.
    fault: Option<String>,
}

impl State {
    fn set_membership(&mut self, membership: StoredMembership) {
        for (node_id, member) in membership.membership().nodes() {
            node_names::record(*node_id, &member.name);
        }
        self.membership = membership;
    }
}

/// Why entries were not applied.
#[derive(Debug, thiserror::Error)]
enum ApplyError {
    #[error("a newer Raft core has taken over")]
    Superseded,
    #[error("{0}")]
    Fault(String),
}

/// The first sequence number and the responses of a group that this process submitted.
type Answered = (u64, Vec<AnyResponse>);

/// The new node table, and the resulting epoch change, if any.
type ChangedNodes = (Nodes, Option<(NodeChange, EvictionReason)>);

/// The notifications to send for an entry after the state lock is released.
struct ApplyOutcome {
    answered: Vec<Answered>,
    nodes: Option<ChangedNodes>,
}

impl Machine {
    pub(crate) fn new(
        replica: Box<AnyReplica>,
        pending: Arc<PendingCommands<AnyResponse>>,
        local_member: Arc<OnceLock<LocalMember>>,
        applied: Arc<Applied>,
    ) -> Machine {
        Machine {
            replica,
            pending,
            local_member,
            applied,
            state: Mutex::default(),
            applied_next: AtomicU64::new(0),
            applied_bytes: AtomicU64::new(0),
            snapshot_bytes: AtomicU64::new(0),
        }
    }

    /// Index of the last entry applied.
    pub(crate) fn applied_index(&self) -> Option<u64> {
        self.applied_next.load(Ordering::Acquire).checked_sub(1)
    }

    fn local_member(&self) -> &LocalMember {
        self.local_member.get().expect("a Raft core runs only on a cluster member")
    }

    /// Why the replica can no longer be trusted, if so.
    pub(crate) fn fault(&self) -> Option<String> {
        self.state.lock().fault.clone()
    }

    /// Marks the replica as failed, so that no further entries are applied.
    pub(crate) fn mark_failed(&self, reason: &str) {
        self.state.lock().fault.get_or_insert_with(|| reason.to_owned());
    }

    /// The node's newest incarnation in the applied log, or 0.
    pub(crate) fn last_incarnation(&self, node_id: u64) -> u64 {
        let state = self.state.lock();
        let registered = state.nodes.get(node_id).map_or(0, |node| node.incarnation);
        registered.max(state.dedup.incarnation(node_id))
    }

    /// Bytes of commands applied by this process.
    pub(crate) fn applied_bytes(&self) -> u64 {
        self.applied_bytes.load(Ordering::Relaxed)
    }

    /// Bytes of commands applied since the newest snapshot.
    pub(crate) fn bytes_since_snapshot(&self) -> u64 {
        let applied = self.applied_bytes.load(Ordering::Relaxed);
        applied.saturating_sub(self.snapshot_bytes.load(Ordering::Relaxed))
    }

    /// The handle for a new Raft core. The previous core's handle is refused from now on.
    pub(crate) fn next_generation(self: &Arc<Self>) -> MachineAdapter {
        let mut state = self.state.lock();
        state.generation += 1;
        MachineAdapter(Arc::new(StateMachine { machine: Arc::clone(self), generation: state.generation }))
    }

    /// Restores the state from a verified snapshot. `generation` identifies the requesting Raft core, and is `None`
    /// before a core runs.
    pub(crate) fn restore(&self, snapshot: &Verified, generation: Option<u64>) -> Result<(), RestoreError> {
        let header = &snapshot.header;
        let membership = record::stored_membership(header)
            .map_err(|error| RestoreError::Invalid { rule: error.to_string() })?;
        let nodes = header.nodes.as_ref().map(Nodes::from_record).unwrap_or_default();
        self.applied
            .formats
            .check_readable(nodes.format())
            .map_err(|error| RestoreError::Invalid { rule: error.to_string() })?;
        let mut state = self.state.lock();
        if generation.is_some_and(|asking| asking != state.generation) {
            return Err(RestoreError::Invalid { rule: ApplyError::Superseded.to_string() });
        }
        let ProcessId { node_id, incarnation } = self.local_member().origin();
        // Without an epoch in the snapshot, this process holds no lease, and cannot get one before it has caught up.
        if nodes.epoch_of(node_id, incarnation).is_none()
            && header.last_log_id.map(LogId::from) > state.last_applied
        {
            self.replica.make_room_for_snapshot();
        }
        self.replica.restore(&mut LoggedProgress::new(snapshot.body()?))?;
        self.snapshot_bytes.store(self.applied_bytes.load(Ordering::Relaxed), Ordering::Relaxed);
        state.last_applied = header.last_log_id.map(LogId::from);
        let applied_next = state.last_applied.map_or(0, |id| id.index + 1);
        self.applied_next.store(applied_next, Ordering::Release);
        state.set_membership(membership);
        state.dedup = DedupTable::from_records(&header.dedup);
        state.nodes = nodes;
        let applied_unseen = state.dedup.last(node_id, incarnation);
        let (nodes, last) = (state.nodes.clone(), state.last_applied);
        drop(state);
        self.applied.nodes_changed(last.map_or(0, |id| id.index), &nodes, None);
        self.applied.advance(last);
        // A snapshot from the leader may include this process's commands, but has no responses for them.
        self.pending.applied_unseen(applied_unseen, &UNKNOWN);
        Ok(())
    }

    fn apply(&self, generation: u64, entry: Entry) -> Result<(), ApplyError> {
        let log_id = entry.log_id;
        let ApplyOutcome { answered, nodes } = self.apply_entry(generation, entry)?;
        if let Some((nodes, change)) = nodes {
            self.applied.nodes_changed(log_id.index, &nodes, change);
        }
        self.applied.advance(Some(log_id));
        for (first_sequence, responses) in answered {
            self.pending.complete(first_sequence, responses);
        }
        Ok(())
    }

    fn apply_entry(&self, generation: u64, entry: Entry) -> Result<ApplyOutcome, ApplyError> {
        let mut state = self.state.lock();
        if state.generation != generation {
            return Err(ApplyError::Superseded);
        }
        if let Some(fault) = &state.fault {
            return Err(ApplyError::Fault(fault.clone()));
        }
        let mut outcome = ApplyOutcome { answered: Vec::new(), nodes: None };
        match entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Normal(payload) => {
                self.apply_batch(&mut state, entry.log_id, &payload.0, &mut outcome)?;
            }
            EntryPayload::Membership(membership) => {
                state.set_membership(StoredMembership::new(Some(entry.log_id), membership));
            }
        }
        state.last_applied = Some(entry.log_id);
        self.applied_next.store(entry.log_id.index + 1, Ordering::Release);
        Ok(outcome)
    }

    fn apply_batch(
        &self,
        state: &mut State,
        log_id: LogId,
        batch: &CommandBatch,
        outcome: &mut ApplyOutcome,
    ) -> Result<(), ApplyError> {
        let index = log_id.index;
        let bytes = batch.command_bytes() as u64;
        self.applied_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.replica.begin_entry(log_id.leader_id.term, index);
        if let Some(system) = &batch.system {
            outcome.nodes = self.apply_system(state, log_id, system)?;
        }
        // The non-duplicate part of each group: (commands, first sequence number, submitted by this process).
        let mut fresh: Vec<(&[Bytes], u64, bool)> = Vec::with_capacity(batch.groups.len());
        for group in &batch.groups {
            let CommandGroup { node_id, incarnation, first_sequence, after_sequence, .. } = *group;
            let own = ProcessId { node_id, incarnation } == self.local_member().origin();
            let position = dedup::GroupPosition { node_id, incarnation, after_sequence, first_sequence };
            match state.dedup.admit(position, group.commands.len()) {
                DedupVerdict::Gap if own => self.pending.gap(),
                DedupVerdict::Gap => {}
                DedupVerdict::Except(repeated) => {
                    if own && repeated > 0 {
                        // The first copy normally completed these callers. For any that remain, the response is lost.
                        self.pending.applied_unseen(first_sequence + repeated as u64 - 1, &UNKNOWN);
                    }
                    if repeated < group.commands.len() {
                        fresh.push((&group.commands[repeated..], first_sequence + repeated as u64, own));
                    }
                }
            }
        }
        let mut responses = match fresh.as_slice() {
            [] => return Ok(()),
            [(commands, _, _)] => self.apply_commands(state, index, commands)?,
            several => {
                let commands: Vec<Bytes> =
                    several.iter().flat_map(|(commands, _, _)| commands.iter().cloned()).collect();
                self.apply_commands(state, index, &commands)?
            }
        };
        for (commands, sequence, own) in fresh {
            let rest = responses.split_off(commands.len());
            let of_group = std::mem::replace(&mut responses, rest);
            if own {
                outcome.answered.push((sequence, of_group));
            }
        }
        Ok(())
    }

    /// Updates the node table, and notifies the replica so that it can drop the state of an ended epoch.
    fn apply_system(
        &self,
        state: &mut State,
        log_id: LogId,
        command: &SystemCommand,
    ) -> Result<Option<ChangedNodes>, ApplyError> {
        let index = log_id.index;
        if is_foreign_decision(command, log_id) {
            return Ok(None);
        }
        let change = state.nodes.apply(index, command);
        if let Err(error) = self.applied.formats.check_readable(state.nodes.format()) {
            let fault = format!("log entry {index} cannot be applied: {error}");
            tracing::error!(%fault, "this release does not support the cluster's data format");
            state.fault = Some(fault.clone());
            return Err(ApplyError::Fault(fault));
        }
        let Some(change) = change else {
            return Ok(Some((state.nodes.clone(), None)));
        };
        let notified = catch_unwind(AssertUnwindSafe(|| self.replica.node_changed(index, change)));
        if notified.is_err() {
            let fault = format!("the replica panicked in log entry {index}");
            tracing::error!(%fault, "the replicated state can no longer be trusted");
            state.fault = Some(fault.clone());
            return Err(ApplyError::Fault(fault));
        }
        let reason = match &command.change {
            Some(SystemChange::Evict(evicted)) => evicted.reason(),
            _ => EvictionReason::Unspecified,
        };
        Ok(Some((state.nodes.clone(), Some((change, reason)))))
    }

    pub(crate) fn applied(&self) -> &Arc<Applied> {
        &self.applied
    }

    /// The cluster's data format, as of the last applied entry.
    pub(crate) fn format(&self) -> WrittenFormat {
        self.applied.format.clone()
    }

    /// The node table, as of the last applied entry.
    pub(crate) fn nodes(&self) -> Arc<Nodes> {
        self.applied.nodes()
    }

    /// Watches [`Self::nodes`].
    pub(crate) fn watch_nodes(&self) -> watch::Receiver<Arc<Nodes>> {
        self.applied.watch_nodes()
    }

    /// Calls the replica, and records a fault if it panics or returns the wrong number of responses.
    fn apply_commands(
        &self,
        state: &mut State,
        index: u64,
        commands: &[Bytes],
    ) -> Result<Vec<AnyResponse>, ApplyError> {
        // Unwind safety: nothing is applied after a panic, so no apply sees a partial update.
        let fault = match catch_unwind(AssertUnwindSafe(|| self.replica.apply(index, commands))) {
            Ok(responses) if responses.len() == commands.len() => return Ok(responses),
            Ok(responses) => {
                format!(
                    "the replica gave {} responses to {} commands of log entry {index}",
                    responses.len(),
                    commands.len()
                )
            }
            Err(_panic) => format!("the replica panicked in log entry {index}"),
        };
        tracing::error!(%fault, "the replicated state can no longer be trusted");
        state.fault = Some(fault.clone());
        Err(ApplyError::Fault(fault))
    }

    /// The header and view of a snapshot of the current state, and the applied bytes it covers.
    fn freeze(&self) -> (SnapshotHeader, Box<dyn SnapshotView>, u64) {
        let state = self.state.lock();
        let header = SnapshotHeader {
            last_log_id: state.last_applied.as_ref().map(LogIdRecord::from),
            membership: Some(MembershipRecord::from(state.membership.membership())),
            membership_log_id: state.membership.log_id().as_ref().map(LogIdRecord::from),
            dedup: state.dedup.to_records(),
            cluster_id: String::new(),
            snapshot_id: String::new(),
            nodes: Some(state.nodes.to_record()),
        };
        (header, self.replica.view(self.applied.format.get()), self.applied_bytes.load(Ordering::Relaxed))
    }
}

/// Whether an eviction was decided by one leader but appended by another. The node may have renewed its lease since the
/// decision, so the command must be ignored.
fn is_foreign_decision(command: &SystemCommand, log_id: LogId) -> bool {
    match &command.change {
        Some(SystemChange::Evict(evicted)) if evicted.decided_in_term != 0 => {
            let leader = log_id.leader_id;
            (leader.term, leader.node_id) != (evicted.decided_in_term, evicted.decided_by)
        }
        _ => false,
    }
}

const UNKNOWN: ProposeError =
    ProposeError::Unavailable { reason: UnavailableReason::StorageFailed, outcome: CommandOutcome::Unknown };

/// One Raft core's handle to the machine.
struct StateMachine {
    machine: Arc<Machine>,
    generation: u64,
}

impl CatalogMachine for StateMachine {
    fn applied_state(&self) -> (Option<LogId>, StoredMembership) {
        let state = self.machine.state.lock();
        (state.last_applied, state.membership.clone())
    }

    fn apply(&self, entry: Entry) -> io::Result<()> {
        self.machine.apply(self.generation, entry).map_err(io::Error::other)
    }

    fn begin_snapshot(&self) -> SnapshotWrite {
        let machine = Arc::clone(&self.machine);
        let (header, view, bytes) = machine.freeze();
        Box::new(move || {
            let snapshot = machine.local_member().snapshots.build(header, view.as_ref()).ok()?;
            machine.snapshot_bytes.fetch_max(bytes, Ordering::Relaxed);
            Some(snapshot)
        })
    }

    fn install_snapshot(&self, meta: &SnapshotMeta, file: &SnapshotFile) -> io::Result<()> {
        self.machine.install(self.generation, meta, file).map_err(io::Error::other)
    }

    fn current_snapshot(&self) -> Option<Snapshot> {
        self.machine.local_member().snapshots.current()
    }
}

impl Machine {
    /// Installs a snapshot from the leader. Stores the file first, unless [`crate::storage::snapshot::arriving`] has
    /// already done so.
    fn install(&self, generation: u64, meta: &SnapshotMeta, file: &SnapshotFile) -> Result<(), String> {
        let snapshots = &self.local_member().snapshots;
        #[cfg(test)]
        snapshots.steps.reach(SnapshotStep::Handed);
        let kept = snapshots.adopt(meta.clone(), file).map_err(|error| error.to_string())?;
        let verified = snapshots.verify_for_install(&kept.snapshot.path)?;
        #[cfg(test)]
        snapshots.steps.reach(SnapshotStep::Checked);
        self.restore(&verified, Some(generation)).map_err(|error| error.to_string())
    }

    /// Installs the newest snapshot if it is ahead of what is applied: the last Raft core may have ended between
    /// storing and installing it, and the log may begin after it. Blocks on disk.
    pub(crate) fn catch_up(&self) -> Result<(), ClusterStartError> {
        let snapshots = &self.local_member().snapshots;
        let Some(Snapshot { meta, snapshot }) = snapshots.current() else { return Ok(()) };
        if meta.last_log_id.map(|id| id.index) <= self.applied_index() {
            return Ok(());
        }
        let path = snapshot.path;
        let verified = snapshots
            .verify(&path)
            .map_err(|rule| ClusterStartError::SnapshotInvalid { path: path.clone(), rule })?;
        self.restore(&verified, None).map_err(|source| ClusterStartError::Restore { path, source })
    }
}
