//! Nodes without sockets: tables, recorders and the upkeep, with a clock and a catalog that the test controls.

mod memory;
mod model;

use std::cell::Cell;
use std::collections::HashMap;
use std::sync::Arc;

use super::entry::{
    AGE_MAX_S, GapCause, MESSAGES_MAX, MessageDirection, PAYLOAD_BYTES_MAX, REJECTION_BYTES_MAX, RecentEntry,
    RecentMessage, TOPIC_BYTES_MAX,
};
use super::recorder::{ALLOWANCE_MAX, MessageRecorder};
use super::ring::RING_BYTES_MAX;
use super::table::{CONNECTIONS_MAX, ListOwner, RecentTable};
use super::timeline::{DeviceTimeline, EntrySequence};
use super::upkeep::{DELETION_ROUNDS, EXPIRY_ROUNDS, FleetFacts, RecentUpkeep, UpkeepRound};
use crate::domain::id::{DeviceId, FolderId, RegistryId};
use crate::domain::memory::MemoryUse;
use crate::domain::recent_messages::{KeptMessages, RecentPolicy};
use crate::domain::session::SessionId;
use crate::domain::timestamp::Timestamp;

use MessageDirection::{In, Out};

const MS: u64 = 1_000_000;
const FREE_MEMORY: MemoryUse = MemoryUse { used_bytes: 0, limit_bytes: 100 << 30 };

/// A device's ID is that of its registry, a dot and a name. A registry's ID starts with the letter of its folder.
struct Fleet {
    now: Cell<Timestamp>,
    index: u64,
    policy: RecentPolicy,
    /// The devices that were deleted, or created again at the given time.
    replaced: HashMap<DeviceId, Option<Timestamp>>,
    reports: HashMap<DeviceId, Timestamp>,
}

impl FleetFacts for Fleet {
    fn index(&self) -> u64 {
        self.index
    }

    fn folder_and_policy(&self, registry: &RegistryId) -> Option<(FolderId, RecentPolicy)> {
        Some((FolderId::new(&registry.as_str()[..1]), self.policy))
    }

    fn created_at(&self, device: &DeviceId) -> Option<Timestamp> {
        self.replaced.get(device).copied().unwrap_or(Some(Timestamp::default()))
    }

    fn last_report_at(&self, device: &DeviceId) -> Option<Timestamp> {
        self.reports.get(device).copied()
    }
}

impl Fleet {
    fn new() -> Self {
        let policy = RecentPolicy { kept: KeptMessages::Reports, ..RecentPolicy::OFF };
        let now = Cell::new(Timestamp::default().plus_seconds(1_800_000_000));
        Self { now, index: 1, policy, replaced: HashMap::new(), reports: HashMap::new() }
    }

    fn pass(&self, nanoseconds: u64) -> Timestamp {
        self.now.set(Timestamp::from_nanoseconds(self.now.get().nanoseconds + nanoseconds));
        self.now.get()
    }

    /// A shard's tick and the time, which advances with each call.
    fn moment(&self) -> (u32, Timestamp) {
        let now = self.pass(1000);
        ((now.nanoseconds / (500 * MS)) as u32, now)
    }

    fn set(&mut self, kept: KeptMessages) {
        let (before, at) = (std::mem::replace(&mut self.policy.kept, kept), self.moment().1);
        self.policy.note_change(before, at);
        self.index += 1;
    }

    fn replace(&mut self, device: &str, created_at: Option<Timestamp>) {
        self.replaced.insert(DeviceId::new(device), created_at);
        self.index += 1;
    }
}

struct Node {
    table: Arc<RecentTable>,
    upkeep: RecentUpkeep,
    memory: MemoryUse,
    connections: Vec<MessageRecorder>,
}

impl Node {
    fn new(budget_bytes: Option<usize>) -> Self {
        let table = Arc::<RecentTable>::default();
        table.set_restart_until(Timestamp::default());
        Self { table, upkeep: RecentUpkeep::new(budget_bytes), memory: FREE_MEMORY, connections: Vec::new() }
    }

