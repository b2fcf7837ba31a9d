//! Encodes and decodes the commands and checkpoint records of partitions.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use rookery_proto::rookery::storage::v1 as pb;

use super::exchanges::{
    exchanges_from_wire, exchanges_to_wire, identifiers_from_wire, position_from_wire, position_to_wire,
    range_from_wire, range_to_wire, ranges_from_wire, short, tag_from_wire, tag_to_wire,
};
use super::outputs::{envelope_from_wire, envelope_to_wire};
use super::persistent::{stamp_from_wire, stamp_to_wire};
use super::resource::{qos_from_wire, time};
use super::{WireError, required};
use crate::domain::queue::command::{
    Backfill, Discard, NewHead, QueueBatch, QueueChange, QueueCommand, Transfer, TrimReason,
};
use crate::domain::queue::ledger::{DropHistory, DropReason, QueueLedger, QueueTotals};
use crate::domain::queue::partition::PartitionState;
use crate::domain::queue::state::QueueState;
use crate::domain::queue::{QueueId, QueuedMessage};
use crate::domain::stamp::Stamp;
use pb::queue_command::trim::Reason;
use pb::queue_command::{self as command, Body};

pub(super) fn message_to_wire(message: &QueuedMessage) -> pb::QueuedMessage {
    let QueuedMessage { at, topic, name, qos, retain, identifiers, properties, payload, envelope } =
        message.clone();
    let envelope = envelope.as_deref().map(envelope_to_wire);
    let (at, qos) = (at.nanoseconds, qos.bits().into());
    pb::QueuedMessage { at, topic, name, qos, retain, identifiers, properties, payload, envelope }
}

pub(super) fn message_from_wire(message: pb::QueuedMessage) -> Result<Arc<QueuedMessage>, WireError> {
    let pb::QueuedMessage { at, topic, name, qos, retain, identifiers, properties, payload, envelope } =
        message;
    let envelope = envelope.map(envelope_from_wire).map(Box::new);
    let (at, qos) = (time(at), qos_from_wire(qos)?);
    Ok(Arc::new(QueuedMessage { at, topic, name, qos, retain, identifiers, properties, payload, envelope }))
}

fn messages_to_wire(messages: &[Arc<QueuedMessage>]) -> Vec<pb::QueuedMessage> {
    messages.iter().map(|message| message_to_wire(message)).collect()
}

fn messages_from_wire(messages: Vec<pb::QueuedMessage>) -> Result<Vec<Arc<QueuedMessage>>, WireError> {
    messages.into_iter().map(message_from_wire).collect()
}

pub(super) fn drop_reason_from_wire(number: u32) -> Result<DropReason, WireError> {
    let reason = DropReason::ALL.get(number as usize).copied();
    reason.ok_or(WireError::UnknownValue { field: "drop reason", value: number.into() })
}

pub(super) fn totals_to_wire(totals: &QueueTotals) -> pb::QueueTotals {
    let used = totals.dropped.iter().rposition(|messages| *messages > 0).map_or(0, |last| last + 1);
    pb::QueueTotals {
        accepted: totals.accepted,
        delivered: totals.delivered,
        dropped: totals.dropped[..used].to_vec(),
    }
}

pub(super) fn totals_from_wire(stored: &pb::QueueTotals) -> Result<QueueTotals, WireError> {
    let mut totals =
        QueueTotals { accepted: stored.accepted, delivered: stored.delivered, ..QueueTotals::default() };
    let used =
        totals.dropped.get_mut(..stored.dropped.len()).ok_or(WireError::Malformed { field: "dropped" })?;
    used.copy_from_slice(&stored.dropped);
    Ok(totals)
}

fn ledger_to_wire(ledger: &QueueLedger) -> pb::QueueLedger {
    let none = DropHistory::default();
    let drops = ledger.drops.as_deref().unwrap_or(&none);
    pb::QueueLedger {
        totals: Some(totals_to_wire(&ledger.totals())),
        has_expiring: ledger.has_expiring,
        last_drop_reason: drops.last_reason.map(|reason| reason as u32),
        missed: messages_to_wire(&drops.missed),
        resends: drops.resends,
    }
}

