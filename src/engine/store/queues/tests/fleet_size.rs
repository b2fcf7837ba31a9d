//! Tests that the work of a partition leader's turn does not grow with the fleet.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rookery_cluster::partitions::simulation::{MemoryDisk, request_origin};
use rookery_cluster::partitions::{MachineRecords, PartitionActions, RequestOrigin};

use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::{BackfillSettings, Catalog};
use crate::domain::index::Matches;
use crate::domain::principal::SpaceId;
use crate::domain::queue::command::{Backfill, QueueBatch, QueueChange, QueueCommand};
use crate::domain::queue::partition::Partition;
use crate::domain::queue::{QueueId, QueuedMessage};
use crate::domain::session::SessionId;
use crate::domain::sleeping_fleet::{BROADCAST, SleepingFleet, at, connection, space};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::domain::visits;
use crate::mqtt::qos::QoS;
use crate::store::queues::destinations::{SubscriberIndex, partitions_of_topic};
use crate::store::queues::feeds::Feeds;
use crate::store::queues::maintenance::Maintenance;
use crate::store::queues::saved::SavedPartition;
use crate::store::queues::spool::{SpoolReader, searching_partition};
use crate::store::queues::statistics::BacklogStatistics;
use crate::store::queues::turn::{BUDGET_BYTES, LeaderTurn};
use crate::store::queues::{Fetch, FetchKind, QueueDirectory, QueuedAmount};
use crate::store::wire::queue::decode_batch;

/// A node whose catalog does not change.
struct FleetNode(Catalog, Matches<SessionId>, Option<u64>);

impl FleetNode {
    fn new(fleet: &SleepingFleet) -> Self {
        Self(fleet.catalog.clone(), fleet.subscribers(), None)
    }

    /// The queues of partition 0.
    fn queues(&self) -> Vec<QueueId> {
        self.0.sessions_of_partition(0).map(QueueId::of).collect()
    }
}

impl SubscriberIndex for FleetNode {
    fn subscribers(&self, _: &SpaceId, _: &CanonicalTopic, _: &Catalog) -> Matches<SessionId> {
        let mut found = Matches::new();
        found.groups.clone_from(&self.1.groups);
        found
    }
}

impl QueueDirectory for FleetNode {
    fn served_epoch(&mut self) -> Option<(u32, u64)> {
        None
    }

    fn view(&self) -> Catalog {
        self.0.clone()
    }

    fn matches(&self, space: &SpaceId, topic: &CanonicalTopic, catalog: &Catalog) -> Matches<SessionId> {
        self.subscribers(space, topic, catalog)
    }

    fn settings(&self) -> BackfillSettings {
        BackfillSettings::default()
    }

    fn now(&self) -> Timestamp {
        at(0)
    }

    fn unsaved_bytes_max(&self) -> Option<u64> {
        self.2
    }

    fn report_taken(&self, _: Vec<(u16, Stamp)>, _: bool) {}

    fn report_settled(&self, _: Vec<(u16, Stamp)>) {}
}

#[derive(Default)]
struct Proposals(Vec<QueueCommand>);

impl PartitionActions for Proposals {
    fn propose(&mut self, _: u16, batch: Bytes) {
        self.0.extend(decode_batch(batch).unwrap().commands);
    }

    fn answer(&mut self, _: RequestOrigin, _: Bytes) {}

    fn is_local(&self, _: RequestOrigin) -> bool {
        false
    }

    fn answer_locally(&mut self, _: RequestOrigin, _: Box<dyn std::any::Any + Send>) {}

    fn has_room(&self, _: u64) -> bool {
        true
    }
}

fn empty_partition() -> SavedPartition {
    SavedPartition::open(MachineRecords::new(MemoryDisk::default().open().1, 1)).unwrap()
}

