//! Deduplicates the QoS 2 messages that a client publishes (MQTT-4.3.3-2).
//!
//! A message is delivered on arrival, and its packet ID is remembered until PUBREL. For a persistent session,
//! deduplication also works across connections ([`crate::domain::queue::once`]).

use std::collections::BTreeMap;

/// The packet IDs of the QoS 2 messages that the client may still retransmit.
#[derive(Debug, Default)]
pub struct UnreleasedIdentifiers {
    /// One bit per identifier, in words of 64 keyed by the upper ten bits. Clients count upwards, so there are usually
    /// one or two words.
    identifiers: BTreeMap<u16, u64>,
    /// At most 65,535, because there are no more identifiers.
    len: usize,
}

/// The word key and bit mask of a packet ID.
fn position(packet_identifier: u16) -> (u16, u64) {
    (packet_identifier / 64, 1 << (packet_identifier % 64))
}

impl UnreleasedIdentifiers {
    /// Whether a message with this identifier was accepted already.
    pub fn has(&self, packet_identifier: u16) -> bool {
        let (key, bit) = position(packet_identifier);
        self.identifiers.get(&key).is_some_and(|bits| bits & bit != 0)
    }

    pub fn len(&self) -> usize {
        self.len
    }

    /// Records that a message was accepted.
    pub fn add(&mut self, packet_identifier: u16) {
        let (key, bit) = position(packet_identifier);
        let bits = self.identifiers.entry(key).or_default();
        self.len += usize::from(*bits & bit == 0);
        *bits |= bit;
    }

    /// Frees a packet ID for a new message.
    pub fn release(&mut self, packet_identifier: u16) {
        let (key, bit) = position(packet_identifier);
        let Some(bits) = self.identifiers.get_mut(&key).filter(|bits| **bits & bit != 0) else { return };
        *bits &= !bit;
        self.len -= 1;
        if *bits == 0 {
            self.identifiers.remove(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifiers_are_remembered_until_they_are_released() {
        let mut incoming = UnreleasedIdentifiers::default();
        for identifier in [1, 63, 64, u16::MAX, 64] {
            incoming.add(identifier);
            assert!(incoming.has(identifier) && !incoming.has(identifier ^ 2));
        }
        assert_eq!(incoming.len(), 4);
        for (identifier, left) in [(64, 3), (64, 3), (2, 3), (1, 2), (u16::MAX, 1), (63, 0)] {
            incoming.release(identifier);
            assert_eq!((incoming.len(), incoming.has(identifier)), (left, false));
        }
        assert!(incoming.identifiers.is_empty());
    }
}
