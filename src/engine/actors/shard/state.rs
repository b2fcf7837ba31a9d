//! The state of one connection thread: the slab of outboxes, their memory use and their limits.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use super::backpressure::buffered_connections::{BufferedConnection, ReceiveBuffers};
use super::backpressure::paused_tenants::PausedTenants;
use super::backpressure::pending_deliveries::PendingDeliveries;
use super::backpressure::waiters::ShardCredit;
use super::batches::{Pacing, Queueing, ShardSharedSubscriptions};
use super::buffer::BufferPool;
use super::inbox::{ShardBatch, ShardHandle, Shards};
use super::link::ConnectionState;
use super::outbox::Outbox;
use super::pause::PauseReason;
use super::pending_command::{BufferedCommand, PendingCommand};
use super::sample::Sampler;
use super::sent_wills::Wills;
use super::wheel::Wheel;
use crate::actors::address::slot::{LocalSlot, OutboxSlot, PendingSlot};
use crate::actors::forward::Forwarding;
use crate::actors::forward::outgoing::Outgoing;
use crate::actors::message::publisher_route::PublisherRoute;
use crate::actors::message::route_cache::RouteCache;
use crate::actors::space::traffic::TenantKey;
use crate::clock;
use crate::domain::catalog::RevocationTable;
use crate::domain::memory::{CONNECTION_BYTES, SOCKET_BUFFER_BYTES};
use crate::domain::timestamp::Timestamp;
use crate::domain::window::WindowLimits;
use crate::store::Lease;

/// The limits of outboxes (configuration `limits.*`).
#[derive(Debug, Clone, Copy)]
pub struct OutboxLimits {
    /// Unwritten bytes above which QoS 0 messages for the connection are dropped, beyond what its socket would take.
    pub plain_bytes_max: usize,
    /// The in-flight window and the queue behind it; a session that exceeds it is closed.
    pub window: WindowLimits,
    /// Ticks after which an unacknowledged message is sent again; 0 = never within a connection.
    pub redelivery_ticks: u32,
    /// The maximum of open QoS 2 exchanges toward a persistent session whose MQTT version has no Receive Maximum.
    pub qos2_in_flight_messages_max: usize,
}

/// Whose messages a shard is sending, and how.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sender {
    pub tenant: TenantKey,
    /// The shard's own number, unless the messages must pass through its inbox.
    pub direct_shard: u16,
    /// As in [`ShardBatch`].
    pub is_paid: bool,
}

/// The state of a shard. It belongs to one thread; nothing here locks or awaits.
pub struct ShardState {
    /// This shard's index in [`Shards`].
    pub number: u16,
    pub(super) outboxes: Vec<Outbox>,
    /// The initial generation of each slot. It is random, because sessions from before a restart stay in the
    /// subscription index until the node registers again, and their messages must not reach new clients.
    first_generation: u32,
    free: Vec<u32>,
    pub(super) dirty: Vec<u32>,
    pub(super) pool: BufferPool,
    pub(super) wheel: Wheel,
    /// The wills of connections that have ended.
    pub(super) wills: Wills,
    pub(super) sender: Sender,
    /// Unsent batches for inboxes, by shard number.
    pub(super) outgoing: Vec<Vec<ShardBatch>>,
    /// The send buffers for other nodes.
    pub(super) nodes: Outgoing,
    /// Commands that are waiting to be submitted to the partitions.
    pub(super) queueing: Queueing,
    /// The shared subscriptions that have members on this shard.
    pub(super) groups: ShardSharedSubscriptions,
    /// Device commands that wait for room in an outbox, by connection.
    pub(super) commands: BTreeMap<LocalSlot, VecDeque<PendingCommand>>,
    /// Device commands that wait in an outbox, by connection.
    pub(super) buffered_commands: BTreeMap<LocalSlot, VecDeque<BufferedCommand>>,
    /// Bulk work that is deferred so that it does not stall other clients.
    pub(super) pacing: Pacing,
    /// Wakes the scan for revoked certificates, which starts with the first CRL.
    pub(super) revocations: Option<tokio::sync::watch::Sender<RevocationTable>>,
    pub(super) is_inbox_full: bool,
    /// Connections that are paused until this shard is no longer congested.
    pub(super) awaiting_handover: Vec<LocalSlot>,
    /// Connections that exceed their rate; they are read again from the next tick on.
    pub(super) slowed: Vec<LocalSlot>,
    /// Whether this node may serve; none before the first connection.
    pub(super) lease: Option<Lease>,
    /// Whether the lease had expired at the last check.
    pub(super) fenced: bool,
    pub(super) limits: OutboxLimits,
    pub(super) credit: ShardCredit,
    /// The connections that the next buffer scan visits.
    pub(super) buffered: Vec<BufferedConnection>,
    pub(super) receiving: ReceiveBuffers,
    pub(super) pending_deliveries: PendingDeliveries,
    pub(super) paused_tenants: PausedTenants,
    pub(super) shards: Shards,
    /// Bytes in all outboxes. A shared payload counts for each of them.
    pub(super) bytes: usize,
    /// Samples the delivery latency.
    pub(super) sampler: Sampler,
    /// A reusable buffer for the pending PUBACKs that other nodes have confirmed.
    pub(super) settled: Vec<PendingSlot>,
    /// A reusable buffer for encoding PUBACKs.
    pub(super) pubacks: Vec<u8>,
    /// A reusable buffer for encoding packets. Callers take it and put it back.
    pub scratch: Vec<u8>,
    /// The routes of this shard's publishers.
    pub routes: RouteCache<PublisherRoute>,
    /// The cached time, until the next [`Self::start_chunk`].
    time: Option<Timestamp>,
    wake: Option<std::task::Waker>,
    /// Whether the flusher is running or scheduled, so that it needs no further wake-up.
    pub(super) woken: bool,
}

