//! The leader appends stored messages to a session's queue: the *backfill* of new subscriptions, and *missed* values
//! that a limit has dropped. Stored messages wait for room, so that they never push other messages out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use rookery_thresholds::Threshold;

use super::turn::{CheckedQueue, LeaderTurn, MaintenanceStep, READ_BYTES, is_connected};
use super::waiting_queues::WaitingQueues;
use crate::domain::catalog::{Catalog, StoredMessage};
use crate::domain::principal::SpaceId;
use crate::domain::queue::command::{Backfill, QueueChange, QueueCommand, appended_bytes};
use crate::domain::queue::{QueueAddress, QueueId, QueueLimits, QueuedMessage};
use crate::domain::session::SessionId;

/// The number of messages in a page. The next page is appended when the queue holds fewer messages.
const PAGE_MESSAGES: Threshold<u64> = Threshold::new(256, 4);
/// A page ends with the message that reaches this size.
const PAGE_BYTES: Threshold<u64> = Threshold::new(256 * 1024, 2048);
/// One leader's pages may take this fraction of what all partitions may leave unsaved.
const UNSAVED_FRACTION: u64 = 32;
/// The budget cost of scanning the catalog for one backfill page.
const BACKFILL_SCAN_BYTES: Threshold = Threshold::new(READ_BYTES.normal() / 8, 128);
/// A session that has missed more values gets a backfill of the affected subscriptions instead.
const MISSED_MAX: usize = 256;

#[derive(Default)]
pub(super) struct Refiller {
    /// The page of each queue that is proposed but not applied.
    proposed: BTreeMap<QueueId, ProposedPage>,
    /// The bytes of the pages in this round.
    round_bytes: usize,
    is_round_full: bool,
    /// The round ends when this many more of the leader's commands are applied.
    awaited_commands: usize,
    /// The queues that wait for a later round.
    deferred: WaitingQueues,
}

enum ProposedPage {
    Backfill(Backfill),
    /// With the queue's count of earlier resends.
    Missed(u64),
}

impl Refiller {
    pub(super) fn forget(&mut self, id: QueueId) {
        self.proposed.remove(&id);
    }

    /// Records that one of the leader's own commands is applied.
    pub(super) fn note_applied(&mut self) {
        self.awaited_commands = self.awaited_commands.saturating_sub(1);
        if self.awaited_commands == 0 {
            (self.round_bytes, self.is_round_full) = (0, false);
        }
    }

    /// Whether a deferred queue can have its page now.
    pub(super) fn has_due_queues(&self) -> bool {
        !self.is_round_full && !self.deferred.is_empty()
    }

    /// The deferred queue to check next.
    pub(super) fn next_due(&mut self) -> Option<QueueId> {
        if self.is_round_full { None } else { self.deferred.pop() }
    }

    /// Proposes the next page of stored messages if the queue needs one and has room.
    pub(super) fn check(&mut self, checked: CheckedQueue<'_>, turn: &mut LeaderTurn<'_>) -> MaintenanceStep {
        let CheckedQueue { id, queue, limits, session: Some(session) } = checked else {
            return MaintenanceStep::Idle;
        };
        let state = &queue.state;
        let is_pending = self.proposed.get(&id).is_some_and(|page| match page {
            ProposedPage::Backfill(backfill) => state.backfills.contains(backfill),
            ProposedPage::Missed(resends) => {
                state.drop_history().is_some_and(|drops| drops.resends == *resends)
            }
        });
        if is_pending {
            return MaintenanceStep::Idle;
        }
        self.forget(id);
        // While the client is offline, the limits would only drop the values again.
        let has_missed = state.drop_history().filter(|drops| !drops.missed.is_empty());
        let is_due = if has_missed.is_some() {
            is_connected(state, Some(session), turn.catalog())
        } else {
            !state.backfills.is_empty()
        };
        if !is_due || state.messages() >= page_messages(limits) || state.bytes() > limits.bytes_max / 4 {
            return MaintenanceStep::Idle;
        }
        if self.is_round_full {
            self.deferred.push(id);
            return MaintenanceStep::Idle;
        }
        // An outdated catalog could deliver an old value after the queue has received the newer one.
        if let Some(retry) = turn.wait_for_catalog() {
            return retry;
        }
        let (page, commands) = match (has_missed, state.backfills.first()) {
            (Some(drops), _) => {
                (ProposedPage::Missed(drops.resends), missed_page(session, &drops.missed, limits, turn))
            }
            (None, Some(backfill)) => (
                ProposedPage::Backfill(backfill.clone()),
                backfill_page(session, backfill.clone(), limits, turn),
            ),
            (None, None) => return MaintenanceStep::Idle,
        };
        // The last message of a page may be large.
        if state.messages() == 0 || state.bytes() + appended_size(id, &commands).1 <= limits.bytes_max {
            self.proposed.insert(id, page);
            self.round_bytes += appended_bytes(&commands);
            self.is_round_full = self.round_bytes >= round_bytes_max(turn);
            turn.propose(turn.catalog().stamp(), commands);
            self.awaited_commands = turn.unapplied_commands;
        }
        MaintenanceStep::Idle
    }
}

