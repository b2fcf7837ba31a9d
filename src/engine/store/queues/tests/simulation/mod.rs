//! A deterministic simulation of the queues under faults: one thread, paused time and seeded randomness.
//!
//! The partitions with their Raft cores, the queue state machines and leaders, the feeds and the catalog's state
//! machine are production code. The [`world`] around them is a model: catalog entries reach each [`node`] late, frames
//! are delayed and lost, and disks lose unsynced writes. [`faults`] overlap while [`clients`] publish and consume. The
//! [`meter`] and each [`consumer`] use a [`connection`], and each [`worker`] is a member of a shared subscription. The
//! [`checker`] verifies what they received. Each run ends with one long fault of a single node, during which
//! [`liveness`] requires progress. [`damage`] has scenarios with single unreadable records, and [`wakes`] has
//! devices that connect only briefly.
//!
//! `ROOKERY_SIMULATION_RUNS` sets the number of seeds, and `ROOKERY_TEST_SEED` the first one.

mod checker;
mod checkpoints;
mod clients;
mod connection;
mod consumer;
mod damage;
mod digests;
mod faults;
mod full_disk;
mod group_commit;
mod liveness;
mod meter;
mod node;
mod snapshots;
mod wakes;
mod worker;
mod world;

use std::time::Duration;

use rookery_cluster::partitions::node_of;

use self::checker::Violation;
use self::clients::Clients;
use self::faults::{Fault, Nemesis};
use self::world::{Safeguard, World};
use crate::domain::placement::Placement;

const STEP: Duration = Duration::from_millis(4);
const FAULTS_FOR: Duration = Duration::from_secs(30);
/// The deadline for delivering all messages after the faults end. A voter waits 15 s for one that has lost its disk.
const DRAINED_WITHIN: Duration = Duration::from_secs(90);
/// The bytes that may remain in a drained node's log or tree, after two checkpoints.
const LEFT_BYTES_MAX: usize = 32 * 1024;
const TIDIED_WITHIN: Duration = Duration::from_secs(100);

/// Lets the clients consume everything. Returns whether they finished in time.
async fn drain(world: &mut World, clients: &mut Clients) -> bool {
    let end = world.elapsed() + DRAINED_WITHIN;
    while world.elapsed() < end {
        for _ in 0..250 {
            clients.step(world, false);
            world.step(STEP).await;
        }
        if clients.is_drained(world) {
            return true;
        }
    }
    false
}

/// The violations of a run, and a digest of all that has happened in it.
fn run(seed: u64, without: Option<Safeguard>) -> (Vec<Violation>, u64) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let mut world = World::new(seed, without);
        let (mut clients, mut nemesis) = (Clients::new(&mut world), Nemesis::default());
        let mut have_differed = false;
        while world.elapsed() < FAULTS_FOR {
            have_differed |= digests::have_differed(&world);
            nemesis.step(&mut world);
            clients.step(&mut world, true);
            world.step(STEP).await;
        }
        nemesis.heal(&mut world);
        let mut is_drained = drain(&mut world, &mut clients).await;
        if is_drained && without.is_none() {
            let fault = Fault::ALL[seed as usize % Fault::ALL.len()];
            if let Err(violation) = liveness::check(&mut world, Some(&mut clients), fault).await {
                return (vec![violation], world.digest());
            }
            is_drained = drain(&mut world, &mut clients).await;
        }
        let mut violations = checker::check(clients.history());
        if !is_drained {
            violations.push(Violation::Stuck(world.describe()));
        }
        if violations.is_empty() && (have_differed || !digests::are_equal(&mut world).await) {
            violations.push(Violation::Diverged(world.describe()));
        }
        let tidied_by = world.elapsed() + TIDIED_WITHIN;
        while violations.is_empty() && world.largest_disk() > LEFT_BYTES_MAX {
            world.step(25 * STEP).await;
            violations.extend((world.elapsed() > tidied_by).then(|| Violation::Untidy(world.describe())));
        }
        assert!(clients.history().acknowledged.len() > 300, "seed {seed}: the run has done too little");
        (violations, world.digest())
    })
}

#[test]
fn nothing_acknowledged_is_lost_or_out_of_order_and_everything_drains() {
    let variable =
        |name, default: u64| std::env::var(name).map_or(default, |value| value.parse().expect(name));
    let first = variable("ROOKERY_TEST_SEED", 1);
    let seeds = first..first + variable("ROOKERY_SIMULATION_RUNS", 3);
    let fails = |seed: &u64| {
        let checked = std::panic::catch_unwind(|| {
            let _thresholds = rookery_thresholds::select_on_this_thread(seed.is_multiple_of(2));
            let violations = run(*seed, None).0;
            assert!(violations.is_empty(), "{:#?}", &violations[..violations.len().min(5)]);
        });
        checked.inspect_err(|_| eprintln!("seed {seed} failed")).is_err()
    };
    let failed: Vec<u64> = seeds.filter(fails).collect();
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}

#[test]
fn a_seed_repeats_its_run() {
    assert_eq!(run(0, None), run(0, None));
}

fn is_noticed(without: Safeguard, is_its_effect: fn(&Violation) -> bool) -> bool {
    (0..10).any(|seed| run(seed, Some(without)).0.iter().any(is_its_effect))
}

#[test]
fn a_missing_sync_is_noticed() {
    assert!(is_noticed(Safeguard::Sync, |it| matches!(it, Violation::Lost(..) | Violation::Replaced(..))));
}

