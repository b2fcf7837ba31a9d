//! Hands batches to the leader's Raft core, and merges those of one scheduled
//! [group commit](crate::interface::group_commit) into one log entry.
//!
//! Busy nodes propose at the same moment. An entry for each of them would multiply the fsyncs and round trips by the
//! number of nodes. A batch that is not scheduled ends the wait, so each node's batches keep their order.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use rookery_background::task;
use rookery_proto::rookery::cluster::v1::NotLeader;
use rookery_proto::rookery::cluster::v1::propose_response::Result as Verdict;
use tokio::sync::{Mutex, oneshot};
use tokio::time::{Instant, sleep_until};

use super::pause::Pause;
use crate::entries::command::{CommandBatch, CommandGroup};
use crate::entries::raft::{LogPayload, Raft};
use crate::interface::options::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX};

/// How long an entry waits for the batches of other nodes. The timer adds up to a millisecond.
const MERGE_WAIT: Duration = Duration::from_millis(2);
/// A batch waits only if another node has sent a scheduled batch within this time.
const PEERS_BUSY_FOR: Duration = Duration::from_millis(200);

/// The result of appending an entry; `None` if the Raft core has stopped.
pub(crate) type AppendOutcome = BoxFuture<'static, Option<Verdict>>;

/// Clones share their state.
#[derive(Clone)]
pub(crate) struct BatchMerger {
    pause: Pause,
    /// Locked until an entry has reached the Raft core, which keeps the entries in order.
    state: Arc<Mutex<MergerState>>,
}

#[derive(Default)]
struct MergerState {
    open: Option<OpenEntry>,
    senders: ScheduledSenders,
}

/// An entry that waits for more batches.
struct OpenEntry {
    raft: Raft,
    batch: CommandBatch,
    due: Instant,
    appended: oneshot::Sender<AppendOutcome>,
    outcome: Shared<AppendOutcome>,
}

/// Tells whether several nodes are busy.
#[derive(Default)]
struct ScheduledSenders {
    latest: Option<(u64, Instant)>,
    /// When the last batch arrived from a node other than the latest.
    other_at: Option<Instant>,
}

impl ScheduledSenders {
    /// Notes a scheduled batch, and returns whether another node is likely to send one too.
    fn note(&mut self, node_id: u64, now: Instant) -> bool {
        if let Some((_, at)) = self.latest.replace((node_id, now)).filter(|(earlier, _)| *earlier != node_id)
        {
            self.other_at = Some(at);
        }
        self.other_at.is_some_and(|at| now - at < PEERS_BUSY_FOR)
    }
}

impl BatchMerger {
    pub(crate) fn new(pause: Pause) -> BatchMerger {
        BatchMerger { pause, state: Arc::default() }
    }

    /// Returns once the order of the batch is fixed.
    pub(crate) async fn append(&self, raft: &Raft, batch: CommandBatch, is_scheduled: bool) -> AppendOutcome {
        let (mut state, now) = (self.state.lock().await, Instant::now());
        let sender = batch.groups.first().filter(|_| is_scheduled).map(|group| group.node_id);
        let may_wait = sender.is_some_and(|node_id| state.senders.note(node_id, now));
        if let Some(full) = state.open.take_if(|open| !fit_together(&open.batch, &batch)) {
            self.close(full).await;
        }
        let open = match state.open.take() {
            Some(mut open) => {
                open.batch.groups.extend(batch.groups);
                open
            }
            None if may_wait => self.open(raft, batch, now + MERGE_WAIT),
            None => return self.write(raft, batch).await,
        };
        let outcome = open.outcome.clone().boxed();
        match may_wait {
            true => state.open = Some(open),
            false => self.close(open).await,
        }
        outcome
    }

    fn open(&self, raft: &Raft, batch: CommandBatch, due: Instant) -> OpenEntry {
        let merger = self.clone();
        tokio::spawn(task::essential("group commit", async move {
            sleep_until(due).await;
            let mut state = merger.state.lock().await;
            if let Some(open) = state.open.take_if(|open| open.due <= due) {
                merger.close(open).await;
            }
        }));
        let (appended, receiver) = oneshot::channel::<AppendOutcome>();
        let outcome = async move { receiver.await.ok()?.await }.boxed().shared();
        OpenEntry { raft: raft.clone(), batch, due, appended, outcome }
    }

    async fn close(&self, open: OpenEntry) {
        let _abandoned = open.appended.send(self.write(&open.raft, open.batch).await);
    }

    async fn write(&self, raft: &Raft, batch: CommandBatch) -> AppendOutcome {
        let _open = self.pause.pass().await;
        let (responder, result) = ProgressResponder::complete_only();
        let is_sent = raft.client_write_ff(LogPayload(Arc::new(batch)), Some(responder)).await.is_ok();
        async move {
            Some(match is_sent.then_some(result)?.await.ok()? {
                Ok(written) => Verdict::CommittedIndex(written.log_id.index),
                // The sender treats the outcome as unknown, and resends the batch, possibly to this node.
                Err(
                    ClientWriteError::ForwardToLeader(forward) | ClientWriteError::LogEntryDiscarded(forward),
                ) => Verdict::NotLeader(NotLeader { leader_id: forward.leader_id.unwrap_or_default() }),
                Err(error) => Verdict::Refused(error.to_string()),
            })
        }
        .boxed()
    }
}

/// Whether two batches stay within the limits of one entry. A change of the node table needs an entry of its own.
fn fit_together(open: &CommandBatch, next: &CommandBatch) -> bool {
    let commands = open.groups.iter().chain(&next.groups).map(|CommandGroup { commands, .. }| commands.len());
    next.system.is_none()
        && commands.sum::<usize>() <= BATCH_COMMANDS_MAX.get()
        && open.command_bytes() + next.command_bytes() <= BATCH_BYTES_MAX.get()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_waits_only_while_another_node_is_busy() {
        let (mut senders, start) = (ScheduledSenders::default(), Instant::now());
        let mut note = |node_id, ms| senders.note(node_id, start + Duration::from_millis(ms));
        assert_eq!(
            [note(1, 0), note(1, 17), note(2, 18), note(2, 34), note(1, 35)],
            [false, false, true, true, true]
        );
        assert_eq!([note(1, 220), note(1, 240), note(2, 1000)], [true, false, false]);
    }
}
