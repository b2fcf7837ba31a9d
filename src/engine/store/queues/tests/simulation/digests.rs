//! Compares replicas by their digests, and plants differences to show that they are found and repaired.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rookery_cluster::partitions::Tree as _;

use super::clients::Clients;
use super::world::World;
use super::{DRAINED_WITHIN, STEP, place_on, until};
use crate::domain::queue::command::{QueueBatch, QueueCommand};
use crate::domain::queue::{QueueAddress, QueuedMessage};
use crate::mqtt::qos::QoS;
use crate::store::Urgency;
use crate::store::handle::verification::{self, PartitionVerification};

const ORIGINAL: &[u8] = b"the original payload";
/// Large enough that a digest needs a background job.
const PADDING_BYTES: usize = 40_000;
/// A node that holds no replica in these tests.
const OBSERVER: u32 = 5;

/// The mismatches and the conflicts that a node reports.
fn findings(world: &World, id: u32) -> (u64, u64) {
    let Some(process) = &world.nodes[&id].process else { return (0, 0) };
    let metrics = &process.queues.metrics().verify;
    (metrics.mismatches.load(Ordering::Relaxed), metrics.conflicts.load(Ordering::Relaxed))
}

pub(super) fn have_differed(world: &World) -> bool {
    world.nodes.keys().any(|id| findings(world, *id) != (0, 0))
}

async fn verify(world: &mut World, partition: u16) -> PartitionVerification {
    let queues = world.nodes[&OBSERVER].process.as_ref().unwrap().queues.clone();
    let task = tokio::spawn(async move { verification::verify(&queues, partition, false).await });
    while !task.is_finished() {
        world.step(5 * STEP).await;
    }
    task.await.unwrap()
}

/// Repeats a comparison until all voters have taken part.
async fn verify_completely(world: &mut World, partition: u16) -> PartitionVerification {
    let deadline = world.elapsed() + DRAINED_WITHIN;
    loop {
        let found = verify(world, partition).await;
        if !["leaderless", "running", "incomplete"].contains(&found.result) || world.elapsed() > deadline {
            return found;
        }
    }
}

/// Whether the replicas of every partition are equal, and no running node has found a difference earlier.
pub(super) async fn are_equal(world: &mut World) -> bool {
    for partition in 0..world.catalog.partition_count() {
        if !["consistent", "unreplicated"].contains(&verify_completely(world, partition).await.result) {
            return false;
        }
    }
    !have_differed(world)
}

async fn let_time_pass(world: &mut World) {
    let end = world.elapsed() + Duration::from_secs(30);
    until(world, |world| world.elapsed() > end).await;
}

/// A world with one saved message on nodes 1 to 3. Also returns the partition, and its nodes with the leader first.
async fn with_saved_message() -> (World, u16, [u32; 3]) {
    let mut world = World::new(0, None);
    let _sessions = Clients::new(&mut world);
    let mut hosts = [1, 2, 3];
    place_on(&mut world, hosts).await;
    let session = world.catalog.all_persistent_sessions().next().unwrap().id();
    let QueueAddress { partition, queue } = QueueAddress::of(session).unwrap();
    let payload = [ORIGINAL, &vec![1; PADDING_BYTES]].concat().into();
    let message = QueuedMessage::new(world.now(), "t".into(), QoS::AtLeastOnce, "".into(), payload);
    let commands = vec![QueueCommand::Append(vec![queue], Arc::new(message))];
    let (process, epoch) = world.serving(OBSERVER).unwrap();
    process.queues.submit(
        partition,
        epoch,
        &QueueBatch { stamp: world.catalog.stamp(), commands },
        Urgency::Immediate,
    );
    let_time_pass(&mut world).await;
    assert!(are_equal(&mut world).await);
    let leader = world.serving(OBSERVER).unwrap().0.partitions.status().leaders[usize::from(partition)];
    hosts.sort_by_key(|id| Some(u64::from(*id)) != leader);
    (world, partition, hosts)
}

/// The key and value of the record that contains `text` on a node's disk, and the offset of the text.
fn find(world: &World, id: u32, text: &[u8]) -> Option<(Vec<u8>, Vec<u8>, usize)> {
    world.nodes[&id].disk.scan(&[0], &[u8::MAX; 9]).map(Result::unwrap).find_map(|(key, value)| {
        let offset = value.windows(text.len()).position(|window| window == text)?;
        Some((key.to_vec(), value.to_vec(), offset))
    })
}

/// Changes the saved payload in a way that no checksum would notice.
fn plant(world: &World, id: u32, text: &[u8]) {
    let (key, mut value, offset) = find(world, id, ORIGINAL).unwrap();
    value[offset..offset + text.len()].copy_from_slice(text);
    world.nodes[&id].disk.write(vec![(key, Some(value.into()))]);
}

async fn expect_repaired(world: &mut World, partition: u16, victim: u32) {
    until(world, |world| find(world, victim, ORIGINAL).is_some()).await;
    let found = verify_completely(world, partition).await;
    assert_eq!((found.result, found.matching.len()), ("consistent", 3));
    for id in 1..=3 {
        assert_eq!(findings(world, id), (u64::from(id == victim), 0), "node {id}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_planted_difference_in_a_follower_is_found_and_repaired() {
    let (mut world, partition, [_, follower, _]) = with_saved_message().await;
    plant(&world, follower, b"changed");
    let found = verify(&mut world, partition).await;
    assert_eq!((found.result, found.differing), ("rebuilding", vec![follower.into()]));
    expect_repaired(&mut world, partition, follower).await;
    assert!(!are_equal(&mut world).await, "the check after each run notices a repaired difference");
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_differs_is_repaired_without_a_request() {
    let (mut world, partition, [leader, ..]) = with_saved_message().await;
    plant(&world, leader, b"changed");
    expect_repaired(&mut world, partition, leader).await;
}

#[tokio::test(start_paused = true)]
async fn three_different_replicas_are_reported_and_kept() {
    let (mut world, partition, hosts) = with_saved_message().await;
    let texts = [ORIGINAL, b"first change", b"second change"];
    hosts.into_iter().zip(texts).for_each(|(id, text)| plant(&world, id, text));
    let_time_pass(&mut world).await;
    assert_eq!(verify(&mut world, partition).await.result, "conflict");
    for (id, text) in hosts.into_iter().zip(texts) {
        assert_eq!(findings(&world, id), (0, 1));
        assert!(find(&world, id, text).is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn two_different_replicas_are_kept_until_the_third_is_back() {
    let (mut world, partition, [leader, follower, absent]) = with_saved_message().await;
    world.crash(absent);
    plant(&world, leader, b"changed");
    let_time_pass(&mut world).await;
    assert_eq!([findings(&world, leader), findings(&world, follower)], [(0, 1); 2]);
    world.start(absent);
    expect_repaired(&mut world, partition, leader).await;
}

#[tokio::test(start_paused = true)]
async fn an_incomplete_comparison_does_not_clear_a_conflict() {
    // A single digest differs from no other, so the node stopped reporting the conflict.
    let (mut world, partition, [leader, follower, absent]) = with_saved_message().await;
    world.crash(absent);
    plant(&world, leader, b"changed");
    let_time_pass(&mut world).await;
    // A node with a full disk abandons its digest.
    world.node(follower).process.as_ref().unwrap().port.lock().is_full = true;
    let_time_pass(&mut world).await;
    assert_eq!(verify(&mut world, partition).await.result, "incomplete");
    assert_eq!(findings(&world, leader), (0, 1));
}
