//! Checks that the healthy nodes keep committing to every partition *while* one node has a fault.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::seq::IndexedRandom as _;

use super::checker::Violation;
use super::clients::{Clients, PARTITIONS};
use super::connection::Applied;
use super::faults::{Fault, repair};
use super::world::{Line, NODES, World};
use super::{STEP, place_on, until};
use crate::domain::queue::command::{QueueBatch, QueueCommand};
use crate::domain::stamp::Stamp;

/// The documented limit for an interruption.
pub(super) const SERVED_WITHIN: Duration = Duration::from_secs(15);
const FAULT_FOR: Duration = Duration::from_secs(18);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// One fault may cause a failover, a split vote and a transfer back in each partition.
const ELECTIONS_MAX: usize = 3 * PARTITIONS as usize;

/// The latest probe command from each node to each partition, with the time of its submission.
#[derive(Default)]
struct Probes(BTreeMap<(u32, u16), (Duration, Applied)>);

impl Probes {
    /// Renews the completed probes of `nodes`. Returns the age of the oldest probe.
    fn step(&mut self, world: &World, nodes: &[u32]) -> Duration {
        let now = world.elapsed();
        self.0.retain(|_, (since, applied)| !applied.is_done() || now - *since < PROBE_INTERVAL);
        for &node in nodes {
            for partition in 0..PARTITIONS {
                self.0.entry((node, partition)).or_insert_with(|| {
                    let (process, epoch) = world.serving(node).expect("a healthy node keeps its lease");
                    // A command without effect. An empty batch would not reach the log.
                    let batch = QueueBatch {
                        stamp: world.catalog.stamp(),
                        commands: vec![QueueCommand::Taken(Stamp::default())],
                    };
                    (now, Applied::submit(&process.queues, partition, epoch, &batch))
                });
            }
        }
        self.0.values().map(|(since, _)| now - *since).max().unwrap_or_default()
    }
}

/// The nodes that lead the partitions, as seen by `observer`.
pub(super) fn leaders(world: &World, observer: u32) -> Vec<u32> {
    let status = world.serving(observer).unwrap().0.partitions.status();
    status.leaders.into_iter().flatten().map(|node| node as u32).collect()
}

/// Whether the cluster has recovered from earlier faults, so that the next fault affects a minority.
pub(super) fn is_healthy(world: &World) -> bool {
    (1..=NODES).all(|node| {
        let Some((process, _)) = world.serving(node) else { return false };
        let status = process.partitions.status();
        status.failure.is_none()
            && status.behind.is_empty()
            && !status.leaders.contains(&None)
            && status.held.len() == 3 * usize::from(PARTITIONS)
    })
}

fn all_except(node: u32) -> Vec<u32> {
    (1..=NODES).filter(|other| *other != node).collect()
}

/// Gives a partition leader `fault`, checks progress on all other nodes, and repairs the node. Without `clients` the
/// probes are the only load.
pub(super) async fn check(
    world: &mut World,
    mut clients: Option<&mut Clients>,
    fault: Fault,
) -> Result<(), Violation> {
    until(world, is_healthy).await;
    let sick = *leaders(world, NODES).choose(&mut world.chance).unwrap();
    let healthy = all_except(sick);
    let describe = |world: &World| format!("{fault:?} on node {sick}; {}", world.describe());
    let end = world.elapsed() + FAULT_FOR;
    let mut probes = Probes::default();
    world.elections.clear();
    fault.inject(world, sick);
    while world.elapsed() < end {
        if probes.step(world, &healthy) > SERVED_WITHIN {
            return Err(Violation::Unavailable(describe(world)));
        }
        if let Some(clients) = &mut clients {
            clients.step(world, true);
        }
        world.step(3 * STEP).await;
    }
    let is_unfit = fault == Fault::SlowSync || world.catalog.epoch_of_node(sick).is_none();
    if is_unfit && healthy.iter().any(|node| leaders(world, *node).contains(&sick)) {
        return Err(Violation::UnfitLeader(describe(world)));
    }
    if world.elections.len() > ELECTIONS_MAX {
        return Err(Violation::ElectionLoop(format!("{:?}; {}", world.elections, describe(world))));
    }
    repair(world, sick);
    Ok(())
}

/// Three replicas of each partition, each partition with its preferred leader.
pub(super) async fn balanced_world() -> World {
    let mut world = World::new(0, None);
    Clients::new(&mut world);
    place_on(&mut world, [1, 2, 3]).await;
    until(&mut world, is_balanced).await;
    world.elections.clear();
    world
}

fn is_balanced(world: &World) -> bool {
    (1..=3).all(|node| leaders(world, NODES).contains(&node))
}

/// Probes from `nodes` for `duration`, and returns the longest wait.
pub(super) async fn longest_wait(world: &mut World, nodes: &[u32], duration: Duration) -> Duration {
    let end = world.elapsed() + duration;
    let mut probes = Probes::default();
    let mut longest = Duration::ZERO;
    while world.elapsed() < end {
        longest = longest.max(probes.step(world, nodes));
        world.step(5 * STEP).await;
    }
    longest
}

