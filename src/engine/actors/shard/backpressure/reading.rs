//! Decides how much a connection may read, so that incoming packets stay within the memory budget.
//!
//! Every read is charged. Without credit, reads are small, and a connection whose earlier publishes are unfinished
//! waits for their acknowledgements. A connection that has begun a large packet, or is about to decrypt a large TLS
//! record, waits for [credit](super::credit), and is then admitted for the rest of that packet. That rest stays
//! reserved while the client keeps sending. A silent client loses its admission, so it cannot hold the budget.

use super::waiters::CreditWaiter;
use crate::actors::address::slot::LocalSlot;
use crate::actors::shard::link::{ConnectionState, LargePacket, ReadTurn};
use crate::actors::shard::state::ShardState;
use crate::domain::memory::{LARGE_PACKET_BYTES, SMALL_UNFINISHED_BYTES, SMALL_WORK_BYTES};
use crate::mqtt::frame::{FrameLimits, packet_bytes_needed};

/// Why the node does not read a connection's next packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadStop {
    /// The node has no lease.
    Fenced,
    /// The connection closes after its pending PUBACKs.
    Draining,
    /// A packet waits for its [`PauseReason`](crate::actors::shard::pause::PauseReason). Some pauses read ahead.
    Paused,
    /// Too many of the client's publishes wait for the disk or for other nodes.
    UnfinishedPublishes,
    /// The inbox of another shard is full.
    InboxFull,
    /// A new or lost connection waits for its turn.
    Paced,
    /// A large packet waits for credit.
    LargePacket,
}

/// The bytes that are still to be read, if an established connection has buffered the beginning of a large packet.
fn missing_bytes(link: &ConnectionState) -> Option<usize> {
    let tail = link.tail.try_borrow().ok().filter(|_| link.is_live.get())?;
    let total = packet_bytes_needed(&tail, FrameLimits { packet_bytes_max: usize::MAX }).ok()??;
    (total > LARGE_PACKET_BYTES.max(tail.len())).then(|| total - tail.len())
}

/// The bytes that an admitted connection is still going to read. Ends the admission of a client that does not send.
pub(in crate::actors::shard) fn check_reserved_bytes(link: &ConnectionState, is_silent: bool) -> usize {
    let LargePacket::Admitted { since_tick, was_sending } = link.large_packet.get() else { return 0 };
    let Some(missing) = missing_bytes(link) else { return 0 };
    if was_sending && !is_silent {
        return missing;
    }
    link.large_packet.set(LargePacket::Arriving { since_tick });
    0
}

/// What a connection holds once it has begun to read large TLS records: the buffer for a record, its plaintext, and the
/// beginning of a packet.
const LARGE_RECORD_BUFFER_BYTES: usize = 64 * 1024;

/// Whether an established connection would have to decrypt a large TLS record to read its next packet.
fn begins_large_record(link: &ConnectionState) -> bool {
    link.is_live.get()
        && link.tail.borrow().is_empty()
        && link.transport.borrow_mut().next_record_bytes().is_some_and(|bytes| bytes > SMALL_WORK_BYTES)
}

impl ShardState {
    /// The first reason for which a connection is not read. The path of an ordinary read checks the same in place.
    pub fn read_stop(&self, link: &ConnectionState) -> Option<ReadStop> {
        let reasons = [
            (link.is_live.get() && self.is_fenced(), ReadStop::Fenced),
            (link.is_draining.get(), ReadStop::Draining),
            (link.is_paused(), ReadStop::Paused),
            (link.read_again_at.get().is_some(), ReadStop::UnfinishedPublishes),
            (self.is_inbox_full(), ReadStop::InboxFull),
            (link.read_turn.get() == ReadTurn::Awaited, ReadStop::Paced),
            (link.large_packet.get() == LargePacket::Waiting, ReadStop::LargePacket),
        ];
        reasons.into_iter().find_map(|(applies, reason)| applies.then_some(reason))
    }

    /// How many bytes a connection may read now. On `None`, it is woken when it may read.
    #[inline]
    pub fn readable_bytes(&mut self, target: LocalSlot, link: &ConnectionState) -> Option<usize> {
        if link.large_packet.get() == LargePacket::Waiting {
            return None;
        }
        if self.credit.borrowed > 0 { Some(usize::MAX) } else { self.readable_without_loan(target, link) }
    }

    #[cold]
    fn readable_without_loan(&mut self, target: LocalSlot, link: &ConnectionState) -> Option<usize> {
        // While readers wait, nobody may begin a large packet with a large read, which would only be buffered.
        if !self.is_short_of_memory() && !self.credit.waiters.has_readers() {
            return Some(usize::MAX);
        }
        let is_admitted = matches!(link.large_packet.get(), LargePacket::Admitted { .. });
        let Some(missing) = missing_bytes(link) else {
            let state = self.get(target).and_then(|outbox| outbox.acknowledgements.as_ref());
            if state.is_some_and(|state| state.unfinished_bytes > SMALL_UNFINISHED_BYTES) {
                link.read_again_at.set(Some(0));
                return None;
            }
            if is_admitted || !begins_large_record(link) {
                return Some(LARGE_PACKET_BYTES);
            }
            self.await_admission(target, link, CreditWaiter::NewReader(target), LARGE_RECORD_BUFFER_BYTES);
            return None;
        };
        if !is_admitted {
            self.await_admission(target, link, CreditWaiter::Reader(target), missing);
        }
        is_admitted.then_some(missing)
    }

    fn await_admission(
        &mut self,
        target: LocalSlot,
        link: &ConnectionState,
        waiter: CreditWaiter,
        bytes: usize,
    ) {
        link.large_packet.set(LargePacket::Waiting);
        self.enqueue_connection(target, waiter, bytes);
        self.handle().counters.reads_paused.add(1);
    }

    /// Records that a read has left bytes in the connection's buffer.
    #[inline(never)]
    pub fn note_unhandled(&mut self, target: LocalSlot, link: &ConnectionState) {
        self.list_for_scan(target.index);
        if link.large_packet.get() == LargePacket::None && missing_bytes(link).is_some() {
            link.large_packet.set(LargePacket::Arriving { since_tick: self.tick() });
        }
    }

    /// Lets a waiting connection read the rest of its packet. Returns false if the connection has closed.
    pub(in crate::actors::shard) fn admit_reader(&mut self, target: LocalSlot) -> bool {
        let tick = self.tick();
        let Some(outbox) = self.get(target) else { return false };
        outbox.deadlines.last_read_tick = tick;
        if let Some(link) = &outbox.link {
            let was_sending = link.transport.borrow_mut().unread_bytes() > 0;
            link.large_packet.set(LargePacket::Admitted { since_tick: tick, was_sending });
            link.wake();
        }
        true
    }
}
