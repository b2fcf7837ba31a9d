//! What persistent sessions cost and survive: one run, one table of figures beside their goals.
//!
//! [`rates`] compares scenarios and brokers, [`scale`] clusters of several sizes, [`backlog`] leaves messages waiting,
//! [`moving`] moves them to other nodes, [`failover`] kills a node under publishers, [`idle`] does nothing at all.
//! [`ordinary`] measures clusters that are far from saturation, and [`durable_latency`] compares them with peers.
//! [`others`] are the clients that should not feel such work. Each part writes its rows into the [`table`].

mod backlog;
mod durable_latency;
mod failover;
mod idle;
mod moving;
mod ordinary;
mod others;
mod rates;
mod scale;
mod table;

use std::time::Instant;

use anyhow::Context;
use clap::ValueEnum;

use crate::args::QueuesArguments;
use crate::broker::{Broker, Kind};
use crate::scenario::{self, Scenario};

pub use self::table::Table;

/// A measurement that can be run alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// 600 devices at fixed rates, to each kind of destination.
    Ordinary,
    /// The same devices with and without group commit, beside NATS and RabbitMQ.
    Latency,
    /// Saturated pairs on three nodes, beside `permanent` and NATS.
    Cluster,
    /// Saturated pairs on one node, beside Mosquitto.
    Single,
    /// Paced pairs with 24 partitions and with one.
    Partitions,
    /// Persistent pairs with QoS 2, beside those with QoS 1.
    Qos2,
    /// Shared subscriptions, beside ordinary ones.
    Groups,
    /// Shared subscriptions with and without a slow member.
    Slow,
    /// CPU of idle nodes with and without partitions.
    Idle,
    /// Time until PUBACKs resume after a node is killed.
    Failover,
    /// All nodes are killed while messages wait.
    Crash,
    /// Memory of sleeping sessions, and what others feel when all wake.
    Sleepers,
    /// CPU and writes of the busiest of 3, 6 and 9 nodes.
    Scale,
    /// The rates of 3 and 9 nodes whose disks are slow.
    SlowDisks,
    /// What others feel while replicas with a backlog move.
    Move,
}

/// Runs the chosen parts. One that fails leaves a row that says so, and the others go on.
pub fn measure(arguments: &QueuesArguments) -> Table {
    let mut table = Table::default();
    let is_chosen = |part: &&Part| arguments.only.is_empty() || arguments.only.contains(part);
    for part in Part::value_variants().iter().filter(is_chosen) {
        let measure = match part {
            Part::Ordinary => ordinary::measure,
            Part::Latency => durable_latency::measure,
            Part::Cluster => rates::cluster,
            Part::Single => rates::single,
            Part::Partitions => rates::partitions,
            Part::Qos2 => rates::qos_2,
            Part::Groups => rates::groups,
            Part::Slow => rates::slow_member,
            Part::Idle => idle::measure,
            Part::Failover => failover::measure,
            Part::Crash => backlog::crash,
            Part::Sleepers => backlog::sleepers,
            Part::Scale => scale::costs,
            Part::SlowDisks => scale::slow_disks,
            Part::Move => moving::measure,
        };
        let value = part.to_possible_value().expect("no part is hidden");
        let (name, began) = (value.get_name(), Instant::now());
        eprintln!("[{name}]");
        if let Err(error) = measure(arguments, &mut table) {
            eprintln!("  FAILED      {error:#}");
            table.fault(name, format!("{error:#}").lines().next().unwrap_or_default());
        }
        eprintln!("[{name}] took {:.0} s", began.elapsed().as_secs_f64());
    }
    table
}

fn named(name: &str) -> anyhow::Result<Scenario> {
    scenario::find(&scenario::built_in()?, name)
}

/// The result of `work`, and the seconds that it took.
fn timed<T>(work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<(T, f64)> {
    let began = Instant::now();
    Ok((work()?, began.elapsed().as_secs_f64()))
}

fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// Does `work` on new nodes that keep sessions; an error has their last words.
fn on_nodes<T>(
    arguments: &QueuesArguments,
    nodes: u32,
    work: impl FnOnce(&mut Broker) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let scenario = Scenario { nodes, ..named("persistent")? };
    let kind = Kind::Rookery(arguments.rookery.clone());
    let mut broker = Broker::start(&kind, &scenario, None).context("starting the nodes")?;
    let result = work(&mut broker).inspect_err(|_| eprintln!("{}", broker.last_words()));
    // Their data is thrown away. Nodes that stop in order would hand each other their partitions first.
    (0..nodes as usize).try_for_each(|node| broker.kill(node))?;
    result
}