impl ShardState {
    /// An empty shard.
    pub fn new(number: u16, shards: Shards, limits: OutboxLimits, forwarding: Arc<Forwarding>) -> Self {
        Self {
            number,
            outboxes: Vec::new(),
            first_generation: rand::random(),
            free: Vec::new(),
            dirty: Vec::new(),
            pool: BufferPool::default(),
            wheel: Wheel::default(),
            wills: Wills::default(),
            sender: Sender { tenant: TenantKey::default(), direct_shard: number, is_paid: true },
            outgoing: shards.iter().map(|_| Vec::new()).collect(),
            nodes: Outgoing::new(number, forwarding),
            queueing: Queueing::default(),
            groups: ShardSharedSubscriptions::default(),
            commands: BTreeMap::new(),
            buffered_commands: BTreeMap::new(),
            pacing: Pacing::default(),
            revocations: None,
            is_inbox_full: false,
            awaiting_handover: Vec::new(),
            slowed: Vec::new(),
            lease: None,
            fenced: false,
            limits,
            credit: ShardCredit::default(),
            buffered: Vec::new(),
            receiving: ReceiveBuffers::default(),
            pending_deliveries: PendingDeliveries::default(),
            paused_tenants: PausedTenants::default(),
            shards,
            bytes: 0,
            sampler: Sampler::default(),
            settled: Vec::new(),
            pubacks: Vec::new(),
            scratch: Vec::new(),
            routes: RouteCache::default(),
            time: None,
            wake: None,
            woken: false,
        }
    }

    /// The handle of this shard.
    pub fn handle(&self) -> &ShardHandle {
        &self.shards[usize::from(self.number)]
    }

    /// The slot of a connection of this shard.
    pub(super) fn slot(&self, target: LocalSlot) -> OutboxSlot {
        OutboxSlot { shard: self.number, index: target.index, generation: target.generation }
    }

    /// All shards of the node.
    pub fn shards(&self) -> &Shards {
        &self.shards
    }

    /// The current tick of the shard's wheel.
    pub fn tick(&self) -> u32 {
        self.wheel.now()
    }

    /// Invalidates the cached time before a new batch of packets is handled or written.
    pub fn start_chunk(&mut self) {
        self.time = None;
    }

    /// The current time, read at most once per batch of packets.
    #[inline]
    pub fn time(&mut self) -> Timestamp {
        *self.time.get_or_insert_with(clock::now)
    }

    /// Registers the flusher's waker.
    pub(super) fn set_waker(&mut self, waker: &std::task::Waker) {
        if !self.wake.as_ref().is_some_and(|known| known.will_wake(waker)) {
            self.wake = Some(waker.clone());
        }
    }

    pub(super) fn wake_flusher(&mut self) {
        if std::mem::replace(&mut self.woken, true) {
            return;
        }
        if let Some(waker) = &self.wake {
            waker.wake_by_ref();
        }
    }

    /// Gives a new connection a slot, which [`Self::remove`] frees.
    pub fn insert(&mut self, link: Rc<ConnectionState>) -> OutboxSlot {
        let index = self.free.pop().unwrap_or_else(|| {
            self.outboxes.push(Outbox::free(self.first_generation));
            u32::try_from(self.outboxes.len() - 1).expect("a shard has fewer than 2^32 connections")
        });
        if let Some(limit) = self.receiving.limit {
            link.transport.borrow_mut().limit_receive_buffer(Some(limit.buffer_bytes_max));
        }
        let tick = self.wheel.now();
        let outbox = &mut self.outboxes[index as usize];
        outbox.link = Some(link);
        outbox.reset_send_limits(self.limits.plain_bytes_max);
        outbox.deadlines.opened_tick = tick;
        outbox.deadlines.last_read_tick = tick;
        let generation = outbox.generation;
        self.schedule_check(LocalSlot { index, generation }, 1);
        self.charge(CONNECTION_BYTES as usize);
        let counters = &self.handle().counters;
        counters.connections_open.add(1);
        counters.connections_accepted.add(1);
        OutboxSlot { shard: self.number, index, generation }
    }