    fn owner(&self, fleet: &Fleet, device: &str) -> ListOwner {
        let (registry, device) = (RegistryId::new(device.split('.').next().unwrap()), DeviceId::new(device));
        let account = self.table.current_account(&registry, (fleet.policy, fleet.index), fleet.moment().1);
        ListOwner { created_at: fleet.created_at(&device).unwrap(), device, account }
    }

    /// Returns the position of the connection.
    fn connect(&mut self, fleet: &Fleet, device: &str) -> usize {
        let connection = SessionId { node: 1, shard: 0, index: 0, generation: 0 };
        self.connections.push(MessageRecorder::new(
            &self.table,
            self.owner(fleet, device),
            connection,
            fleet.moment(),
        ));
        self.connections.len() - 1
    }

    fn close(&mut self, fleet: &Fleet, connection: usize) {
        self.connections.swap_remove(connection).return_list(fleet.moment().1);
    }

    /// Handles one read or write as a connection does, and returns its time.
    fn handle(
        &mut self,
        fleet: &Fleet,
        connection: usize,
        direction: MessageDirection,
        messages: &[RecentMessage<'_>],
    ) -> Timestamp {
        let (tick, now) = fleet.moment();
        let recorder = &mut self.connections[connection];
        for (position, message) in messages.iter().enumerate() {
            let is_last = position + 1 == messages.len();
            if direction == In && !is_last && recorder.skip_another(now) {
                continue;
            }
            if let Some(mut recording) = recorder.begin(direction, tick, now) {
                if recording.has_allowance() || direction == In && is_last {
                    recording.push(*message);
                } else {
                    recording.skip(1);
                }
            }
        }
        now
    }

    /// A device connects, publishes and leaves.
    fn visit(&mut self, fleet: &Fleet, device: &str, messages: &[RecentMessage<'_>]) {
        let connection = self.connect(fleet, device);
        self.handle(fleet, connection, In, messages);
        self.close(fleet, connection);
    }

    fn keep_up(&mut self, fleet: &Fleet) {
        let round = UpkeepRound { fleet, memory: self.memory, clock: &|| fleet.moment().1 };
        if self.upkeep.run(&self.table, &round) {
            self.connections
                .iter_mut()
                .for_each(|connection| connection.return_if_recalled(fleet.moment().1));
        }
    }
}

/// Reads a device's timeline as the API does.
fn with_timeline<T>(
    fleet: &Fleet,
    nodes: &[&Node],
    device: &str,
    look: impl FnOnce(&DeviceTimeline<'_>) -> T,
) -> T {
    let (mut rings, mut sequences) = (Vec::new(), Vec::new());
    for (node, name) in nodes.iter().zip(["n1", "n2", "n3"]) {
        let reading = node.table.read(&node.owner(fleet, device), fleet.policy.since, fleet.moment().1);
        let copy = |loan| node.connections.iter().find_map(|it| it.copy(loan)).expect("the list is lent");
        rings.extend(reading.loans.into_iter().map(copy).chain([reading.rings]).map(|pair| (name, pair)));
        sequences.push(EntrySequence { node: name, direction: None, entries: reading.gaps });
    }
    for (node, pair) in &rings {
        for (ring, direction) in pair.iter().zip(MessageDirection::BOTH) {
            sequences.push(EntrySequence {
                node,
                direction: Some(direction),
                entries: ring.entries().collect(),
            });
        }
    }
    let begin = fleet.created_at(&DeviceId::new(device)).unwrap().max(fleet.policy.since);
    look(&DeviceTimeline::merge(&sequences, begin, fleet.moment().1))
}

/// The payloads of a timeline, and the causes of its gaps with their counts.
fn listed(fleet: &Fleet, node: &Node, device: &str) -> (Vec<Vec<u8>>, Vec<(GapCause, u32)>) {
    with_timeline(fleet, &[node], device, |timeline| {
        let payloads = timeline.messages.iter().map(|it| it.message.payload.to_vec()).collect();
        (payloads, timeline.gaps.iter().map(|it| (it.gap.cause, it.gap.count)).collect())
    })
}

fn message(payload: &[u8]) -> RecentMessage<'_> {
    RecentMessage {
        topic: b"events",
        payload,
        payload_bytes: payload.len() as u32,
        ..RecentMessage::default()
    }
}

#[test]
fn twenty_messages_a_second_are_never_sampled_even_if_ticks_are_late() {
    let (fleet, mut node) = (Fleet::new(), Node::new(None));
    let connection = node.connect(&fleet, "a.pump");
    for number in 0..10_000 {
        let mut recording =
            node.connections[connection].begin(Out, number / 37, fleet.pass(50 * MS)).unwrap();
        assert!(recording.has_allowance(), "message {number}");
        recording.push(message(b""));
    }
}

#[test]
fn a_flood_keeps_the_last_message_of_each_read_and_counts_the_rest() {
    let (fleet, mut node) = (Fleet::new(), Node::new(None));
    let connection = node.connect(&fleet, "a.pump");
    let dump = [vec![message(b"line"); ALLOWANCE_MAX as usize + 70], vec![message(b"last")]].concat();
    node.handle(&fleet, connection, In, &dump);
    let (payloads, gaps) = listed(&fleet, &node, "a.pump");
    assert_eq!((payloads.len(), &payloads[19][..], gaps), (20, &b"last"[..], vec![(GapCause::Rate, 70)]));
    fleet.pass(1000 * MS);
    node.handle(&fleet, connection, In, &[message(b"calm"); MESSAGES_MAX]);
    assert_eq!(listed(&fleet, &node, "a.pump"), (vec![b"calm".to_vec(); 20], vec![]));
}

#[test]
fn the_largest_messages_are_truncated_and_twenty_of_them_fit_wherever_they_start() {
    let (fleet, mut node, long) = (Fleet::new(), Node::new(None), [b'x'; 5000]);
    let connection = node.connect(&fleet, "a.pump");
    for first_bytes in (0..1000).step_by(37) {
        let largest = RecentMessage { topic: &long, rejection: &long, ..message(&long) };
        fleet.pass(2000 * MS);
        node.handle(&fleet, connection, In, &[&[message(&long[..first_bytes])][..], &[largest; 25]].concat());
        with_timeline(&fleet, &[&node], "a.pump", |timeline| {
            let sizes = |it: &RecentMessage<'_>| {
                (it.topic.len(), it.payload.len(), it.rejection.len(), it.payload_bytes)
            };
            let found: Vec<_> = timeline.messages.iter().map(|it| sizes(&it.message)).collect();
            assert_eq!(
                found,
                [(TOPIC_BYTES_MAX, PAYLOAD_BYTES_MAX, REJECTION_BYTES_MAX, 5000); MESSAGES_MAX]
            );
        });
    }
    let reading = node.table.read(&node.owner(&fleet, "a.pump"), fleet.policy.since, fleet.now.get());
    let [ring, _] = node.connections[connection].copy(reading.loans[0]).unwrap();
    assert_eq!(ring.capacity(), RING_BYTES_MAX);
    assert!(ring.entries().all(|entry| matches!(entry, RecentEntry::Message(_))));
}

#[test]
fn a_steady_connection_neither_locks_the_table_nor_enlarges_its_rings() {
    let (fleet, mut node) = (Fleet::new(), Node::new(None));
    let connection = node.connect(&fleet, "a.pump");
    let traffic = |node: &mut Node| {
        for bytes in (0..3000).map(|number| 150 + number % 7 * 10) {
            fleet.pass(40 * MS);
            for direction in MessageDirection::BOTH {
                node.handle(&fleet, connection, direction, &[message(&[0; 300][..bytes])]);
            }
        }
    };
    traffic(&mut node);
    (0..2 * DELETION_ROUNDS).for_each(|_| node.keep_up(&fleet));
    let (table, used_bytes) = (Arc::clone(&node.table), node.table.used_bytes());
    let account = node.owner(&fleet, "a.pump").account;
    // Taking any of these locks again would never return.
    let _held = (table.stripe(&DeviceId::new("a.pump")), table.accounts.write(), account.adopted.lock());
    traffic(&mut node);
    assert_eq!(table.used_bytes(), used_bytes);
}

#[test]
fn only_all_keeps_the_payloads_that_a_device_is_sent_and_lowering_erases() {
    let (mut fleet, mut node) = (Fleet::new(), Node::new(None));
    let connection = node.connect(&fleet, "a.pump");
    node.handle(&fleet, connection, Out, &[message(b"pin")]);
    fleet.set(KeptMessages::All);
    node.keep_up(&fleet);
    node.handle(&fleet, connection, Out, &[message(b"key")]);
    assert_eq!(listed(&fleet, &node, "a.pump"), (vec![vec![], b"key".to_vec()], vec![]));
    // The node does not see the value in between.
    fleet.set(KeptMessages::Reports);
    fleet.set(KeptMessages::All);
    node.keep_up(&fleet);
    assert_eq!(
        (listed(&fleet, &node, "a.pump"), node.table.used_bytes()),
        ((vec![], vec![(GapCause::Off, 0)]), 0)
    );
    fleet.set(KeptMessages::None);
    node.keep_up(&fleet);
    node.handle(&fleet, connection, In, &[message(b"private")]);
    assert!(node.connections[connection].is_off() && node.table.used_bytes() == 0);
}

#[test]
fn a_catalog_that_is_still_replayed_erases_nothing() {
    let (mut fleet, mut node, mut replayed) = (Fleet::new(), Node::new(None), Fleet::new());
    replayed.set(KeptMessages::None);
    replayed.replace("a.pump", None);
    fleet.index = 100;
    node.visit(&fleet, "a.pump", &[message(b"last")]);
    (0..=DELETION_ROUNDS).for_each(|_| node.keep_up(&replayed));
    assert_eq!(listed(&fleet, &node, "a.pump"), (vec![b"last".to_vec()], vec![]));
}

#[test]
fn a_deleted_device_loses_its_list_and_a_namesake_never_sees_it() {
    let (mut fleet, mut node) = (Fleet::new(), Node::new(None));
    node.table.set_restart_until(fleet.now.get());
    for device in ["a.deleted", "a.replaced"] {
        node.visit(&fleet, device, &[message(b"old")]);
    }
    fleet.replace("a.deleted", None);
    fleet.replace("a.replaced", Some(fleet.moment().1));
    assert_eq!(listed(&fleet, &node, "a.replaced"), (vec![], vec![]));
    (0..DELETION_ROUNDS).for_each(|_| node.keep_up(&fleet));
    assert_eq!(node.table.used_bytes(), 0);
}

#[test]
fn messages_are_hidden_after_seven_days_and_freed_within_an_hour_or_two() {
    let (fleet, mut node) = (Fleet::new(), Node::new(None));
    node.visit(&fleet, "a.gone", &[message(b"old")]);
    let idle = node.connect(&fleet, "a.idle");
    node.handle(&fleet, idle, In, &[message(b"old")]);
    fleet.pass((AGE_MAX_S - 1) * 1000 * MS);
    assert_eq!(listed(&fleet, &node, "a.gone").0.len(), 1);
    fleet.pass(2000 * MS);
    assert_eq!([listed(&fleet, &node, "a.gone").0.len(), listed(&fleet, &node, "a.idle").0.len()], [0, 0]);
    (0..=2 * EXPIRY_ROUNDS).for_each(|_| node.keep_up(&fleet));
    assert_eq!(node.table.used_bytes(), 0);
}

#[test]
fn the_ninth_client_of_a_username_leaves_a_gap() {
    let (fleet, mut node) = (Fleet::new(), Node::new(None));
    for number in 0..=CONNECTIONS_MAX {
        assert_eq!(listed(&fleet, &node, "a.shared").1, []);
        let connection = node.connect(&fleet, "a.shared");
        node.handle(&fleet, connection, In, &[message(&[number as u8])]);
    }
    let expected = (0..CONNECTIONS_MAX as u8).map(|number| vec![number]).collect();
    assert_eq!(listed(&fleet, &node, "a.shared"), (expected, vec![(GapCause::Memory, 0)]));
}

#[test]
fn a_node_keeps_its_own_order_when_its_clock_goes_back() {
    let (fleet, mut node) = (Fleet::new(), Node::new(None));
    node.visit(&fleet, "a.pump", &[message(b"first")]);
    fleet.now.set(Timestamp::from_nanoseconds(fleet.now.get().nanoseconds - 3_600_000 * MS));
    node.visit(&fleet, "a.pump", &[message(b"second")]);
    assert_eq!(listed(&fleet, &node, "a.pump").0, [&b"first"[..], b"second"]);
}
