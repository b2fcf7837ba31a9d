//! Slows the publishers of stored messages down to the speed of the Raft log and of the partitions.
//!
//! All tenants share the node's proposal queue, which rejects commands when it is full or they have waited too long,
//! and the spool, which the partitions consume in one order. So each topic space has a *window*, with one limit for
//! each: the bytes that wait for the log, and the work that it owes the partitions ([`spool_debt`]). A publisher that
//! finds the window full pauses, unless it has little under way itself. Paused publishers resume in order of arrival.
//!
//! Pacing happens before a message is proposed, and has no effect on how the log is applied.

mod spool_debt;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use rookery_thresholds::Threshold;
use tokio::sync::oneshot;

use crate::domain::principal::SpaceId;
use crate::domain::queue::spool_work::spool_work;
use spool_debt::SpoolDebt;
pub use spool_debt::SpoolLag;

/// The window of one space: twice what the proposer keeps in flight, so that the log never runs dry.
const WINDOW_BYTES_MAX: Threshold = Threshold::new(2 << 20, 4096);
/// More spaces than this divide as many windows among them.
const FULL_WINDOWS: usize = 2;
/// A window shrinks at most to this fraction, however many spaces are busy.
const WINDOW_FRACTION_MIN: usize = 32;
/// A window shrinks to this fraction while the node is low on memory.
const LOW_MEMORY_FRACTION: usize = 8;
/// A publisher with less than this waiting for the log may fill [`LIGHT_WINDOWS`] windows.
const LIGHT_BYTES_MAX: Threshold = Threshold::new(16 * 1024, 512);
const LIGHT_WINDOWS: usize = 4;
/// A publisher that owes less work than this never waits for the partitions.
const LIGHT_WORK_MAX: Threshold<u64> = Threshold::new(2000, 50);
/// What a message counts in addition to its topic, properties and payload.
const MESSAGE_OVERHEAD_BYTES: usize = 256;

/// Wakes a paused connection, from any thread.
pub type Resume = Box<dyn FnOnce() + Send>;

/// The windows of the spaces that have stored messages under way.
#[derive(Default)]
pub struct StorePacing {
    table: Mutex<WindowTable>,
    /// The partitions that nobody waits for, one bit each.
    stopped: AtomicU64,
}

#[derive(Default)]
struct WindowTable {
    windows: HashMap<SpaceId, Window>,
    /// How many of the windows have bytes.
    busy: usize,
}

#[derive(Default)]
struct Window {
    /// The bytes that wait for the log.
    bytes: usize,
    bytes_max: usize,
    /// The bytes that have completed since waiting publishers last got their turns.
    completed_bytes: usize,
    debt: SpoolDebt,
    /// At most one entry per connection.
    waiting: VecDeque<Waiter>,
}

/// What one message takes from its space's window.
struct Claim {
    bytes: usize,
    /// The work for the partitions; 0 if the message goes to no queue.
    work: u64,
    /// False for a deletion, and for a message that goes to no queue.
    waits_for_partitions: bool,
    publisher: Arc<PublisherLoad>,
}

/// What one connection has under way.
#[derive(Default)]
struct PublisherLoad {
    bytes: AtomicUsize,
    work: AtomicU64,
}

struct Waiter {
    claim: Claim,
    turn: oneshot::Sender<StoreReservation>,
    resume: Resume,
}

/// The state of one connection.
#[derive(Default)]
pub struct PacedPublisher {
    load: Arc<PublisherLoad>,
    /// Receives the reservation for the message at which the connection has paused.
    turn: Option<oneshot::Receiver<StoreReservation>>,
    has_paused: bool,
}

impl PacedPublisher {
    /// Whether the publisher has ever had to wait.
    pub fn has_paused(&self) -> bool {
        self.has_paused
    }

    /// Frees the room that was reserved for a message which is not stored after all.
    pub fn return_turn(&mut self) {
        self.turn = None;
    }
}

/// A message that is about to be stored.
#[derive(Clone, Copy)]
pub struct StoreRequest<'a> {
    pub space: &'a SpaceId,
    /// The size of the topic, the properties and the payload.
    pub bytes: usize,
    /// False for the last packets of a connection that is closing.
    pub may_wait: bool,
    pub is_memory_low: bool,
    /// Set if the message goes to queues.
    pub spool: Option<SpoolRequest>,
}

/// The copies of a stored message in the partitions.
#[derive(Clone, Copy)]
pub struct SpoolRequest {
    pub queues: usize,
    pub payload_bytes: usize,
}

/// The room of one message in its space's window. Drop this when the message is stored or has failed.
pub struct StoreReservation {
    pacing: Arc<StorePacing>,
    space: SpaceId,
    claim: Claim,
}

