//! The leader enforces the limits of queues.
//!
//! Only waiting messages count toward a limit. A full queue drops expired messages first, and then the oldest ones.
//! Dropped stored values are recorded, so that [`super::refill`] queues them again.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use rookery_thresholds::Threshold;

use super::refill::record_missed;
use super::turn::{CheckedQueue, LeaderTurn, MaintenanceStep, READ_BYTES, SCANNED_BYTES_MAX, is_connected};
use crate::domain::queue::command::{Discard, NewHead, QueueChange, QueueCommand, TrimReason};
use crate::domain::queue::ledger::DropReason;
use crate::domain::queue::{QueueId, QueueLimits, QueuePosition, QueuedMessage, READ_AHEAD_MAX};
use crate::domain::timestamp::Timestamp;
use crate::mqtt::qos::QoS;

/// A queue that is being consumed may exceed its limit for this long, because acknowledgements are reported late.
const ACKNOWLEDGEMENT_WAIT_S: u64 = 1;
/// Expired messages are looked for up to this distance from the head. They stay on disk until the head passes them.
const EXPIRY_SCAN_MESSAGES: Threshold<u64> = Threshold::new(8192, 4);

#[derive(Default)]
pub(super) struct Trimmer {
    /// For each queue that exceeds its limit for now: the deadline, and the end of the queue when it became full.
    tolerated: BTreeMap<QueueId, (Timestamp, QueuePosition)>,
    expiry_scans: BTreeMap<QueueId, ExpiryScan>,
}

/// The result of looking for expired messages, which saves a full queue from being read again at every append.
#[derive(Default)]
struct ExpiryScan {
    end: QueuePosition,
    /// No message before `end` expires before this time.
    next_expiry: Option<Timestamp>,
}

/// The number and bytes of some messages.
#[derive(Clone, Copy)]
struct Amount {
    messages: u64,
    bytes: u64,
}

impl Amount {
    fn of(range: &Range<QueuePosition>) -> Self {
        Self {
            messages: range.end.number - range.start.number,
            bytes: range.end.offset.saturating_sub(range.start.offset),
        }
    }

    fn minus(self, other: Self) -> Self {
        Self {
            messages: self.messages.saturating_sub(other.messages),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }

    fn exceeds(self, limits: QueueLimits) -> bool {
        limits.messages_max.is_some_and(|max| self.messages > max) || self.bytes > limits.bytes_max
    }
}

impl Trimmer {
    pub(super) fn forget(&mut self, id: QueueId) {
        self.tolerated.remove(&id);
        self.expiry_scans.remove(&id);
    }

    /// Proposes to drop what exceeds the queue's limits.
    pub(super) fn check(
        &mut self,
        checked: CheckedQueue<'_>,
        turn: &mut LeaderTurn<'_>,
    ) -> io::Result<MaintenanceStep> {
        let CheckedQueue { id, queue, limits, .. } = checked;
        let state = &queue.state;
        let (messages, bytes) = turn.saved.counted_size(state);
        let Some(oldest_at) = queue.oldest_at().filter(|_| messages > 0) else {
            self.forget(id);
            return Ok(MaintenanceStep::Idle);
        };
        let now = turn.now;
        let waiting = Amount { messages, bytes };
        if waiting.exceeds(limits) {
            if turn.has_ledgers()
                && let Some(step) = self.drop_expired(checked, turn)?
            {
                return Ok(step);
            }
            let mut left = match self.overdue(checked, waiting, turn) {
                Ok(overdue) => overdue,
                Err(deadline) => return Ok(MaintenanceStep::CheckAt(deadline)),
            };
            return drop_oldest(checked, TrimReason::Full, turn, |place, _| {
                let is_full = left.exceeds(limits);
                left = left.minus(Amount::of(place));
                is_full
            });
        }
        self.tolerated.remove(&id);
        if !turn.may_expire {
            return Ok(MaintenanceStep::Idle);
        }
        // Pauses only postpone the limit, so the common case does not need them.
        let earliest = oldest_at.plus_seconds(limits.age_max_s.into());
        if earliest > now {
            return Ok(MaintenanceStep::CheckAt(earliest));
        }
        let running_time = turn.catalog().running_time();
        let age_limit = |published_at| running_time.deadline(published_at, limits.age_max_s);
        if age_limit(oldest_at) > now {
            return Ok(MaintenanceStep::CheckAt(age_limit(oldest_at)));
        }
        drop_oldest(checked, TrimReason::Age, turn, |_, message| age_limit(message.at) <= now)
    }

