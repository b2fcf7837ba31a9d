//! A shard's inbox for messages and controls from other threads. Each batch costs one lock and one wake-up.

use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Instant;

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::backpressure::buffered_connections::{ShardLimits, ShardScan};
use super::counters::{Counter, ShardCounters};
use super::frame::{AcknowledgedFrame, SharedPayload, encode_acknowledged_for_member, is_plain_for};
use super::meter::MeterPage;
use super::pause::PauseReason;
use super::plain_assignment::PlainAssignment;
use crate::actors::address::slot::{LocalSlot, OutboxSlot, PendingSlot};
use crate::actors::client_trace::ClientTrace;
use crate::actors::client_trace::event::TracedClient;
use crate::actors::close::CloseReason;
use crate::actors::forward::Ticket;
use crate::actors::forward::congestion::CongestionGuard;
use crate::actors::message::AssignedMessage;
use crate::actors::message::route_cache::RouteLimits;
use crate::actors::space::shared_subscriptions::ConnectedMember;
use crate::actors::space::traffic::TenantKey;
use crate::budget::{MemoryBudget, MemoryPromise};
use crate::domain::catalog::{Catalog, RevocationTable, WillFate};
use crate::domain::device_command::Handover;
use crate::domain::memory::DELIVERY_BYTES;
use crate::domain::queue::QueueId;
use crate::domain::queue::feed::QueuePage;
use crate::mqtt::packet::burst::Burst;
use crate::mqtt::reason::Reason;
use crate::observe::histogram::Histogram;
use crate::observe::recent::list::RingPair;
use crate::observe::recent::table::ListLoan;
use crate::store::EffectGuard;

/// An inbox refuses batches while it and the shard's pending deliveries have this many bytes. A shard whose batch is
/// refused keeps it, and stops reading its sockets until the other one has caught up.
pub const INBOX_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Tenants are congested at this fraction of an inbox's limit. The rest is for the messages that are under way.
pub const CONGESTED_FRACTION: usize = 4;

/// A message, or a burst of them, for some connections of the receiving shard.
#[derive(Debug)]
pub enum Delivery {
    /// A QoS 0 message.
    Plain {
        /// Where the encoded packet starts in the batch's arena.
        start: usize,
        /// Where the packet ends in the arena.
        end: usize,
        /// The payload, if it is large.
        payload: SharedPayload,
        /// The subscribers.
        targets: Arc<[LocalSlot]>,
    },
    /// A run of QoS 0 packets.
    Burst {
        /// Where the packets are in the batch's arena.
        position: Range<usize>,
        /// The number of packets.
        count: u32,
        /// The subscribers.
        targets: Arc<[LocalSlot]>,
    },
    /// A QoS 1 or 2 message.
    Acknowledged {
        /// The encoded packet.
        frame: AcknowledgedFrame,
        /// The subscribers.
        targets: Arc<[LocalSlot]>,
    },
    /// A QoS 1 message for a member of a shared subscription. Without a slot, the shard picks a member.
    Assigned(AcknowledgedFrame, Option<LocalSlot>),
    /// The same with QoS 0.
    AssignedPlain(PlainAssignment),
}

impl Delivery {
    /// The credit for the copies of all subscribers. A shared payload counts too, unless its publisher has paid for it.
    #[inline]
    pub(super) fn cost_bytes(&self, is_paid: bool) -> usize {
        let length = |payload: &SharedPayload| payload.as_ref().map_or(0, |payload| payload.len());
        let (copied_bytes, shared_bytes, subscribers) = match self {
            Self::Plain { start, end, payload, targets } => (end - start, length(payload), targets.len()),
            Self::Burst { position, targets, .. } => (position.len(), 0, targets.len()),
            Self::Acknowledged { frame, targets } => {
                (frame.head.len(), length(&frame.payload), targets.len())
            }
            Self::Assigned(frame, _) => (frame.head.len(), length(&frame.payload), 1),
            Self::AssignedPlain(plain) => (plain.copied_bytes(), plain.shared_bytes(), 1),
        };
        subscribers * (copied_bytes + DELIVERY_BYTES) + if is_paid { 0 } else { shared_bytes }
    }
}

