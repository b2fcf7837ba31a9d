//! Disks without room: one harms no more than a dead node, and a majority refuses messages but lets queues drain.

use std::sync::Arc;
use std::time::Duration;

use rookery_cluster::partitions::{PartitionLoad, PartitionStatus, QueueSpace, node_of};

use super::clients::{Clients, PARTITIONS};
use super::connection::Applied;
use super::node::queue_space;
use super::world::World;
use super::{digests, place_on, until};
use crate::domain::queue::command::{QueueBatch, QueueChange, QueueCommand};
use crate::domain::queue::{QueueAddress, QueueId, QueuedMessage};
use crate::mqtt::qos::QoS;

/// A node that holds no replica.
const OBSERVER: u32 = 5;
const PAYLOAD_BYTES: usize = 40_000;

async fn three_replicas() -> (World, Clients) {
    let mut world = World::new(0, None);
    let clients = Clients::new(&mut world);
    place_on(&mut world, [1, 2, 3]).await;
    until(&mut world, |world| leads(world, 3)).await;
    (world, clients)
}

fn set_full(world: &mut World, id: u32, is_full: bool) {
    world.node(id).process.as_ref().unwrap().port.lock().is_full = is_full;
}

fn status(world: &World, id: u32) -> PartitionStatus {
    world.nodes[&id].process.as_ref().unwrap().partitions.status()
}

fn leads(world: &World, id: u32) -> bool {
    status(world, OBSERVER).leaders.contains(&Some(id.into()))
}

fn all_have_load(world: &World, load: PartitionLoad) -> bool {
    let (process, _) = world.serving(OBSERVER).unwrap();
    (0..PARTITIONS).all(|partition| process.queues.load(partition) == load)
}

fn disk_bytes(world: &World, id: u32) -> usize {
    let (log, tree) = world.nodes[&id].disk.bytes();
    log + tree
}

fn message(world: &World, payload_bytes: usize) -> Arc<QueuedMessage> {
    let payload = vec![1; payload_bytes].into();
    Arc::new(QueuedMessage::new(world.now(), "t".into(), QoS::AtLeastOnce, "".into(), payload))
}

/// Appends a message to the first session's queue, and waits until it is committed.
async fn append(world: &mut World, payload_bytes: usize) {
    let message = message(world, payload_bytes);
    commit(world, |queue| QueueCommand::Append(vec![queue], message)).await;
}

async fn commit(world: &mut World, command: impl FnOnce(QueueId) -> QueueCommand) {
    let applied = submit(world, command);
    until(world, |_| applied.is_done()).await;
}

fn submit(world: &World, command: impl FnOnce(QueueId) -> QueueCommand) -> Applied {
    let session = world.catalog.all_persistent_sessions().next().unwrap().id();
    let QueueAddress { partition, queue } = QueueAddress::of(session).unwrap();
    let commands = vec![command(queue)];
    let (process, epoch) = world.serving(OBSERVER).unwrap();
    let batch = QueueBatch { stamp: world.catalog.stamp(), commands };
    Applied::submit(&process.queues, partition, epoch, &batch)
}

/// One full disk of three made every partition refuse messages, although they were accepted once that node was dead.
#[tokio::test(start_paused = true)]
async fn a_node_without_room_falls_behind_and_catches_up_later() {
    let (mut world, _clients) = three_replicas().await;
    set_full(&mut world, 3, true);
    until(&mut world, |world| !leads(world, 3) && !status(world, OBSERVER).leaders.contains(&None)).await;
    assert!(all_have_load(&world, PartitionLoad::Free));
    assert!(world.serving(OBSERVER).unwrap().0.queues.disk_room(u64::MAX) > 0, "fair shares have room");
    let disks =
        [1, 3].map(|id| status(&world, id).disk.map(|it| (it.has_paused_replicas, it.is_in_minority)));
    assert_eq!(disks, [Some((false, false)), Some((true, true))]);

    let before = disk_bytes(&world, 3);
    for _ in 0..5 {
        append(&mut world, PAYLOAD_BYTES).await;
    }
    assert!(disk_bytes(&world, 3) < before + PAYLOAD_BYTES, "{}", world.describe());
    assert!(status(&world, OBSERVER).behind.iter().any(|replica| node_of(*replica) == 3));

    set_full(&mut world, 3, false);
    until(&mut world, |world| leads(world, 3) && status(world, OBSERVER).behind.is_empty()).await;
    assert!(digests::are_equal(&mut world).await);
}

