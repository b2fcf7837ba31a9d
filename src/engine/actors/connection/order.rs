//! Keeps a connection's retained and non-retained messages in order.
//!
//! A retained message goes through the Raft log, while other messages go directly to subscribers, which is usually
//! faster. MQTT requires a client's messages to one topic to stay in order (MQTT-4.6.0-6). So a non-retained message
//! waits until earlier retained messages of its topic have reached every node and queue. This delays only the few
//! clients that mix both kinds on one topic.
//!
//! On a busy machine the Raft log can also be the faster path. So a retained message waits until earlier non-retained
//! messages have reached the other threads and nodes.
//!
//! A message has *reached* a thread once it is in that thread's inbox. A connection's own thread is no exception: after
//! retained messages, and after the last will and the messages of a previous session, its direct deliveries could
//! overtake. So it sends through the inbox too, until its tenant has no undelivered messages on the shard.

use std::cell::Cell;
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use rookery_thresholds::Threshold;

use crate::actors::address::slot::{LocalSlot, OutboxSlot};
use crate::actors::forward::Forwarding;
use crate::actors::routing::dispatcher::Dispatcher;
use crate::actors::shard::inbox::ShardHandle;
use crate::actors::shard::pause::PauseReason;
use crate::actors::shard::{Control, ShardState};
use crate::actors::space::traffic::TenantKey;
use crate::domain::address::CanonicalTopic;
use crate::domain::id::DeviceId;
use crate::domain::principal::SpaceId;
use crate::store::queues::destinations::partitions_of_topic;

/// Maximum number of topics tracked individually; a client with more at once waits for all its retained messages.
const TOPICS_MAX: Threshold = Threshold::new(1_000, 2);

/// The retained messages of a connection that are in flight through the Raft log.
#[derive(Debug, Default)]
pub struct RetainedOrder {
    /// The topics of the in-flight messages. May also contain topics of completed ones.
    topics: HashSet<Arc<str>>,
    count: Arc<Count>,
    /// Whether a message has gone straight to its subscribers since the last retained one.
    has_passed: Cell<bool>,
    /// Set while a retained message waits for other nodes; becomes true when they have the earlier messages.
    are_acknowledged: Option<Arc<AtomicBool>>,
    /// Whether the client has disconnected, so that its messages can no longer wait.
    is_closing: bool,
    /// Whether the shard has delivered all that the connection's messages must follow.
    is_direct: bool,
}

#[derive(Debug, Default)]
struct Count {
    messages: AtomicUsize,
    /// Whether the connection is paused until `messages` reaches 0.
    is_awaited: AtomicBool,
}

/// A retained message in flight. Dropped when every node and every queue has it, or when it is lost.
pub struct RetainedInFlight {
    count: Arc<Count>,
    shard: Arc<ShardHandle>,
    target: LocalSlot,
    topic: Arc<str>,
    publisher: Option<DeviceId>,
}

impl RetainedInFlight {
    /// Called when the proposal has completed. Keeps the message in flight until other nodes and the queues have it.
    pub fn applied(self, dispatcher: &Dispatcher, space: &SpaceId) {
        let queued = dispatcher.catalog.read(|catalog| {
            let stamp = catalog.newest_spooled().filter(|_| catalog.has_queues(space))?;
            let publisher = self.publisher.as_ref();
            Some((partitions_of_topic(catalog, &*dispatcher.spaces, space, &self.topic, publisher), stamp))
        });
        let shared = Arc::new(self);
        if let Some((partitions, stamp)) = queued {
            dispatcher.catalog.hold_until_spool_taken(partitions, stamp, &shared);
        }
        dispatcher.when_everywhere(move || drop(shared));
    }
}

impl Drop for RetainedInFlight {
    fn drop(&mut self) {
        let is_last = self.count.messages.fetch_sub(1, Ordering::SeqCst) == 1;
        if is_last && self.count.is_awaited.swap(false, Ordering::SeqCst) {
            self.shard.control(Control::Resume(self.target, PauseReason::RetainedInFlight));
        }
    }
}

impl RetainedOrder {
    /// Tells the shard how to send the connection's next messages.
    #[inline]
    pub fn begin_sending(&mut self, shard: &mut ShardState, tenant: TenantKey) {
        shard.send_as(tenant);
        if !self.is_direct {
            self.follow_inbox(shard);
        }
    }

