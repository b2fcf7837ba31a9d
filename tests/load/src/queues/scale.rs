//! Measures how throughput scales with the number of nodes.
//!
//! All nodes share the cores of one machine, so their rate together says nothing about that. What the busiest node pays
//! for a message does, and so does the rate when each node has a limit of its own: a slow disk.

use anyhow::Context;

use super::table::{Goal, Table};
use super::{named, on_nodes};
use crate::args::QueuesArguments;
use crate::report::Measured;
use crate::run::Durations;
use crate::scenario::{Scenario, Shape};
use crate::suite::{median, run_on};
use crate::throttle::Throttle;

/// Publishers at each node. With these, 3, 6 and 9 nodes have equally many pairs in every combination of nodes, and the
/// hash gives every partition about the same number.
const PUBLISHERS_PER_NODE: u32 = 108;
/// Members of a group at each node. Each takes 100 unacknowledged messages, so they can hold all that are in flight.
const MEMBERS_PER_NODE: u32 = 54;
/// Messages on their way for each node.
const IN_FLIGHT_PER_NODE: u32 = 5000;
/// Nodes, and the parts of CPU and of written bytes that their busiest may need, against the busiest of three.
const GOALS: [(u32, f64, f64); 2] = [(6, 0.60, 0.55), (9, 0.45, 0.38)];

/// Write throughput of a throttled disk.
const SLOW_BYTES_PER_S: u64 = 2_000_000;
/// A node that writes more than this many times its limit was not held by it. A window cuts through large writes.
const LIMIT_TOLERANCE: f64 = 1.15;
/// A message takes seconds through slow disks, so warm-up and window must be this many times as long.
const SLOW_LONGER: f64 = 4.0;

/// One run, or the medians of several.
#[derive(Debug, PartialEq)]
struct Figures {
    per_second: f64,
    /// For each message that the cluster has delivered, as are the next two.
    all_cpu_us: f64,
    busiest_cpu_us: f64,
    busiest_written_bytes: f64,
    busiest_written_bytes_per_s: f64,
}

impl Figures {
    /// `None` if nothing was delivered, or the nodes' accounts could not be read.
    fn of(window: &Measured) -> Option<Self> {
        let on_cpu_ns = window.nodes.iter().map(|node| node.on_cpu_ns).max()? as f64;
        let written = *window.written_bytes.as_ref()?.iter().max()? as f64;
        Some(Self {
            per_second: window.delivered_per_s,
            all_cpu_us: window.broker_us_per_message?,
            busiest_cpu_us: on_cpu_ns / 1e3 / window.delivered as f64,
            busiest_written_bytes: written / window.delivered as f64,
            busiest_written_bytes_per_s: written / window.seconds,
        })
    }

    fn medians(runs: &[Self]) -> Option<Self> {
        let of = |figure: fn(&Self) -> f64| median(runs.iter().map(figure).collect());
        Some(Self {
            per_second: of(|run| run.per_second)?,
            all_cpu_us: of(|run| run.all_cpu_us)?,
            busiest_cpu_us: of(|run| run.busiest_cpu_us)?,
            busiest_written_bytes: of(|run| run.busiest_written_bytes)?,
            busiest_written_bytes_per_s: of(|run| run.busiest_written_bytes_per_s)?,
        })
    }
}

