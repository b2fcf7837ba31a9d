//! A message on its way to a member of a shared subscription that receives it with QoS 0.
//!
//! The message is encoded only on the member's thread. If the member is busy, another member therefore gets the message
//! as it was published, whatever the first member's MQTT version and options.

use super::frame::SharedPayload;
use crate::actors::address::slot::LocalSlot;
use crate::actors::message::{AssignedMessage, OutgoingMessage, OutgoingPayload};
use crate::actors::space::shared_subscriptions::ConnectedMember;
use crate::domain::queue::QueueId;
use crate::domain::subscription::SubscriptionOptions;
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;
use crate::mqtt::version::Version;

/// An [`AssignedMessage`] whose bytes are in the arena of a batch.
#[derive(Debug)]
pub struct PlainAssignment {
    group: QueueId,
    hops: u8,
    qos: QoS,
    retain: bool,
    /// `None` if the member has left.
    pub(super) member: Option<(LocalSlot, Version, SubscriptionOptions)>,
    /// Where the topic name begins in the arena. The properties and a small payload follow it.
    start: usize,
    lengths: [u32; 3],
    large_payload: SharedPayload,
}

impl PlainAssignment {
    /// Copies the message into the arena of a batch, unless its payload is large.
    pub(super) fn new(
        arena: &mut Vec<u8>,
        &AssignedMessage { group, hops, name, message }: &AssignedMessage<'_>,
        member: Option<&ConnectedMember>,
    ) -> Self {
        let (small_payload, large_payload) = match &message.payload {
            OutgoingPayload::Copied(payload) => (*payload, None),
            OutgoingPayload::Shared(payload) => (&[][..], Some(payload.clone())),
        };
        let (start, [properties, more_properties]) = (arena.len(), message.properties.parts());
        for part in [name.as_bytes(), properties, more_properties, small_payload] {
            arena.extend_from_slice(part);
        }
        let lengths = [name.len(), message.properties.len(), small_payload.len()]
            .map(|length| u32::try_from(length).expect("a packet has fewer than 256 MiB"));
        let member = member.map(|member| (member.slot.into(), member.version, member.options));
        Self { group, hops, qos: message.qos, retain: message.retain, member, start, lengths, large_payload }
    }

    /// The bytes of the message outside the arena.
    pub(super) fn shared_bytes(&self) -> usize {
        self.large_payload.as_ref().map_or(0, |payload| payload.len())
    }

    /// The bytes of the message in the arena.
    pub(super) fn copied_bytes(&self) -> usize {
        self.lengths.iter().map(|length| *length as usize).sum()
    }

    /// Calls `take` with the message. `arena` must be that of the batch that [`Self::new`] wrote to.
    pub(super) fn read(&self, arena: &[u8], take: impl FnOnce(&AssignedMessage<'_>)) {
        let mut rest = &arena[self.start..];
        let [name, properties, payload] = self.lengths.map(|length| {
            let part;
            (part, rest) = rest.split_at(length as usize);
            part
        });
        let message = OutgoingMessage {
            payload: self
                .large_payload
                .clone()
                .map_or(OutgoingPayload::Copied(payload), OutgoingPayload::Shared),
            retain: self.retain,
            ..OutgoingMessage::new(&[], Properties::from_checked(properties), self.qos)
        };
        let name = str::from_utf8(name).expect("the name was copied from a string");
        take(&AssignedMessage { group: self.group, hops: self.hops, name, message: &message });
    }
}
