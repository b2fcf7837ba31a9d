//! The openraft type configuration and aliases, which are private to this package.

use std::fmt;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::path::PathBuf;
use std::sync::Arc;

use futures::{Stream, TryStreamExt as _};
use openraft::RaftSnapshotBuilder;
use openraft::async_runtime::WatchReceiver as _;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::WatchReceiverOf;
use parking_lot::Mutex;

use crate::entries::command::CommandBatch;

openraft::declare_raft_types!(
    /// The openraft types of the catalog's Raft group.
    ///
    /// `R` is empty because responses do not travel through the Raft core: the state machine hands them to the
    /// waiting callers itself.
    pub(crate) TypeConfig:
        D = LogPayload,
        R = (),
        Node = RaftMember,
);

/// The types that the catalog and the partitions have in common.
pub(crate) trait RaftTypes:
    openraft::RaftTypeConfig<NodeId = u64, Term = u64, LeaderId = LeaderId, Vote = Vote>
{
}

impl<Types> RaftTypes for Types where
    Types: openraft::RaftTypeConfig<NodeId = u64, Term = u64, LeaderId = LeaderId, Vote = Vote>
{
}

/// The Raft core of one node.
pub(crate) type Raft = openraft::Raft<TypeConfig, MachineAdapter>;
/// A term and a node, compared in that order. Unlike in standard Raft, a term can have several leaders.
pub(crate) type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
/// A log entry.
pub(crate) type Entry = openraft::Entry<LeaderId, openraft::EntryPayload<LogPayload, Membership>>;
/// The position of a log entry together with the leader that wrote it.
pub(crate) type LogId = openraft::LogId<LeaderId>;
/// A vote for a leader in a term.
pub(crate) type Vote = openraft::Vote<LeaderId>;
/// A Raft core's published state.
pub(crate) type Metrics = openraft::RaftMetrics<TypeConfig>;
/// The part of [`Metrics`] that does not describe the log.
pub(crate) type ServerMetrics = openraft::metrics::RaftServerMetrics<TypeConfig>;
/// Watches [`Metrics`] or [`ServerMetrics`].
pub(crate) type MetricsWatch<T> = WatchReceiverOf<TypeConfig, T>;
/// Voters and learners.
pub(crate) type Membership = openraft::Membership<u64, RaftMember>;
/// Membership and the entry that set it.
pub(crate) type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;
/// Describes a snapshot.
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<LeaderId, Membership>;
/// A snapshot's metadata and file.
pub(crate) type Snapshot = openraft::Snapshot<LeaderId, Membership, SnapshotFile>;

/// The lowest vote.
pub(crate) const NO_VOTE: Vote = Vote { leader_id: LeaderId { term: 0, node_id: 0 }, committed: false };

/// The commands of one log entry. Shared, so that the entry kept in memory, the one being sent to a peer and the one
/// being applied are the same bytes.
#[derive(Clone, PartialEq)]
pub(crate) struct LogPayload(pub(crate) Arc<CommandBatch>);

impl fmt::Debug for LogPayload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for LogPayload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let commands: usize = self.0.groups.iter().map(|group| group.commands.len()).sum();
        write!(f, "Payload({commands} commands)")
    }
}

/// The node metadata stored in the Raft membership.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RaftMember {
    /// The name shown to operators.
    pub(crate) name: String,
    /// The advertised peer address.
    pub(crate) address: String,
    /// The node is never promoted to voter.
    pub(crate) never_votes: bool,
}

/// A complete snapshot file in the snapshot directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SnapshotFile {
    pub(crate) path: PathBuf,
    /// The ID in the file's header. A receiver rejects a snapshot that was announced with another.
    pub(crate) snapshot_id: String,
}

/// Writes a frozen state to a file. Blocks on disk, and returns `None` on failure.
pub(crate) type SnapshotWrite = Box<dyn FnOnce() -> Option<Snapshot> + Send>;

/// What a Raft core needs from the catalog.
///
/// The type of a Raft core names its state machine. A trait object keeps the modules that only call the core from
/// depending on the module that applies the log.
pub(crate) trait CatalogMachine: Send + Sync {
    fn applied_state(&self) -> (Option<LogId>, StoredMembership);

    fn apply(&self, entry: Entry) -> io::Result<()>;

    /// Freezes the current state.
    fn begin_snapshot(&self) -> SnapshotWrite;

    /// Installs a snapshot from the leader. Blocks on disk.
    fn install_snapshot(&self, meta: &SnapshotMeta, file: &SnapshotFile) -> io::Result<()>;

    fn current_snapshot(&self) -> Option<Snapshot>;
}

pub(crate) struct MachineAdapter(pub(crate) Arc<dyn CatalogMachine>);

impl RaftStateMachine<TypeConfig> for MachineAdapter {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok(self.0.applied_state())
    }

    async fn apply<Entries>(&mut self, mut entries: Entries) -> io::Result<()>
    where
        Entries: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.0.apply(entry)?;
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder { machine: Arc::clone(&self.0), write: Mutex::new(Some(self.0.begin_snapshot())) }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, file: SnapshotFile) -> io::Result<()> {
        let (machine, meta) = (Arc::clone(&self.0), meta.clone());
        tokio::task::spawn_blocking(move || machine.install_snapshot(&meta, &file)).await?
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.0.current_snapshot())
    }
}

/// A frozen state that is about to be written.
pub(crate) struct SnapshotBuilder {
    machine: Arc<dyn CatalogMachine>,
    /// The mutex only makes the builder `Sync`, as openraft requires.
    write: Mutex<Option<SnapshotWrite>>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    /// A write failure must not stop the Raft core. The core then gets the previous snapshot, which it ignores, and the
    /// supervisor retries later.
    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let write = self.write.get_mut().take();
        let built = tokio::task::spawn_blocking(move || write?()).await.ok().flatten();
        let none = || Snapshot { meta: SnapshotMeta::default(), snapshot: SnapshotFile::default() };
        Ok(built.or_else(|| self.machine.current_snapshot()).unwrap_or_else(none))
    }
}

/// Waits until the metrics satisfy `wanted`. Returns `None` if the core ends first.
pub(crate) async fn until_metrics(raft: &Raft, mut wanted: impl FnMut(&Metrics) -> bool) -> Option<Metrics> {
    let mut metrics = raft.metrics();
    loop {
        if let Some(seen) = Some(metrics.borrow_and_update()).filter(|seen| wanted(seen)) {
            return Some(seen.clone());
        }
        metrics.changed().await.ok()?;
    }
}

/// Waits until the role, vote, leader or members differ from `seen`. Returns `None` if the core ends first. The watch
/// itself changes with every append that a follower accepts.
pub(crate) async fn until_server_change(
    metrics: &mut MetricsWatch<ServerMetrics>,
    seen: &ServerMetrics,
) -> Option<ServerMetrics> {
    let key = |it: &ServerMetrics| (it.state, it.vote, it.current_leader, *it.membership_config.log_id());
    loop {
        if let Some(now) = Some(metrics.borrow_and_update()).filter(|now| key(now) != key(seen)) {
            return Some(now.clone());
        }
        metrics.changed().await.ok()?;
    }
}

/// Converts a range of log indices to `(start, end)`, where `end` is exclusive.
pub(crate) fn index_bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => *index + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(index) => *index + 1,
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}