/// What a message costs the busiest of 3, 6 and 9 nodes.
pub(super) fn costs(arguments: &QueuesArguments, table: &mut Table) -> anyhow::Result<()> {
    for (scenario, kind) in [("persistent", "pairs"), ("shared-persistent", "a group")] {
        let scenario = named(scenario)?;
        let sizes = by_turns(arguments, [3, GOALS[0].0, GOALS[1].0], |nodes| {
            run(arguments, &grown(&scenario, nodes), None, table)
        })?;
        for (nodes, figures) in &sizes {
            let name = format!("{kind} on {nodes} nodes");
            table.figure(&format!("{name}: messages/s"), figures.per_second);
            table.figure(&format!("{name}: CPU µs per message, all nodes"), figures.all_cpu_us);
            table.figure(&format!("{name}: CPU µs per message, busiest node"), figures.busiest_cpu_us);
            table.figure(
                &format!("{name}: bytes written per message, busiest node"),
                figures.busiest_written_bytes,
            );
        }
        let [(_, three), more @ ..] = &sizes;
        for ((nodes, figures), (_, cpu, written)) in more.iter().zip(GOALS) {
            let name = format!("{kind}, busiest of {nodes} against busiest of 3");
            let ratio = |figure: fn(&Figures) -> f64| figure(figures) / figure(three);
            table.judged(&format!("{name}: CPU"), ratio(|it| it.busiest_cpu_us), Goal::AtMost(cpu));
            table.judged(
                &format!("{name}: bytes written"),
                ratio(|it| it.busiest_written_bytes),
                Goal::AtMost(written),
            );
        }
    }
    Ok(())
}

/// The rates of 3 and 9 nodes, each of which writes slowly.
pub(super) fn slow_disks(arguments: &QueuesArguments, table: &mut Table) -> anyhow::Result<()> {
    let name = "slow disks: rate of 9 nodes against 3";
    let throttle = match Throttle::new(9, &std::env::temp_dir(), SLOW_BYTES_PER_S) {
        Ok(throttle) => throttle,
        Err(error) => {
            table.remark(name, &format!("not measured: {error:#}"));
            return Ok(());
        }
    };
    let scenario = named("persistent")?;
    let sizes = by_turns(arguments, [3, 9], |nodes| {
        run(arguments, &grown(&scenario, nodes), Some(&throttle), table)
    })?;
    for (nodes, figures) in &sizes {
        let name = format!("slow disks, {nodes} nodes");
        table.figure(&format!("{name}: messages/s"), figures.per_second);
        table.figure(
            &format!("{name}: MB/s that the busiest node writes"),
            figures.busiest_written_bytes_per_s / 1e6,
        );
    }
    let [(_, three), (_, nine)] = &sizes;
    match why_disks_did_not_decide(three.busiest_written_bytes_per_s, nine.busiest_written_bytes_per_s) {
        Some(reason) => table.remark(name, &format!("not measured: {reason}")),
        None => table.judged(name, nine.per_second / three.per_second, Goal::AtLeast(2.5)),
    }
    Ok(())
}

/// Takes the bytes per second of the busiest of three and of nine nodes. Nine that stay below the limit are judged all
/// the same: that can only make them look worse.
fn why_disks_did_not_decide(three: f64, nine: f64) -> Option<&'static str> {
    let limit = SLOW_BYTES_PER_S as f64;
    if three.max(nine) > limit * LIMIT_TOLERANCE {
        Some("nodes have written more than their limit")
    } else {
        (three < limit / LIMIT_TOLERANCE).then_some("three nodes have not reached their limit")
    }
}

/// Clients grow with the nodes, and each does the same at any size. A fixed number of them would need larger windows
/// on more nodes, whose fewer system calls would pass for a gain of the cluster.
fn grown(scenario: &Scenario, nodes: u32) -> Scenario {
    let publishers = PUBLISHERS_PER_NODE * nodes;
    let subscribers = if scenario.shape == Shape::Shared { MEMBERS_PER_NODE * nodes } else { publishers };
    let window = IN_FLIGHT_PER_NODE / PUBLISHERS_PER_NODE;
    let about = format!("{nodes} nodes, {publishers} publishers, {subscribers} subscribers");
    Scenario { about, nodes, publishers, subscribers, window, inflight: window, ..scenario.clone() }
}