fn ledger_from_wire(stored: pb::QueueLedger) -> Result<QueueLedger, WireError> {
    let QueueTotals { accepted, delivered, dropped } = totals_from_wire(&required(stored.totals, "totals")?)?;
    let drops = DropHistory {
        counts: dropped,
        last_reason: stored.last_drop_reason.map(drop_reason_from_wire).transpose()?,
        missed: messages_from_wire(stored.missed)?,
        resends: stored.resends,
    };
    let drops = (drops != DropHistory::default()).then(|| Box::new(drops));
    Ok(QueueLedger { accepted, delivered, has_expiring: stored.has_expiring, drops })
}

fn head_from_wire(head: Option<pb::QueuePosition>, oldest_at: u64) -> Result<NewHead, WireError> {
    Ok(NewHead { position: position_from_wire(required(head, "head")?), oldest_at: time(oldest_at) })
}

fn backfill_to_wire(backfill: &Backfill) -> pb::Backfill {
    let (filters, (index, offset)) =
        (backfill.filters.iter().map(ToString::to_string).collect(), backfill.since);
    pb::Backfill { filters, index, offset, after: backfill.after.to_string() }
}

fn backfill_from_wire(pb::Backfill { filters, index, offset, after }: pb::Backfill) -> Backfill {
    Backfill {
        filters: filters.into_iter().map(Into::into).collect(),
        since: (index, offset),
        after: after.into(),
    }
}

fn fence_to_wire(node: u32, stamp: Stamp) -> command::Fence {
    command::Fence { node, stamp: Some(stamp_to_wire(stamp)) }
}

fn change_to_wire(change: &QueueChange) -> Body {
    match change {
        QueueChange::Attach { connection, node } => {
            Body::Attach(command::Attach { connection: Some(stamp_to_wire(*connection)), node: *node })
        }
        QueueChange::Detach { connection, sent } => {
            Body::Detach(command::Detach { connection: Some(stamp_to_wire(*connection)), sent: *sent })
        }
        QueueChange::Progress(NewHead { position, oldest_at }) => Body::Progress(command::Progress {
            head: Some(position_to_wire(*position)),
            oldest_at: oldest_at.nanoseconds,
        }),
        QueueChange::Trim(NewHead { position, oldest_at }, reason, at) => Body::Trim(command::Trim {
            head: Some(position_to_wire(*position)),
            oldest_at: oldest_at.nanoseconds,
            reason: i32::from(match reason {
                TrimReason::Full => Reason::Full,
                TrimReason::Age => Reason::Age,
                TrimReason::Purged => Reason::Purged,
            }),
            at: at.nanoseconds,
        }),
        QueueChange::Receipt { acknowledged, received } => Body::Acknowledge(command::Acknowledge {
            ranges: acknowledged.iter().map(range_to_wire).collect(),
            oldest_at: None,
            received: received.iter().map(range_to_wire).collect(),
        }),
        QueueChange::Acknowledge(ranges, oldest_at) => Body::Acknowledge(command::Acknowledge {
            ranges: ranges.iter().map(range_to_wire).collect(),
            oldest_at: Some(oldest_at.nanoseconds),
            received: Vec::new(),
        }),
        QueueChange::Receive { connection, first_serial, identifiers } => Body::Receive(command::Receive {
            connection: Some(stamp_to_wire(*connection)),
            first_serial: *first_serial,
            identifiers: identifiers.iter().copied().map(u32::from).collect(),
        }),
        QueueChange::Release { connection, identifiers } => Body::Release(command::Release {
            connection: Some(stamp_to_wire(*connection)),
            identifiers: identifiers.iter().copied().map(u32::from).collect(),
        }),
        &QueueChange::Fingerprint { identifier, serial, fingerprint } => {
            Body::Fingerprint(command::Fingerprint { identifier: identifier.into(), serial, fingerprint })
        }
        QueueChange::Discard(discard) => Body::Discard(command::Discard {
            ranges: discard.ranges.iter().map(range_to_wire).collect(),
            exactly_once: discard.exactly_once.iter().map(range_to_wire).collect(),
            reason: discard.reason as u32,
            at: discard.at.nanoseconds,
            oldest_at: discard.oldest_at.nanoseconds,
        }),
        QueueChange::AddMissed(values) => {
            Body::AddMissed(command::Missed { values: messages_to_wire(values) })
        }
        QueueChange::RemoveMissed(values) => {
            Body::RemoveMissed(command::Missed { values: messages_to_wire(values) })
        }
        QueueChange::Overflow(at) => Body::Overflow(at.nanoseconds),
        QueueChange::Drop => Body::Drop(true),
        QueueChange::Backfill(backfill) => Body::Backfill(backfill_to_wire(backfill)),
        QueueChange::EndBackfill(backfill) => Body::EndBackfill(backfill_to_wire(backfill)),
    }
}