/// One tenant's messages for one shard.
#[derive(Debug, Default)]
pub struct ShardBatch {
    pub tenant: TenantKey,
    /// Whether a publisher on this node has waited for the credit, so that the messages need not wait again.
    pub is_paid: bool,
    /// Pauses the tenant's publishers until the shard has weighed this batch.
    pub congestion: Option<CongestionGuard>,
    /// The QoS 0 packets, one after the other.
    pub arena: Vec<u8>,
    /// What to deliver, in order.
    pub deliveries: Vec<Delivery>,
    /// Bytes of the shared payloads and QoS 1 packets, which are not in the arena.
    pub shared_bytes: usize,
    /// The index and read time of the delivery whose latency is being sampled.
    pub followed: Option<(usize, Instant)>,
    /// How many of the deliveries the receiving shard has made.
    pub delivered: usize,
}

impl ShardBatch {
    /// An empty batch that nobody has paid for.
    pub fn new(tenant: TenantKey) -> Self {
        Self { tenant, ..Self::default() }
    }

    /// Bytes of the batch, for the limit.
    pub fn bytes(&self) -> usize {
        self.arena.len() + self.shared_bytes
    }

    /// The credit that the remaining deliveries need.
    pub(super) fn cost_bytes(&self) -> usize {
        self.cost_bytes_of(self.delivered..self.deliveries.len())
    }

    pub(super) fn cost_bytes_of(&self, positions: Range<usize>) -> usize {
        self.deliveries[positions].iter().map(|delivery| delivery.cost_bytes(self.is_paid)).sum()
    }

    /// Whether there is nothing to deliver.
    pub fn is_empty(&self) -> bool {
        self.deliveries.is_empty()
    }

    /// If `read_at` is set, samples the latency of the next message that is added.
    pub fn follow_next(&mut self, read_at: Option<Instant>) {
        if let Some(read_at) = read_at {
            self.followed = Some((self.deliveries.len(), read_at));
        }
    }

    /// Adds a QoS 0 message.
    #[inline]
    pub fn push_plain(&mut self, head: &[u8], payload: &SharedPayload, targets: &Arc<[LocalSlot]>) {
        let start = self.arena.len();
        self.arena.extend_from_slice(head);
        self.shared_bytes += payload.as_ref().map_or(0, |payload| payload.len());
        self.deliveries.push(Delivery::Plain {
            start,
            end: self.arena.len(),
            payload: payload.clone(),
            targets: Arc::clone(targets),
        });
    }

    /// Adds a burst.
    pub fn push_burst(&mut self, burst: Burst<'_>, targets: &Arc<[LocalSlot]>) {
        let start = self.arena.len();
        self.arena.extend_from_slice(burst.bytes);
        let position = start..self.arena.len();
        self.deliveries.push(Delivery::Burst { position, count: burst.count, targets: Arc::clone(targets) });
    }

    /// Adds a QoS 1 or 2 message.
    pub fn push_acknowledged(&mut self, frame: &AcknowledgedFrame, targets: &Arc<[LocalSlot]>) {
        self.shared_bytes += frame.bytes();
        self.deliveries.push(Delivery::Acknowledged { frame: frame.clone(), targets: Arc::clone(targets) });
    }

    /// Adds a message for a member of a shared subscription. Without a member, the receiving shard picks one.
    pub fn push_assigned(
        &mut self,
        assigned: &AssignedMessage<'_>,
        member: Option<&ConnectedMember>,
        scratch: &mut Vec<u8>,
    ) {
        let target = member.map(|member| LocalSlot::from(member.slot));
        let delivery = if is_plain_for(assigned.message, member) {
            let plain = PlainAssignment::new(&mut self.arena, assigned, member);
            self.shared_bytes += plain.shared_bytes();
            Delivery::AssignedPlain(plain)
        } else {
            let frame = encode_acknowledged_for_member(scratch, assigned, member);
            self.shared_bytes += frame.bytes();
            Delivery::Assigned(frame, target)
        };
        self.deliveries.push(delivery);
    }
}

