//! One node at a time has a bad disk, clock, file or link, under the watched fleet.
//!
//! While the fault lasts, clients of the other nodes must be served, and `cluster status` must name the node and claim
//! no redundancy that is gone. The next fault starts as soon as `cluster wait` allows, so a premature answer shows as a
//! stall or a loss. `ROOKERY_CLUSTER_SECONDS` adds faults in the order of `ROOKERY_CLUSTER_SEED`.
//! `ROOKERY_CLUSTER_STALL_S=15` enforces the documented recovery time, which `--all` does with nothing else running.
//!
//! A timed run also has pairs of faults, which end with one node still missing. The other nodes must then serve every
//! queue, and deliver what was acknowledged before.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use rookery_harness::{
    cluster::{Cluster, Options, disk::SmallDisk, name, network::Way},
    machine::{DiskFault, Effect, Operation},
    runtime::{WAIT, let_time_pass, run},
};
use serde_json::Value;

use super::{
    on_own_nodes,
    random::{expect_no_violation, seed},
    variable,
};
use crate::{
    history::What,
    nemesis::sickness::{ALL_STORAGE, DISK_MEBIBYTES, Sickness, YEAR_S},
    workload::{Workload, probe::Probe, silence::Silence},
};

/// Long enough for an eviction, and for the elections that follow.
const FAULT_DURATION: Duration = Duration::from_secs(20);
const ROUND_INTERVAL: Duration = Duration::from_secs(2);

/// The faults of an untimed run. They hit the catalog's leader.
const BASIC_FAULTS: &[Sickness] = &[
    Sickness::Disk(DiskFault { operation: Operation::Fsync, effect: Effect::Hangs, path: ALL_STORAGE }),
    Sickness::Clock(YEAR_S),
    Sickness::BrokenLink,
    Sickness::CrowdedDisk,
    Sickness::BootsInThePast(u64::MAX),
];

/// Two faults in a row.
#[derive(Clone, Copy, Debug)]
enum FaultPair {
    /// Consumers drain their queues while one disk is full. Then another node fails, and the disk is freed.
    FullDiskThenLostNode,
    /// All nodes are down for longer than the session expiry, and one of them does not return.
    LongShutdownThenLostNode,
}

/// A timed run begins with each pair, and repeats them after this many single faults.
const FAULTS_BETWEEN_PAIRS: usize = 5;
/// Enough to make a paused replica outdated once it is consumed.
const BACKLOG_BYTES: usize = 100_000;
/// Long enough for a node to compare all its paused replicas with their leaders.
const COMPARISON_TIME: Duration = Duration::from_secs(6);
const SHUTDOWN_S: i64 = 8 * 24 * 3600;

#[test]
fn one_sick_node_harms_nothing_else() {
    let nodes = usize::try_from(variable("ROOKERY_CLUSTER_NODES", 3)).expect("a small number");
    let total = Duration::from_secs(variable("ROOKERY_CLUSTER_SECONDS", 0));
    let disk_mebibytes = SmallDisk::mount(1).map(|_| DISK_MEBIBYTES);
    let is_possible = |sickness: &Sickness| disk_mebibytes.is_some() || *sickness != Sickness::CrowdedDisk;
    let options =
        Options { learners: nodes.saturating_sub(3), disk_mebibytes, ..Options::three(Way::of_nature()) };
    // The random faults use tiny thresholds with the other seeds, so that each run covers both.
    let seed = seed();
    on_own_nodes(options.with_tiny_thresholds(seed.is_multiple_of(2)), |cluster| {
        let probe = run(Probe::create(cluster));
        let silence = run(Silence::start(cluster, total));
        let workload = run(Workload::start(Arc::clone(cluster), seed));
        wait_until_recovered(cluster);
        if total.is_zero() {
            for sickness in BASIC_FAULTS.iter().copied().filter(is_possible) {
                endure(&workload, &probe, sickness, cluster.leader(0));
            }
        }
        let mut random = StdRng::seed_from_u64(seed);
        let mut faults = Sickness::all();
        faults.retain(is_possible);
        faults.shuffle(&mut random);
        let started = Instant::now();
        let mut choose_node =
            || if random.random_bool(0.3) { cluster.leader(0) } else { random.random_range(0..nodes) };
        for (round, &sickness) in faults.iter().cycle().enumerate().take_while(|_| started.elapsed() < total)
        {
            if round.is_multiple_of(FAULTS_BETWEEN_PAIRS) {
                if is_possible(&Sickness::CrowdedDisk) {
                    endure_pair(&workload, &probe, FaultPair::FullDiskThenLostNode, choose_node());
                }
                endure_pair(&workload, &probe, FaultPair::LongShutdownThenLostNode, choose_node());
            }
            endure(&workload, &probe, sickness, choose_node());
        }
        run(probe.round(&Vec::from_iter(0..nodes), WAIT));
        run(workload.flows());
        if let Some(silence) = silence {
            run(silence.finish());
        }
        expect_no_violation(workload);
    });
}

