//! The serials of what a persistent session publishes with QoS 2, on their way to the record in its queue.
//!
//! A message is published when its serial is on record, and PUBCOMP is sent when its release is. Otherwise the next
//! connection could take a repeated message for a new one, or a new one for a repetition.

use super::batches::PartitionBatch;
use super::inbox::Recorded;
use super::outbox::ConnectionFeed;
use super::state::ShardState;
use crate::actors::address::slot::{LocalSlot, PendingSlot};
use crate::domain::queue::command::{QueueChange, QueueCommand};
use crate::domain::queue::once::{Numbered, Numbering, PublishTag};

impl ShardState {
    fn feed_of(&mut self, target: LocalSlot) -> Option<&mut ConnectionFeed> {
        self.get(target)?.feed.as_deref_mut()
    }

    /// The serials of a connection. While they have not come, the connection is to pause: it is resumed when they do.
    fn numbering(&mut self, target: LocalSlot) -> Option<&mut Numbering> {
        let fed = self.feed_of(target)?;
        fed.is_awaited |= fed.numbering.is_none();
        fed.numbering.as_mut()
    }

    /// The tag of a message, if its serial is on record. If not, the connection calls [`Self::number`] and pauses.
    pub fn tag_of(&mut self, target: LocalSlot, packet_identifier: u16) -> Option<PublishTag> {
        let Numbered::As(serial, lowest) = self.numbering(target)?.find(packet_identifier) else {
            return None;
        };
        Some(PublishTag { publisher: self.feed_of(target)?.address, serial, lowest })
    }

    /// Has serials recorded for those of the identifiers that have none. The connection is resumed when they are.
    pub fn number(&mut self, target: LocalSlot, identifiers: impl Iterator<Item = u16>) {
        let Some((first_serial, identifiers)) = self.numbering(target).map(|it| it.number(identifiers))
        else {
            return;
        };
        let Some(fed) = self.feed_of(target).filter(|_| !identifiers.is_empty()) else { return };
        let (address, connection, epoch) = (fed.address, fed.connection, fed.epoch);
        let recorded = Recorded::Serials(first_serial + identifiers.len() as u64);
        self.change_queue(address, epoch, QueueChange::Receive { connection, first_serial, identifiers });
        self.batch(address.partition, epoch).recorded.push((target, recorded));
    }

    pub(super) fn serials_recorded(&mut self, target: LocalSlot, end: u64) {
        self.numbering(target).into_iter().for_each(|numbering| numbering.recorded(end));
        self.get(target).and_then(|outbox| outbox.link.as_ref()).into_iter().for_each(|link| link.resume());
    }

    /// Takes a PUBREL. Returns how many times `pending` will be settled, or `None` if the connection is to pause.
    pub fn release_identifier(&mut self, pending: PendingSlot, packet_identifier: u16) -> Option<u16> {
        if !self.numbering(pending.target)?.release(packet_identifier) {
            return Some(0);
        }
        self.record_release(pending.target, packet_identifier)?.pending.push(pending);
        Some(1)
    }

    /// A message is refused, which frees its identifier without a PUBREL (MQTT5-4.3.3-9).
    pub(super) fn release_refused(&mut self, target: LocalSlot, packet_identifier: u16) {
        let numbering = self.feed_of(target).and_then(|fed| fed.numbering.as_mut());
        if let Some(serial) = numbering.and_then(|numbering| numbering.refuse(packet_identifier))
            && let Some(batch) = self.record_release(target, packet_identifier)
        {
            batch.recorded.push((target, Recorded::Refusal(serial)));
        }
    }

    pub(super) fn refusal_recorded(&mut self, target: LocalSlot, serial: u64) {
        self.numbering(target).into_iter().for_each(|numbering| numbering.forget(serial));
    }

    fn record_release(&mut self, target: LocalSlot, packet_identifier: u16) -> Option<&mut PartitionBatch> {
        let &mut ConnectionFeed { address, connection, epoch, .. } = self.feed_of(target)?;
        let batch = self.batch(address.partition, epoch);
        match batch.batch.commands.last_mut() {
            Some(QueueCommand::Change(_, QueueChange::Release { connection: known, identifiers }))
                if *known == connection =>
            {
                identifiers.push(packet_identifier);
            }
            _ => {
                let release = QueueChange::Release { connection, identifiers: vec![packet_identifier] };
                batch.batch.commands.push(QueueCommand::Change(address.queue, release));
            }
        }
        Some(batch)
    }
}
