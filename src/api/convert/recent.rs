//! Converts the recent messages of devices, for the API, other nodes and the node's file.

use bytes::Bytes;
use rookery_engine::domain::id::{DeviceId, RegistryId};
use rookery_engine::domain::recent_messages::RecentPolicy;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::mqtt::qos::QoS;
use rookery_engine::observe::recent::entry::{
    GapCause, MessageDirection, MessageVia, RecentEntry, RecentGap, RecentMessage,
};
use rookery_engine::observe::recent::list::RingPair;
use rookery_engine::observe::recent::timeline::{EntrySequence, TimelineGap, TimelineMessage};
use rookery_proto::rookery::messages::v1 as pb;
use rookery_proto::rookery::node::v1::recent_sequence::{Entry, entry};
use rookery_proto::rookery::node::v1::{RecentDevice, RecentSequence, RecentSetting};

use super::{nanoseconds, timestamp};

/// Omits the last character if truncation has split it.
fn text(bytes: &[u8]) -> String {
    let split_bytes = bytes.utf8_chunks().last().map_or(0, |chunk| chunk.invalid().len());
    String::from_utf8_lossy(&bytes[..bytes.len() - split_bytes]).into_owned()
}

fn time(at: Option<&prost_types::Timestamp>) -> Timestamp {
    Timestamp::from_nanoseconds(at.map_or(0, nanoseconds))
}

fn direction_name(direction: Option<MessageDirection>) -> String {
    direction.map_or("", MessageDirection::as_str).to_owned()
}

fn message_to_pb(message: &RecentMessage<'_>) -> pb::RecentMessage {
    pb::RecentMessage {
        at: Some(timestamp(message.at)),
        topic: text(message.topic),
        qos: message.qos.bits().into(),
        retain: message.retain,
        payload: Bytes::copy_from_slice(message.payload),
        payload_bytes: message.payload_bytes,
        rejection: text(message.rejection),
        via: message.via.as_str().to_owned(),
        ..pb::RecentMessage::default()
    }
}

fn gap_to_pb(RecentGap { cause, until, count }: RecentGap) -> pb::RecentGap {
    pb::RecentGap {
        cause: cause.as_str().to_owned(),
        until: Some(timestamp(until)),
        count,
        ..pb::RecentGap::default()
    }
}

pub fn timeline_message(
    TimelineMessage { node, direction, message }: &TimelineMessage<'_>,
) -> pb::RecentMessage {
    pb::RecentMessage {
        node: (*node).to_owned(),
        direction: direction.as_str().to_owned(),
        ..message_to_pb(message)
    }
}

pub fn timeline_gap(&TimelineGap { node, direction, gap }: &TimelineGap<'_>) -> pb::RecentGap {
    pb::RecentGap { node: node.to_owned(), direction: direction_name(direction), ..gap_to_pb(gap) }
}

/// `None` as `direction` means both.
pub fn sequence_to_pb<'a>(
    direction: Option<MessageDirection>,
    entries: impl IntoIterator<Item = RecentEntry<'a>>,
    omits_payloads: bool,
) -> RecentSequence {
    let convert = |entry: RecentEntry<'a>| match entry {
        RecentEntry::Message(message) => {
            let payload = if omits_payloads { &[] } else { message.payload };
            entry::Entry::Message(message_to_pb(&RecentMessage { payload, ..message }))
        }
        RecentEntry::Gap(gap) => entry::Entry::Gap(gap_to_pb(gap)),
    };
    let entries = entries.into_iter().map(|entry| Entry { entry: Some(convert(entry)) }).collect();
    RecentSequence { direction: direction_name(direction), entries }
}

/// The sequences of the rings that have any entry.
pub fn rings_to_pb(rings: &RingPair, omits_payloads: bool) -> impl Iterator<Item = RecentSequence> {
    let rings = MessageDirection::BOTH.into_iter().zip(rings);
    let sequences =
        rings.map(move |(direction, ring)| sequence_to_pb(Some(direction), ring.entries(), omits_payloads));
    sequences.filter(|sequence| !sequence.entries.is_empty())
}

fn entry_from_pb(entry: &entry::Entry) -> RecentEntry<'_> {
    match entry {
        entry::Entry::Message(message) => RecentEntry::Message(RecentMessage {
            at: time(message.at.as_ref()),
            qos: u8::try_from(message.qos).ok().and_then(QoS::from_bits).unwrap_or_default(),
            retain: message.retain,
            via: MessageVia::ALL.into_iter().find(|via| via.as_str() == message.via).unwrap_or_default(),
            topic: message.topic.as_bytes(),
            payload: &message.payload,
            payload_bytes: message.payload_bytes,
            rejection: message.rejection.as_bytes(),
        }),
        entry::Entry::Gap(gap) => RecentEntry::Gap(RecentGap {
            // A cause of a later release must still leave a gap.
            cause: GapCause::ALL.into_iter().find(|it| it.as_str() == gap.cause).unwrap_or(GapCause::Memory),
            until: time(gap.until.as_ref()),
            count: gap.count,
        }),
    }
}

pub fn sequence_from_pb<'a>(node: &'a str, sequence: &'a RecentSequence) -> EntrySequence<'a> {
    EntrySequence {
        node,
        direction: MessageDirection::BOTH.into_iter().find(|it| it.as_str() == sequence.direction),
        entries: sequence.entries.iter().filter_map(|it| it.entry.as_ref()).map(entry_from_pb).collect(),
    }
}

pub fn device_to_pb(device: &DeviceId, registry: &RegistryId, created_at: Timestamp) -> RecentDevice {
    RecentDevice {
        id: device.to_string(),
        registry_id: registry.to_string(),
        created_at: created_at.nanoseconds,
    }
}

/// `index` is that of the catalog that has `policy`.
pub fn setting_to_pb(policy: RecentPolicy, index: u64) -> RecentSetting {
    RecentSetting { value: policy.kept.as_str().to_owned(), since: policy.since.nanoseconds, index }
}

/// The inverse of [`setting_to_pb`].
pub fn setting_from_pb(setting: &RecentSetting) -> Option<(RecentPolicy, u64)> {
    let since = Timestamp::from_nanoseconds(setting.since);
    Some((RecentPolicy { kept: setting.value.parse().ok()?, since }, setting.index))
}
