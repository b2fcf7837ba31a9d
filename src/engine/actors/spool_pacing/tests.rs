//! Tests who pauses for the spool, and when they resume.

use bytes::Bytes;

use super::*;
use crate::domain::id::BrokerId;
use crate::mqtt::qos::QoS;

const SLEEPERS: usize = 1000;

fn space(name: &str) -> SpaceId {
    SpaceId::Broker(BrokerId::new(name))
}

/// Publishers in front of a log that commits at once, and partitions that consume only when told to.
#[derive(Default)]
struct Fixture {
    pacing: Arc<SpoolPacing>,
    publishers: HashMap<usize, Arc<PublisherDebt>>,
    newest: u64,
    resumed: Arc<Mutex<Vec<usize>>>,
}

impl Fixture {
    fn propose(&mut self, name: &str, publisher: usize, queues: usize, bytes: usize) -> Option<SpoolCharge> {
        let request = SpoolRequest { pacing: &self.pacing, queues, payload_bytes: bytes };
        let (debt, resumed) = (self.publishers.entry(publisher).or_default(), Arc::clone(&self.resumed));
        let admitted = request.admit(&space(name), debt, || Box::new(move || resumed.lock().push(publisher)));
        admitted.map(|_| request.charge(&space(name), debt))
    }

    fn apply(&mut self, name: &str, queues: usize, bytes: usize) {
        self.newest += 1;
        self.pacing.note_spooled(&space(name), self.newest.into(), queues, bytes);
    }

    fn publish(&mut self, name: &str, publisher: usize, queues: usize, bytes: usize) -> bool {
        self.propose(name, publisher, queues, bytes).map(|_charge| self.apply(name, queues, bytes)).is_some()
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
}

fn messages_per_window() -> u64 {
    SPOOL_WINDOW_MIN.get().div_ceil(spool_work(SLEEPERS, 1))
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
    let proposed: Vec<_> = std::iter::from_fn(|| fixture.propose("busy", 0, SLEEPERS, 1)).collect();
    assert_eq!(proposed.len() as u64, messages_per_window());
    // The proposals fail.
    drop(proposed);
    assert_eq!(fixture.consume_up_to(0, clock::monotonic()), [0]);
    assert!(fixture.pacing.debts.lock().is_empty());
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
    assert!(fixture.pacing.debts.lock().is_empty());
    assert_eq!(fixture.flood(0), messages_per_window());
    // Partitions that take longer than the target do not enlarge the window.
    fixture.consume_up_to(fixture.newest - messages_per_window() + 10, now + 4 * DELAY_TARGET);
    assert_eq!(fixture.flood(0), 10);
}

#[test]
fn only_a_partition_that_stays_at_one_item_is_stalled() {
    let (mut progress, start) = (PartitionProgress::default(), clock::monotonic());
    let mut stalled = |positions: [Option<u64>; 3], elapsed| {
        progress.stalled(positions.map(|it| it.map(Stamp::from)).into_iter(), start + elapsed)
    };
    assert_eq!(stalled([None, Some(1), Some(1)], Duration::ZERO), 0);
    assert_eq!(stalled([None, Some(1), Some(2)], STALL_MAX), 0b010);
    assert_eq!(stalled([Some(3), Some(2), Some(3)], 2 * STALL_MAX), 0);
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
