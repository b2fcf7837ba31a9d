//! Tests who pauses for the log or the partitions, and when they resume.

use std::time::Instant;

use bytes::Bytes;

use super::spool_debt::{DELAY_TARGET, LAG_S, WINDOW_FACTOR_MAX};
use super::*;
use crate::clock;
use crate::domain::catalog::SpoolItem;
use crate::domain::id::BrokerId;
use crate::domain::queue::spool_work::SPOOL_WINDOW_MIN;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::qos::QoS;

const SLEEPERS: usize = 1000;

fn space(name: &str) -> SpaceId {
    SpaceId::Broker(BrokerId::new(name))
}

/// Publishers in front of a log and of partitions that both advance only when told to.
#[derive(Default)]
struct Fixture {
    pacing: Arc<StorePacing>,
    publishers: HashMap<usize, PacedPublisher>,
    log: VecDeque<StoreReservation>,
    newest: u64,
    resumed: Arc<Mutex<Vec<usize>>>,
}

impl Fixture {
    fn propose(&mut self, name: &str, publisher: usize, queues: usize, bytes: usize) -> bool {
        let (space, resumed) = (&space(name), Arc::clone(&self.resumed));
        let spool = (queues > 0).then_some(SpoolRequest { queues, payload_bytes: bytes });
        let request = StoreRequest { space, bytes, may_wait: true, is_memory_low: false, spool };
        let state = self.publishers.entry(publisher).or_default();
        let reserved =
            self.pacing.reserve(state, request, || Box::new(move || resumed.lock().push(publisher)));
        reserved.map(|it| self.log.push_back(it)).is_some()
    }

    /// Proposes messages without queues until the publisher pauses.
    fn fill_log(&mut self, publisher: usize, bytes: usize) {
        while self.propose("busy", publisher, 0, bytes) {}
    }

    /// Commits one message, and returns the publishers that resume.
    fn commit(&mut self) -> Vec<usize> {
        drop(self.log.pop_front().unwrap());
        std::mem::take(&mut self.resumed.lock())
    }

    fn bytes(&self) -> usize {
        self.log.iter().map(|it| it.claim.bytes).sum()
    }

    fn apply(&mut self, name: &str, queues: usize, bytes: usize) {
        self.newest += 1;
        self.pacing.note_spooled(&space(name), self.newest.into(), queues, bytes);
    }

    /// Proposes a message, which is committed at once.
    fn publish(&mut self, name: &str, publisher: usize, queues: usize, bytes: usize) -> bool {
        let is_proposed = self.propose(name, publisher, queues, bytes);
        if is_proposed {
            self.apply(name, queues, bytes);
            self.log.pop_back();
        }
        is_proposed
    }

    /// Broadcasts until the publisher pauses, and returns the number of messages.
    fn flood(&mut self, publisher: usize) -> u64 {
        (0..).find(|_| !self.publish("busy", publisher, SLEEPERS, 1)).unwrap()
    }

    /// Returns the publishers that resume.
    fn consume_up_to(&mut self, stamp: u64, now: Instant) -> Vec<usize> {
        self.pacing.pay((stamp < self.newest).then(|| (stamp + 1).into()), now);
        std::mem::take(&mut self.resumed.lock())
    }

    /// Closes all connections, and returns whether nothing is left of them.
    fn is_empty_after_closing(&mut self) -> bool {
        self.publishers.clear();
        let table = self.pacing.table.lock();
        table.windows.is_empty() && table.busy == 0
    }
}

fn messages_per_window() -> u64 {
    SPOOL_WINDOW_MIN.get().div_ceil(spool_work(SLEEPERS, 1))
}

/// QoS 0 messages filled the node's proposal queue, which then rejected the messages of all tenants.
#[test]
fn a_flood_pauses_neither_other_spaces_nor_light_publishers() {
    let mut fixture = Fixture::default();
    fixture.fill_log(0, 1000);
    assert!(fixture.bytes() < WINDOW_BYTES_MAX.get() + 2000);
    assert!((1..1000).all(|publisher| fixture.propose("busy", publisher, 0, 1000)));
    (1..1000).for_each(|publisher| fixture.fill_log(publisher, 1000));
    assert!((0..1000).all(|_| fixture.propose("other", 1000, 0, 1000)));
}

#[test]
fn many_publishers_stay_within_the_limit_and_resume_in_order() {
    let (mut fixture, mut order) = (Fixture::default(), Vec::new());
    (0..1000).for_each(|publisher| fixture.fill_log(publisher, 100_000));
    while order.len() < 2000 {
        for publisher in fixture.commit() {
            assert!(fixture.propose("busy", publisher, 0, 100_000), "a turn has room");
            fixture.fill_log(publisher, 100_000);
            order.push(publisher);
        }
        assert!(fixture.bytes() < LIGHT_WINDOWS * WINDOW_BYTES_MAX.get() + 200_000);
    }
    assert!(order.iter().enumerate().all(|(turn, publisher)| turn % 1000 == *publisher));
}

