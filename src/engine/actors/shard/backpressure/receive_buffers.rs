//! Shrinks the kernel's receive buffers while unread data threatens the memory limit.
//!
//! Not reading a client stops it only once its receive buffer is full, and the container pays for that buffer. So all
//! buffers shrink, including those of clients that have not begun to send. That slows every upload, so a shard
//! first checks that the cause is unread data and not a broadcast.

use crate::actors::shard::link::ConnectionState;
use crate::actors::shard::outbox::Outbox;
use crate::actors::shard::state::ShardState;
use crate::budget::ReceiveLimit;

const LOG_TARGET: &str = "rookery::actors::shard::backpressure::receive_buffers";

/// The sockets that one step resizes, with up to three system calls each.
const SOCKETS_PER_STEP: usize = 1024;
/// The sockets whose unread data an estimate asks for.
const SAMPLE_SOCKETS: usize = 64;
/// The buffers are restored after this many ticks with little unread data.
pub(in crate::actors::shard) const CALM_TICKS: u32 = 10;
/// Small buffers hold less, so the unread data counts as little only below this fraction of the threshold.
const CALM_FRACTION: u64 = 4;

/// Extrapolates from every few of `count` sockets. The largest sample is left out, because a single backend is no
/// threat, and would be multiplied.
fn estimate_total(count: usize, offset: usize, unread_bytes: impl Fn(usize) -> u64) -> u64 {
    let stride = count.div_ceil(SAMPLE_SOCKETS).max(1);
    let samples = (offset % stride..count).step_by(stride).map(unread_bytes);
    let (sum, largest) = samples.fold((0, 0), |(sum, largest), bytes| (sum + bytes, bytes.max(largest)));
    (sum - largest) * stride as u64
}

fn unread_bytes(outbox: &Outbox) -> u64 {
    let transport = outbox.link.as_ref().and_then(|link| link.transport.try_borrow_mut().ok());
    transport.map_or(0, |mut transport| transport.unread_bytes())
}

fn resize(link: &ConnectionState, limit: Option<ReceiveLimit>) {
    if let Ok(mut transport) = link.transport.try_borrow_mut() {
        transport.limit_receive_buffer(limit.map(|limit| limit.buffer_bytes_max));
    }
}

impl ShardState {
    /// Follows the latest measurement, and resizes the next sockets. This also runs between reads, because a busy
    /// shard's turn can take longer than filling the buffers.
    pub(in crate::actors::shard) fn fit_receive_buffers(&mut self) {
        let budget = &self.shards[usize::from(self.number)].budget;
        if let Some(proposed) = budget.next_receive_limit(&mut self.receiving.seen_proposals) {
            let is_needed = match self.receiving.limit {
                Some(current) => proposed.buffer_bytes_max <= current.buffer_bytes_max / 2,
                None => self.estimate_unread_bytes() > proposed.unread_bytes_max,
            };
            if is_needed {
                self.set_receive_limit(Some(proposed));
            }
        }
        if let Some(first) = self.receiving.next_slot {
            let end = self.outboxes.len().min(first + SOCKETS_PER_STEP);
            let links = self.outboxes[first..end].iter().filter_map(|outbox| outbox.link.as_ref());
            links.for_each(|link| resize(link, self.receiving.limit));
            self.receiving.next_slot = (end < self.outboxes.len()).then_some(end);
        }
    }

    /// Restores the buffers once the clients no longer send faster than the node reads.
    pub(in crate::actors::shard) fn tick_receive_buffers(&mut self) {
        if let Some(limit) = self.receiving.limit {
            let is_calm = self.estimate_unread_bytes() <= limit.unread_bytes_max / CALM_FRACTION;
            self.receiving.calm_ticks = if is_calm { self.receiving.calm_ticks + 1 } else { 0 };
            if self.receiving.calm_ticks >= CALM_TICKS {
                self.set_receive_limit(None);
            }
        }
        self.fit_receive_buffers();
    }

    fn set_receive_limit(&mut self, limit: Option<ReceiveLimit>) {
        let thread = self.number;
        if let Some(ReceiveLimit { buffer_bytes_max: bytes, .. }) = limit {
            self.handle().counters.receive_buffers_shrunk.add(1);
            tracing::info!(target: LOG_TARGET, thread, bytes, "much data is unread; shrinking the receive buffers");
        } else {
            tracing::info!(target: LOG_TARGET, thread, "restoring the receive buffers");
        }
        self.receiving.limit = limit;
        self.receiving.calm_ticks = 0;
        self.receiving.next_slot = Some(0);
    }

    /// The unread data of the node, if all shards are like this one. A sample of all sockets finds many small
    /// senders, and a sample of the buffered connections finds a few large ones.
    fn estimate_unread_bytes(&self) -> u64 {
        let offset = usize::from(rand::random::<u16>());
        let of_all = estimate_total(self.outboxes.len(), offset, |index| unread_bytes(&self.outboxes[index]));
        let of_buffered = estimate_total(self.buffered.len(), offset, |index| {
            unread_bytes(&self.outboxes[self.buffered[index].target.index as usize])
        });
        of_all.max(of_buffered) * self.shards.len() as u64
    }
}
