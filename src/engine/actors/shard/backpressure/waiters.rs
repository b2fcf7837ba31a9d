//! A shard's part of the memory budget, and the work that waits for [credit](super::credit).

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

use crate::actors::address::slot::LocalSlot;
use crate::actors::space::traffic::TenantKey;
use crate::budget::MemoryPromise;

/// The kinds of a connection's work that need credit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectionWork {
    /// Sending a message to many subscribers.
    Publish,
    /// Sending retained messages, device commands, or large messages from the queue of a shared subscription.
    Backlog,
    /// Copying a payload that many connections share into the socket.
    Write,
}

/// Where one kind of a connection's work stands.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CreditClaim {
    #[default]
    None,
    /// The connection is in the queue.
    Waiting,
    /// These bytes are already charged.
    Granted(u32),
}

/// Work that continues when it gets credit.
pub(in crate::actors::shard) enum CreditWaiter {
    /// Reading the rest of a large packet.
    Reader(LocalSlot),
    /// Beginning to read large TLS records. The connection holds no buffers yet.
    NewReader(LocalSlot),
    Connection(LocalSlot, ConnectionWork),
    /// Work that allocates its memory later, on any thread. The callback must not use the shard.
    Task(Box<dyn FnOnce(MemoryPromise)>),
}

/// A tenant's readers have their own queue, so that the packets that are already read do not wait behind all of them.
type QueueKey = (TenantKey, bool);

/// A new reader lets this many of its tenant's other readers go first. These free their buffers when they finish,
/// whereas strict turns would make a whole fleet hold buffers at once.
const OVERTAKES_MAX: u8 = 15;

/// The waiters of one [`QueueKey`], with the bytes that they need.
#[derive(Default)]
struct TenantWaiters {
    started: VecDeque<(CreditWaiter, usize)>,
    new_readers: VecDeque<(CreditWaiter, usize)>,
    /// How often the first new reader has been overtaken.
    overtakes: u8,
}

impl TenantWaiters {
    fn is_empty(&self) -> bool {
        self.started.is_empty() && self.new_readers.is_empty()
    }

    fn push(&mut self, waiter: CreditWaiter, bytes: usize) {
        match waiter {
            CreditWaiter::NewReader(_) => self.new_readers.push_back((waiter, bytes)),
            _ => self.started.push_back((waiter, bytes)),
        }
    }

    fn pop(&mut self) -> Option<(CreditWaiter, usize)> {
        if self.started.is_empty() || self.overtakes == OVERTAKES_MAX {
            self.overtakes = 0;
            return self.new_readers.pop_front();
        }
        self.overtakes += u8::from(!self.new_readers.is_empty());
        self.started.pop_front()
    }
}

/// Each tenant's waiters in order of arrival. The tenants take turns.
#[derive(Default)]
pub(in crate::actors::shard) struct CreditQueue {
    turns: VecDeque<QueueKey>,
    queues: HashMap<QueueKey, TenantWaiters>,
    readers: usize,
}

impl CreditQueue {
    pub(in crate::actors::shard) fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }

    pub(in crate::actors::shard) fn has_readers(&self) -> bool {
        self.readers > 0
    }

    pub(in crate::actors::shard) fn push(&mut self, tenant: TenantKey, waiter: CreditWaiter, bytes: usize) {
        let is_reader = matches!(waiter, CreditWaiter::Reader(_) | CreditWaiter::NewReader(_));
        let queue = self.queues.entry((tenant, is_reader)).or_default();
        if queue.is_empty() {
            self.turns.push_back((tenant, is_reader));
        }
        queue.push(waiter, bytes);
        self.readers += usize::from(is_reader);
    }

    /// The number of each tenant's waiters.
    pub(in crate::actors::shard) fn counts(&self) -> HashMap<TenantKey, u64> {
        let mut counts = HashMap::new();
        for ((tenant, _), queue) in &self.queues {
            *counts.entry(*tenant).or_default() += (queue.started.len() + queue.new_readers.len()) as u64;
        }
        counts
    }

    /// Takes the next waiter of a tenant that is not `skipped`. Skipped tenants keep their places.
    pub(in crate::actors::shard) fn pop(
        &mut self,
        skipped: Option<&HashSet<TenantKey>>,
    ) -> Option<(CreditWaiter, usize)> {
        let position =
            self.turns.iter().position(|(tenant, _)| skipped.is_none_or(|it| !it.contains(tenant)))?;
        let key @ (_, is_reader) = self.turns.remove(position)?;
        let queue = self.queues.get_mut(&key).expect("a tenant has a turn only while it has waiters");
        let next = queue.pop();
        if queue.is_empty() {
            self.queues.remove(&key);
        } else {
            self.turns.push_back(key);
        }
        self.readers -= usize::from(is_reader);
        next
    }
}

/// A turn of the event loop spends at most this much before it writes to the sockets.
pub(in crate::actors::shard) const TURN_BYTES_MAX: usize = 32 << 20;

/// The credit of one shard.
pub(in crate::actors::shard) struct ShardCredit {
    /// What the shard has taken from the node's budget and not spent yet.
    pub borrowed: isize,
    /// What the shard has taken since its last writes.
    pub turn_bytes: usize,
    /// Less than [`TURN_BYTES_MAX`] if the last measurement has allowed less.
    pub turn_bytes_max: usize,
    /// Set while consecutive measurements grant no credit at all.
    pub withheld_since_tick: Option<u32>,
    pub waiters: CreditQueue,
    /// The publishers that wait because the node has overdrawn its credit.
    pub awaiting_measurement: Vec<LocalSlot>,
    /// The tenants whose small messages need credit too.
    pub lagging_tenants: Arc<HashSet<TenantKey>>,
    /// Whether their backlogs may fail to shrink.
    pub tolerates_refills: bool,
    /// The credit that is left for all but the `heavy_tenants` once the node's credit is spent.
    pub spare_bytes: u64,
    pub heavy_tenants: Arc<HashSet<TenantKey>>,
    /// What the shard's shared subscriptions may load from their queues, while memory is scarce.
    pub prefetch_bytes_max: Option<u64>,
}

impl Default for ShardCredit {
    fn default() -> Self {
        Self {
            borrowed: 0,
            turn_bytes: 0,
            turn_bytes_max: TURN_BYTES_MAX,
            withheld_since_tick: None,
            waiters: CreditQueue::default(),
            awaiting_measurement: Vec::new(),
            lagging_tenants: Arc::default(),
            tolerates_refills: false,
            spare_bytes: 0,
            heavy_tenants: Arc::default(),
            prefetch_bytes_max: None,
        }
    }
}