/// The message of a command that appends one.
fn appended(command: Option<&QueueCommand>) -> Option<&QueuedMessage> {
    if let QueueCommand::Append(_, message) = command? { Some(message) } else { None }
}

fn command_to_wire(command: &QueueCommand, before: Option<&QueueCommand>) -> pb::QueueCommand {
    let (queue, body) = match command {
        QueueCommand::Append(queues, message) => {
            let is_same = appended(before).is_some_and(|before| message.is_form_of(before));
            let (queues, mut message) = (queues.iter().map(|id| id.0).collect(), message_to_wire(message));
            if is_same {
                (message.topic, message.properties, message.payload) = Default::default();
            }
            (0, Body::Append(command::Append { queues, message: Some(message), is_same }))
        }
        QueueCommand::Once(tag, appends) => {
            (0, Body::Once(command::Once { tag: Some(tag_to_wire(*tag)), appends: *appends }))
        }
        QueueCommand::Transfer(Transfer { from, place, to, message }) => {
            let (place, message) = (Some(range_to_wire(place)), Some(message_to_wire(message)));
            (from.0, Body::Transfer(command::Transfer { place, to: to.0, message }))
        }
        QueueCommand::Change(id, change) => (id.0, change_to_wire(change)),
        QueueCommand::BeginTerm(term) => (0, Body::BeginTerm(*term)),
        QueueCommand::BeginLedgers => (0, Body::BeginLedgers(true)),
        QueueCommand::BeginOutputSharing => (0, Body::BeginOutputSharing(true)),
        QueueCommand::Fence(node, stamp) => (0, Body::Fence(fence_to_wire(*node, *stamp))),
        QueueCommand::Taken(stamp) => (0, Body::Taken(stamp_to_wire(*stamp))),
    };
    pb::QueueCommand { queue, body: Some(body) }
}

fn append_from_wire(
    append: command::Append,
    before: Option<&QueueCommand>,
) -> Result<QueueCommand, WireError> {
    let mut message = required(append.message, "message")?;
    if append.is_same {
        let QueuedMessage { topic, properties, payload, .. } = required(appended(before), "message")?.clone();
        (message.topic, message.properties, message.payload) = (topic, properties, payload);
    }
    Ok(QueueCommand::Append(append.queues.into_iter().map(QueueId).collect(), message_from_wire(message)?))
}

fn transfer_from_wire(from: QueueId, transfer: command::Transfer) -> Result<QueueCommand, WireError> {
    let place = range_from_wire(required(transfer.place, "place")?)?;
    let message = message_from_wire(required(transfer.message, "message")?)?;
    Ok(QueueCommand::Transfer(Transfer { from, place, to: QueueId(transfer.to), message }))
}

