//! The packets that the node has read from paused publishers, and their limit.
//!
//! See `src/engine/actors/shard/backpressure/DESIGN.md`.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::actors::close::CloseReason;
use crate::actors::remainders::Remainder;
use crate::domain::catalog::Moment;
use crate::domain::memory::{MemoryUse, READ_AHEAD_STEP_BYTES};
use crate::domain::principal::SpaceId;
use crate::domain::shedding::PausedPublisher;

/// The limit of the whole node.
const NODE_BYTES_MAX: usize = 64 << 20;
/// The limit of one space. A takeover proposes a whole remainder, and must leave room in the proposal queue.
const SPACE_BYTES_MAX: usize = NODE_BYTES_MAX / 4 * 3;
/// The limit of one connection while memory is scarce: one full read, and 64 KiB in which to find acknowledgements.
const SCARCE_CONNECTION_BYTES_MAX: usize = 192 * 1024;
/// What a paused connection may read even if the limits are reached, to find its PINGREQs and acknowledgements.
const GUARANTEED_BYTES: usize = 8 * 1024;
/// What a packet counts in addition to its size, for its proposal or its entry among the remainder's topics.
const PACKET_OVERHEAD_BYTES: usize = 64;

/// Divides the node's limit equally among the spaces that read ahead.
#[derive(Default)]
pub struct ReadAheadPool(Mutex<PoolUsage>);

#[derive(Default)]
struct PoolUsage {
    bytes: usize,
    by_space: HashMap<SpaceId, usize>,
    /// The lower limit of the node while memory is scarce.
    scarce_bytes_max: Option<usize>,
    /// The total that is allowed until the next measurement, because reading ahead does not wait for credit.
    measured_bytes_max: Option<usize>,
}

impl ReadAheadPool {
    /// Adapts the limit to a measurement.
    pub fn fit_into(&self, memory: MemoryUse) {
        let bytes_max = memory.prefetch_bytes_max().map(|it| it.min(NODE_BYTES_MAX as u64) as usize);
        let mut usage = self.0.lock();
        usage.scarce_bytes_max = bytes_max;
        usage.measured_bytes_max = Some(usage.bytes.saturating_add(memory.overdraft_bytes_max()));
    }

    /// The bytes that all connections have read ahead.
    pub fn bytes(&self) -> usize {
        self.0.lock().bytes
    }

    fn room(&self, space: &SpaceId, connection_bytes: usize, is_short_of_memory: bool) -> usize {
        let usage = self.0.lock();
        let bytes_max = usage.scarce_bytes_max.unwrap_or(NODE_BYTES_MAX);
        let space_bytes = usage.by_space.get(space).copied();
        let spaces = usage.by_space.len() + usize::from(space_bytes.is_none());
        let of_space = (bytes_max / spaces).min(SPACE_BYTES_MAX).saturating_sub(space_bytes.unwrap_or(0));
        let of_connection = match is_short_of_memory || usage.scarce_bytes_max.is_some() {
            true => SCARCE_CONNECTION_BYTES_MAX.saturating_sub(connection_bytes),
            false => usize::MAX,
        };
        let total_max = usage.measured_bytes_max.map_or(bytes_max, |measured| measured.min(bytes_max));
        total_max.saturating_sub(usage.bytes).min(of_space).min(of_connection)
    }

    fn replace(&self, space: &SpaceId, old_bytes: usize, new_bytes: usize) {
        let mut usage = self.0.lock();
        usage.bytes = usage.bytes + new_bytes - old_bytes;
        let space_bytes = usage.by_space.entry(space.clone()).or_default();
        *space_bytes = *space_bytes + new_bytes - old_bytes;
        if *space_bytes == 0 {
            usage.by_space.remove(space);
        }
    }
}

/// Complete packets from one read.
pub struct PacketChunk {
    bytes: Vec<u8>,
    packets: usize,
    /// How many of the bytes have been handled.
    pub handled: usize,
    /// When the packets were read.
    pub arrival: Moment,
}