    /// Frees a connection's slot, and discards its unwritten output.
    pub fn remove(&mut self, slot: OutboxSlot) {
        let Some(outbox) = self.get(LocalSlot::from(slot)) else { return };
        let mut ended = std::mem::replace(outbox, Outbox::free(slot.generation.wrapping_add(1)));
        self.bytes -= ended.bytes();
        if let Some(recorder) = ended.link.as_ref().and_then(|link| link.recorder.get()) {
            recorder.borrow_mut().return_list(self.time());
        }
        if let Some(feed) = &mut ended.feed {
            self.feeds().end(feed);
        }
        self.persistent_shared_subscriptions().give_back_all(&mut ended);
        self.commands.remove(&slot.into());
        self.buffered_commands.remove(&slot.into());
        self.clean_shared_subscriptions().pass_on_all(slot.into(), &ended);
        self.forget_sample(LocalSlot::from(slot));
        self.free.push(slot.index);
        let open = &self.handle().counters.connections_open;
        open.set(open.get().saturating_sub(1));
    }

    /// The outbox of a connection, unless it is gone.
    pub fn get(&mut self, target: LocalSlot) -> Option<&mut Outbox> {
        self.outboxes
            .get_mut(target.index as usize)
            .filter(|outbox| outbox.generation == target.generation && outbox.link.is_some())
    }

    /// All connections of the shard.
    pub fn targets(&self) -> Vec<LocalSlot> {
        let used = self.outboxes.iter().enumerate().filter(|(_, outbox)| outbox.link.is_some());
        used.map(|(index, outbox)| LocalSlot {
            index: u32::try_from(index).expect("a shard has fewer than 2^32 connections"),
            generation: outbox.generation,
        })
        .collect()
    }

    pub(super) fn outbox_at(&mut self, index: u32) -> &mut Outbox {
        &mut self.outboxes[index as usize]
    }

    /// Notifies the flusher that the connection has something to write.
    #[inline]
    pub fn mark_dirty(&mut self, index: u32) {
        let outbox = &mut self.outboxes[index as usize];
        if !outbox.dirty {
            outbox.dirty = true;
            self.dirty.push(index);
            self.wake_flusher();
        }
    }

    /// Adjusts the count of bytes in outboxes by what was just written.
    pub(super) fn note_written(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.handle().counters.bytes_sent.add(bytes as u64);
    }

    pub(super) fn publish_gauges(&self) {
        self.handle().counters.outbox_bytes.set(self.bytes as u64);
    }

    /// Adjusts the count of bytes in outboxes by output that was discarded.
    pub(super) fn note_lost(&mut self, bytes: usize) {
        self.bytes -= bytes;
    }

    /// Rebuilds the list of connections to be written from their dirty flags.
    pub(super) fn collect_dirty(&mut self) {
        let marked = self.outboxes.iter().zip(0..).filter(|(outbox, _)| outbox.dirty);
        self.dirty = marked.map(|(_, index)| index).collect();
    }

    /// The hard limit on a connection's unwritten bytes. It stops clients that send acknowledgements or requests
    /// without reading. Other clients stay below it: QoS 0 messages have their own limit, and the window limits
    /// unacknowledged messages, even if they are sent twice.
    pub(super) fn output_limit(&self) -> usize {
        self.limits.plain_bytes_max + SOCKET_BUFFER_BYTES + 2 * self.limits.window.bytes_max
    }

    /// Delivery from a queue pauses while the connection has this many unwritten bytes.
    pub(super) fn queued_delivery_limit(&self) -> usize {
        const UNWRITTEN_BYTES_MAX: usize = 256 * 1024;
        self.plain_limit().min(UNWRITTEN_BYTES_MAX)
    }

    pub(super) fn plain_limit(&self) -> usize {
        self.limits.plain_bytes_max
    }

    pub(super) fn window_limits(&self) -> WindowLimits {
        self.limits.window
    }

    /// Pauses a connection that exceeds its publish rate until the next tick.
    pub fn slow_down(&mut self, slot: OutboxSlot) {
        self.handle().counters.publishers_slowed.add(1);
        self.slowed.push(LocalSlot::from(slot));
    }

    /// Resumes reading the connections that were slowed down.
    pub(super) fn resume_slowed(&mut self) {
        let slowed = std::mem::take(&mut self.slowed);
        self.resume_each(slowed, PauseReason::Rate);
    }

    /// Resumes paused connections, unless they have closed.
    pub(super) fn resume_each(&mut self, targets: Vec<LocalSlot>, reason: PauseReason) {
        for target in targets {
            if let Some(link) = self.get(target).and_then(|outbox| outbox.link.as_ref()) {
                link.resume(reason);
            }
        }
    }

    /// Wakes all connections after the shard has paused reading, and restarts their keep-alive timers.
    pub(super) fn wake_all(&mut self) {
        let tick = self.wheel.now();
        for outbox in &mut self.outboxes {
            if let Some(link) = &outbox.link {
                outbox.deadlines.last_read_tick = tick;
                link.wake();
            }
        }
    }
}