fn command_from_wire(
    command: pb::QueueCommand,
    before: Option<&QueueCommand>,
) -> Result<QueueCommand, WireError> {
    let change = match required(command.body, "queue command")? {
        Body::Append(append) => return append_from_wire(append, before),
        Body::Once(it) => {
            return Ok(QueueCommand::Once(tag_from_wire(required(it.tag, "tag")?)?, it.appends));
        }
        Body::Transfer(transfer) => return transfer_from_wire(QueueId(command.queue), transfer),
        Body::Fence(fence) => return Ok(QueueCommand::Fence(fence.node, stamp_from_wire(fence.stamp)?)),
        Body::BeginTerm(term) => return Ok(QueueCommand::BeginTerm(term)),
        Body::BeginLedgers(_) => return Ok(QueueCommand::BeginLedgers),
        Body::BeginOutputSharing(_) => return Ok(QueueCommand::BeginOutputSharing),
        Body::Taken(stamp) => return Ok(QueueCommand::Taken(stamp_from_wire(Some(stamp))?)),
        Body::Attach(it) => {
            QueueChange::Attach { connection: stamp_from_wire(it.connection)?, node: it.node }
        }
        Body::Detach(it) => {
            QueueChange::Detach { connection: stamp_from_wire(it.connection)?, sent: it.sent }
        }
        Body::Progress(progress) => QueueChange::Progress(head_from_wire(progress.head, progress.oldest_at)?),
        Body::Trim(trim) => {
            let reason = match Reason::try_from(trim.reason) {
                Ok(Reason::Full) => TrimReason::Full,
                Ok(Reason::Age) => TrimReason::Age,
                Ok(Reason::Purged) => TrimReason::Purged,
                Err(_) => return Err(WireError::UnknownValue { field: "reason", value: trim.reason.into() }),
            };
            QueueChange::Trim(head_from_wire(trim.head, trim.oldest_at)?, reason, time(trim.at))
        }
        Body::Acknowledge(it) => match it.oldest_at {
            Some(oldest_at) => QueueChange::Acknowledge(ranges_from_wire(it.ranges)?, time(oldest_at)),
            None => QueueChange::Receipt {
                acknowledged: ranges_from_wire(it.ranges)?,
                received: ranges_from_wire(it.received)?,
            },
        },
        Body::Receive(it) if it.first_serial > u64::MAX / 2 => {
            return Err(WireError::Malformed { field: "serial" });
        }
        Body::Receive(it) => QueueChange::Receive {
            connection: stamp_from_wire(it.connection)?,
            first_serial: it.first_serial,
            identifiers: identifiers_from_wire(it.identifiers)?,
        },
        Body::Release(it) => QueueChange::Release {
            connection: stamp_from_wire(it.connection)?,
            identifiers: identifiers_from_wire(it.identifiers)?,
        },
        Body::Fingerprint(command::Fingerprint { identifier, serial, fingerprint }) => {
            QueueChange::Fingerprint {
                identifier: short(identifier, "packet identifier")?,
                serial,
                fingerprint,
            }
        }
        Body::Discard(it) => QueueChange::from(Discard {
            ranges: ranges_from_wire(it.ranges)?,
            exactly_once: ranges_from_wire(it.exactly_once)?,
            reason: drop_reason_from_wire(it.reason)?,
            at: time(it.at),
            oldest_at: time(it.oldest_at),
        }),
        Body::AddMissed(it) => QueueChange::AddMissed(messages_from_wire(it.values)?),
        Body::RemoveMissed(it) => QueueChange::RemoveMissed(messages_from_wire(it.values)?),
        Body::Overflow(at) => QueueChange::Overflow(time(at)),
        Body::Drop(_) => QueueChange::Drop,
        Body::Backfill(backfill) => QueueChange::Backfill(backfill_from_wire(backfill)),
        Body::EndBackfill(backfill) => QueueChange::EndBackfill(backfill_from_wire(backfill)),
    };
    Ok(QueueCommand::Change(QueueId(command.queue), change))
}

/// Encodes a batch of partition commands. An empty batch encodes to zero bytes.
pub fn encode_batch(batch: &QueueBatch) -> Bytes {
    let stamp = (!batch.commands.is_empty()).then(|| stamp_to_wire(batch.stamp));
    let mut before = None;
    let commands = batch.commands.iter().map(|command| command_to_wire(command, before.replace(command)));
    pb::QueueBatch { stamp, commands: commands.collect() }.encode_to_vec().into()
}

/// Reads what [`encode_batch`] wrote.
///
/// # Errors
/// [`WireError`] for anything else.
pub fn decode_batch(bytes: Bytes) -> Result<QueueBatch, WireError> {
    let batch = pb::QueueBatch::decode(bytes)?;
    let mut commands = Vec::with_capacity(batch.commands.len());
    for command in batch.commands {
        commands.push(command_from_wire(command, commands.last())?);
    }
    Ok(QueueBatch { stamp: stamp_from_wire(batch.stamp)?, commands })
}

