//! The leader appends the messages that the catalog has published to its queues, in catalog order.
//!
//! The commands for an item and the new spool position form one batch, and a new leader continues from the last
//! committed position. Each item is therefore consumed once. An item that affects no queue of the partition needs no
//! log entry.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::destinations::{Destinations, QueueSearch};
use super::refill::{round_bytes_max, start_backfill};
use super::turn::{BUDGET_BYTES, LeaderTurn};
use crate::domain::catalog::SpoolItem;
use crate::domain::id::DeviceId;
use crate::domain::placement::home_of_message;
use crate::domain::principal::SpaceId;
use crate::domain::queue::command::{Backfill, QueueCommand, appended_bytes};
use crate::domain::queue::copies::{self, QueueCopy};
use crate::domain::queue::envelope::{MessageIdGenerator, MessageIdSource};
use crate::domain::queue::spool_work::{SPOOL_WINDOW_MIN, spool_work};
use crate::domain::queue::{QueueAddress, QueuedMessage};
use crate::domain::session::SessionId;
use crate::domain::stamp::Stamp;
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;

/// The budget cost of looking up one subscriber in the catalog.
const LOOKUP_BYTES: usize = 256;
/// Every partition can get its own copy of a broadcast, so a round of messages shrinks with the free memory, like a
/// round of pages. With this factor, it is the whole budget of a turn while memory is free.
const MESSAGE_ROUND_FACTOR: usize = 2;
/// Progress is reported at once after this fraction of a space's window, because publishers may be waiting for room.
const REPORTED_WINDOW_FRACTION: u64 = 4;

/// The destinations of the items read in this turn, cached for all leaders on the node.
pub(super) type SpooledDestinations = BTreeMap<Stamp, Option<Arc<Destinations>>>;

#[derive(Default)]
pub(super) struct SpoolReader {
    /// Whether the spool may have items after `seen`.
    pub(super) has_more: bool,
    seen: Stamp,
    /// The last item that commands were proposed for.
    proposed: Stamp,
    /// The last item that a client may wait for.
    pub(super) awaited: Stamp,
    /// The work of the items that were read since the last one that was awaited for its work.
    unreported_work: u64,
    ids: MessageIdGenerator,
    /// The search for the queues of the item after `seen`, if the previous turn could not finish it.
    search: Option<QueueSearch>,
}

impl SpoolReader {
    /// The stamp up to which the spool's items are committed in the queues.
    pub(super) fn taken(&self, applied: Stamp) -> Stamp {
        if applied >= self.proposed { self.seen.max(applied) } else { applied }
    }

    /// One batch is proposed at a time, which bounds the uncommitted data.
    fn may_read(&self, applied: Stamp) -> bool {
        self.has_more && applied >= self.proposed
    }

    /// The item of a search that needs more than one further turn.
    fn long_search(&self) -> Option<Stamp> {
        let is_long = |search: &&QueueSearch| search.remaining_count() > BUDGET_BYTES.get() / LOOKUP_BYTES;
        self.search.as_ref().filter(is_long).map(|search| search.destinations.stamp)
    }