/// Followers kept a leader as long as its node sent frames, even if the node was evicted or its disk hung.
#[tokio::test(start_paused = true)]
async fn the_majority_serves_during_each_fault_and_leadership_returns_afterwards() {
    let mut violations = Vec::new();
    for fault in Fault::ALL {
        let mut world = balanced_world().await;
        match check(&mut world, None, fault).await {
            Ok(()) => until(&mut world, is_balanced).await,
            Err(violation) => violations.push(violation),
        }
    }
    assert!(violations.is_empty(), "{violations:#?}");
}

#[tokio::test(start_paused = true)]
async fn slow_disks_on_all_nodes_cause_no_election() {
    for delay in [300, 2000, 6000].map(Duration::from_millis) {
        let mut world = balanced_world().await;
        world.nodes.values_mut().for_each(|node| node.impairments.sync_delay = delay);
        let wait = longest_wait(&mut world, &[NODES], Duration::from_secs(60)).await;
        assert!(wait < 8 * delay, "{delay:?}: waited {wait:?}");
        assert!(world.elections.is_empty(), "{delay:?}: {:?}", world.elections);
    }
}

/// A vote that took more than a second to fsync arrived after openraft's timeout, so elections repeated forever.
#[tokio::test(start_paused = true)]
async fn a_leader_is_elected_although_all_disks_are_slow() {
    let mut world = balanced_world().await;
    world.nodes.values_mut().for_each(|node| node.impairments.sync_delay = Duration::from_secs(2));
    longest_wait(&mut world, &[NODES], Duration::from_secs(15)).await;
    world.crash(1);
    let wait = longest_wait(&mut world, &all_except(1), Duration::from_secs(90)).await;
    // A split vote needs a second election, after a backoff of many fsyncs.
    let wait_max = Duration::from_secs(if world.elections.len() > 1 { 80 } else { 60 });
    assert!(wait < wait_max, "waited {wait:?}; {:?}", world.elections);
    assert!(world.elections.len() <= 2, "{:?}", world.elections);
}

#[tokio::test(start_paused = true)]
async fn an_unfit_leader_stays_if_the_quorum_needs_it() {
    let mut world = balanced_world().await;
    world.crash(1);
    until(&mut world, |world| leaders(world, NODES).len() == usize::from(PARTITIONS)).await;
    world.elections.clear();
    world.node(2).impairments.sync_delay = Duration::from_millis(500);
    let wait = longest_wait(&mut world, &[NODES], Duration::from_secs(30)).await;
    assert!(wait < Duration::from_secs(5), "waited {wait:?}");
    assert!(world.elections.is_empty(), "{:?}", world.elections);
}

#[tokio::test(start_paused = true)]
async fn the_probes_notice_a_stalled_majority() {
    let mut world = balanced_world().await;
    (1..=2).for_each(|node| Fault::HangingQueueSync.inject(&mut world, node));
    assert!(longest_wait(&mut world, &[NODES], FAULT_FOR).await > SERVED_WITHIN);
}

/// A voter that was still writing the winner's first entry seemed to have the longest log, and started a new election.
#[tokio::test(start_paused = true)]
async fn an_election_is_not_repeated_because_disks_slow_down_during_it() {
    let mut world = balanced_world().await;
    world.crash(1);
    world.nodes.values_mut().for_each(|node| node.impairments.sync_delay = Duration::from_millis(350));
    assert!(longest_wait(&mut world, &[NODES], FAULT_FOR).await < SERVED_WITHIN);
    assert_eq!(world.elections.len(), 1, "{:?}", world.elections);
}

/// The appends that a follower is writing when its storage fails get no response, and their timeout is 30 s.
#[tokio::test(start_paused = true)]
async fn a_follower_catches_up_soon_after_its_storage_has_failed_during_an_append() {
    let mut world = balanced_world().await;
    let observer = [NODES];
    Fault::HangingQueueSync.inject(&mut world, 3);
    longest_wait(&mut world, &observer, Duration::from_millis(500)).await;
    repair(&mut world, 3);
    world.node(3).disk.fail_after(Some(0));
    longest_wait(&mut world, &observer, Duration::from_millis(500)).await;
    repair(&mut world, 3);
    until(&mut world, is_healthy).await;
    world.crash(2);
    let longest = longest_wait(&mut world, &observer, FAULT_FOR).await;
    assert!(longest < SERVED_WITHIN, "{longest:?}; {}", world.describe());
}

/// After a second of silence, the sender gave up all calls just before it read their responses, and sent its snapshots
/// again.
#[tokio::test(start_paused = true)]
async fn a_slow_node_receives_each_partition_once() {
    let mut world = balanced_world().await;
    // A checkpoint purges the log, so that an empty replica needs a snapshot.
    longest_wait(&mut world, &[NODES], Duration::from_secs(35)).await;
    world.crash(3);
    until(&mut world, |world| leaders(world, NODES).len() == usize::from(PARTITIONS)).await;
    world.node(3).disk.wipe();
    world.start(3);
    world.snapshots.clear();
    for _ in 0..12 {
        world.node(3).line = Line::Good;
        longest_wait(&mut world, &[NODES], Duration::from_millis(300)).await;
        world.node(3).line = Line::Held;
        // A slow flush delays the response to the last piece until the node is silent.
        world.node(3).impairments.sync_delay = Duration::from_millis(300);
        longest_wait(&mut world, &[NODES], Duration::from_millis(1300)).await;
    }
    world.snapshots.sort_unstable();
    assert_eq!(world.snapshots, [0, 1, 2], "{}", world.describe());
}
