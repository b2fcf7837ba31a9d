//! Scenarios in which one record of a replica is unreadable.

use std::time::Duration;

use rookery_cluster::partitions::PartitionStatus;

use super::clients::{Clients, PARTITIONS};
use super::liveness::{SERVED_WITHIN, balanced_world, is_healthy, leaders, longest_wait};
use super::world::{NODES, World};
use super::{STEP, until};
use crate::store::queues::saved::{PAGE_KEY, PARTITION_KEY};

/// Long enough for a checkpoint.
const CHECKPOINT: Duration = Duration::from_secs(35);

fn status(world: &World, node: u32) -> PartitionStatus {
    world.serving(node).map(|(process, _)| process.partitions.status()).unwrap_or_default()
}

/// With [`PARTITION_KEY`] the replica cannot be opened. With [`PAGE_KEY`] it cannot send a snapshot or a digest.
fn damage(world: &mut World, node: u32, partition: usize, key: u8) {
    let replica = world.catalog.placements()[partition].replica_on(node).unwrap();
    world.node(node).disk.damage_key(replica, &[key]);
}

fn restart(world: &mut World, nodes: &[u32]) {
    nodes.iter().for_each(|node| world.crash(*node));
    nodes.iter().for_each(|node| world.start(*node));
}

async fn saved_world() -> World {
    let mut world = balanced_world().await;
    longest_wait(&mut world, &[NODES], CHECKPOINT).await;
    world
}

/// One unreadable record used to stop all partitions of a single node.
#[tokio::test(start_paused = true)]
async fn a_single_node_keeps_serving_its_other_partitions() {
    let mut world = World::new(0, None);
    Clients::new(&mut world);
    until(&mut world, |world| world.elapsed() > CHECKPOINT).await;
    damage(&mut world, 1, 1, PARTITION_KEY);
    restart(&mut world, &[1]);
    until(&mut world, |world| status(world, 1).leaders == [Some(1), None, Some(1)]).await;
    let before = world.node(1).disk.bytes();
    longest_wait(&mut world, &[], CHECKPOINT).await;
    let status = status(&world, 1);
    assert_eq!(status.leaders, [Some(1), None, Some(1)]);
    assert!(status.damage.is_some() && status.failure.is_none(), "{status:?}");
    assert_eq!(world.node(1).disk.bytes().0, before.0, "the damaged replica holds no elections");
}

/// Both nodes used to stop all their replicas, and then waited for leaders that could not be elected.
#[tokio::test(start_paused = true)]
async fn two_nodes_with_damage_in_different_partitions_are_rebuilt_in_turn() {
    for key in [PARTITION_KEY, PAGE_KEY] {
        let mut world = saved_world().await;
        for node in [1, 2] {
            let led = leaders(&world, NODES).iter().position(|leader| *leader == node).unwrap();
            damage(&mut world, node, led, key);
        }
        restart(&mut world, &[1, 2, 3]);
        until(&mut world, |world| !status(world, NODES).damaged_nodes.is_empty()).await;
        let wait = longest_wait(&mut world, &[NODES], 2 * SERVED_WITHIN).await;
        assert!(wait < SERVED_WITHIN, "{wait:?}; {}", world.describe());
        let is_repaired = |world: &World| is_healthy(world) && status(world, NODES).damaged_nodes.is_empty();
        until(&mut world, is_repaired).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_without_replicas_discards_its_damaged_files() {
    let mut world = balanced_world().await;
    world.node(4).disk.damage_tree();
    restart(&mut world, &[4]);
    until(&mut world, |world| is_healthy(world) && status(world, NODES).damaged_nodes.is_empty()).await;
    let (_, tree) = world.node(4).disk.open();
    assert!(tree.get(&[PARTITION_KEY]).is_ok(), "{}", world.describe());
}

/// The damaged replica is needed for the quorum, and has entries that the undamaged one lacks.
#[tokio::test(start_paused = true)]
async fn a_damaged_replica_passes_its_log_on_and_votes() {
    let mut world = saved_world().await;
    world.crash(2);
    longest_wait(&mut world, &[NODES], Duration::from_secs(8)).await;
    world.crash(3);
    damage(&mut world, 1, 0, PARTITION_KEY);
    restart(&mut world, &[1, 2]);
    until(&mut world, |world| leaders(world, NODES).len() == usize::from(PARTITIONS)).await;
    assert_eq!(leaders(&world, NODES)[0], 2);
    world.elections.clear();
    assert!(longest_wait(&mut world, &[NODES], SERVED_WITHIN).await < 500 * STEP);
    assert!(world.elections.iter().all(|(partition, _)| *partition != 0), "{:?}", world.elections);
    assert_eq!(status(&world, NODES).damaged_nodes, [1]);
}