impl PacketChunk {
    pub fn new(capacity: usize, arrival: Moment) -> Self {
        Self { bytes: Vec::with_capacity(capacity), packets: 0, handled: 0, arrival }
    }

    pub fn push(&mut self, packet: &[u8]) {
        self.bytes.extend_from_slice(packet);
        self.packets += 1;
    }

    pub fn unhandled(&self) -> &[u8] {
        &self.bytes[self.handled..]
    }

    fn counted_bytes(&self) -> usize {
        self.bytes.capacity() + self.packets * PACKET_OVERHEAD_BYTES
    }
}

/// The complete packets of one connection that wait to be handled. An incomplete one stays in the link's `tail`.
pub struct ReadAhead {
    pool: Arc<ReadAheadPool>,
    space: SpaceId,
    chunks: VecDeque<PacketChunk>,
    chunk_bytes: usize,
    /// The bytes of the chunks and of the link's `tail`, as the pool knows them.
    counted_bytes: usize,
    /// Up to this many counted bytes, the pool's limits do not apply.
    guaranteed_bytes: usize,
    /// What [`Self::extend`] has added to that.
    extra_bytes: u64,
    /// Set once nothing more may be read: after DISCONNECT, the end of the stream, or a malformed or oversized packet.
    pub is_stopped: bool,
    /// Whether the last packet is a DISCONNECT.
    pub has_disconnect: bool,
    /// Why the stream has ended, if it has.
    pub end: Option<CloseReason>,
    /// Set once the client has left. Keeps other clients from storing to the same topics first.
    pub remainder: Option<Remainder>,
    /// The buffered PINGREQs that are already answered. They precede the unanswered ones.
    pub answered_pings: usize,
    pub unanswered_pings: usize,
    /// Whether a timer will answer the unanswered PINGREQs.
    pub has_ping_timer: bool,
}

impl ReadAhead {
    /// `buffered_bytes` are what the connection has read before its pause.
    pub fn new(pool: Arc<ReadAheadPool>, space: SpaceId, buffered_bytes: usize) -> Self {
        Self {
            pool,
            space,
            chunks: VecDeque::new(),
            chunk_bytes: 0,
            counted_bytes: 0,
            guaranteed_bytes: buffered_bytes + GUARANTEED_BYTES,
            extra_bytes: 0,
            is_stopped: false,
            has_disconnect: false,
            end: None,
            remainder: None,
            answered_pings: 0,
            unanswered_pings: 0,
            has_ping_timer: false,
        }
    }

    /// How many more bytes the connection may read.
    pub fn room(&self, is_short_of_memory: bool) -> usize {
        if self.is_stopped {
            return 0;
        }
        let guaranteed = self.guaranteed_bytes.saturating_sub(self.counted_bytes);
        self.pool.room(&self.space, self.counted_bytes, is_short_of_memory).max(guaranteed)
    }

    /// `None` if nothing more will be read.
    pub fn state(&self, is_short_of_memory: bool) -> Option<PausedPublisher> {
        let is_full = self.room(is_short_of_memory) == 0;
        (!self.is_stopped).then_some(PausedPublisher { extra_bytes: self.extra_bytes, is_full })
    }

    /// Lets the connection read one step beyond the pool's limits, toward its acknowledgements.
    pub fn extend(&mut self) {
        self.guaranteed_bytes =
            self.guaranteed_bytes.max(self.counted_bytes) + READ_AHEAD_STEP_BYTES as usize;
        self.extra_bytes += READ_AHEAD_STEP_BYTES;
    }

    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// The unhandled packets, in pieces.
    pub fn packets(&self) -> impl Iterator<Item = &[u8]> {
        self.chunks.iter().map(PacketChunk::unhandled)
    }

    /// The size of each piece of [`Self::packets`], and when it was read.
    pub fn arrivals(&self) -> impl Iterator<Item = (usize, Moment)> {
        self.chunks.iter().map(|chunk| (chunk.unhandled().len(), chunk.arrival))
    }

