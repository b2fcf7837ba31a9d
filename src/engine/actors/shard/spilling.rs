//! Lets the kernel hold the backlogs of slow subscribers when the outboxes approach `limits.outboxes_bytes_max`.
//!
//! That limit does not count the kernel's buffers. A backlog normally stays in its outbox, where it can be weighed and
//! shed, so spilling is limited to what fits into free memory.

use super::state::ShardState;
use crate::actors::address::slot::LocalSlot;
use crate::domain::memory::SOCKET_BUFFER_BYTES;
use crate::domain::shedding::SMALL_BACKLOG_BYTES;

impl ShardState {
    /// Decides which sockets take more than usual, given the weight of this shard's outboxes. Returns how much of that
    /// weight is about to move into the kernel.
    pub(super) fn spill_backlogs(&mut self, own_bytes: u64) -> u64 {
        let others = self.shards.iter().zip(0..).filter(|(_, number)| *number != self.number);
        let total_bytes = own_bytes + others.map(|(shard, _)| shard.buffered_bytes.get()).sum::<u64>();
        let allowance = self.spilling.allowance;
        let sockets_max = if total_bytes > allowance.above_bytes { allowance.sockets_max } else { 0 };

        let mut sockets = std::mem::take(&mut self.spilling.sockets);
        sockets.retain(|target| self.get(*target).is_some());
        while sockets.len() > sockets_max
            && let Some(target) = sockets.pop_last()
        {
            self.set_spilling(target, false);
        }
        let mut moving_bytes = 0;
        for index in 0..self.holders.len() {
            if sockets.len() == sockets_max {
                break;
            }
            let target = self.holders[index].target;
            let unwritten = self.get(target).map_or(0, |outbox| outbox.output.weight()) as u64;
            if unwritten > SMALL_BACKLOG_BYTES
                && !sockets.contains(&target)
                && self.set_spilling(target, true)
            {
                sockets.insert(target);
                moving_bytes += unwritten.min(SOCKET_BUFFER_BYTES as u64);
            }
        }
        self.spilling.sockets = sockets;
        moving_bytes
    }

    /// Returns false if the connection has no socket. The kernel reports the socket as writable when it has room.
    fn set_spilling(&mut self, target: LocalSlot, is_spilling: bool) -> bool {
        let link = self.get(target).and_then(|outbox| outbox.link.as_ref());
        let transport = link.and_then(|link| link.transport.try_borrow_mut().ok());
        transport.is_some_and(|mut transport| transport.set_unsent_limited(!is_spilling))
    }
}
