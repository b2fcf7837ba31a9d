//! The leader moves messages that were never acknowledged to the end of their queue.
//!
//! Messages leave the disk only when the head passes them, and a session has only [`SESSION_IDENTIFIERS`] packet
//! identifiers from its head on. A message that stays open while later ones are acknowledged therefore *pins* the
//! queue. Requeueing frees the disk and the identifiers without losing the message.

use std::collections::BTreeMap;
use std::io;

use rookery_thresholds::Threshold;

use super::refill::stored_value;
use super::turn::{CheckedQueue, LeaderTurn, MaintenanceStep, SCANNED_BYTES_MAX};
use crate::domain::queue::command::{Discard, QueueCommand, Transfer};
use crate::domain::queue::ledger::DropReason;
use crate::domain::queue::{QueueId, QueueLimits, READ_AHEAD_MAX, SESSION_IDENTIFIERS};
use crate::domain::timestamp::Timestamp;

/// How long a client has to acknowledge the messages that pin its queue.
const PINNED_WAIT_S: u64 = 30;
/// A batch carries its messages, so it ends with the message that reaches this size.
const REQUEUED_BYTES_MAX: Threshold = Threshold::new(256 * 1024, 1024);

/// Whether this many acknowledged bytes are too much to keep on disk. Dropped expired messages alone never are.
pub(super) fn wastes_disk(acknowledged_bytes: u64, limits: QueueLimits) -> bool {
    acknowledged_bytes > limits.bytes_max.max(2 * SCANNED_BYTES_MAX.get())
}

#[derive(Default)]
pub(super) struct Requeuer {
    /// For each pinned queue: the deadline, and the number below which messages must be acknowledged by then.
    pinned: BTreeMap<QueueId, (Timestamp, u64)>,
}

/// If the queue is pinned, the number below which all waiting messages have been overtaken.
fn overtaken_below(checked: CheckedQueue<'_>, turn: &LeaderTurn<'_>) -> Option<u64> {
    let state = &checked.queue.state;
    let last = state.exchanges.as_ref()?.acknowledged.last().filter(|_| turn.has_ledgers())?.start.number;
    if checked.session.is_none() {
        return turn.pinned_groups.contains(&checked.id).then_some(last);
    }
    let (messages, bytes) = state.acknowledged_size();
    let is_pinned = messages + READ_AHEAD_MAX >= SESSION_IDENTIFIERS || wastes_disk(bytes, checked.limits);
    is_pinned.then(|| last.min(state.sent_below()))
}

impl Requeuer {
    pub(super) fn forget(&mut self, id: QueueId) {
        self.pinned.remove(&id);
    }

    /// Proposes to requeue the messages that have pinned the queue for too long.
    pub(super) fn check(
        &mut self,
        checked: CheckedQueue<'_>,
        turn: &mut LeaderTurn<'_>,
    ) -> io::Result<MaintenanceStep> {
        let CheckedQueue { id, queue, session, .. } = checked;
        let known = self.pinned.remove(&id).filter(|(_, below)| queue.state.head.number < *below);
        let new = || Some((turn.now.plus_seconds(PINNED_WAIT_S), overtaken_below(checked, turn)?));
        let Some((deadline, below)) = known.or_else(new) else { return Ok(MaintenanceStep::Idle) };
        self.pinned.insert(id, (deadline, below));
        if turn.now < deadline {
            return Ok(MaintenanceStep::CheckAt(deadline));
        }
        if let Some(retry) = turn.wait_for_catalog() {
            return Ok(retry);
        }
        let catalog = turn.catalog();
        let space = session.and_then(|id| catalog.session_row(id)).map(|row| row.principal().space());
        let mut superseded = Discard::new(DropReason::Superseded, turn.now);
        let mut commands = Vec::new();
        let mut step = MaintenanceStep::Idle;
        let mut bytes = 0;
        turn.visit_waiting(id, queue, queue.state.head, |place, message| {
            if place.start.number >= below {
                return false;
            }
            step = MaintenanceStep::Removing(place.clone());
            let stored = space.as_ref().and_then(|space| stored_value(catalog, space, &message));
            if stored.is_some_and(|stored| stored.at > message.at) {
                superseded.add(place, message.qos);
            } else {
                bytes += message.bytes();
                commands.push(QueueCommand::Transfer(Transfer { from: id, place, to: id, message }));
            }
            bytes < REQUEUED_BYTES_MAX.get()
        })?;
        if !superseded.ranges.is_empty() {
            commands.push(QueueCommand::Change(id, superseded.into()));
        }
        if !commands.is_empty() {
            turn.propose(queue.state.created, commands);
        }
        Ok(step)
    }
}