fn page_messages(limits: QueueLimits) -> u64 {
    limits.messages_max.map_or(PAGE_MESSAGES.get(), |max| (max / 2).clamp(1, PAGE_MESSAGES.get()))
}

/// A leader proposes pages of about this total size, and then waits until they are applied. A whole fleet may need
/// pages at once, and each page is in memory several times until it is saved.
pub(super) fn round_bytes_max(turn: &LeaderTurn<'_>) -> usize {
    let affordable = turn.directory.unsaved_bytes_max().map_or(u64::MAX, |bytes| bytes / UNSAVED_FRACTION);
    affordable.min(PAGE_BYTES.get()) as usize
}

fn page_bytes(limits: QueueLimits, turn: &LeaderTurn<'_>) -> usize {
    (limits.bytes_max / 4).clamp(1, round_bytes_max(turn) as u64) as usize
}

/// The number and bytes of the messages that `commands` append to a queue.
fn appended_size(id: QueueId, commands: &[QueueCommand]) -> (u64, u64) {
    commands.iter().fold((0, 0), |(messages, bytes), command| match command {
        QueueCommand::Append(queues, message) if queues.contains(&id) => {
            (messages + 1, bytes + message.bytes() as u64)
        }
        _ => (messages, bytes),
    })
}

/// Starts a backfill after the `earlier` commands of a batch. The first page is appended at once, ahead of live
/// messages, if that leaves the queue at most half full.
pub(super) fn start_backfill(
    address: QueueAddress,
    backfill: Backfill,
    earlier: &[QueueCommand],
    turn: &mut LeaderTurn<'_>,
) -> Vec<QueueCommand> {
    let id = address.queue;
    let Some(limits) = turn.catalog().queue_limits(address.session()) else { return Vec::new() };
    let page = backfill_page(address.session(), backfill.clone(), limits, turn);
    let waiting = turn.saved.machine.queue(id).map_or((0, 0), |it| (it.state.messages(), it.state.bytes()));
    let batched = appended_size(id, earlier);
    let (messages, bytes) = appended_size(id, &page);
    let fits = limits.messages_max.is_none_or(|max| waiting.0 + batched.0 + messages <= max.div_ceil(2))
        && waiting.1 + batched.1 + bytes <= limits.bytes_max / 2;
    if fits || messages == 0 { page } else { vec![QueueCommand::Change(id, QueueChange::Backfill(backfill))] }
}

/// The commands that append the next page of a backfill and record its progress.
fn backfill_page(
    session: SessionId,
    backfill: Backfill,
    limits: QueueLimits,
    turn: &mut LeaderTurn<'_>,
) -> Vec<QueueCommand> {
    let id = QueueId::of(session);
    let count = page_messages(limits) as usize;
    let (messages, after) = turn.catalog().backfill(
        session,
        &backfill,
        count,
        page_bytes(limits, turn),
        turn.directory.settings(),
    );
    let change = match after {
        Some(after) => QueueChange::Backfill(Backfill { after, ..backfill }),
        None => QueueChange::EndBackfill(backfill),
    };
    turn.spent_bytes += BACKFILL_SCAN_BYTES.get();
    let appends = messages.into_iter().map(|mut message| {
        // The message's age in the queue, and the rest of its expiry interval, count from now.
        message.properties = message.properties_at(turn.now)?;
        message.at = turn.now;
        Some(QueueCommand::Append(vec![id], Arc::new(message)))
    });
    appends.flatten().chain([QueueCommand::Change(id, change)]).collect()
}