/// A request or notification for a shard, other than an MQTT message.
#[derive(Debug)]
pub enum Control {
    /// End the connection.
    Close(LocalSlot, CloseReason),
    /// End every connection of the shard.
    CloseAll(CloseReason),
    /// A Raft entry has ended the session of a connection.
    End {
        target: LocalSlot,
        /// The epoch in which the session was opened. A connection from another epoch is not closed.
        epoch: u64,
        reason: CloseReason,
        /// Keeps the entry from being in effect until the connection has closed.
        guard: EffectGuard,
    },
    /// A Raft entry has ended many sessions: close the connections that are swept in `catalog`.
    EndSwept {
        catalog: Arc<Catalog>,
        /// This node's ID.
        node: u32,
        /// Keeps the entry from being in effect until the connections have closed.
        guard: Arc<EffectGuard>,
    },
    /// The node's epochs before this one have ended: close their connections.
    EndEpochsBefore(u64),
    /// The stored CRLs have changed: close the connections whose certificates they list.
    EndRevoked(Box<RevocationTable>),
    /// A snapshot was installed: close all sessions except `kept`.
    Keep {
        /// The slots of the surviving sessions, with the epochs in which they were opened.
        kept: Arc<BTreeMap<OutboxSlot, u64>>,
        /// Keeps the snapshot from being in effect until the other connections have closed.
        guard: Arc<EffectGuard>,
    },
    /// The result of storing a message that a connection has published.
    Stored {
        /// The PUBACK that waits for this.
        pending: PendingSlot,
        /// An error closes the connection.
        result: Result<(), String>,
    },
    /// The store has rejected a published message, and the connection stays open.
    Refused {
        /// The PUBACK that waits for this.
        pending: PendingSlot,
        /// The reason code.
        reason: Reason,
        /// The Reason String.
        text: String,
    },
    /// The message that the connection published is not stored. The connection closes after its other PUBACKs.
    RefusedAndClosed(PendingSlot, CloseReason),
    /// The message that the connection published has yielded to a later write, and must not be acknowledged.
    Superseded(PendingSlot),
    /// Count the outcome of a last will in this node's metrics.
    CountWill(Box<WillFate>),
    /// A partition has applied a batch. Lists the PUBACKs, last wills and QoS 2 exchanges that waited for it.
    Queued(Vec<PendingSlot>, Vec<(LocalSlot, Recorded)>),
    /// The catalog has assigned a device command to a connection.
    Command(Arc<Handover>),
    /// A call has waited for long enough to overtake messages.
    AdvanceCall(Arc<Handover>),
    /// The timeout of a call is near, and its connection has not written it.
    GiveUpCall(Arc<Handover>),
    /// A withdrawn command has freed its packet ID.
    WindowFreed(LocalSlot),
    /// The next page of the connection's queue.
    Fed(LocalSlot, QueuePage),
    /// A page of this many bytes has arrived while the node had no credit.
    PageDropped(LocalSlot, usize),
    /// There is credit for the page that was dropped.
    FetchAgain(LocalSlot, MemoryPromise),
    /// A resumed session's queue is empty. Carries the log index up to which its partition had consumed the spool.
    NoBacklog(LocalSlot, Option<u64>),
    /// The thread has polled its sockets, so the next round of paced work can start.
    NextRound,
    /// The members of a shared subscription have changed, or it has ended.
    SharedSubscriptionChanged(QueueId),
    /// The answer to a request for messages of a shared subscription.
    Taken(Box<TakenPage>),
    /// It is time to tell the queues what their clients have acknowledged.
    ReportProgress,
    /// Resume a paused connection.
    Resume(LocalSlot, PauseReason),
    /// Answers when a connection has got its earlier messages, and wakes its backlog.
    Marker(LocalSlot, oneshot::Sender<()>),
    /// There is credit for a tenant's pending deliveries.
    DeliveryCredit(TenantKey, MemoryPromise),
    /// Requests a connection's backlog. There is no response if the connection has closed.
    Inspect(LocalSlot, oneshot::Sender<Inspection>),
    /// Asks for at most this many connections, the largest backlog first.
    Backlogs(usize, oneshot::Sender<Vec<(OutboxSlot, Inspection)>>),
    /// Requests the traffic of the connections in a range of slots.
    Meters(Range<u32>, oneshot::Sender<MeterPage>),
    /// Requests a reply, which proves that the thread has finished the turn that it was in.
    Ping(oneshot::Sender<()>),
    /// Start tracing the connection.
    Trace(LocalSlot, Arc<ClientTrace>, Arc<TracedClient>),
    /// Requests a copy of a list of recent messages. There is no response if its connection has returned it.
    CopyList(ListLoan, oneshot::Sender<RingPair>),
    /// Returns the recalled lists of a range of slots to the node's table. The response says whether more slots follow.
    ReturnLists(Range<usize>, oneshot::Sender<bool>),
    /// Requests what the shard's connections hold.
    ScanBuffers(oneshot::Sender<ShardScan>),
    /// The node has measured its memory, and renewed its budget.
    Memory(ShardLimits),
    /// Calls the allocator on the shard's thread, which alone can release that thread's free pages.
    ReleasePages(fn()),
    /// The connection's SUBACK waits for memory.
    AwaitsMemory(LocalSlot),
    /// The current limits of the shard's route cache.
    RouteLimits(RouteLimits),
    /// A shard that could not take a batch has caught up: try again.
    Uncongested,
    /// Work is left for another turn.
    Continue,
    /// The load of a link or the congested tenants have changed: check again.
    LinkChanged,
}