#[test]
fn a_missing_fence_is_noticed() {
    assert!(is_noticed(Safeguard::Fence, |it| matches!(it, Violation::AfterWill(..))));
}

#[test]
fn missing_deduplication_is_noticed() {
    assert!(is_noticed(Safeguard::Deduplication, |it| matches!(it, Violation::QueuedTwice(..))));
}

#[test]
fn missing_serials_are_noticed() {
    assert!(is_noticed(Safeguard::Serials, |it| matches!(it, Violation::QueuedTwice(..))));
}

#[test]
fn a_pubrel_before_the_record_is_noticed() {
    assert!(is_noticed(Safeguard::Receipt, |it| matches!(it, Violation::DeliveredTwice(..))));
}

async fn until(world: &mut World, holds: impl Fn(&World) -> bool) {
    let end = world.elapsed() + DRAINED_WITHIN;
    // Wait until earlier heartbeats have expired.
    let earliest = world.elapsed() + Duration::from_secs(3);
    while world.elapsed() < earliest || !holds(world) {
        assert!(world.elapsed() < end, "{}", world.describe());
        world.step(5 * STEP).await;
    }
}

async fn place_on(world: &mut World, hosts: [u32; 3]) {
    world.nodes.iter_mut().for_each(|(id, node)| node.is_candidate = hosts.contains(id));
    let is_there = |it: &Placement| it.is_settled && hosts.iter().all(|id| it.replica_on(*id).is_some());
    until(world, |world| world.catalog.placements().iter().all(is_there)).await;
}

/// The replica's volume may be an old copy that lacks a vote for the missing voter.
#[tokio::test(start_paused = true)]
async fn a_restarted_replica_waits_for_a_missing_voter_before_it_follows() {
    let mut world = World::new(0, None);
    let mut clients = Clients::new(&mut world);
    place_on(&mut world, [1, 2, 3]).await;
    world.crash(2);
    for _ in 0..2500 {
        clients.step(&mut world, true);
        world.step(STEP).await;
    }
    world.crash(3);
    world.start(2);
    let is_behind = |world: &World| {
        let behind = world.serving(1).unwrap().0.partitions.status().behind;
        behind.iter().any(|replica| node_of(*replica) == 2)
    };
    let later = world.elapsed() + Duration::from_secs(10);
    until(&mut world, |world| world.elapsed() >= later).await;
    assert!(is_behind(&world), "{}", world.describe());
    until(&mut world, |world| !is_behind(world)).await;
}

/// Two nodes of three waited 15 s for the third before they served, and their replicas then waited 15 s more.
#[tokio::test(start_paused = true)]
async fn replicas_count_the_time_for_which_the_catalog_has_waited_for_a_missing_voter() {
    for (catalog_wait_s, has_leaders) in [(16, true), (1, false)] {
        let mut world = World::new(0, None);
        let _sessions = Clients::new(&mut world);
        place_on(&mut world, [1, 2, 3]).await;
        for id in [1, 2, 3] {
            world.crash(id);
        }
        for (loses_lease_at, seconds) in [(Some(Duration::ZERO), catalog_wait_s), (None, 6)] {
            for id in [1, 2] {
                world.node(id).impairments.loses_lease_at = loses_lease_at;
                world.start(id);
            }
            let later = world.elapsed() + Duration::from_secs(seconds);
            until(&mut world, |world| world.elapsed() >= later).await;
        }
        let leaders = world.serving(1).unwrap().0.partitions.status().leaders;
        assert!(leaders.iter().all(|leader| leader.is_some() == has_leaders), "{}", world.describe());
    }
}

/// Regression test: a restarted replica voted only if a quorum of its known voters reported no leader. If those voters
/// had been replaced, the partition stayed leaderless forever.
#[tokio::test(start_paused = true)]
async fn a_replica_votes_although_all_that_it_knew_have_moved_away() {
    let mut world = World::new(0, None);
    let _sessions = Clients::new(&mut world);
    for hosts in [[1, 2, 3], [2, 3, 4], [3, 4, 5]] {
        place_on(&mut world, hosts).await;
        world.crash(3);
    }
    world.crash(4);
    world.crash(5);
    [3, 5].into_iter().for_each(|id| world.start(id));
    let leaders = |world: &World| world.serving(3).map(|(process, _)| process.partitions.status().leaders);
    until(&mut world, |world| leaders(world).is_some_and(|it| !it.is_empty() && !it.contains(&None))).await;
}

/// Node 1 misses a move, and node 2 forgets the move when its volume is restored. They are a quorum of the voters that
/// they know, but only node 4 has the committed entries.
#[tokio::test(start_paused = true)]
async fn outdated_replicas_leave_the_election_to_a_new_voter_with_a_longer_log() {
    let mut world = World::new(0, None);
    let _sessions = Clients::new(&mut world);
    place_on(&mut world, [1, 2, 3]).await;
    let old_volume = world.node(2).disk.crash(0);
    world.crash(1);
    place_on(&mut world, [1, 2, 4]).await;
    world.crash(2);
    world.node(2).disk = old_volume;
    [1, 2].into_iter().for_each(|id| world.start(id));
    world.crash(4);
    world.start(4);
    let leaders = |world: &World| world.serving(5).unwrap().0.partitions.status().leaders;
    until(&mut world, |world| !leaders(world).contains(&None)).await;
    assert!(leaders(&world).iter().all(|node| *node == Some(4)), "{}", world.describe());
}
