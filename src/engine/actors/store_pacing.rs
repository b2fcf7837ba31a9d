//! Slows the publishers of stored messages down to the speed of the Raft log.
//!
//! All tenants share the node's proposal queue, which rejects commands when it is full or they have waited too long.
//! So each topic space has a *window*: the bytes that its clients may have waiting for the log. A publisher that finds
//! the window full pauses, unless it has little in flight itself. Paused publishers resume in order of arrival.
//!
//! A message for queues must also pass the [`super::spool_pacing`], which pauses its publisher in the same way.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use rookery_thresholds::Threshold;
use tokio::sync::oneshot;

use crate::actors::spool_pacing::{PublisherDebt, SpoolCharge, SpoolRequest};
use crate::domain::principal::SpaceId;

/// The window of one space: twice what the proposer keeps in flight, so that the log never runs dry.
const WINDOW_BYTES_MAX: Threshold = Threshold::new(2 << 20, 4096);
/// More spaces than this divide as many windows among them.
const FULL_WINDOWS: usize = 2;
/// A window shrinks at most to this fraction, however many spaces are busy.
const WINDOW_FRACTION_MIN: usize = 32;
/// A window shrinks to this fraction while the node is low on memory.
const LOW_MEMORY_FRACTION: usize = 8;
/// A publisher with less than this in flight is *light*.
const LIGHT_BYTES_MAX: Threshold = Threshold::new(16 * 1024, 512);
/// Light publishers may fill this many windows.
const LIGHT_WINDOWS: usize = 4;
/// What a message counts in addition to its topic, properties and payload.
const MESSAGE_OVERHEAD_BYTES: usize = 256;

/// The windows of the spaces that have messages in flight.
#[derive(Default)]
pub struct StorePacing {
    windows: Mutex<HashMap<SpaceId, Window>>,
}

#[derive(Default)]
struct Window {
    bytes: usize,
    bytes_max: usize,
    /// The bytes that have completed since waiting publishers last got their turns.
    completed_bytes: usize,
    /// At most one entry per connection.
    waiting: VecDeque<Waiter>,
}

struct Waiter {
    bytes: usize,
    publisher_bytes: Arc<AtomicUsize>,
    turn: oneshot::Sender<StoreReservation>,
    resume: Box<dyn FnOnce() + Send>,
}

/// The state of one connection.
#[derive(Default)]
pub struct PacedPublisher {
    bytes: Arc<AtomicUsize>,
    /// Receives the reservation for the message at which the connection has paused.
    turn: Option<oneshot::Receiver<StoreReservation>>,
    has_paused: bool,
    debt: Arc<PublisherDebt>,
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
    /// False for the last packets of a client that has left.
    pub may_wait: bool,
    pub is_memory_low: bool,
    /// Set if the message goes to queues.
    pub spool: Option<SpoolRequest<'a>>,
}

/// The room of one message in its space's window. Drop this when the message is stored or has failed.
pub struct StoreReservation {
    pacing: Arc<StorePacing>,
    space: SpaceId,
    bytes: usize,
    publisher_bytes: Arc<AtomicUsize>,
    spool: Option<SpoolCharge>,
}

impl StorePacing {
    /// Reserves room for a message. On `None`, the publisher must pause until the callback that `resumer` returns is
    /// called, on any thread. The publisher then calls this again, or [`PacedPublisher::return_turn`].
    pub fn reserve(
        self: &Arc<Self>,
        publisher: &mut PacedPublisher,
        request: StoreRequest<'_>,
        resumer: impl FnOnce() -> Box<dyn FnOnce() + Send>,
    ) -> Option<StoreReservation> {
        let resumer = match request.spool.filter(|_| request.may_wait && publisher.turn.is_none()) {
            Some(spool) => spool.admit(request.space, &publisher.debt, resumer),
            None => Some(resumer),
        };
        publisher.has_paused |= resumer.is_none();
        let mut reservation = self.reserve_in_window(publisher, request, resumer?)?;
        reservation.spool = request.spool.map(|spool| spool.charge(request.space, &publisher.debt));
        Some(reservation)
    }

    fn reserve_in_window(
        self: &Arc<Self>,
        publisher: &mut PacedPublisher,
        request: StoreRequest<'_>,
        resumer: impl FnOnce() -> Box<dyn FnOnce() + Send>,
    ) -> Option<StoreReservation> {
        if let Some(reservation) = publisher.turn.take().and_then(|mut turn| turn.try_recv().ok()) {
            return Some(reservation);
        }
        let (bytes, publisher_bytes) = (request.bytes + MESSAGE_OVERHEAD_BYTES, Arc::clone(&publisher.bytes));
        let mut windows = self.windows.lock();
        let fraction_min = if request.is_memory_low { LOW_MEMORY_FRACTION } else { 1 };
        let fraction = windows.len().div_ceil(FULL_WINDOWS).clamp(fraction_min, WINDOW_FRACTION_MIN);
        let window = windows.entry(request.space.clone()).or_default();
        window.bytes_max = WINDOW_BYTES_MAX.get() / fraction;
        let is_light = publisher_bytes.load(Ordering::Relaxed) < LIGHT_BYTES_MAX.get();
        if !request.may_wait || window.bytes < window.bytes_max * if is_light { LIGHT_WINDOWS } else { 1 } {
            window.bytes += bytes;
            return Some(self.reservation(request.space, bytes, publisher_bytes));
        }
        let (turn, receiver) = oneshot::channel();
        window.waiting.push_back(Waiter { bytes, publisher_bytes, turn, resume: resumer() });
        publisher.turn = Some(receiver);
        publisher.has_paused = true;
        None
    }