impl Control {
    /// The connection whose earlier messages this control must not overtake. Other controls never wait for messages.
    pub(super) fn follows_messages_of(&self) -> Option<LocalSlot> {
        match self {
            Self::Fed(target, _) | Self::Marker(target, _) | Self::Resume(target, PauseReason::Inbox) => {
                Some(*target)
            }
            Self::Command(handover) => Some(OutboxSlot::from(handover.carrier.connection).into()),
            _ => None,
        }
    }
}

/// What a partition has committed for a connection.
#[derive(Debug, Clone, Copy)]
pub enum Recorded {
    /// The PUBRECs in the progress report with this number.
    Report(u64),
    /// All serials (deduplication keys) below this one.
    Serials(u64),
    /// The rejection of the message with this serial.
    Refusal(u64),
    /// The connection's messages in this partition, up to the pending PUBACK with the number `end`.
    Messages { partition: u16, end: u32 },
    /// The earlier commands for this partition, which was congested.
    Drained(u16),
}

/// Messages from one queue of a shared subscription.
#[derive(Debug)]
pub struct TakenPage {
    /// The shared subscription.
    pub group: QueueId,
    /// The consumer, partition and sequence of the request.
    pub request: (u64, u16, u64),
    /// `None` if the response cannot be decoded.
    pub page: Option<QueuePage>,
}

/// A member of a shared subscription is slow when a message has waited this long for its acknowledgement, in seconds.
pub const SLOW_AFTER_S: u32 = 5;

/// The backlog of one connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Inspection {
    /// Messages that are sent but not acknowledged.
    pub in_flight_messages: usize,
    /// Messages that wait for room in the in-flight window, or behind a SUBACK and its stored messages.
    pub queued_messages: usize,
    /// The size of the in-flight and queued messages, plus the unwritten output.
    pub bytes: usize,
    /// The age of the oldest in-flight message, in seconds. Excludes messages from the persistent session's queue.
    pub oldest_in_flight_s: u32,
}

#[derive(Debug, Default)]
struct Inbox {
    batches: Vec<ShardBatch>,
    controls: Vec<Control>,
    bytes: usize,
    /// Shards that are notified by [`Control::Uncongested`] when there is room again.
    refused_shards: Vec<u16>,
    /// Whether a sender that is not a shard waits for room.
    is_awaited: bool,
    /// The latest acknowledgement from each other node.
    settled: Vec<Ticket>,
}

/// The contents of a drained inbox.
#[derive(Debug, Default)]
pub struct InboxContents {
    /// The batches, in the order of their arrival.
    pub batches: Vec<ShardBatch>,
    /// The controls, in the order of their arrival.
    pub controls: Vec<Control>,
    /// Shards that wait for room in this one.
    pub refused_shards: Vec<u16>,
    /// The latest acknowledgement from each other node.
    pub settled: Vec<Ticket>,
}

/// The part of a shard that other threads see.
#[derive(Debug, Default)]
pub struct ShardHandle {
    pending: Mutex<Inbox>,
    /// The memory of the shard's pending deliveries at the end of its last turn.
    undelivered_bytes: AtomicUsize,
    waker: AtomicWaker,
    /// Wakes senders that are not shards when there is room again.
    room: Notify,
    /// Whether the shard needs to know what other nodes have acknowledged.
    waits_for_nodes: AtomicBool,
    pub counters: ShardCounters,
    /// The node's memory budget.
    pub budget: Arc<MemoryBudget>,
    /// The size of the shard's route cache at the last [`Control::RouteLimits`].
    pub route_bytes: Counter,
    /// The memory of the shard's outboxes at the last [`Control::ScanBuffers`].
    pub buffered_bytes: Counter,
    /// Latency from a PUBLISH to the socket of a subscriber on this node; sampled.
    pub delivery_times: Histogram,
    /// Latency from shipping QoS 1 messages to another node until it acknowledges them; sampled.
    pub forward_times: Histogram,
}

