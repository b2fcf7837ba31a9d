//! The order of retained and other messages of one connection.
//!
//! A retained message goes through the log, any other straight to its subscribers, which is faster. MQTT wants the
//! messages of a client to one topic in their order (MQTT-4.6.0-6). So one that follows a retained message of the same
//! topic is handled when that has reached every node. Few clients change the flag on one topic, and only they wait.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crate::actors::address::slot::{LocalSlot, OutboxSlot};
use crate::actors::shard::Control;
use crate::actors::shard::inbox::ShardHandle;
use crate::domain::address::CanonicalTopic;

/// Maximum number of topics tracked individually; a client with more at once waits for all its retained messages.
const TOPICS_MAX: usize = 1_000;

/// The retained messages of a connection that are in flight through the log.
#[derive(Debug, Default)]
pub struct Logged {
    /// Their topics, and perhaps some earlier ones.
    topics: HashSet<Arc<str>>,
    count: Arc<Count>,
}

#[derive(Debug, Default)]
struct Count {
    messages: AtomicUsize,
    /// Whether the connection waits until there are none.
    is_awaited: AtomicBool,
}

/// A retained message in flight. Dropped when every node has it, or when it is lost.
pub struct RetainedInFlight {
    count: Arc<Count>,
    shard: Arc<ShardHandle>,
    target: LocalSlot,
}

impl Drop for RetainedInFlight {
    fn drop(&mut self) {
        let is_last = self.count.messages.fetch_sub(1, Ordering::SeqCst) == 1;
        if is_last && self.count.is_awaited.swap(false, Ordering::SeqCst) {
            self.shard.control(Control::GoOn(self.target));
        }
    }
}

impl Logged {
    /// A retained message is about to go to the log.
    pub fn add(
        &mut self,
        topic: &CanonicalTopic,
        shard: &Arc<ShardHandle>,
        slot: OutboxSlot,
    ) -> RetainedInFlight {
        if self.count.messages.fetch_add(1, Ordering::SeqCst) == 0 {
            self.topics.clear();
        }
        if self.topics.len() < TOPICS_MAX {
            self.topics.insert(topic.shared());
        }
        RetainedInFlight { count: Arc::clone(&self.count), shard: Arc::clone(shard), target: slot.into() }
    }

    /// Whether it is known that nothing is in flight.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    /// Whether a message of this topic may go straight to its subscribers. If not, [`Control::GoOn`] says when.
    #[inline]
    pub fn lets_pass(&mut self, topic: &str) -> bool {
        self.is_empty() || self.has_arrived(topic)
    }

    fn has_arrived(&mut self, topic: &str) -> bool {
        if self.count.messages.load(Ordering::SeqCst) == 0 {
            self.topics.clear();
            return true;
        }
        if self.topics.len() < TOPICS_MAX && !self.topics.contains(topic) {
            return true;
        }
        self.count.is_awaited.store(true, Ordering::SeqCst);
        // The last message may have arrived meanwhile. It sends no wake-up only if it has not seen the flag.
        let is_over = self.count.messages.load(Ordering::SeqCst) == 0;
        is_over && self.count.is_awaited.swap(false, Ordering::SeqCst)
    }

    /// From now on nothing waits.
    pub fn forget(&mut self) {
        self.topics.clear();
    }
}