    pub fn push_back(&mut self, mut chunk: PacketChunk) {
        chunk.bytes.shrink_to_fit();
        self.chunk_bytes += chunk.counted_bytes();
        self.chunks.push_back(chunk);
    }

    /// Takes the oldest chunk. Return it with [`Self::put_back`].
    pub fn pop_front(&mut self) -> Option<PacketChunk> {
        self.chunks.pop_front().inspect(|chunk| self.chunk_bytes -= chunk.counted_bytes())
    }

    /// Keeps what is unhandled of the oldest chunk.
    pub fn put_back(&mut self, chunk: PacketChunk) {
        if !chunk.unhandled().is_empty() {
            self.chunk_bytes += chunk.counted_bytes();
            self.chunks.push_front(chunk);
        }
    }

    /// Tells the pool what the connection has buffered, including `tail_bytes` of an incomplete packet.
    pub fn recount(&mut self, tail_bytes: usize) {
        let bytes = self.chunk_bytes + tail_bytes;
        self.pool.replace(&self.space, std::mem::replace(&mut self.counted_bytes, bytes), bytes);
    }

    /// Accounts for a buffered PINGREQ whose turn has come. Returns whether it still needs its PINGRESP.
    pub fn take_ping(&mut self) -> bool {
        let needs_answer = self.answered_pings == 0;
        let count = if needs_answer { &mut self.unanswered_pings } else { &mut self.answered_pings };
        *count = count.saturating_sub(1);
        needs_answer
    }
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        self.pool.replace(&self.space, self.counted_bytes, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::id::BrokerId;

    const MIB: usize = 1 << 20;

    fn reader(pool: &Arc<ReadAheadPool>, space: &str, bytes: usize) -> ReadAhead {
        let mut reader = ReadAhead::new(Arc::clone(pool), SpaceId::Broker(BrokerId::new(space)), 0);
        reader.recount(bytes);
        reader
    }

    #[test]
    fn spaces_share_the_limit_and_return_their_bytes() {
        let pool = Arc::default();
        let first = reader(&pool, "a", 40 * MIB);
        assert_eq!(first.room(false), 8 * MIB);
        let second = reader(&pool, "b", 4 * MIB);
        assert_eq!((first.room(false), second.room(false)), (0, 20 * MIB));
        drop(first);
        assert_eq!((second.room(false), pool.bytes()), (44 * MIB, 4 * MIB));
    }

    /// Bulk publishers filled the pool, so the PINGREQs of other paused clients stayed unread.
    #[test]
    fn a_full_pool_leaves_room_for_the_packets_behind_a_paused_message() {
        let pool = Arc::default();
        let bulk = reader(&pool, "a", SPACE_BYTES_MAX);
        let mut light = ReadAhead::new(pool, bulk.space.clone(), 200_000);
        light.recount(200_100);
        assert_eq!((bulk.room(false), light.room(true)), (0, GUARANTEED_BYTES - 100));
    }

    /// Paused publishers could take 48 MiB of a small node before a measurement found its memory scarce.
    #[test]
    fn the_pool_grows_only_as_far_as_the_last_measurement_allows() {
        let pool = Arc::<ReadAheadPool>::default();
        let memory = MemoryUse { used_bytes: 35_000_000, limit_bytes: 100_000_000 };
        pool.fit_into(memory);
        let reader = reader(&pool, "a", 9_000_000);
        assert_eq!(reader.room(false), 1_000_000);
        pool.fit_into(memory);
        assert_eq!(reader.room(false), 10_000_000);
    }

    #[test]
    fn scarce_memory_leaves_each_connection_a_small_buffer() {
        let pool = Arc::default();
        let reader = reader(&pool, "a", 128 * 1024);
        assert_eq!(reader.room(true), 64 * 1024);
        for (used_percent, is_scarce) in [(64, false), (65, true)] {
            pool.fit_into(MemoryUse { used_bytes: used_percent * 1_000_000, limit_bytes: 100_000_000 });
            assert_eq!(reader.room(false) == 64 * 1024, is_scarce);
        }
    }
}