/// Each size with its medians. The sizes take turns, so that a slow minute of the machine meets all of them.
fn by_turns<const SIZES: usize>(
    arguments: &QueuesArguments,
    sizes: [u32; SIZES],
    mut run: impl FnMut(u32) -> anyhow::Result<Figures>,
) -> anyhow::Result<[(u32, Figures); SIZES]> {
    let mut runs = sizes.map(|nodes| (nodes, Vec::new()));
    for _ in 0..arguments.repeats {
        for (nodes, runs) in &mut runs {
            runs.push(run(*nodes).with_context(|| format!("{nodes} nodes"))?);
        }
    }
    Ok(runs.map(|(nodes, runs)| (nodes, Figures::medians(&runs).expect("there is at least one repeat"))))
}

/// One run on new nodes.
fn run(
    arguments: &QueuesArguments,
    scenario: &Scenario,
    throttle: Option<&Throttle>,
    table: &mut Table,
) -> anyhow::Result<Figures> {
    let longer = if throttle.is_some() { SLOW_LONGER } else { 1.0 };
    let durations = Durations {
        warmup_s: 2.0 * longer,
        measure_s: arguments.measure * longer,
        drain_s: 60.0,
        open_s: 60.0,
    };
    let report = on_nodes(arguments, scenario.nodes, |broker| {
        broker.await_spread(&arguments.rookery)?;
        throttle.map(|throttle| throttle.hold(&broker.pids())).transpose()?;
        run_on(broker, scenario, durations, 1)
    })?;
    eprint!("{}", report.text());
    for fault in report.faults() {
        table.fault(&format!("`{}` on {} nodes", scenario.name, scenario.nodes), &fault);
    }
    report
        .last()
        .and_then(Figures::of)
        .context("nothing was delivered, or the nodes' accounts cannot be read")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Access, Addressing, Plan};
    use crate::process::CpuUsed;
    use crate::suite::Outcome;

    #[test]
    fn every_node_has_the_same_clients_at_any_size() {
        let access = Access::by_password(Addressing::Free(None));
        for (name, subscribers) in [("persistent", 108), ("shared-persistent", 54)] {
            for nodes in [3, 6, 9] {
                let scenario = grown(&named(name).unwrap(), nodes);
                scenario.validate().unwrap();
                let plan = Plan::new(&scenario, &access, nodes as usize, "");
                for node in 0..nodes as usize {
                    assert_eq!(plan.publishers.iter().filter(|it| it.client.node == node).count(), 108);
                    assert_eq!(
                        plan.subscribers.iter().filter(|it| it.client.node == node).count(),
                        subscribers
                    );
                }
            }
        }
    }

    #[test]
    fn the_busiest_node_is_found_for_each_figure_and_pays_for_all_messages() {
        let mut window = Outcome::fixed("persistent", "rookery", 9.0).cells[0].runs[0].measured[0].clone();
        assert_eq!(Figures::of(&window), None);
        let used = |on_cpu_ns| CpuUsed { on_cpu_ns, ..window.generator };
        window.nodes = [20_000, 40_000, 30_000].map(used).into();
        (window.written_bytes, window.seconds) = (Some(vec![3000, 1000, 2000]), 2.0);
        let expected = Figures {
            per_second: 10.0,
            all_cpu_us: 9.0,
            busiest_cpu_us: 4.0,
            busiest_written_bytes: 300.0,
            busiest_written_bytes_per_s: 1500.0,
        };
        assert_eq!(Figures::of(&window), Some(expected));
    }

    #[test]
    fn slow_disks_are_judged_only_if_the_limit_has_held_three_nodes_back() {
        assert_eq!(why_disks_did_not_decide(2.0e6, 2.1e6), None);
        assert_eq!(why_disks_did_not_decide(1.9e6, 1.0e6), None);
        for (three, nine) in [(20e6, 2e6), (2e6, 3e6), (1e6, 2e6)] {
            assert!(why_disks_did_not_decide(three, nine).is_some(), "{three} {nine}");
        }
    }
}