    /// Consumes the next items. Returns whether more could be consumed right away. `searching` is the result of
    /// [`searching_partition`].
    pub(super) fn read(
        &mut self,
        turn: &mut LeaderTurn<'_>,
        known: &mut SpooledDestinations,
        searching: Option<u16>,
    ) -> bool {
        let applied = turn.saved.machine.state.taken;
        if !self.may_read(applied) {
            return false;
        }
        if self.long_search().is_some() && searching != Some(turn.partition) {
            return true;
        }
        let catalog = turn.catalog();
        self.seen = self.seen.max(applied).max(catalog.spool_taken(turn.partition));
        let mut commands = Vec::new();
        let mut items = catalog.spool_after(self.seen).peekable();
        let (mut page_bytes, mut message_bytes, round_bytes) = (0, 0, round_bytes_max(turn));
        while let Some(&(stamp, item)) = items.peek()
            && page_bytes < round_bytes
            && message_bytes < MESSAGE_ROUND_FACTOR * round_bytes
            && turn.step()
            && let Some(copies) = self.find_copies(stamp, item, turn, known)
        {
            items.next();
            self.seen = stamp;
            if let SpoolItem::Message { is_will: true, .. }
            | SpoolItem::Message { retain: true, .. }
            | SpoolItem::Subscribed { .. } = &**item
            {
                self.awaited = stamp;
            }
            let earlier = commands.len();
            take(stamp, item, turn, &copies, &self.ids, &mut commands);
            if let SpoolItem::Subscribed { .. } = &**item {
                page_bytes += appended_bytes(&commands[earlier..]);
            } else {
                message_bytes += appended_bytes(&commands[earlier..]);
            }
        }
        self.has_more = items.peek().is_some();
        // The item of an unfinished search may have been discarded.
        self.search.take_if(|_| !self.has_more);
        if commands.is_empty() {
            return self.has_more;
        }
        commands.push(QueueCommand::Taken(self.seen));
        self.proposed = self.seen;
        turn.propose(catalog.stamp(), commands);
        false
    }

    /// The copies of an item's message in this partition, or `None` if the search must continue in the next turn.
    fn find_copies(
        &mut self,
        stamp: Stamp,
        item: &SpoolItem,
        turn: &mut LeaderTurn<'_>,
        known: &mut SpooledDestinations,
    ) -> Option<Vec<QueueCopy>> {
        let catalog = turn.catalog();
        let mut search = if let Some(begun) = self.search.take().filter(|it| it.destinations.stamp == stamp) {
            begun
        } else {
            let find = || Destinations::of_item(catalog, turn.directory, stamp, item).map(Arc::new);
            let Some(destinations) = known.entry(stamp).or_insert_with(find) else { return Some(Vec::new()) };
            if !destinations.may_include(turn.partition) {
                self.note_work(item, destinations);
                return Some(Vec::new());
            }
            QueueSearch::new(Arc::clone(destinations), turn.partition)
        };
        let affordable = BUDGET_BYTES.get().saturating_sub(turn.spent_bytes) / LOOKUP_BYTES;
        turn.spent_bytes += search.advance(catalog, affordable.max(1)) * LOOKUP_BYTES;
        if search.is_done() {
            self.note_work(item, &search.destinations);
            return Some(search.into_copies());
        }
        self.search = Some(search);
        None
    }

    /// Counts an item even if it affects only other partitions, because its publisher waits for the progress of all.
    fn note_work(&mut self, item: &SpoolItem, destinations: &Destinations) {
        if let SpoolItem::Message { payload, .. } = item {
            self.unreported_work += spool_work(destinations.queue_count.max(1), payload.len());
        }
        if self.unreported_work >= SPOOL_WINDOW_MIN.get() / REPORTED_WINDOW_FRACTION {
            (self.awaited, self.unreported_work) = (destinations.stamp, 0);
        }
    }
}

/// The only partition that may continue a long search in this turn: the one with the oldest item. `readers` has each
/// leader's partition and applied spool position.
///
/// A broadcast is applied in one step for each partition. If all searches ended together, these steps would follow
/// each other, and other messages would wait for the whole fleet.
pub(super) fn searching_partition<'a>(
    readers: impl Iterator<Item = (u16, &'a SpoolReader, Stamp)>,
) -> Option<u16> {
    let running = readers.filter(|(_, reader, applied)| reader.may_read(*applied));
    let searches = running.filter_map(|(partition, reader, _)| Some((reader.long_search()?, partition)));
    searches.min().map(|(_, partition)| partition)
}

