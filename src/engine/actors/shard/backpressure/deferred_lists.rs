//! Limits the memory of the subscriber lists in the messages that a closing connection leaves to the inboxes.
//!
//! Each topic has its own list, which can be much larger than a message. No credit pays for these lists, and the
//! [pending deliveries](super::pending_deliveries) merge them only after the connection has handled all of its packets.

use std::collections::HashSet;
use std::sync::Arc;

use crate::actors::address::slot::LocalSlot;
use crate::actors::shard::inbox::Delivery;
use crate::actors::shard::state::ShardState;

/// The lists of one connection may take this fraction of the node's memory limit.
const LIMIT_FRACTION: u64 = 8;
/// A list of up to this many subscribers takes no more memory than its delivery.
const SHORT_LIST_MAX: usize = 8;
/// A new list is held by its route and by one delivery.
const NEW_LIST_HOLDERS: usize = 2;

/// The distinct lists of one closing connection.
pub struct DeferredLists {
    known: HashSet<Arc<[LocalSlot]>>,
    room_bytes: u64,
}

/// For each shard, the number of unsent batches, and of the deliveries in the last one.
pub struct UnsentEnds(Vec<(usize, usize)>);

impl ShardState {
    pub fn unsent_ends(&self) -> UnsentEnds {
        let ends =
            self.outgoing.iter().map(|it| (it.len(), it.last().map_or(0, |last| last.deliveries.len())));
        UnsentEnds(ends.collect())
    }
}

impl DeferredLists {
    pub fn new(limit_bytes: u64) -> Self {
        Self { known: HashSet::new(), room_bytes: limit_bytes / LIMIT_FRACTION }
    }

    /// Merges the lists of one message, whose deliveries follow `ends`, with the equal lists of earlier messages. A
    /// QoS 0 message is skipped if there is no room for its list.
    pub fn merge(&mut self, shard: &mut ShardState, ends: &UnsentEnds) {
        let mut is_skipped = false;
        for (batches, &(batch_count, delivery_count)) in shard.outgoing.iter_mut().zip(&ends.0) {
            let first = if batches.len() == batch_count { delivery_count } else { 0 };
            for delivery in batches.last_mut().into_iter().flat_map(|it| &mut it.deliveries[first..]) {
                if let Delivery::Acknowledged { targets, .. } = delivery {
                    self.share(targets);
                } else if let Delivery::Plain { targets, .. } = delivery
                    && !self.share(targets)
                {
                    *targets = Arc::from(Vec::new());
                    is_skipped = true;
                }
            }
        }
        shard.handle().counters.messages_dropped_at_close.add(u64::from(is_skipped));
    }

    /// Returns false if the list is new, and there is no room for it.
    fn share(&mut self, targets: &mut Arc<[LocalSlot]>) -> bool {
        if targets.len() <= SHORT_LIST_MAX || Arc::strong_count(targets) > NEW_LIST_HOLDERS {
            return true;
        }
        if let Some(known) = self.known.get(&targets[..]) {
            *targets = Arc::clone(known);
            return true;
        }
        let Some(left) = self.room_bytes.checked_sub(size_of_val(&**targets) as u64) else { return false };
        self.room_bytes = left;
        self.known.insert(Arc::clone(targets));
        true
    }
}