/// Injects one fault, checks liveness and status while it lasts, and waits until the cluster has recovered.
fn endure(workload: &Workload, probe: &Probe<'_>, sickness: Sickness, node: usize) {
    let cluster = &workload.shared().cluster;
    let limit = stall_limit();
    let description = format!("{}: {sickness:?}; the leader is {}", name(node), name(cluster.leader(node)));
    eprintln!("{description}");
    workload.shared().recorder.note(What::Fault(description));

    let affected = sickness.begin(cluster, node);
    let healthy: Vec<_> = (0..cluster.size()).filter(|node| !affected.contains(node)).collect();
    let started = Instant::now();
    let mut slowest = Duration::ZERO;
    while started.elapsed() < FAULT_DURATION {
        slowest = slowest.max(run(probe.round(&healthy, limit)));
        run(let_time_pass(ROUND_INTERVAL));
    }
    eprintln!("    the slowest round took {slowest:.1?}");
    expect_truthful_status(cluster, sickness, &affected, healthy[0]);
    if let [first, second] = affected[..] {
        // A broken link may cost only one of its two ends.
        cluster
            .wait_until("one end of the link serves", || cluster.is_ready(first) != cluster.is_ready(second));
        run(probe.round(&[if cluster.is_ready(first) { first } else { second }], limit));
    }

    workload.shared().recorder.note(What::Fault("heal".to_owned()));
    wait_until_recovered(cluster);
}

/// Injects two faults, and checks that the nodes other than `lost` serve everything while that node stays away.
///
/// A full disk had deleted replicas that the second fault made necessary. After a long shutdown, a CONNECT had expired
/// its session before the downtime was recorded, and queues had waited for the missing voter a second time.
fn endure_pair(workload: &Workload, probe: &Probe<'_>, pair: FaultPair, lost: usize) {
    let cluster = &workload.shared().cluster;
    let description = format!("{pair:?}; {} stays away", name(lost));
    eprintln!("{description}");
    workload.shared().recorder.note(What::Fault(description));

    let remaining: Vec<_> = (0..cluster.size()).filter(|node| *node != lost).collect();
    match pair {
        FaultPair::FullDiskThenLostNode => {
            let (crowded, healthy) = (remaining[0], remaining[1]);
            run(probe.leave_backlog(healthy, BACKLOG_BYTES));
            Sickness::CrowdedDisk.begin(cluster, crowded);
            expect_truthful_status(cluster, Sickness::CrowdedDisk, &[crowded], healthy);
            run(probe.round(&[healthy], stall_limit()));
            run(let_time_pass(COMPARISON_TIME));
            run(probe.leave_backlog(healthy, 0));
            cluster.kill(lost);
            run(let_time_pass(ROUND_INTERVAL));
            cluster.with_disk(crowded, SmallDisk::free);
        }
        FaultPair::LongShutdownThenLostNode => {
            run(probe.leave_backlog(lost, 0));
            (0..cluster.size()).for_each(|node| cluster.kill(node));
            for &node in &remaining {
                cluster.machine(node).set_clock_offset(SHUTDOWN_S);
                cluster.restart(node);
            }
        }
    }
    remaining.iter().for_each(|node| cluster.wait_until_ready(*node));
    let took = run(probe.round(&remaining, stall_limit()));
    eprintln!("    once the nodes were ready, a round took {took:.1?}");

    workload.shared().recorder.note(What::Fault("heal".to_owned()));
    wait_until_recovered(cluster);
}

fn stall_limit() -> Duration {
    Duration::from_secs(variable("ROOKERY_CLUSTER_STALL_S", WAIT.as_secs()))
}

fn wait_until_recovered(cluster: &Cluster) {
    cluster.heal();
    cluster.run(0, &["cluster", "wait"]);
}

fn expect_truthful_status(cluster: &Cluster, sickness: Sickness, affected: &[usize], asked: usize) {
    let (causes, has_lost_replicas): (&[&str], bool) = match sickness {
        // A node may not read its disk during the fault, and may have repaired a file already.
        Sickness::Disk(DiskFault { operation: Operation::Read, .. }) | Sickness::Damaged(..) => return,
        Sickness::Disk(DiskFault { effect: Effect::Slow(_), .. }) => (&["disk"], false),
        Sickness::Disk(_) => (&["disk", "storage"], true),
        Sickness::CrowdedDisk => (&["disk_full"], true),
        Sickness::Clock(_) | Sickness::BootsInThePast(_) => (&["clock"], false),
        Sickness::BrokenLink | Sickness::OneWayLink | Sickness::Mute | Sickness::Deaf => {
            (&["unreachable"], true)
        }
    };
    let is_cause = |problem: &Value| causes.iter().any(|cause| problem["kind"].to_string().contains(cause));
    let names_cause = |row: &Value| {
        affected.iter().any(|node| row["name"] == name(*node))
            && row["problems"].as_array().is_some_and(|problems| problems.iter().any(is_cause))
    };
    let mut status = Value::Null;
    let is_named = rookery_harness::cluster::holds_within(WAIT, || {
        let printed = cluster.command(asked, &["cluster", "status", "--format", "json"]).stdout;
        status = serde_json::from_slice(&printed).unwrap_or_default();
        status["nodes"].as_array().is_some_and(|rows| rows.iter().any(names_cause))
    });
    assert!(is_named, "status does not name the node with one of {causes:?}: {status}");
    if has_lost_replicas {
        assert_eq!(status["queues"]["survives_node_losses"], 0, "status claims redundancy: {status}");
    }
}