pub(in crate::store) fn encode_partition(state: &PartitionState, next_shared: u64) -> Bytes {
    let fences = state.fences.iter().map(|(node, stamp)| fence_to_wire(*node, *stamp)).collect();
    let (taken, first_number) = (Some(stamp_to_wire(state.taken)), state.first_number);
    pb::PartitionRecord {
        taken,
        fences,
        first_number,
        next_shared,
        shift: state.shift,
        term: state.term,
        has_ledgers: state.has_ledgers,
        has_output_sharing: state.has_output_sharing,
    }
    .encode_to_vec()
    .into()
}

pub(in crate::store) fn decode_partition(bytes: Bytes) -> Result<(PartitionState, u64), WireError> {
    let pb::PartitionRecord {
        taken,
        fences,
        first_number,
        next_shared,
        shift,
        term,
        has_ledgers,
        has_output_sharing,
    } = pb::PartitionRecord::decode(bytes)?;
    let fences = fences.into_iter().map(|fence| Ok((fence.node, stamp_from_wire(fence.stamp)?)));
    let fences = fences.collect::<Result<_, WireError>>()?;
    Ok((
        PartitionState {
            taken: stamp_from_wire(taken)?,
            fences,
            first_number,
            shift,
            term,
            has_ledgers,
            has_output_sharing,
        },
        next_shared,
    ))
}

pub(in crate::store) fn encode_queue(state: &QueueState, has_shared: bool) -> Bytes {
    let record = pb::QueueRecord {
        head: Some(position_to_wire(state.head)),
        end: Some(position_to_wire(state.end)),
        oldest_at: state.oldest_at.nanoseconds,
        created: Some(stamp_to_wire(state.created)),
        connection: Some(stamp_to_wire(state.connection)),
        node: state.node,
        sent: state.sent,
        dropped: state.dropped,
        last_dropped_at: state.last_dropped_at.map(|at| at.nanoseconds),
        backfills: state.backfills.iter().map(backfill_to_wire).collect(),
        has_shared,
        term: state.term,
        exchanges: state.exchanges.as_deref().map(exchanges_to_wire),
        ledger: state.ledger.as_ref().map(ledger_to_wire),
    };
    record.encode_to_vec().into()
}

pub(in crate::store) fn decode_queue(bytes: Bytes) -> Result<(QueueState, bool), WireError> {
    let record = pb::QueueRecord::decode(bytes)?;
    let state = QueueState {
        head: position_from_wire(required(record.head, "head")?),
        end: position_from_wire(required(record.end, "end")?),
        oldest_at: time(record.oldest_at),
        created: stamp_from_wire(record.created)?,
        connection: stamp_from_wire(record.connection)?,
        node: record.node,
        sent: record.sent,
        dropped: record.dropped,
        term: record.term,
        last_dropped_at: record.last_dropped_at.map(time),
        backfills: record.backfills.into_iter().map(backfill_from_wire).collect(),
        exchanges: record.exchanges.map(exchanges_from_wire).transpose()?,
        ledger: record.ledger.map(ledger_from_wire).transpose()?,
    };
    if state.head.number > state.end.number {
        return Err(WireError::Malformed { field: "head" });
    }
    Ok((state, record.has_shared))
}

/// A message in a saved page.
#[derive(Debug)]
pub(in crate::store) enum PageItem {
    Own(Arc<QueuedMessage>),
    /// A message that is stored once for several queues.
    Shared {
        /// The number under which it is stored.
        number: u64,
        /// Its number in this queue, if it has an envelope.
        envelope_number: Option<u64>,
    },
}

pub(in crate::store) fn encode_page(items: &[PageItem]) -> Bytes {
    let item = |item: &PageItem| match item {
        PageItem::Own(message) => {
            pb::saved_page::Item { message: Some(message_to_wire(message)), shared: 0, envelope_number: None }
        }
        &PageItem::Shared { number, envelope_number } => {
            pb::saved_page::Item { message: None, shared: number, envelope_number }
        }
    };
    pb::SavedPage { items: items.iter().map(item).collect() }.encode_to_vec().into()
}

pub(in crate::store) fn decode_page(bytes: Bytes) -> Result<Vec<PageItem>, WireError> {
    let item = |item: pb::saved_page::Item| match item.message {
        Some(message) => message_from_wire(message).map(PageItem::Own),
        None => Ok(PageItem::Shared { number: item.shared, envelope_number: item.envelope_number }),
    };
    pb::SavedPage::decode(bytes)?.items.into_iter().map(item).collect()
}