fn take(
    stamp: Stamp,
    item: &SpoolItem,
    turn: &mut LeaderTurn<'_>,
    copies: &[QueueCopy],
    ids: &MessageIdGenerator,
    commands: &mut Vec<QueueCommand>,
) {
    match item {
        SpoolItem::Message { .. } | SpoolItem::Lifecycle(_) if copies.is_empty() => {}
        SpoolItem::Fence { node } => commands.push(QueueCommand::Fence(*node, stamp)),
        SpoolItem::Subscribed { session, filters, position } => {
            if let Some(address) = QueueAddress::of(*session).filter(|it| it.partition == turn.partition) {
                let filters = filters.clone();
                let since = (position.index, position.offset);
                let page =
                    start_backfill(address, Backfill { filters, since, after: "".into() }, commands, turn);
                turn.spent_bytes += appended_bytes(&page);
                commands.extend(page);
            }
        }
        SpoolItem::Message {
            space,
            topic,
            payload,
            properties,
            qos,
            retain,
            is_will,
            at,
            origin,
            publisher,
            client_id,
            ..
        } => {
            let message = || {
                let fewer = Properties::from_checked(properties).without_unsendable();
                let properties = fewer.map_or_else(|| properties.clone(), Bytes::from);
                let topic = Bytes::copy_from_slice(topic.as_bytes());
                QueuedMessage {
                    retain: *retain,
                    ..QueuedMessage::new(*at, topic, *qos, properties, payload.clone())
                }
            };
            let from = SpooledBy { device: publisher.as_ref(), session: *origin, topic, client_id };
            // A message that was acknowledged must be queued, even if an output has become full since.
            let unpromised_in = (*is_will || *qos == QoS::AtMostOnce).then_some(space);
            commands.extend(append(copies, from, message, ids, unpromised_in, turn));
        }
        SpoolItem::Lifecycle(event) => {
            let topic = event.topic();
            let now = turn.now;
            let topic = topic.as_str();
            let message = || {
                let at = event.at.unwrap_or(now);
                let topic = Bytes::copy_from_slice(topic.as_bytes());
                QueuedMessage::new(at, topic, QoS::AtLeastOnce, Bytes::new(), event.payload(now))
            };
            let space = SpaceId::Registry(event.registry.clone());
            let client_id = event.client.as_ref().map(|(client_id, _)| client_id);
            let client_id = &turn.catalog().client_id_for_outputs(&space, client_id);
            let from = SpooledBy { device: Some(&event.device), session: None, topic, client_id };
            commands.extend(append(copies, from, message, ids, Some(&space), turn));
        }
    }
}

/// The publisher of a spooled message.
#[derive(Clone, Copy)]
struct SpooledBy<'a> {
    device: Option<&'a DeviceId>,
    session: Option<SessionId>,
    topic: &'a str,
    client_id: &'a str,
}

/// The commands that add a message to its queues in this partition, if it has any here. `unpromised_in` is the space of
/// a message that full outputs may drop.
fn append(
    copies: &[QueueCopy],
    from: SpooledBy<'_>,
    message: impl FnOnce() -> QueuedMessage,
    ids: &MessageIdGenerator,
    unpromised_in: Option<&SpaceId>,
    turn: &mut LeaderTurn<'_>,
) -> Vec<QueueCommand> {
    let home = home_of_message(from.device, from.topic.as_bytes(), turn.catalog().partition_count());
    if copies::partitions_of(copies, home) >> turn.partition & 1 == 0 {
        return Vec::new();
    }
    let published = Arc::new(match copies::of_outputs(copies) {
        [] => message(),
        _ => message()
            .enveloped(ids, MessageIdSource::Partition(turn.partition), from.device)
            .with_client_id(from.client_id),
    });
    let mut commands: Vec<_> =
        copies::appends(copies, turn.partition, home, &published, from.session).collect();
    let space = unpromised_in.filter(|_| published.envelope.is_some());
    if let Some(allowance) = space.and_then(|space| turn.directory.allowance(space)) {
        allowance.skip_full_outputs(&mut commands);
    }
    turn.spent_bytes += appended_bytes(&commands);
    commands
}