/// A fast network can deliver the whole reserve of a small disk between two heartbeats.
#[tokio::test(start_paused = true)]
async fn a_burst_pauses_the_replicas_before_the_next_heartbeat() {
    let (mut world, _clients) = three_replicas().await;
    let session = world.catalog.all_persistent_sessions().next().unwrap().id();
    let partition = usize::from(QueueAddress::of(session).unwrap().partition);
    let follower = if status(&world, OBSERVER).leaders[partition] == Some(3) { 2 } else { 3 };
    let log_bytes = |world: &World| world.nodes[&follower].disk.bytes().0;
    let before = log_bytes(&world);
    let end = world.elapsed() + Duration::from_secs(10);
    set_full(&mut world, follower, true);
    for _ in 0..8 {
        let applied =
            submit(&world, |queue| QueueCommand::Append(vec![queue], message(&world, PAYLOAD_BYTES)));
        while !applied.is_done() {
            assert!(world.elapsed() < end, "{}", world.describe());
            world.step(Duration::from_millis(1)).await;
        }
        assert!(log_bytes(&world) < before + 2 * PAYLOAD_BYTES, "{} after {before}", log_bytes(&world));
    }
}

/// Acknowledgements are entries too, so a replica that the majority needs must take entries even without room.
#[tokio::test(start_paused = true)]
async fn without_a_majority_with_room_messages_are_refused_and_commands_still_commit() {
    for is_second_dead in [false, true] {
        let (mut world, _clients) = three_replicas().await;
        set_full(&mut world, 3, true);
        until(&mut world, |world| !leads(world, 3)).await;
        append(&mut world, 10).await;
        if is_second_dead {
            world.crash(2);
        } else {
            set_full(&mut world, 2, true);
        }
        until(&mut world, |world| all_have_load(world, PartitionLoad::Full)).await;
        append(&mut world, 10).await;

        set_full(&mut world, 3, false);
        until(&mut world, |world| all_have_load(world, PartitionLoad::Free)).await;
    }
}

/// Pauses node 3, whose disk has this space, while it holds a backlog that then leaves the partition.
async fn outdated_replica(space: QueueSpace) -> (World, Clients) {
    let (mut world, clients) = three_replicas().await;
    for _ in 0..5 {
        append(&mut world, PAYLOAD_BYTES).await;
    }
    world.node(3).process.as_ref().unwrap().port.lock().full_space = space;
    set_full(&mut world, 3, true);
    until(&mut world, |world| !leads(world, 3) && !status(world, OBSERVER).leaders.contains(&None)).await;
    commit(&mut world, |queue| QueueCommand::Change(queue, QueueChange::Drop)).await;
    let end = world.elapsed() + Duration::from_secs(8);
    until(&mut world, |world| world.elapsed() > end).await;
    (world, clients)
}

/// A replica was deleted to gain a few kilobytes on a disk that other files had filled. It could then not vote, so
/// after a second failure two healthy nodes had no leader.
#[tokio::test(start_paused = true)]
async fn a_paused_replica_stays_if_deleting_it_would_not_end_the_pause() {
    // The second disk lacks both its reserve of 450 kB and the space for the compaction.
    for space in [queue_space(1 << 30, 0, 0), queue_space(3_000_000, 0, 400_000)] {
        let (mut world, _clients) = outdated_replica(space).await;
        assert!(disk_bytes(&world, 3) > 5 * PAYLOAD_BYTES);
        world.crash(2);
        set_full(&mut world, 3, false);
        until(&mut world, |world| !leads(world, 2) && !status(world, OBSERVER).leaders.contains(&None)).await;
        append(&mut world, 10).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_paused_replica_is_replaced_if_its_consumed_messages_fill_the_disk() {
    // The second disk lacks more than the whole tree takes, but mostly for compacting the consumed messages.
    for space in [queue_space(400 * 1024, 0, 0), queue_space(3_000_000, 420_000, 400_000)] {
        let (mut world, _clients) = outdated_replica(space).await;
        until(&mut world, |world| world.nodes[&3].disk.bytes().1 < PAYLOAD_BYTES).await;
        set_full(&mut world, 3, false);
        until(&mut world, |world| leads(world, 3) && status(world, OBSERVER).behind.is_empty()).await;
        assert!(digests::are_equal(&mut world).await);
    }
}