/// The value that is stored on the topic of a message.
pub(super) fn stored_value(
    catalog: &Catalog,
    space: &SpaceId,
    message: &QueuedMessage,
) -> Option<Arc<StoredMessage>> {
    catalog.stored_message(space, std::str::from_utf8(&message.topic).ok()?)
}

/// The changes that record the current stored values among `dropped`. Outdated values need no record, because their
/// successors follow them in the queue.
pub(super) fn record_missed(
    checked: CheckedQueue<'_>,
    dropped: &[Arc<QueuedMessage>],
    catalog: &Catalog,
) -> Vec<QueueChange> {
    let Some(session) = checked.session.and_then(|id| catalog.session(id)) else { return Vec::new() };
    let space = session.principal.space();
    let known = checked.queue.state.drop_history().map_or(&[][..], |drops| &drops.missed);
    let mut names: BTreeSet<&[u8]> = known.iter().map(|value| value.sent_name()).collect();
    let mut missed = BTreeMap::new();
    let mut filters = BTreeSet::new();
    // A value that exceeds the byte limit on its own would be dropped again and again.
    for message in dropped.iter().filter(|message| message.bytes() as u64 <= checked.limits.bytes_max) {
        let Some(stored) = stored_value(catalog, &space, message).filter(|it| it.payload == message.payload)
        else {
            continue;
        };
        let name = message.sent_name();
        if names.len() < MISSED_MAX || names.contains(name) {
            names.insert(name);
            let value = QueuedMessage {
                at: stored.at,
                payload: Bytes::new(),
                properties: Bytes::new(),
                ..QueuedMessage::clone(message)
            };
            missed.insert(name, Arc::new(value));
        } else if let Ok(name) = std::str::from_utf8(name) {
            filters.extend(session.subscriptions.matching(name).map(|(filter, _)| filter));
        }
    }
    let mut changes = Vec::new();
    if !missed.is_empty() {
        changes.push(QueueChange::AddMissed(missed.into_values().collect()));
    }
    if !filters.is_empty() {
        let filters = filters.into_iter().map(Into::into).collect();
        let since = (catalog.applied_index(), u32::MAX);
        changes.push(QueueChange::Backfill(Backfill { filters, since, after: "".into() }));
    }
    changes
}

/// The commands that append the next missed values. A value that has changed is skipped, because the spool queues the
/// new one.
fn missed_page(
    session: SessionId,
    missed: &[Arc<QueuedMessage>],
    limits: QueueLimits,
    turn: &LeaderTurn<'_>,
) -> Vec<QueueCommand> {
    let id = QueueId::of(session);
    let catalog = turn.catalog();
    let space = catalog.session_row(session).map(|row| row.principal().space());
    let restore = |value: &QueuedMessage| {
        let stored = stored_value(catalog, space.as_ref()?, value).filter(|stored| stored.at == value.at)?;
        let properties = stored.sendable_at(turn.now)?;
        Some(QueuedMessage { at: turn.now, properties, payload: stored.payload.clone(), ..value.clone() })
    };
    let mut commands = Vec::new();
    let mut handled = Vec::new();
    let mut bytes = 0;
    for value in missed {
        if commands.len() as u64 >= page_messages(limits) || bytes >= page_bytes(limits, turn) {
            break;
        }
        handled.push(Arc::clone(value));
        if let Some(message) = restore(value) {
            bytes += message.bytes();
            commands.push(QueueCommand::Append(vec![id], Arc::new(message)));
        }
    }
    commands.push(QueueCommand::Change(id, QueueChange::RemoveMissed(handled)));
    commands
}
