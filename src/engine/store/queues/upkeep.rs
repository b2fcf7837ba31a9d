//! The leader keeps its queues within their limits, drops those whose owner has ended, and adds stored messages for
//! new subscriptions as they make room.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;

use super::turn::{LeaderTurn, READ_BYTES};
use crate::domain::queue::command::{Backfill, NewHead, QueueChange, QueueCommand, TrimReason};
use crate::domain::queue::state::Queue;
use crate::domain::queue::{QueueAddress, QueueId, QueueLimits, QueuePosition};
use crate::domain::timestamp::Timestamp;

/// Messages in a page of stored ones. The next is added when fewer wait.
const BACKFILL_MESSAGES: u64 = 256;
/// Bytes that one command drops at most: they are read first.
const TRIMMED_BYTES_MAX: u64 = 4 << 20;

#[derive(Default)]
pub(super) struct Upkeep {
    /// The queues to look at, in order and as a set.
    due: VecDeque<QueueId>,
    is_due: BTreeSet<QueueId>,
    /// When to look at a queue although it has not changed, both ways.
    alarms: BTreeSet<(Timestamp, QueueId)>,
    alarm_of: BTreeMap<QueueId, Timestamp>,
    /// Up to where messages are being dropped.
    trimming: BTreeMap<QueueId, QueuePosition>,
    /// The page of stored messages that is being added.
    filling: BTreeMap<QueueId, Backfill>,
}

impl Upkeep {
    pub(super) fn look_at(&mut self, id: QueueId) {
        if self.is_due.insert(id) {
            self.due.push_back(id);
        }
    }

    fn set_alarm(&mut self, id: QueueId, at: Timestamp) {
        if self.alarm_of.get(&id).is_none_or(|known| at < *known) {
            self.clear_alarm(id);
            self.alarm_of.insert(id, at);
            self.alarms.insert((at, id));
        }
    }

    fn clear_alarm(&mut self, id: QueueId) {
        if let Some(at) = self.alarm_of.remove(&id) {
            self.alarms.remove(&(at, id));
        }
    }

    /// Returns whether queues are left to look at.
    pub(super) fn run(&mut self, turn: &mut LeaderTurn<'_>) -> io::Result<bool> {
        while let Some(&(_, id)) = self.alarms.first().filter(|(at, _)| *at <= turn.now) {
            self.clear_alarm(id);
            self.look_at(id);
        }
        while let Some(id) = self.due.pop_front_if(|_| turn.step()) {
            self.is_due.remove(&id);
            let Some(queue) = turn.saved.machine.queue(id) else {
                self.clear_alarm(id);
                self.trimming.remove(&id);
                self.filling.remove(&id);
                continue;
            };
            let home = queue.state.exchanges.as_ref().and_then(|it| it.home).unwrap_or(turn.partition);
            let (catalog, address) = (turn.catalog(), QueueAddress { partition: home, queue: id });
            let limits = catalog.queue_limits(address.session()).or_else(|| {
                catalog.joint_queue_limits(id).map(|all| turn.group_limits.get(&id).copied().unwrap_or(all))
            });
            match limits {
                Some(limits) => {
                    self.trim(id, queue, limits, turn)?;
                    self.fill(address, queue, limits, turn);
                }
                None if catalog.stamp() >= queue.state.created => {
                    turn.propose(catalog.stamp(), vec![QueueCommand::Change(id, QueueChange::Drop)]);
                }
                // This node has yet to hear of the session.
                None => self.set_alarm(id, turn.now.plus_seconds(1)),
            }
        }
        Ok(!self.due.is_empty())
    }

    fn trim(
        &mut self,
        id: QueueId,
        queue: &Queue,
        limits: QueueLimits,
        turn: &mut LeaderTurn<'_>,
    ) -> io::Result<()> {
        let (head, end, now) = (queue.state.head, queue.state.end, turn.now);
        if self.trimming.get(&id).is_some_and(|to| *to > head) {
            return Ok(());
        }
        self.trimming.remove(&id);
        let Some(oldest_at) = queue.oldest_at() else { return Ok(()) };
        let is_full = |from: QueuePosition| {
            limits.messages_max.is_some_and(|max| end.number - from.number > max)
                || end.offset.saturating_sub(from.offset) > limits.bytes_max
        };
        let expiry = |at: Timestamp| at.plus_seconds(limits.age_max_s.into());
        let reason = if is_full(head) { TrimReason::Full } else { TrimReason::Age };
        let mut kept = NewHead { position: head, oldest_at };
        if is_full(head) || expiry(oldest_at) <= now {
            turn.saved.read((id, queue), head.number, |message| {
                kept.oldest_at = message.at;
                let goes = if reason == TrimReason::Full {
                    is_full(kept.position)
                } else {
                    expiry(message.at) <= now
                };
                let goes = goes && kept.position.offset - head.offset < TRIMMED_BYTES_MAX;
                if goes {
                    kept.position = kept.position.after(&message);
                }
                goes
            })?;
            turn.spent_bytes += READ_BYTES + (kept.position.offset - head.offset) as usize;
        }
        if kept.position == head {
            self.set_alarm(id, expiry(kept.oldest_at));
        } else {
            self.trimming.insert(id, kept.position);
            turn.propose(
                queue.state.created,
                vec![QueueCommand::Change(id, QueueChange::Trim(kept, reason, now))],
            );
        }
        Ok(())
    }

    fn fill(&mut self, address: QueueAddress, queue: &Queue, limits: QueueLimits, turn: &mut LeaderTurn<'_>) {
        let (id, state) = (address.queue, &queue.state);
        if self.filling.get(&id).is_some_and(|page| state.backfills.contains(page)) {
            return;
        }
        self.filling.remove(&id);
        let has_room = state.messages() < page_messages(limits) && state.bytes() <= limits.bytes_max / 4;
        let Some(backfill) = state.backfills.first().filter(|_| has_room) else { return };
        // An older catalog could hold a value that the queue has seen replaced.
        if turn.catalog().stamp() < turn.saved.machine.state.taken {
            return self.set_alarm(id, turn.now.plus_seconds(1));
        }
        self.filling.insert(id, backfill.clone());
        let commands = next_page(address, backfill.clone(), turn);
        turn.propose(turn.catalog().stamp(), commands);
    }
}

fn page_messages(limits: QueueLimits) -> u64 {
    limits.messages_max.map_or(BACKFILL_MESSAGES, |max| (max / 2).clamp(1, BACKFILL_MESSAGES))
}

/// The commands that add the next stored messages to a queue, and note how far it has come.
pub(super) fn next_page(
    address: QueueAddress,
    backfill: Backfill,
    turn: &mut LeaderTurn<'_>,
) -> Vec<QueueCommand> {
    let (catalog, session, id) = (turn.catalog(), address.session(), address.queue);
    let count = catalog.queue_limits(session).map_or(1, page_messages) as usize;
    let (messages, after) = catalog.backfill(session, &backfill, count, turn.directory.settings());
    let change = match after {
        Some(after) => QueueChange::Backfill(Backfill { after, ..backfill }),
        None => QueueChange::EndBackfill(backfill),
    };
    turn.spent_bytes += READ_BYTES / 8;
    let appends = messages.into_iter().map(|mut message| {
        // Its age in the queue begins now, and so does what is left of its expiry interval.
        message.properties = message.properties_at(turn.now)?;
        message.at = turn.now;
        Some(QueueCommand::Append(vec![id], Arc::new(message)))
    });
    appends.flatten().chain([QueueCommand::Change(id, change)]).collect()
}