    /// The messages of a full queue that have had time to be acknowledged, if those exceed the limit. Otherwise the
    /// error is the time to check again.
    fn overdue(
        &mut self,
        checked: CheckedQueue<'_>,
        waiting: Amount,
        turn: &LeaderTurn<'_>,
    ) -> Result<Amount, Timestamp> {
        let CheckedQueue { id, queue, limits, session } = checked;
        let state = &queue.state;
        let is_consumed = is_connected(state, session, turn.catalog())
            || turn.member_connections(id).any(|it| it.is_some());
        let tolerance = Amount { messages: READ_AHEAD_MAX, bytes: limits.bytes_max };
        if !is_consumed || waiting.minus(tolerance).exceeds(limits) {
            return Ok(waiting);
        }
        if let Some(&(deadline, end)) = self.tolerated.get(&id) {
            if turn.now < deadline {
                return Err(deadline);
            }
            let older =
                state.waiting_in(&(end..state.end)).fold(waiting, |left, run| left.minus(Amount::of(&run)));
            if older.exceeds(limits) {
                return Ok(older);
            }
        }
        let deadline = turn.now.plus_seconds(ACKNOWLEDGEMENT_WAIT_S);
        self.tolerated.insert(id, (deadline, state.end));
        Err(deadline)
    }

    fn drop_expired(
        &mut self,
        checked: CheckedQueue<'_>,
        turn: &mut LeaderTurn<'_>,
    ) -> io::Result<Option<MaintenanceStep>> {
        let CheckedQueue { id, queue, .. } = checked;
        let state = &queue.state;
        let has_expiring = state.ledger.as_ref().is_some_and(|ledger| ledger.has_expiring);
        if !has_expiring || turn.catalog().output_of_queue(id).is_some() {
            return Ok(None);
        }
        let now = turn.now;
        let scan = self.expiry_scans.entry(id).or_default();
        if scan.next_expiry.is_some_and(|at| at <= now) {
            *scan = ExpiryScan::default();
        }
        let sent_below = state.sent_below();
        let mut discard = Discard::new(DropReason::Expired, now);
        turn.visit_waiting(id, queue, scan.end, |place, message| {
            let distance = Amount::of(&(state.head..place.end));
            if distance.messages > EXPIRY_SCAN_MESSAGES.get() || distance.bytes > SCANNED_BYTES_MAX.get() {
                return false;
            }
            scan.end = place.end;
            // Expiry does not end an exchange that has begun (MQTT5-4.3.3-7).
            let has_begun = message.qos == QoS::ExactlyOnce && place.start.number < sent_below;
            match message.expires_at().filter(|_| !has_begun) {
                Some(at) if at <= now => discard.add(place, message.qos),
                // Rescan at most once a second.
                Some(at) => {
                    scan.next_expiry = scan.next_expiry.into_iter().chain([at.max(now.plus_seconds(1))]).min()
                }
                None => {}
            }
            true
        })?;
        let Some(last) = discard.ranges.last().cloned() else { return Ok(None) };
        turn.propose(state.created, vec![QueueCommand::Change(id, discard.into())]);
        Ok(Some(MaintenanceStep::Removing(last)))
    }
}

/// Proposes to drop messages from the head for as long as `is_dropped` holds.
fn drop_oldest(
    checked: CheckedQueue<'_>,
    reason: TrimReason,
    turn: &mut LeaderTurn<'_>,
    mut is_dropped: impl FnMut(&Range<QueuePosition>, &QueuedMessage) -> bool,
) -> io::Result<MaintenanceStep> {
    let CheckedQueue { id, queue, limits, session } = checked;
    // An outdated catalog would not recognize a dropped message as the current stored value.
    if session.is_some()
        && let Some(retry) = turn.wait_for_catalog()
    {
        return Ok(retry);
    }
    let mut discard = Discard::new(reason.into(), turn.now);
    let mut dropped: Vec<Arc<QueuedMessage>> = Vec::new();
    turn.spent_bytes += READ_BYTES.get();
    turn.visit_waiting(id, queue, queue.state.head, |place, message| {
        discard.oldest_at = message.at;
        let is_dropped = is_dropped(&place, &message);
        if is_dropped {
            discard.add(place, message.qos);
            dropped.extend(session.map(|_| message));
        }
        is_dropped
    })?;
    let Some(last) = discard.ranges.last().cloned() else {
        let age_limit = turn.catalog().running_time().deadline(discard.oldest_at, limits.age_max_s);
        return Ok(MaintenanceStep::CheckAt(age_limit));
    };
    let changes = if turn.has_ledgers() {
        std::iter::once(discard.into()).chain(record_missed(checked, &dropped, turn.catalog())).collect()
    } else {
        vec![QueueChange::Trim(
            NewHead { position: last.end, oldest_at: discard.oldest_at },
            reason,
            turn.now,
        )]
    };
    turn.propose(queue.state.created, changes.into_iter().map(|it| QueueCommand::Change(id, it)).collect());
    Ok(MaintenanceStep::Removing(last))
}