    /// How many bytes a space can take beyond its window without harming other spaces.
    pub fn spare_bytes(&self, space: &SpaceId) -> usize {
        let bytes = self.windows.lock().get(space).map_or(0, |window| window.bytes);
        (2 * LIGHT_WINDOWS * WINDOW_BYTES_MAX.normal()).saturating_sub(bytes)
    }

    fn reservation(
        self: &Arc<Self>,
        space: &SpaceId,
        bytes: usize,
        publisher_bytes: Arc<AtomicUsize>,
    ) -> StoreReservation {
        publisher_bytes.fetch_add(bytes, Ordering::Relaxed);
        StoreReservation {
            pacing: Arc::clone(self),
            space: space.clone(),
            bytes,
            publisher_bytes,
            spool: None,
        }
    }
}

impl Window {
    /// Returns the publishers whose turn has come. They resume after each half window, not when the window has room,
    /// because light publishers can keep it full.
    fn complete(&mut self, bytes: usize) -> Vec<Waiter> {
        self.bytes -= bytes;
        self.completed_bytes = if self.waiting.is_empty() { 0 } else { self.completed_bytes + bytes };
        if self.bytes > 0 && self.completed_bytes < self.bytes_max / 2 {
            return Vec::new();
        }
        let refilled = self.bytes + std::mem::take(&mut self.completed_bytes);
        let filled_max = refilled.clamp(self.bytes_max, LIGHT_WINDOWS * self.bytes_max);
        let mut due = Vec::new();
        while self.bytes < filled_max
            && let Some(waiter) = self.waiting.pop_front()
        {
            if !waiter.turn.is_closed() {
                self.bytes += waiter.bytes;
                due.push(waiter);
            }
        }
        due
    }
}

impl Drop for StoreReservation {
    fn drop(&mut self) {
        self.publisher_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        let mut windows = self.pacing.windows.lock();
        let window = windows.get_mut(&self.space).expect("a window lasts as long as its reservations");
        let due = window.complete(self.bytes);
        if window.bytes == 0 {
            windows.remove(&self.space);
        }
        drop(windows);
        for Waiter { bytes, publisher_bytes, turn, resume } in due {
            if turn.send(self.pacing.reservation(&self.space, bytes, publisher_bytes)).is_ok() {
                resume();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::id::BrokerId;

    /// Publishers in front of a log that commits only when told to.
    #[derive(Default)]
    struct Fixture {
        pacing: Arc<StorePacing>,
        publishers: HashMap<usize, PacedPublisher>,
        log: VecDeque<StoreReservation>,
        resumed: Arc<Mutex<Vec<usize>>>,
    }

    impl Fixture {
        fn publish(&mut self, space: &str, publisher: usize, bytes: usize) -> bool {
            let (space, resumed) = (&SpaceId::Broker(BrokerId::new(space)), Arc::clone(&self.resumed));
            let request = StoreRequest { space, bytes, may_wait: true, is_memory_low: false, spool: None };
            let state = self.publishers.entry(publisher).or_default();
            let reserved =
                self.pacing.reserve(state, request, || Box::new(move || resumed.lock().push(publisher)));
            reserved.map(|it| self.log.push_back(it)).is_some()
        }

        fn flood(&mut self, publisher: usize, bytes: usize) {
            while self.publish("busy", publisher, bytes) {}
        }

        /// Commits one message, and returns the publishers that resume.
        fn commit(&mut self) -> Vec<usize> {
            drop(self.log.pop_front().unwrap());
            std::mem::take(&mut self.resumed.lock())
        }

        fn bytes(&self) -> usize {
            self.log.iter().map(|it| it.bytes).sum()
        }
    }

    /// QoS 0 messages filled the node's proposal queue, which then rejected the messages of all tenants.
    #[test]
    fn a_flood_pauses_neither_other_spaces_nor_light_publishers() {
        let mut fixture = Fixture::default();
        fixture.flood(0, 1000);
        assert!(fixture.bytes() < WINDOW_BYTES_MAX.get() + 2000);
        assert!((1..1000).all(|publisher| fixture.publish("busy", publisher, 1000)));
        (1..1000).for_each(|publisher| fixture.flood(publisher, 1000));
        assert!((0..1000).all(|_| fixture.publish("other", 1000, 1000)));
    }

    #[test]
    fn many_publishers_stay_within_the_limit_and_resume_in_order() {
        let (mut fixture, mut order) = (Fixture::default(), Vec::new());
        (0..1000).for_each(|publisher| fixture.flood(publisher, 100_000));
        while order.len() < 2000 {
            for publisher in fixture.commit() {
                assert!(fixture.publish("busy", publisher, 100_000), "a turn has room");
                fixture.flood(publisher, 100_000);
                order.push(publisher);
            }
            assert!(fixture.bytes() < LIGHT_WINDOWS * WINDOW_BYTES_MAX.get() + 200_000);
        }
        assert!(order.iter().enumerate().all(|(turn, publisher)| turn % 1000 == *publisher));
    }

    #[test]
    fn light_publishers_cannot_starve_a_paused_one() {
        let mut fixture = Fixture::default();
        fixture.flood(0, 1000);
        assert!((1..1000).any(|light| fixture.publish("busy", light, 1000) && fixture.commit() == [0]));
    }

    #[test]
    fn closed_connections_and_unused_turns_hold_nobody_up() {
        let mut fixture = Fixture::default();
        (0..4).for_each(|publisher| fixture.flood(publisher, 10 << 20));
        fixture.publishers.remove(&0);
        assert_eq!(fixture.commit(), [1]);
        fixture.publishers.remove(&1);
        fixture.publishers.get_mut(&2).unwrap().return_turn();
        assert_eq!(*fixture.resumed.lock(), [2, 3]);
        fixture.publishers.clear();
        assert!(fixture.pacing.windows.lock().is_empty());
    }
}
