//! Assigns *serials* (deduplication keys) to a persistent session's QoS 2 publishes, and commits them in its queue.
//!
//! A message is published once its serial is committed, and PUBCOMP is sent once its release is committed. Otherwise
//! the next connection could mistake a duplicate for a new message, or a new message for a duplicate.

use sha2::{Digest as _, Sha256};

use super::batches::PartitionBatch;
use super::inbox::Recorded;
use super::outbox::{ConnectionFeed, Outbox};
use super::pause::PauseReason;
use super::state::ShardState;
use crate::actors::address::slot::{LocalSlot, PendingSlot};
use crate::clock;
use crate::domain::queue::QueueId;
use crate::domain::queue::command::{QueueChange, QueueCommand};
use crate::domain::queue::once::{Numbering, PublishTag, SerialStatus};
use crate::domain::stamp::Stamp;
use crate::mqtt::packet::publish::PublishRef;
use crate::store::Urgency;

/// Maximum number of abandoned identifiers that one PUBREL releases.
const ABANDONED_AT_ONCE_MAX: usize = 16;

/// Assigns and releases QoS 2 serials for the connections of a shard.
pub struct PublishSerials<'a> {
    pub(super) shard: &'a mut ShardState,
}

impl PublishSerials<'_> {
    fn feed_of(&mut self, target: LocalSlot) -> Option<&mut ConnectionFeed> {
        self.shard.get(target)?.feed.as_deref_mut()
    }

    fn numbering(&mut self, target: LocalSlot) -> Option<&mut Numbering> {
        self.feed_of(target)?.numbering.as_mut()
    }

    /// Arranges for a pausing connection to resume when its serials are loaded or more serials are committed.
    fn await_serials(&mut self, target: LocalSlot) {
        self.feed_of(target).into_iter().for_each(|fed| fed.is_awaited = true);
        self.shard.feeds().require_first_page(target);
    }

    /// The tag of a message whose serial is committed. On `None`, the connection calls [`Self::assign`] and pauses.
    pub fn tag_of(
        mut self,
        target: LocalSlot,
        identifier: u16,
        packet: &PublishRef<'_>,
    ) -> Option<PublishTag> {
        let fed = self.feed_of(target)?;
        let numbering = fed.numbering.as_mut()?;
        let SerialStatus::Committed(serial, lowest) = numbering.find(identifier) else { return None };
        let tag = PublishTag { publisher: fed.address, serial, lowest };
        if !fed.feed.has_ledger() {
            return Some(tag);
        }
        let fingerprint = fingerprint(packet);
        if numbering.is_reused(identifier, fingerprint, packet.dup) {
            self.release_refused(target, identifier);
            return None;
        }
        // The message does not wait for this commit. If the node fails first, the DUP flag stands in.
        if numbering.set_fingerprint(identifier, serial, fingerprint) {
            let (PartitionBatch { batch, .. }, queue, _) = self.batch_of(target)?;
            batch.commands.push(QueueCommand::Change(
                queue,
                QueueChange::Fingerprint { identifier, serial, fingerprint },
            ));
        }
        Some(tag)
    }

    /// Assigns and submits serials for the identifiers that have none.
    pub fn assign(mut self, target: LocalSlot, identifiers: impl Iterator<Item = u16>) {
        self.await_serials(target);
        let Some(numbering) = self.numbering(target) else { return };
        let (first_serial, identifiers) = numbering.number(identifiers);
        if !identifiers.is_empty() {
            let unused = numbering.take_unused();
            self.record_serials(target, first_serial, &identifiers);
            unused
                .into_iter()
                .for_each(|identifier| self.shard.serials().release_refused(target, identifier));
        }
    }

    /// The batch for a connection's partition, with the connection's queue ID and stamp.
    fn batch_of(&mut self, target: LocalSlot) -> Option<(&mut PartitionBatch, QueueId, Stamp)> {
        let &mut ConnectionFeed { address, connection, epoch, .. } = self.feed_of(target)?;
        Some((self.shard.batch(address.partition, epoch, Urgency::Immediate), address.queue, connection))
    }

    fn record_serials(&mut self, target: LocalSlot, first: u64, new: &[u16]) {
        let Some((PartitionBatch { batch, recorded, .. }, queue, own)) = self.batch_of(target) else {
            return;
        };
        match batch.commands.last_mut() {
            // Serials are consecutive, so the new identifiers extend the previous command.
            Some(QueueCommand::Change(_, QueueChange::Receive { connection, identifiers, .. }))
                if *connection == own =>
            {
                identifiers.extend(new);
            }
            _ => {
                let receive =
                    QueueChange::Receive { connection: own, first_serial: first, identifiers: new.into() };
                batch.commands.push(QueueCommand::Change(queue, receive));
            }
        }
        recorded.push((target, Recorded::Serials(first + new.len() as u64)));
    }

    pub(super) fn serials_recorded(self, target: LocalSlot, end: u64) {
        let Some(Outbox { feed: Some(fed), link: Some(link), .. }) = self.shard.get(target) else { return };
        fed.numbering.iter_mut().for_each(|numbering| numbering.recorded(end));
        if std::mem::take(&mut fed.is_awaited) {
            link.resume(PauseReason::Serials);
        }
    }

    /// Handles a PUBREL. Returns how many times `pending` will be settled, or `None` if the connection must pause.
    pub fn release_identifier(mut self, pending: PendingSlot, packet_identifier: u16) -> Option<u16> {
        let Some(numbering) = self.numbering(pending.target) else {
            self.await_serials(pending.target);
            return None;
        };
        if !numbering.release(packet_identifier) {
            return Some(0);
        }
        let reserved = numbering.reserve();
        let (batch, queue, own) = self.batch_of(pending.target)?;
        batch.pending.push(pending);
        // Consecutive PUBRELs share one command, which is followed by one command for their reservations.
        let earlier = batch.batch.commands.iter_mut().rev().take(2).find_map(|command| match command {
            QueueCommand::Change(_, QueueChange::Release { connection, identifiers })
                if *connection == own =>
            {
                Some(identifiers)
            }
            _ => None,
        });
        match earlier {
            Some(identifiers) => identifiers.push(packet_identifier),
            None => batch.batch.commands.push(release(queue, own, vec![packet_identifier])),
        }
        if let Some((serial, identifier)) = reserved {
            self.record_serials(pending.target, serial, &[identifier]);
        }
        self.release_abandoned(pending.target);
        Some(1)
    }

    fn release_abandoned(mut self, target: LocalSlot) {
        let now_us = clock::now().nanoseconds / 1000;
        for _ in 0..ABANDONED_AT_ONCE_MAX {
            let Some(identifier) = self.numbering(target).and_then(|it| it.take_abandoned(now_us)) else {
                return;
            };
            PublishSerials { shard: self.shard }.release_refused(target, identifier);
        }
    }

    /// Frees the identifier of a refused (MQTT5-4.3.3-9) or forgotten message, for which no PUBREL will come.
    pub(super) fn release_refused(mut self, target: LocalSlot, packet_identifier: u16) {
        if let Some(serial) = self.numbering(target).and_then(|numbering| numbering.refuse(packet_identifier))
            && let Some((batch, queue, own)) = self.batch_of(target)
        {
            batch.batch.commands.push(release(queue, own, vec![packet_identifier]));
            batch.recorded.push((target, Recorded::Refusal(serial)));
        }
    }

    pub(super) fn refusal_recorded(mut self, target: LocalSlot, serial: u64) {
        self.numbering(target).into_iter().for_each(|numbering| numbering.forget(serial));
    }

    /// Releases the reserved identifiers of a closed connection.
    pub(super) fn release_unused(self, ended: &mut ConnectionFeed) {
        let unused: Vec<u16> = ended.numbering.iter_mut().flat_map(Numbering::take_unused).collect();
        if !unused.is_empty() {
            let command = release(ended.address.queue, ended.connection, unused);
            self.shard
                .batch(ended.address.partition, ended.epoch, Urgency::Immediate)
                .batch
                .commands
                .push(command);
        }
    }
}

/// Identifies a message across retransmissions, whose properties may differ. Fingerprints are stored, so this function
/// is part of the cluster's format.
fn fingerprint(packet: &PublishRef<'_>) -> u64 {
    let hash =
        Sha256::new().chain_update(packet.topic).chain_update([0]).chain_update(packet.payload).finalize();
    u64::from_be_bytes(std::array::from_fn(|index| hash[index]))
}

fn release(queue: QueueId, connection: Stamp, identifiers: Vec<u16>) -> QueueCommand {
    QueueCommand::Change(queue, QueueChange::Release { connection, identifiers })
}