    /// As [`Self::begin_sending`], before each packet of a closing connection. That cannot wait for credit or for the
    /// next turn, so its messages wait in the inboxes instead.
    pub fn begin_sending_last(&mut self, shard: &mut ShardState, tenant: TenantKey) {
        self.begin_sending(shard, tenant);
        if !shard.has_credit() {
            self.is_direct = false;
            shard.send_through_inbox();
            shard.send_unpaid();
        }
    }

    #[cold]
    fn follow_inbox(&mut self, shard: &mut ShardState) {
        self.is_direct = !shard.has_undelivered(shard.tenant_of_sender());
        if !self.is_direct {
            shard.send_through_inbox();
        }
    }

    /// Tracks a retained message that is about to be proposed.
    pub fn add(
        &mut self,
        topic: &CanonicalTopic,
        publisher: Option<&DeviceId>,
        shard: &Arc<ShardHandle>,
        slot: OutboxSlot,
    ) -> RetainedInFlight {
        self.count.messages.fetch_add(1, Ordering::SeqCst);
        if self.topics.len() < TOPICS_MAX.get() {
            self.topics.insert(topic.shared());
        }
        RetainedInFlight {
            count: Arc::clone(&self.count),
            shard: Arc::clone(shard),
            target: slot.into(),
            topic: topic.shared(),
            publisher: publisher.cloned(),
        }
    }

    /// Whether it is known that nothing is in flight.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    /// Whether a non-retained message may be delivered now. If not, [`Control::Resume`] resumes the connection later.
    #[inline]
    pub fn lets_pass(&mut self, shard: &mut ShardState, topic: &str) -> bool {
        self.is_empty() || self.has_arrived(shard, topic)
    }

    /// Records that a message was delivered without going through the Raft log.
    #[inline]
    pub fn note_passed(&self) {
        self.has_passed.set(true);
    }

    /// Whether a retained message may go to the Raft log. If not, the connection is resumed when it may.
    pub fn lets_store(
        &mut self,
        shard: &mut ShardState,
        forwarding: &Arc<Forwarding>,
        slot: OutboxSlot,
    ) -> bool {
        self.settle(shard);
        if self.has_passed.get() && !self.is_closing {
            let Some(tickets) = shard.send_ahead(slot) else { return false };
            self.has_passed.set(false);
            if !tickets.is_empty() {
                let are_acknowledged = Arc::clone(self.are_acknowledged.insert(Arc::default()));
                let handle = Arc::clone(&shard.shards()[usize::from(slot.shard)]);
                forwarding.when_acknowledged(tickets, move || {
                    are_acknowledged.store(true, Ordering::SeqCst);
                    handle.control(Control::Resume(slot.into(), PauseReason::EarlierMessages));
                });
            }
        }
        self.are_acknowledged.take_if(|are_acknowledged| are_acknowledged.load(Ordering::SeqCst));
        self.are_acknowledged.is_none() || self.is_closing
    }

    /// Whether all retained messages have completed. They may then still be waiting in the shard's inbox.
    #[inline(never)]
    fn settle(&mut self, shard: &mut ShardState) -> bool {
        let is_over = self.is_closing || self.count.messages.load(Ordering::SeqCst) == 0;
        if is_over && !self.is_empty() {
            self.topics.clear();
            self.follow_inbox(shard);
        }
        is_over
    }

    fn has_arrived(&mut self, shard: &mut ShardState, topic: &str) -> bool {
        if self.settle(shard) {
            return true;
        }
        if self.topics.len() < TOPICS_MAX.get() && !self.topics.contains(topic) {
            return true;
        }
        self.count.is_awaited.store(true, Ordering::SeqCst);
        // The last message may have completed meanwhile. If it saw the flag, it sends a wake-up, so wait for that.
        self.settle(shard) && self.count.is_awaited.swap(false, Ordering::SeqCst)
    }

    /// Whether the connection is closing, so that a message that waits would be lost.
    pub fn is_closing(&self) -> bool {
        self.is_closing
    }

    /// Stops enforcing the order, because the client has disconnected.
    pub fn note_closing(&mut self) {
        self.is_closing = true;
    }
}
