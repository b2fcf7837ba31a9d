//! The live messages that [`super::holding`] keeps back for one connection.

use std::sync::Arc;

use super::backpressure::weight::extrapolated_weight;
use super::frame::{AcknowledgedFrame, SharedPayload};
use crate::domain::window::WindowMessage as _;

/// The messages held for one connection.
#[derive(Debug, Default)]
pub struct Held {
    pub(super) messages: Vec<HeldMessage>,
    pub(super) plain_bytes: usize,
    pub(super) acknowledged_messages: usize,
    pub(super) acknowledged_bytes: usize,
}

#[derive(Debug)]
pub enum HeldMessage {
    /// With QoS 0: the encoded packet and the large payload, if any.
    Plain(Arc<[u8]>, SharedPayload),
    /// With QoS 1 or 2.
    Acknowledged(AcknowledgedFrame),
}

impl Held {
    /// The number of held messages.
    pub fn messages(&self) -> usize {
        self.messages.len()
    }

    /// The held messages, oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = &HeldMessage> {
        self.messages.iter()
    }

    /// The total size of the held messages.
    pub fn bytes(&self) -> usize {
        self.plain_bytes + self.acknowledged_bytes
    }

    /// An estimate of the memory that closing the connection would free.
    pub(super) fn weight(&self) -> usize {
        let sample = self.messages.iter().map(|message| match message {
            HeldMessage::Plain(head, None) => (head.len(), head.len()),
            HeldMessage::Plain(head, Some(payload)) => {
                (head.len() + payload.len(), head.len() + payload.share())
            }
            HeldMessage::Acknowledged(frame) => frame.bytes_and_weight(),
        });
        self.messages.capacity() * size_of::<HeldMessage>() + extrapolated_weight(self.bytes(), sample)
    }

    /// The number and total size of the held QoS 1 and 2 messages.
    pub(super) fn acknowledged(&self) -> (usize, usize) {
        (self.acknowledged_messages, self.acknowledged_bytes)
    }

    pub(super) fn drop_expired(&mut self, tick: u32) {
        self.messages.retain(|message| match message {
            HeldMessage::Acknowledged(frame) if frame.is_expired(tick) => {
                self.acknowledged_messages -= 1;
                self.acknowledged_bytes -= frame.bytes();
                false
            }
            _ => true,
        });
    }
}

impl HeldMessage {
    pub(super) fn acknowledged(&self) -> Option<&AcknowledgedFrame> {
        if let Self::Acknowledged(frame) = self { Some(frame) } else { None }
    }

    /// The topic name, which follows the fixed header.
    pub fn topic(&self) -> Option<&str> {
        let (Self::Plain(head, _) | Self::Acknowledged(AcknowledgedFrame { head, .. })) = self;
        let length_bytes = 1 + head.iter().skip(1).position(|byte| byte & 0x80 == 0)?;
        let (length, rest) = head.get(1 + length_bytes..)?.split_first_chunk()?;
        std::str::from_utf8(rest.get(..usize::from(u16::from_be_bytes(*length)))?).ok()
    }

    /// Whether the packet ends with this payload.
    pub fn ends_with(&self, bytes: &[u8]) -> bool {
        let (Self::Plain(head, payload) | Self::Acknowledged(AcknowledgedFrame { head, payload, .. })) = self;
        payload.as_deref().unwrap_or(head).ends_with(bytes)
    }
}
