//! A model of up to three nodes with one session's backlog, polled once a second. Sizes are in MiB.

use proptest::prelude::{ProptestConfig, prop, prop_assert_eq, proptest};

use super::*;
use crate::domain::queue::pressure::{PressureGauge, SpaceBacklog};

const MIB: u64 = 1 << 20;
const DISK: u64 = 1000;
const REPLACE_AFTER_S: u64 = 600;
/// The space of trimmed messages returns at this interval.
const COMPACTION_INTERVAL_S: u64 = 30;

#[derive(Default)]
struct Node {
    history: DiskHistory,
    other: u64,
    is_down: bool,
}

/// The first node leads.
#[derive(Default)]
struct Model {
    nodes: Vec<Node>,
    room: LastingRoom,
    gauge: PressureGauge,
    is_trimming: bool,
    seconds: u64,
    backlog: u64,
    stored: u64,
}

impl Model {
    fn new(nodes: usize, backlog: u64) -> Self {
        let nodes = (0..nodes).map(|_| Node::default()).collect();
        let mut model = Self { nodes, backlog, stored: backlog, ..Self::default() };
        model.run(2 * TEMPORARY_FOR.as_secs());
        model
    }

    fn restart(&mut self, node: usize) {
        self.nodes[node].history = DiskHistory::default();
        if node == 0 {
            (self.room, self.gauge, self.is_trimming) = Default::default();
        }
    }

    /// Returns the backlog at the end.
    fn run(&mut self, seconds: u64) -> u64 {
        (0..seconds).for_each(|_| self.poll());
        self.backlog
    }

    fn poll(&mut self) {
        self.seconds += 1;
        if self.seconds.is_multiple_of(COMPACTION_INTERVAL_S) {
            self.stored = self.backlog;
        }
        let now = Duration::from_secs(self.seconds);
        let voters = (1..=self.nodes.len() as u64).collect();
        let mut answers = BTreeMap::new();
        for (id, node) in (1..).zip(&mut self.nodes).filter(|(_, node)| !node.is_down) {
            let (queue_bytes, other_bytes) = (self.stored * MIB, node.other * MIB);
            let room_bytes = (DISK * MIB).cast_signed() - (queue_bytes + other_bytes).cast_signed();
            answers.insert(
                id,
                Some(node.history.update(now, NodeDisk { room_bytes, queue_bytes, other_bytes })),
            );
        }
        let held_bytes = self.backlog * MIB;
        let room = self.room.update(DiskPoll {
            now,
            placements: &[Placement { voters, ..Placement::default() }],
            answers: &answers,
            replace_after_s: &|_| REPLACE_AFTER_S,
            backlog_bytes: held_bytes,
            is_trimming: self.is_trimming,
        });
        let headroom_bytes = room.map_or(u64::MAX, |it| it.bytes);
        let pressure = self.gauge.update(&SpaceBacklog {
            held_bytes,
            lasting_headroom_bytes: headroom_bytes,
            undisturbed_headroom_bytes: headroom_bytes,
            grown_sessions: vec![(held_bytes, 1)],
            ..SpaceBacklog::default()
        });
        self.is_trimming = pressure.trim.is_some();
        self.backlog = pressure.trim.map_or(self.backlog, |it| self.backlog.min(it.level_bytes / MIB));
    }
}

#[test]
fn a_growing_backlog_is_trimmed_at_once() {
    let mut model = Model::new(3, 700);
    model.nodes[1].is_down = true;
    (model.backlog, model.stored) = (800, 800);
    assert_eq!(model.run(5), 750);
}

#[test]
fn files_that_stay_cause_one_trim_of_the_right_size() {
    for (other, expected) in [(400, 450), (600, 300), (1000, 600)] {
        let mut model = Model::new(1, 600);
        model.nodes[0].other = other;
        assert_eq!(model.run(TEMPORARY_FOR.as_secs() - 1), 600);
        assert_eq!(model.run(TEMPORARY_FOR.as_secs()), expected, "{other}");
    }
}

#[test]
fn a_voter_is_given_up_only_after_its_time_with_a_quorum() {
    let mut model = Model::new(3, 600);
    model.nodes[2].other = 400;
    model.run(2 * TEMPORARY_FOR.as_secs());
    (model.nodes[1].is_down, model.nodes[2].is_down) = (true, true);
    model.run(2 * REPLACE_AFTER_S);
    model.nodes[2].is_down = false;
    assert_eq!(model.run(REPLACE_AFTER_S - 1), 600);
    assert_eq!(model.run(100), 450);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// A restart beside a crowded disk deleted most of a backlog, and so did another program's temporary file.
    #[test]
    fn no_passing_shortage_trims_a_backlog_that_fits(
        nodes in prop::sample::select(vec![1_usize, 3]),
        backlog in 1..700_u64,
        crowding in 0..1100_u64,
        steps in prop::collection::vec((0..3_usize, 0..3_u8, 0..1100_u64, 1..50_u64), 0..12),
    ) {
        let mut model = Model::new(nodes, backlog);
        if nodes == 3 {
            model.nodes[2].other = crowding;
            model.run(TEMPORARY_FOR.as_secs() + 10);
        }
        for (node, kind, size, seconds) in steps {
            let node = node % nodes;
            match kind {
                0 => model.nodes[node].other = size,
                1 => model.nodes[node].is_down ^= node != 0,
                _ => model.restart(node),
            }
            prop_assert_eq!(model.run(seconds), backlog);
        }
    }
}