impl ShardHandle {
    pub(super) fn new(budget: &Arc<MemoryBudget>) -> Self {
        Self { budget: Arc::clone(budget), ..Self::default() }
    }

    /// Takes the `batches` of shard `from`, unless the inbox is full. `from` is then notified by
    /// [`Control::Uncongested`] when to try again. Returns whether the batches were taken.
    pub fn offer(&self, batches: &mut Vec<ShardBatch>, from: u16) -> bool {
        {
            let mut pending = self.pending.lock();
            if self.is_full(&pending) {
                if !pending.refused_shards.contains(&from) {
                    pending.refused_shards.push(from);
                }
                return false;
            }
            pending.bytes += batches.iter().map(ShardBatch::bytes).sum::<usize>();
            pending.batches.append(batches);
        }
        self.waker.wake();
        true
    }

    /// Hands over a batch as soon as the inbox has room for it: for threads that are not shards and can wait.
    pub async fn push_when_room(&self, batch: ShardBatch) {
        loop {
            let mut room = pin!(self.room.notified());
            {
                let mut pending = self.pending.lock();
                if !self.is_full(&pending) {
                    pending.bytes += batch.bytes();
                    pending.batches.push(batch);
                    break;
                }
                pending.is_awaited = true;
                // A wake-up between here and the `await` below is not lost.
                room.as_mut().enable();
            }
            room.await;
        }
        self.waker.wake();
    }

    #[inline]
    fn is_full(&self, pending: &Inbox) -> bool {
        pending.bytes + self.undelivered_bytes.load(Ordering::Relaxed) >= INBOX_BYTES_MAX
    }

    /// The bytes of the batches that have arrived since the shard's last turn began.
    pub fn untaken_bytes(&self) -> usize {
        self.pending.lock().bytes
    }

    /// Senders that wait for room learn of it with the next [`Self::take`].
    pub(super) fn set_undelivered_bytes(&self, bytes: usize) {
        self.undelivered_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Adds a batch even if the inbox is full. For threads other than shards that limit their own rate.
    pub fn push(&self, batch: ShardBatch) {
        {
            let mut pending = self.pending.lock();
            pending.bytes += batch.bytes();
            pending.batches.push(batch);
        }
        self.waker.wake();
    }

    /// Reports that a node has acknowledged everything up to the ticket, or never will. Ignored unless enabled by
    /// [`Self::wait_for_nodes`].
    pub fn settle(&self, ticket: Ticket) {
        if !self.waits_for_nodes.load(Ordering::Acquire) {
            return;
        }
        {
            let mut pending = self.pending.lock();
            match pending.settled.iter_mut().find(|known| known.node_id == ticket.node_id) {
                Some(known) => known.sequence = known.sequence.max(ticket.sequence),
                None => pending.settled.push(ticket),
            }
        }
        self.waker.wake();
    }

    /// Enables or disables [`Self::settle`] notifications. Enable them before sending anything to a node.
    pub fn wait_for_nodes(&self, waits: bool) {
        self.waits_for_nodes.store(waits, Ordering::Release);
    }

    /// Hands over a control.
    pub fn control(&self, control: Control) {
        self.pending.lock().controls.push(control);
        self.waker.wake();
    }

    /// Registers the task that the next hand-over wakes. Must be called before [`Self::take`].
    pub fn register(&self, waker: &std::task::Waker) {
        self.waker.register(waker);
    }

    /// The credit that publishers have spent on the messages in the inbox.
    pub(super) fn paid_bytes(&self) -> usize {
        self.pending.lock().batches.iter().filter(|batch| batch.is_paid).map(ShardBatch::cost_bytes).sum()
    }

    pub(super) fn has_batch_of(&self, tenant: TenantKey) -> bool {
        self.pending.lock().batches.iter().any(|batch| batch.tenant == tenant)
    }

    /// Drains the inbox.
    pub fn take(&self) -> InboxContents {
        let mut pending = self.pending.lock();
        let taken = std::mem::take(&mut *pending);
        drop(pending);
        if taken.is_awaited {
            self.room.notify_waiters();
        }
        InboxContents {
            batches: taken.batches,
            controls: taken.controls,
            refused_shards: taken.refused_shards,
            settled: taken.settled,
        }
    }
}

/// The shards of this node, one per arbiter thread.
pub type Shards = Arc<[Arc<ShardHandle>]>;

#[cfg(test)]
#[path = "inbox_tests.rs"]
mod tests;
