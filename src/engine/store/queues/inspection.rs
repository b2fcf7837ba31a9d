//! The leader answers operators' requests: describe, list, peek, purge and remove.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::ops::Range;

use rookery_cluster::partitions::RequestOrigin;

use super::statistics::BacklogStatistics;
use super::turn::LeaderTurn;
use crate::domain::queue::command::{Discard, NewHead, QueueChange, QueueCommand, TrimReason};
use crate::domain::queue::feed::QueuePage;
use crate::domain::queue::ledger::{DropReason, QueueLedger, QueueTotals};
use crate::domain::queue::state::{Queue, QueueState};
use crate::domain::queue::{QueueAddress, QueueId, QueuePosition, QueueReport};
use crate::mqtt::qos::QoS;
use crate::store::wire::queue_request::{QueueAnswer, QueueRequest};

/// The maximum number of waiting requests. Further requests get no answer and time out.
const WAITING_MAX: usize = 1024;
/// A peek ends with the message that reaches this size.
const PEEKED_BYTES: u32 = 1 << 20;

#[derive(Default)]
pub(super) struct Inspections {
    waiting: VecDeque<(RequestOrigin, QueueRequest)>,
    purging: Vec<PendingPurge>,
}

/// A purge or removal that is proposed but not applied yet.
struct PendingPurge {
    requester: RequestOrigin,
    queue: QueueId,
    range: Range<QueuePosition>,
    messages: u64,
}

impl Inspections {
    pub(super) fn add_request(&mut self, requester: RequestOrigin, request: QueueRequest) {
        if self.waiting.len() + self.purging.len() < WAITING_MAX {
            self.waiting.push_back((requester, request));
        }
    }

    /// Answers waiting requests. Returns whether any are left.
    pub(super) fn answer(
        &mut self,
        turn: &mut LeaderTurn<'_>,
        statistics: &mut BacklogStatistics,
    ) -> io::Result<bool> {
        let machine = &turn.saved.machine;
        let is_done = |purge: &mut PendingPurge| {
            machine
                .queue(purge.queue)
                .is_none_or(|queue| queue.state.waiting_in(&purge.range).next().is_none())
        };
        for purge in self.purging.extract_if(.., is_done) {
            turn.actions.answer(
                purge.requester,
                QueueAnswer { purged: purge.messages, ..QueueAnswer::default() }.encode(),
            );
        }
        while let Some((requester, request)) = self.waiting.pop_front_if(|_| turn.step()) {
            let mut answer = QueueAnswer::default();
            match request {
                QueueRequest::Describe(queues) => answer.reports = reports(queues, turn, statistics)?,
                QueueRequest::Largest(count) => {
                    let used = machine.queues().filter(|(_, queue)| queue.state.messages() > 0);
                    let largest = top(used.map(|(id, queue)| (queue.state.bytes(), id)), count);
                    answer.reports = reports(largest, turn, statistics)?;
                }
                QueueRequest::Troubled(count) => answer.reports = troubled(count, turn, statistics),
                QueueRequest::Peek(id, count) => answer = peek(id, count.into(), turn)?,
                QueueRequest::Purge(id)
                    if let Some(queue @ Queue { state, .. }) = machine.queue(id).as_deref()
                        && state.messages() > 0 =>
                {
                    let change = purge(id, queue, turn)?;
                    turn.propose(state.created, vec![QueueCommand::Change(id, change)]);
                    let range = state.head..state.end;
                    self.purging.push(PendingPurge {
                        requester,
                        queue: id,
                        range,
                        messages: state.messages(),
                    });
                    continue;
                }
                QueueRequest::Remove(id, number) => {
                    if let Some(range) = remove(id, number, turn)? {
                        self.purging.push(PendingPurge { requester, queue: id, range, messages: 1 });
                        continue;
                    }
                }
                QueueRequest::Purge(_)
                | QueueRequest::Fetch(_)
                | QueueRequest::Take(_)
                | QueueRequest::Read(_) => {}
            }
            turn.actions.answer(requester, answer.encode());
        }
        Ok(!self.waiting.is_empty())
    }
}

/// The `count` queues with the highest scores, highest first.
fn top(scores: impl Iterator<Item = (u64, QueueId)>, count: u32) -> impl Iterator<Item = QueueId> {
    let mut scores: Vec<_> = scores.map(|(score, id)| (Reverse(score), id)).collect();
    let count = count as usize;
    if count < scores.len() {
        scores.select_nth_unstable(count);
        scores.truncate(count);
    }
    scores.sort_unstable();
    scores.into_iter().map(|(_, id)| id)
}

