//! Receives a snapshot file in chunks and hands it to the Raft core.
//!
//! The call may end at any time: the connection breaks, or the leader or the membership changes. An incomplete snapshot
//! is then removed. A complete snapshot is stored and installed by a separate task, which continues when the call ends.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use rookery_proto::rookery::cluster::v1::{SnapshotChunk, SnapshotHead};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tonic::{Status, Streaming};

use crate::consensus::assumptions;
use crate::consensus::leader_contact::LeaderContact;
use crate::entries::convert;
use crate::entries::raft::{LogId, Raft, Snapshot, SnapshotFile, SnapshotMeta, Vote};
use crate::machine::applied::Applied;
use crate::storage::disk::DiskGuard;
use crate::storage::snapshot::arriving::{Arriving, KeepError};
use crate::storage::snapshot::store::SnapshotStore;

/// The transfer is abandoned if the sender sends no chunk for this long.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);

/// How often a snapshot that is being installed counts as a heartbeat; shorter than the silence after which the leader
/// is considered missing.
const BEAT: Duration = Duration::from_millis(250);

/// The dependencies for receiving and installing a snapshot.
pub(crate) struct Receiver {
    pub(crate) raft: Raft,
    pub(crate) snapshots: Arc<SnapshotStore>,
    pub(crate) guard: Arc<DiskGuard>,
    pub(crate) leader_contact: Arc<LeaderContact>,
    pub(crate) applied: Arc<Applied>,
    /// Held from the first byte until the snapshot is installed.
    pub(crate) slot: Arc<Semaphore>,
}

/// An incoming snapshot.
pub(crate) struct SnapshotIntake {
    receiver: Receiver,
    chunks: Streaming<SnapshotChunk>,
    first: bytes::Bytes,
    head: SnapshotHead,
    /// The leader's vote.
    pub(crate) vote: Vote,
}

/// Counts the snapshot as a heartbeat, because the core answers no heartbeats while it installs one, and a leader of
/// release 0.11.0 sends none. Otherwise a node that receives a large snapshot would ask for votes as soon as it is
/// done, and depose a healthy leader.
struct Beat {
    leader_contact: Arc<LeaderContact>,
    /// False if the sender is the leader of an earlier term.
    is_of_leader: bool,
}

impl Beat {
    fn note(&self) {
        if self.is_of_leader {
            self.leader_contact.note();
        }
    }

    /// Records heartbeats until `work` completes or the leader's RPC is cancelled.
    async fn during<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        let mut beats = tokio::time::interval(BEAT);
        loop {
            tokio::select! {
                done = &mut work => {
                    self.note();
                    return done;
                }
                _ = beats.tick() => self.note(),
            }
        }
    }
}

impl SnapshotIntake {
    /// Waits for the first chunk.
    pub(crate) async fn begin(
        receiver: Receiver,
        mut chunks: Streaming<SnapshotChunk>,
    ) -> Result<SnapshotIntake, Status> {
        let incomplete = || Status::invalid_argument("the first snapshot chunk has no header");
        let SnapshotChunk { head, data: first } = next(&mut chunks).await?.ok_or_else(incomplete)?;
        let head = head.ok_or_else(incomplete)?;
        let vote = convert::vote(head.vote).map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(SnapshotIntake { receiver, chunks, first, head, vote })
    }

    /// Receives the remaining chunks, then stores and installs the snapshot. Returns this node's vote, which is higher
    /// than the sender's if the sender is a stale leader.
    pub(crate) async fn run(self) -> Result<Vote, Status> {
        let SnapshotIntake { receiver, mut chunks, first, head, vote } = self;
        let Receiver { raft, snapshots, guard, leader_contact, applied, slot } = receiver;
        let is_of_leader = vote.is_committed() && vote >= raft.metrics().borrow_watched().vote;
        let beat = Beat { leader_contact, is_of_leader };
        // The previous snapshot may still be installing, although the call that brought it has ended.
        let slot = beat.during(slot.acquire_owned()).await.map_err(unavailable)?;
        let last_log_id = head.last_log_id.map(convert::log_id);
        let is_known = last_log_id <= applied.last();
        if is_known || !is_of_leader {
            // Install nothing. The Raft core is called only to process the vote.
            let meta =
                SnapshotMeta { last_log_id: last_log_id.filter(|_| is_known), ..SnapshotMeta::default() };
            let nothing = Snapshot { meta, snapshot: SnapshotFile::default() };
            return install(&raft, vote, nothing).await;
        }
        let needed = guard.reserve_bytes().saturating_add(head.total_bytes);
        if guard.reserve_bytes() > 0 && guard.refresh() < needed {
            return Err(Status::resource_exhausted("the disk has no space for the snapshot"));
        }
        let arriving = blocking(move || Arriving::begin(snapshots)).await?.map_err(unwritable)?;
        let arriving = receive(arriving, head.total_bytes, first, &mut chunks, &beat).await?;
        let installing = tokio::spawn(take_over(raft, vote, arriving, last_log_id, head, slot));
        beat.during(installing).await.map_err(unavailable)?
    }
}

/// Stores a complete snapshot and passes it to the Raft core for installation.
async fn take_over(
    raft: Raft,
    vote: Vote,
    arriving: Arriving,
    last_log_id: Option<LogId>,
    head: SnapshotHead,
    _slot: OwnedSemaphorePermit,
) -> Result<Vote, Status> {
    let kept = blocking(move || arriving.keep(last_log_id, &head.snapshot_id)).await?;
    let snapshot = kept.map_err(|error| match error {
        KeepError::Write(error) => unwritable(error),
        invalid => Status::data_loss(invalid.to_string()),
    })?;
    let covered = last_log_id.map(|id| id.index);
    tracing::info!(?covered, bytes = head.total_bytes, "received a snapshot from the leader");
    install(&raft, vote, snapshot).await
}

async fn install(raft: &Raft, vote: Vote, snapshot: Snapshot) -> Result<Vote, Status> {
    assumptions::install_snapshot(raft, vote, snapshot).await.map_err(unavailable)
}

async fn receive(
    mut arriving: Arriving,
    total: u64,
    first: bytes::Bytes,
    chunks: &mut Streaming<SnapshotChunk>,
    beat: &Beat,
) -> Result<Arriving, Status> {
    let mut received = 0;
    let mut chunk = Some(first);
    while let Some(data) = chunk {
        received += data.len() as u64;
        if received > total {
            return Err(Status::invalid_argument("the snapshot is longer than it was announced"));
        }
        let written = blocking(move || arriving.write(&data).map(|()| arriving)).await?;
        arriving = written.map_err(unwritable)?;
        beat.note();
        chunk = next(chunks).await?.map(|chunk| chunk.data);
    }
    if received < total {
        return Err(Status::data_loss("the snapshot is shorter than it was announced"));
    }
    Ok(arriving)
}

/// Runs disk I/O on the blocking pool.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
    tokio::task::spawn_blocking(work).await.map_err(unavailable)
}

fn unavailable(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

fn unwritable(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("cannot write the snapshot: {error}"))
}

async fn next(chunks: &mut Streaming<SnapshotChunk>) -> Result<Option<SnapshotChunk>, Status> {
    let late = |_elapsed| Status::deadline_exceeded("timed out waiting for a snapshot chunk");
    timeout(CHUNK_TIMEOUT, chunks.message()).await.map_err(late)?
}