/// Runs turns of partition 0 while `work` has more to do. Returns the most visits of one turn, and the proposals.
fn run_turns(
    node: &FleetNode,
    saved: &SavedPartition,
    spent_bytes: usize,
    mut work: impl FnMut(&mut LeaderTurn<'_>) -> bool,
) -> (u64, Vec<QueueCommand>) {
    let (mut most, mut proposals) = (0, Proposals::default());
    loop {
        let mut turn = LeaderTurn {
            partition: 0,
            saved,
            directory: node,
            actions: &mut proposals,
            catalog: &OnceCell::new(),
            lowered_limits: &BTreeMap::new(),
            pinned_groups: &BTreeSet::new(),
            elapsed: Duration::ZERO,
            now: at(0),
            may_expire: true,
            spent_bytes,
            unapplied_commands: 0,
        };
        let (visited, has_more) = visits::during(|| work(&mut turn));
        most = most.max(visited);
        if !has_more {
            return (most, proposals.0);
        }
    }
}

fn append(queues: Vec<QueueId>, seconds: u32) -> QueueCommand {
    let message = QueuedMessage::new(at(seconds), "t".into(), QoS::AtLeastOnce, Bytes::new(), "on".into());
    QueueCommand::Append(queues, Arc::new(message))
}

fn apply(machine: &mut Partition, statistics: &mut BacklogStatistics, command: QueueCommand) {
    let batch = QueueBatch { stamp: Stamp::default(), commands: vec![command] };
    machine.apply(None, batch, |id, _| statistics.mark_changed(id));
}

/// A stored broadcast made each node look up every subscriber in one turn, which stopped its partitions' heartbeats.
#[test]
fn a_stored_broadcast_reaches_every_queue_in_bounded_turns() {
    let work = [100, 400].map(|devices| {
        let mut fleet = SleepingFleet::new(devices, QoS::AtLeastOnce);
        fleet.broadcast("on".into());
        let node = FleetNode::new(&fleet);
        let mut reader = SpoolReader::default();
        reader.has_more = true;
        // Leave a budget for only a few lookups.
        let (of_turn, commands) = run_turns(&node, &empty_partition(), BUDGET_BYTES.get() - 4096, |turn| {
            reader.read(turn, &mut BTreeMap::new(), Some(0))
        });
        let [QueueCommand::Append(queues, _), QueueCommand::Taken(taken)] = &commands[..] else {
            panic!("{commands:?}")
        };
        assert_eq!((queues, Some(*taken)), (&node.queues(), fleet.catalog.newest_spooled()));

        let (of_publisher, partitions) =
            visits::during(|| partitions_of_topic(&fleet.catalog, &node, &space(), BROADCAST, None));
        assert_eq!(partitions, 0b11);
        assert!(of_turn > 0 && of_publisher > 0, "visits are counted: {of_turn}, {of_publisher}");
        (of_turn, of_publisher)
    });
    assert_eq!(work[0], work[1]);
}

/// Each partition proposed 512 KiB of last wills at once, however little memory the node had.
#[test]
fn a_round_of_stored_messages_shrinks_with_the_free_memory() {
    let mut fleet = SleepingFleet::new(2, QoS::AtLeastOnce);
    (0..20).for_each(|_| fleet.broadcast(vec![0; 50_000].into()));
    let messages = [None, Some(2 << 20)].map(|unsaved_bytes_max| {
        let node = FleetNode(fleet.catalog.clone(), fleet.subscribers(), unsaved_bytes_max);
        let mut reader = SpoolReader::default();
        reader.has_more = true;
        let read = |turn: &mut LeaderTurn<'_>| reader.read(turn, &mut BTreeMap::new(), Some(0));
        let (_, commands) = run_turns(&node, &empty_partition(), 0, read);
        commands.iter().filter(|it| matches!(it, QueueCommand::Append(..))).count()
    });
    assert_eq!(messages, [11, 3]);
}

/// All partitions applied a broadcast at the same moment, so other messages waited for the whole fleet.
#[test]
fn partitions_propose_a_large_broadcast_one_after_another() {
    let _tiny = rookery_thresholds::select_on_this_thread(true);
    let mut fleet = SleepingFleet::new(1000, QoS::AtLeastOnce);
    fleet.broadcast("on".into());
    let node = FleetNode::new(&fleet);
    let mut readers = [0, 1].map(|_| SpoolReader::default());
    readers.iter_mut().for_each(|reader| reader.has_more = true);
    let (mut turns, mut ended_in) = (0, [0, 0]);
    // No proposal is applied, so the second partition does not depend on the first one's commit.
    let (_, commands) = run_turns(&node, &empty_partition(), 0, |turn| {
        turns += 1;
        let searching = searching_partition((0..).zip(&readers).map(|(at, it)| (at, it, Stamp::default())));
        for (partition, reader) in (0..).zip(&mut readers) {
            (turn.partition, turn.spent_bytes) = (partition, 0);
            if reader.read(turn, &mut BTreeMap::new(), searching) {
                ended_in[usize::from(partition)] = turns + 1;
            }
        }
        ended_in.contains(&(turns + 1))
    });
    assert!(ended_in[1] > ended_in[0] * 3 / 2, "{ended_in:?}");
    let counts = commands.iter().map(|it| if let QueueCommand::Append(ids, _) = it { ids.len() } else { 0 });
    assert_eq!(counts.sum::<usize>(), 1000);
}

/// A changed setting, or a new leader, visited every queue of every partition in one turn.
#[test]
fn a_check_of_all_queues_reaches_each_in_bounded_turns() {
    let node = FleetNode::new(&SleepingFleet::new(1, QoS::AtLeastOnce));
    let work = [1_000, 3_000].map(|count| {
        // The queues have no sessions, so the check deletes each.
        let mut saved = empty_partition();
        let queues = (1_000..1_000 + count).map(QueueId).collect();
        apply(&mut saved.machine, &mut BacklogStatistics::default(), append(queues, 0));
        let mut maintenance = Maintenance::default();
        maintenance.mark_all_ready();
        let (of_turn, deletions) = run_turns(&node, &saved, 0, |turn| maintenance.run(turn).unwrap());
        assert_eq!(deletions.len() as u64, count);
        of_turn
    });
    assert_eq!(work[0], work[1]);
}

/// When a fleet subscribed at once, the leader proposed a page for every queue, and the node exceeded its memory limit.
#[test]
fn backfills_of_many_queues_are_proposed_in_rounds() {
    let mut fleet = SleepingFleet::new(40, QoS::AtLeastOnce);
    fleet.broadcast(vec![7; 100_000].into());
    let (node, mut saved) = (FleetNode::new(&fleet), empty_partition());
    let backfill = Backfill { filters: vec![BROADCAST.into()], since: (u64::MAX, 0), after: "".into() };
    for id in node.queues() {
        let command = QueueCommand::Change(id, QueueChange::Backfill(backfill.clone()));
        apply(&mut saved.machine, &mut BacklogStatistics::default(), command);
    }
    let (mut maintenance, mut pages) = (Maintenance::default(), Vec::new());
    maintenance.mark_all_ready();
    while pages.last() != Some(&0) {
        let (_, commands) = run_turns(&node, &saved, 0, |turn| maintenance.run(turn).unwrap());
        let count = commands.iter().filter(|it| matches!(it, QueueCommand::Append(..))).count();
        (0..count).for_each(|_| maintenance.note_applied());
        pages.push(count);
    }
    assert!(pages.iter().all(|count| *count <= 3), "{pages:?}");
    assert_eq!(pages.iter().sum::<usize>(), node.queues().len());
}

/// One changed queue made the leader count its whole partition again, and look up the owner of every waiting queue.
#[test]
fn backlog_totals_follow_changes_without_visiting_other_queues() {
    const SLICE: usize = 8;
    let work = [40, 400].map(|devices| {
        let node = FleetNode::new(&SleepingFleet::new(devices, QoS::AtLeastOnce));
        let (queues, mut machine) = (node.queues(), Partition::default());
        apply(&mut machine, &mut BacklogStatistics::default(), append(vec![queues[0]], 1));
        apply(&mut machine, &mut BacklogStatistics::default(), append(queues.clone(), 2));
        let count = |statistics: &mut BacklogStatistics, machine: &Partition| {
            loop {
                assert!(statistics.count((0, machine), &node.0, at(9), SLICE) <= SLICE);
                if !statistics.is_counting() {
                    break;
                }
            }
        };
        let check = |statistics: &BacklogStatistics, machine: &Partition, oldest_s: Option<u32>| {
            let messages = machine.queues().map(|(_, queue)| queue.state.messages()).sum();
            let bytes = machine.queues().map(|(_, queue)| queue.state.bytes()).sum();
            assert_eq!((statistics.messages, statistics.bytes), (messages, bytes));
            let amount = (messages > 0).then_some(QueuedAmount { messages, stored_bytes: bytes });
            assert_eq!(statistics.by_space.get(&space()).copied(), amount);
            assert_eq!(statistics.oldest_at(), oldest_s.map(at));
        };
        let mut statistics = BacklogStatistics::uncounted();
        count(&mut statistics, &machine);
        check(&statistics, &machine, Some(1));

        apply(&mut machine, &mut statistics, QueueCommand::Change(queues[0], QueueChange::Drop));
        apply(&mut machine, &mut statistics, append(vec![queues[1]], 3));
        let (work, ()) = visits::during(|| {
            count(&mut statistics, &machine);
            assert!(statistics.recent_drops(&machine, at(9)).is_empty());
        });
        check(&statistics, &machine, Some(2));

        for id in queues {
            apply(&mut machine, &mut statistics, QueueCommand::Change(id, QueueChange::Drop));
        }
        count(&mut statistics, &machine);
        check(&statistics, &machine, None);
        work
    });
    assert_eq!(work[0], work[1]);
}

/// A lost node made every partition visit all its queues, and so did each heartbeat for a paused replica.
#[test]
fn a_fence_and_the_backlog_size_visit_no_sleeping_queue() {
    let work = [100, 1000].map(|queues| {
        let mut partition = Partition::default();
        let mut apply = |commands| partition.apply(None, QueueBatch { stamp: 1.into(), commands }, |_, _| {});
        let message = QueuedMessage::new(at(0), "t".into(), QoS::AtLeastOnce, Bytes::new(), "payload".into());
        let attach =
            |id| QueueCommand::Change(QueueId(id), QueueChange::Attach { connection: 1.into(), node: 2 });
        let detach = QueueChange::Detach { connection: 1.into(), sent: 0 };
        apply(vec![QueueCommand::Append((0..queues).map(QueueId).collect(), Arc::new(message))]);
        apply(vec![attach(0), attach(1), attach(2)]);
        apply(vec![
            QueueCommand::Change(QueueId(1), detach),
            QueueCommand::Change(QueueId(2), QueueChange::Drop),
        ]);
        let (visited, ()) = visits::during(|| apply(vec![QueueCommand::Fence(2, 5.into())]));
        assert!(partition.queues().all(|(_, queue)| queue.state.node.is_none()));
        assert_eq!(
            partition.retained_bytes(),
            partition.queues().map(|(_, queue)| queue.state.bytes()).sum::<u64>()
        );
        visited
    });
    assert_eq!(work, [1, 1]);
}

/// A leader with one queue, and a device that has just connected to `node_id`.
struct LazyFeed {
    node: FleetNode,
    saved: SavedPartition,
    feeds: Feeds,
    node_id: u64,
}

impl LazyFeed {
    const QUEUE: QueueId = QueueId(1);

    fn new(node_id: u32) -> Self {
        let node = FleetNode::new(&SleepingFleet::new(1, QoS::AtLeastOnce));
        Self { node, saved: empty_partition(), feeds: Feeds::default(), node_id: node_id.into() }
    }

    fn serve(&mut self) -> Vec<QueueCommand> {
        run_turns(&self.node, &self.saved, 0, |turn| self.feeds.serve(turn).unwrap()).1
    }

    /// Returns the leader's proposals.
    fn fetch(&mut self, kind: FetchKind) -> Vec<QueueCommand> {
        let fetch =
            Fetch { queue: Self::QUEUE, connection: self.node.0.stamp(), from: None, bytes_max: 1, kind };
        self.feeds.add_request(request_origin(self.node_id), fetch);
        self.serve()
    }

    /// Returns the leader's proposals.
    fn apply(&mut self, commands: Vec<QueueCommand>) -> Vec<QueueCommand> {
        let batch = QueueBatch { stamp: Stamp::default(), commands };
        self.saved.machine.apply(None, batch, |id, _| self.feeds.mark_ready(id));
        self.serve()
    }

    fn attach_and_detach(&self) -> [Vec<QueueCommand>; 2] {
        let connection = self.node.0.stamp();
        [
            QueueChange::Attach { connection, node: self.node_id as u32 },
            QueueChange::Detach { connection, sent: 0 },
        ]
        .map(|change| vec![QueueCommand::Change(Self::QUEUE, change)])
    }
}

/// Every wake cost two entries in its partition, although most wakes have no messages.
#[test]
fn a_lazy_fetch_attaches_only_a_live_connection_that_has_something_to_receive() {
    let (serving, message) = (connection(0).node, || vec![append(vec![LazyFeed::QUEUE], 0)]);
    let mut idle = LazyFeed::new(serving);
    assert_eq!(
        [idle.fetch(FetchKind::Lazy), idle.fetch(FetchKind::Cancelled), idle.apply(message())],
        [[], [], []]
    );

    let mut of_failed_node = LazyFeed::new(serving + 1);
    assert_eq!([of_failed_node.fetch(FetchKind::Lazy), of_failed_node.apply(message())], [[], []]);

    let mut hurried = LazyFeed::new(serving);
    let [attach, detach] = hurried.attach_and_detach();
    assert_eq!([hurried.fetch(FetchKind::Lazy), hurried.fetch(FetchKind::Eager)], [vec![], attach.clone()]);

    // The connection closes while its attachment is proposed, or after it is applied.
    for is_applied in [false, true] {
        let mut feed = LazyFeed::new(serving);
        assert_eq!([feed.fetch(FetchKind::Lazy), feed.apply(message())], [vec![], attach.clone()]);
        if is_applied {
            feed.apply(attach.clone());
        }
        assert_eq!(feed.fetch(FetchKind::Cancelled), detach);
    }
}
