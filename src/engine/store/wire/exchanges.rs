//! Encodes and decodes the state of QoS 2 exchanges and out-of-order acknowledgements.

use std::ops::Range;

use rookery_proto::rookery::storage::v1 as pb;

use super::{WireError, required};
use crate::domain::queue::exchanges::Exchanges;
use crate::domain::queue::once::{PublishTag, Seen, Serials};
use crate::domain::queue::{QueueAddress, QueueId, QueuePosition};

pub(super) fn position_to_wire(QueuePosition { number, offset }: QueuePosition) -> pb::QueuePosition {
    pb::QueuePosition { number, offset }
}

pub(super) fn position_from_wire(pb::QueuePosition { number, offset }: pb::QueuePosition) -> QueuePosition {
    QueuePosition { number, offset }
}

pub(super) fn range_to_wire(range: &Range<QueuePosition>) -> pb::QueueRange {
    pb::QueueRange { start: Some(position_to_wire(range.start)), end: Some(position_to_wire(range.end)) }
}

pub(super) fn range_from_wire(range: pb::QueueRange) -> Result<Range<QueuePosition>, WireError> {
    Ok(position_from_wire(required(range.start, "start")?)..position_from_wire(required(range.end, "end")?))
}

/// Decodes ranges of queue positions, and rejects empty ranges.
pub(super) fn ranges_from_wire(ranges: Vec<pb::QueueRange>) -> Result<Vec<Range<QueuePosition>>, WireError> {
    ranges.into_iter().map(|range| range_from_wire(range).and_then(not_empty)).collect()
}

fn not_empty<T: PartialOrd>(range: Range<T>) -> Result<Range<T>, WireError> {
    if range.is_empty() { Err(WireError::Malformed { field: "range" }) } else { Ok(range) }
}

pub(super) fn short(number: u32, field: &'static str) -> Result<u16, WireError> {
    u16::try_from(number).map_err(|_| WireError::Malformed { field })
}

pub(super) fn identifiers_from_wire(identifiers: Vec<u32>) -> Result<Vec<u16>, WireError> {
    identifiers.into_iter().map(|identifier| short(identifier, "packet identifier")).collect()
}

pub(super) fn tag_to_wire(PublishTag { publisher, serial, lowest }: PublishTag) -> pb::PublishTag {
    let (partition, queue) = (publisher.partition.into(), publisher.queue.0);
    pb::PublishTag { partition, queue, serial, unreleased: serial.saturating_sub(lowest) }
}

pub(super) fn tag_from_wire(tag: pb::PublishTag) -> Result<PublishTag, WireError> {
    let publisher = QueueAddress { partition: short(tag.partition, "partition")?, queue: QueueId(tag.queue) };
    Ok(PublishTag { publisher, serial: tag.serial, lowest: tag.serial.saturating_sub(tag.unreleased) })
}

fn numbers_to_wire(&Range { start, end }: &Range<u64>) -> pb::NumberRange {
    pb::NumberRange { start, end }
}

pub(super) fn seen_to_wire(seen: &Seen) -> pb::SeenSerials {
    pb::SeenSerials { lowest: seen.lowest, serials: seen.serials.iter().map(numbers_to_wire).collect() }
}

pub(super) fn seen_from_wire(seen: pb::SeenSerials) -> Result<Seen, WireError> {
    let serials = seen.serials.into_iter().map(|range| not_empty(range.start..range.end));
    Ok(Seen { lowest: seen.lowest, serials: serials.collect::<Result<_, _>>()? })
}

pub(super) fn exchanges_to_wire(exchanges: &Exchanges) -> pb::QueueExchanges {
    let Exchanges { acknowledged, received, has_exactly_once, abandoned, serials, seen, home } = exchanges;
    let fingerprint = |(identifier, fingerprint): (&u16, &u64)| pb::queue_command::Fingerprint {
        identifier: (*identifier).into(),
        serial: 0,
        fingerprint: *fingerprint,
    };
    pb::QueueExchanges {
        acknowledged: acknowledged.iter().map(range_to_wire).collect(),
        received: received.iter().map(range_to_wire).collect(),
        has_exactly_once: *has_exactly_once,
        abandoned: Some(abandoned.first().map(numbers_to_wire).unwrap_or_default()),
        more_abandoned: abandoned.iter().skip(1).map(numbers_to_wire).collect(),
        fingerprints: serials.fingerprints.iter().map(fingerprint).collect(),
        identifiers: serials.unreleased.keys().copied().map(u32::from).collect(),
        serials: serials.unreleased.values().copied().collect(),
        next_serial: serials.next,
        seen: Some(seen_to_wire(seen)),
        home: home.map(u32::from),
    }
}

pub(super) fn exchanges_from_wire(stored: pb::QueueExchanges) -> Result<Box<Exchanges>, WireError> {
    let abandoned = std::iter::once(required(stored.abandoned, "abandoned")?).chain(stored.more_abandoned);
    let fingerprints =
        stored.fingerprints.iter().map(|it| Ok((short(it.identifier, "packet identifier")?, it.fingerprint)));
    let fingerprints = fingerprints.collect::<Result<_, WireError>>()?;
    let unreleased = identifiers_from_wire(stored.identifiers)?.into_iter().zip(stored.serials).collect();
    Ok(Box::new(Exchanges {
        acknowledged: ranges_from_wire(stored.acknowledged)?.into_iter().collect(),
        received: ranges_from_wire(stored.received)?.into_iter().collect(),
        has_exactly_once: stored.has_exactly_once,
        abandoned: abandoned.map(|it| it.start..it.end).filter(|range| !range.is_empty()).collect(),
        serials: Serials { unreleased, fingerprints, next: stored.next_serial },
        seen: seen_from_wire(required(stored.seen, "seen")?)?,
        home: stored.home.map(|home| short(home, "home")).transpose()?,
    }))
}