/// The change that drops all messages of a queue.
fn purge(id: QueueId, queue: &Queue, turn: &mut LeaderTurn<'_>) -> io::Result<QueueChange> {
    let state = &queue.state;
    if !turn.has_ledgers() {
        let head = NewHead { position: state.end, oldest_at: state.oldest_at };
        return Ok(QueueChange::Trim(head, TrimReason::Purged, turn.now));
    }
    // The QoS matters only for messages that may have been sent. The rest is not read, and counts as QoS 2.
    let mut discard = Discard::new(DropReason::Purged, turn.now);
    let mut unread = state.head..state.end;
    let sent_below = state.sent_below();
    turn.visit_waiting(id, queue, state.head, |place, message| {
        unread.start = place.end;
        discard.add(place, message.qos);
        unread.start.number < sent_below
    })?;
    if !unread.is_empty() {
        discard.add(unread, QoS::ExactlyOnce);
    }
    Ok(discard.into())
}

/// Proposes to drop one message, and returns its position. The search reaches further than any peek.
fn remove(id: QueueId, number: u64, turn: &mut LeaderTurn<'_>) -> io::Result<Option<Range<QueuePosition>>> {
    let Some(queue) = turn.saved.machine.queue(id) else { return Ok(None) };
    let mut discard = Discard::new(DropReason::Removed, turn.now);
    turn.visit_waiting(id, &queue, queue.state.head, |place, message| {
        if place.start.number == number && queue.state.has(place.start) {
            discard.add(place.clone(), message.qos);
        }
        place.start.number < number
    })?;
    let found = discard.ranges.first().cloned();
    if found.is_some() {
        turn.propose(queue.state.created, vec![QueueCommand::Change(id, discard.into())]);
    }
    Ok(found)
}

fn peek(id: QueueId, count: u64, turn: &mut LeaderTurn<'_>) -> io::Result<QueueAnswer> {
    let mut answer = QueueAnswer::default();
    let Some(queue) = turn.saved.machine.queue(id).filter(|_| count > 0) else { return Ok(answer) };
    let mut bytes = 0;
    turn.visit_waiting(id, &queue, queue.state.head, |place, message| {
        bytes += message.bytes();
        answer.numbers.push(place.start.number);
        answer.page.messages.push(message);
        (answer.numbers.len() as u64) < count && bytes < PEEKED_BYTES as usize
    })?;
    if !turn.has_ledgers() {
        // In format 3, the requesting node filters out the acknowledged messages.
        answer.numbers.clear();
        answer.page =
            QueuePage { first: queue.state.head, exchanges: queue.state.exchanges.clone(), ..answer.page };
    }
    Ok(answer)
}

/// The stalled sessions with the most messages, and the sessions and shared subscriptions with the latest drops.
fn troubled(count: u32, turn: &LeaderTurn<'_>, statistics: &mut BacklogStatistics) -> Vec<QueueReport> {
    let machine = &turn.saved.machine;
    let drops = statistics.recent_drops(machine, turn.now);
    let stalled =
        statistics.stalled(turn.now).filter_map(|id| Some((machine.queue(id)?.state.messages(), id)));
    let dropping = drops
        .into_iter()
        .filter_map(|(id, at)| turn.catalog().output_of_queue(id).is_none().then_some((at.nanoseconds, id)));
    let queues: BTreeSet<QueueId> = top(stalled, count).chain(top(dropping, count)).collect();
    queues.into_iter().map(|id| report(id, turn, statistics)).collect()
}

/// The status of a queue from memory, where the time of the oldest message is only a lower bound.
fn report(id: QueueId, turn: &LeaderTurn<'_>, statistics: &BacklogStatistics) -> QueueReport {
    let queue = turn.saved.machine.queue(id);
    let queue = queue.as_deref();
    let unused = QueueState::default();
    let state = queue.map_or(&unused, |queue| &queue.state);
    let opening = || turn.has_ledgers().then(|| QueueTotals::opening(state.messages(), state.dropped));
    QueueReport {
        address: QueueAddress { partition: turn.partition, queue: id },
        messages: state.messages(),
        bytes: state.bytes(),
        oldest_at: queue.and_then(Queue::oldest_at),
        dropped: state.dropped,
        last_dropped_at: state.last_dropped_at,
        last_drop_reason: state.drop_history().and_then(|drops| drops.last_reason),
        totals: state.ledger.as_ref().map(QueueLedger::totals).or_else(opening),
        stalled_since: statistics.stalled_since(id, turn.now),
        head_number: state.head.number,
        end_number: state.end.number,
    }
}

fn reports(
    queues: impl IntoIterator<Item = QueueId>,
    turn: &mut LeaderTurn<'_>,
    statistics: &BacklogStatistics,
) -> io::Result<Vec<QueueReport>> {
    let exact = |id| {
        let oldest_at = peek(id, 1, turn)?.page.messages.first().map(|message| message.at);
        Ok(QueueReport { oldest_at, ..report(id, turn, statistics) })
    };
    queues.into_iter().map(exact).collect()
}