impl StorePacing {
    /// Reserves room for a message. On `None`, the publisher must pause until the callback that `resumer` returns is
    /// called. The publisher then calls this again, or [`PacedPublisher::return_turn`].
    pub fn reserve(
        self: &Arc<Self>,
        publisher: &mut PacedPublisher,
        request: StoreRequest<'_>,
        resumer: impl FnOnce() -> Resume,
    ) -> Option<StoreReservation> {
        if let Some(reservation) = publisher.turn.take().and_then(|mut turn| turn.try_recv().ok()) {
            return Some(reservation);
        }
        let claim = Claim {
            bytes: request.bytes + MESSAGE_OVERHEAD_BYTES,
            work: request.spool.map_or(0, |it| spool_work(it.queues, it.payload_bytes)),
            waits_for_partitions: request.spool.is_some_and(|it| it.payload_bytes > 0),
            publisher: Arc::clone(&publisher.load),
        };
        let WindowTable { windows, busy } = &mut *self.table.lock();
        let fraction_min = if request.is_memory_low { LOW_MEMORY_FRACTION } else { 1 };
        let fraction = busy.div_ceil(FULL_WINDOWS).clamp(fraction_min, WINDOW_FRACTION_MIN);
        let window = windows.entry(request.space.clone()).or_default();
        window.bytes_max = WINDOW_BYTES_MAX.get() / fraction;
        let is_light = claim.publisher.bytes.load(Ordering::Relaxed) < LIGHT_BYTES_MAX.get();
        let bytes_max = window.bytes_max * if is_light { LIGHT_WINDOWS } else { 1 };
        if !request.may_wait || window.has_room(&claim, bytes_max) {
            window.add(&claim, busy);
            return Some(StoreReservation { pacing: Arc::clone(self), space: request.space.clone(), claim });
        }
        let (turn, receiver) = oneshot::channel();
        window.waiting.push_back(Waiter { claim, turn, resume: resumer() });
        publisher.turn = Some(receiver);
        publisher.has_paused = true;
        None
    }

    /// How many bytes a space can take beyond its window without harming other spaces.
    pub fn spare_bytes(&self, space: &SpaceId) -> usize {
        let bytes = self.table.lock().windows.get(space).map_or(0, |window| window.bytes);
        (2 * LIGHT_WINDOWS * WINDOW_BYTES_MAX.normal()).saturating_sub(bytes)
    }

    /// Hands publishers the room that [`Window::take_due`] has reserved. Call this without the lock.
    fn resume(self: &Arc<Self>, space: &SpaceId, due: Vec<Waiter>) {
        for Waiter { claim, turn, resume } in due {
            if turn.send(StoreReservation { pacing: Arc::clone(self), space: space.clone(), claim }).is_ok() {
                resume();
            }
        }
    }
}

impl Window {
    /// A publisher whose own messages are queued is light again, so the debt of others cannot starve it.
    fn has_room(&self, claim: &Claim, bytes_max: usize) -> bool {
        self.bytes < bytes_max
            && (!claim.waits_for_partitions
                || self.debt.has_room()
                || claim.publisher.work.load(Ordering::Relaxed) < LIGHT_WORK_MAX.get())
    }

    fn is_unused(&self) -> bool {
        self.bytes == 0 && self.debt.is_unused()
    }

    fn add(&mut self, claim: &Claim, busy: &mut usize) {
        *busy += usize::from(self.bytes == 0);
        self.bytes += claim.bytes;
        claim.publisher.bytes.fetch_add(claim.bytes, Ordering::Relaxed);
        self.debt.add_proposal(claim);
    }

    /// Returns the publishers whose turn has come. They resume after each half window, not when the window has room,
    /// because light publishers can keep it full.
    fn complete(&mut self, claim: &Claim, busy: &mut usize) -> Vec<Waiter> {
        self.bytes -= claim.bytes;
        *busy -= usize::from(self.bytes == 0);
        claim.publisher.bytes.fetch_sub(claim.bytes, Ordering::Relaxed);
        self.debt.complete_proposal(claim);
        self.completed_bytes = if self.waiting.is_empty() { 0 } else { self.completed_bytes + claim.bytes };
        if self.bytes > 0 && self.completed_bytes < self.bytes_max / 2 {
            return Vec::new();
        }
        let refilled = self.bytes + std::mem::take(&mut self.completed_bytes);
        self.take_due(refilled.clamp(self.bytes_max, LIGHT_WINDOWS * self.bytes_max), busy)
    }

    /// Reserves room for the waiting publishers that may continue, until the window has `bytes_max`.
    fn take_due(&mut self, bytes_max: usize, busy: &mut usize) -> Vec<Waiter> {
        let (mut due, mut passed) = (Vec::new(), Vec::new());
        while self.bytes < bytes_max
            && let Some(waiter) = self.waiting.pop_front()
        {
            if waiter.turn.is_closed() {
                continue;
            }
            if self.has_room(&waiter.claim, bytes_max) {
                self.add(&waiter.claim, busy);
                due.push(waiter);
            } else {
                passed.push(waiter);
            }
        }
        passed.into_iter().rev().for_each(|waiter| self.waiting.push_front(waiter));
        due
    }
}

impl Drop for StoreReservation {
    fn drop(&mut self) {
        let due = {
            let WindowTable { windows, busy } = &mut *self.pacing.table.lock();
            let window = windows.get_mut(&self.space).expect("a window lasts as long as its reservations");
            let due = window.complete(&self.claim, busy);
            if window.is_unused() {
                windows.remove(&self.space);
            }
            due
        };
        self.pacing.resume(&self.space, due);
    }
}

#[cfg(test)]
mod tests;