#[test]
fn light_publishers_cannot_starve_a_paused_one() {
    let mut fixture = Fixture::default();
    fixture.fill_log(0, 1000);
    assert!((1..1000).any(|light| fixture.propose("busy", light, 0, 1000) && fixture.commit() == [0]));
}

#[test]
fn closed_connections_and_unused_turns_hold_nobody_up() {
    let mut fixture = Fixture::default();
    (0..4).for_each(|publisher| fixture.fill_log(publisher, 10 << 20));
    fixture.publishers.remove(&0);
    assert_eq!(fixture.commit(), [1]);
    fixture.publishers.remove(&1);
    fixture.publishers.get_mut(&2).unwrap().return_turn();
    assert_eq!(*fixture.resumed.lock(), [2, 3]);
    assert!(fixture.is_empty_after_closing());
}

#[test]
fn a_publisher_that_waits_for_the_partitions_holds_up_nobody_who_waits_for_the_log() {
    let mut fixture = Fixture::default();
    fixture.flood(0);
    (1..3).for_each(|publisher| fixture.fill_log(publisher, 10 << 20));
    assert_eq!(fixture.commit(), [1]);
    assert!(fixture.consume_up_to(fixture.newest, clock::monotonic()).is_empty(), "the log has no room");
    fixture.publishers.remove(&1);
    assert_eq!(*fixture.resumed.lock(), [0, 2]);
}

#[test]
fn a_feed_pauses_neither_other_spaces_nor_light_publishers_nor_deletions() {
    // A retained feed for 2,000 offline sessions delayed another tenant's states by 55 s.
    let mut fixture = Fixture::default();
    assert_eq!(fixture.flood(0), messages_per_window());
    assert!(fixture.publish("busy", 0, SLEEPERS, 0));
    assert!((1..1000).all(|light| fixture.publish("busy", light, 1, 200)));
    assert!((0..1000).all(|_| fixture.publish("other", 1000, 1, 200)));
}

#[test]
fn messages_count_before_they_are_applied_and_wherever_they_arrive() {
    let mut fixture = Fixture::default();
    while fixture.propose("busy", 0, SLEEPERS, 1) {}
    assert_eq!(fixture.log.len() as u64, messages_per_window());
    // The proposals fail.
    fixture.log.clear();
    assert_eq!(*fixture.resumed.lock(), [0]);
    assert!(fixture.is_empty_after_closing());
    fixture.apply("busy", 1_000_000, 1);
    assert_eq!(fixture.flood(0), 2, "only while the publisher is light");
}

#[test]
fn a_paused_publisher_resumes_once_however_much_light_publishers_owe() {
    let (mut fixture, now) = (Fixture::default(), clock::monotonic());
    let own = fixture.flood(0);
    assert!(!fixture.publish("busy", 0, SLEEPERS, 1));
    assert!((1..1000).all(|light| fixture.publish("busy", light, SLEEPERS, 1)));
    assert!(fixture.consume_up_to(own / 2, now).is_empty());
    assert_eq!(fixture.consume_up_to(own, now), [0]);
    assert!(fixture.publish("busy", 0, SLEEPERS, 1));
}

#[test]
fn the_window_follows_the_speed_of_the_partitions() {
    let (mut fixture, mut now) = (Fixture::default(), clock::monotonic());
    let mut window_at = |round_trip| {
        let rounds = (0..10).map(|_| {
            let messages = fixture.flood(0);
            now += round_trip;
            assert_eq!(fixture.consume_up_to(fixture.newest, now), [0]);
            messages
        });
        rounds.collect::<Vec<_>>()[9]
    };
    assert!(window_at(DELAY_TARGET / 10) > (WINDOW_FACTOR_MAX - 1) * messages_per_window());
    fixture.consume_up_to(fixture.newest, now + 2 * DELAY_TARGET);
    assert!(fixture.is_empty_after_closing());
    assert_eq!(fixture.flood(0), messages_per_window());
    // Partitions that take longer than the target do not enlarge the window.
    fixture.consume_up_to(fixture.newest - messages_per_window() + 10, now + 4 * DELAY_TARGET);
    assert_eq!(fixture.flood(0), 10);
}

#[test]
fn the_largest_user_of_a_lagging_spool_is_the_one_that_owes_the_most_work() {
    let at = Timestamp::default();
    let item = |name| SpoolItem::Message {
        space: space(name),
        topic: "prices".into(),
        payload: Bytes::from_static(b"1"),
        properties: Bytes::new(),
        qos: QoS::AtLeastOnce,
        retain: true,
        is_stored: true,
        is_will: false,
        at,
        origin: None,
        publisher: None,
        client_id: "".into(),
    };
    let (mut fixture, items) = (Fixture::default(), ["many", "many", "busy"].map(item));
    let later = at.plus_seconds(LAG_S);
    let lag = |name, messages| Some(SpoolLag { seconds: LAG_S, largest_user: space(name), messages });
    assert_eq!(fixture.pacing.lag(items.iter(), at), None);
    assert_eq!(fixture.pacing.lag(items.iter(), later), lag("many", 2));
    fixture.apply("busy", SLEEPERS, 1);
    assert_eq!(fixture.pacing.lag(items.iter(), later), lag("busy", 1));
}
