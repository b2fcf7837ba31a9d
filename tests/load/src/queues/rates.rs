//! Persistent sessions and shared subscriptions under load, by turns with what they are compared to.

use anyhow::Context;

use super::named;
use super::table::{Goal, Table};
use crate::args::QueuesArguments;
use crate::broker::Kind;
use crate::run::Durations;
use crate::suite::{Outcome, Suite};

const ROOKERY: &str = "rookery";

/// Medians of one scenario on one broker.
struct Figures {
    per_second: f64,
    cpu_us: f64,
    p99_ms: f64,
}

/// Three nodes.
pub(super) fn cluster(arguments: &QueuesArguments, table: &mut Table) -> anyhow::Result<()> {
    let outcome =
        run(arguments, &["persistent", "permanent"], arguments.nats.clone().map(Kind::Nats), table)?;
    let ours = figures(&outcome, "persistent", ROOKERY, "three nodes, persistent pairs", table)?;
    let permanent = figures(&outcome, "permanent", ROOKERY, "three nodes, `permanent`", table)?;
    table.judged(
        "CPU of persistent pairs against `permanent`",
        ours.cpu_us / permanent.cpu_us,
        Goal::AtMost(1.5),
    );
    let name = "rate of persistent pairs against NATS";
    if arguments.nats.is_none() {
        table.remark(name, "not measured without --nats");
        return Ok(());
    }
    let nats = figures(&outcome, "persistent", "nats", "NATS with three replicas", table)?;
    table.judged(name, ours.per_second / nats.per_second, Goal::AtLeast(30.0));
    Ok(())
}

/// One node.
pub(super) fn single(arguments: &QueuesArguments, table: &mut Table) -> anyhow::Result<()> {
    let outcome =
        run(arguments, &["persistent-one"], arguments.mosquitto.clone().map(Kind::Mosquitto), table)?;
    let ours = figures(&outcome, "persistent-one", ROOKERY, "one node, persistent pairs", table)?;
    let name = "rate of one node against Mosquitto";
    if arguments.mosquitto.is_none() {
        table.remark(name, "not measured without --mosquitto");
        return Ok(());
    }
    let mosquitto = figures(&outcome, "persistent-one", "mosquitto", "Mosquitto with persistence", table)?;
    table.judged(name, ours.per_second / mosquitto.per_second, Goal::AtLeast(1.0));
    Ok(())
}

/// What it costs that the same messages pass through many Raft groups.
pub(super) fn partitions(arguments: &QueuesArguments, table: &mut Table) -> anyhow::Result<()> {
    let outcome = run(arguments, &["persistent-rate", "persistent-rate-unsplit"], None, table)?;
    let many = figures(&outcome, "persistent-rate", ROOKERY, "paced, 24 partitions", table)?;
    let one = figures(&outcome, "persistent-rate-unsplit", ROOKERY, "paced, one partition", table)?;
    table.judged("CPU of 24 partitions against one", many.cpu_us / one.cpu_us, Goal::AtMost(1.3));
    table.judged("p99 of 24 partitions against one", many.p99_ms / one.p99_ms, Goal::AtMost(1.3));
    Ok(())
}

/// What exactly once costs, with persistent sessions on both sides.
pub(super) fn qos_2(arguments: &QueuesArguments, table: &mut Table) -> anyhow::Result<()> {
    let scenarios =
        [("persistent-qos2", "persistent pairs, QoS 2"), ("persistent", "persistent pairs, QoS 1")];
    let [two, one] = compare(arguments, scenarios, table)?;
    table.judged("CPU of persistent QoS 2 against QoS 1", two.cpu_us / one.cpu_us, Goal::AtMost(2.5));
    Ok(())
}

/// Measures the cost of dispatching to shared subscription members.
pub(super) fn groups(arguments: &QueuesArguments, table: &mut Table) -> anyhow::Result<()> {
    let scenarios = [("shared-persistent", "persistent group of eight"), ("persistent", "persistent pairs")];
    let [group, pairs] = compare(arguments, scenarios, table)?;
    table.judged("CPU of a persistent group against pairs", group.cpu_us / pairs.cpu_us, Goal::AtMost(1.3));
    let scenarios = [("shared", "clean group of eight"), ("fanin-qos1", "`fanin-qos1`")];
    let [group, one] = compare(arguments, scenarios, table)?;
    table.judged("CPU of a clean group against `fanin-qos1`", group.cpu_us / one.cpu_us, Goal::AtMost(1.2));
    Ok(())
}

/// The members set the rate here. Seven and a tenth of eight are 89 %, and the rest is what the slow one holds up.
pub(super) fn slow_member(arguments: &QueuesArguments, table: &mut Table) -> anyhow::Result<()> {
    for (kind, slow, even) in [
        ("persistent", "shared-persistent-slow", "shared-persistent-busy"),
        ("clean", "shared-slow", "shared-busy"),
    ] {
        let names = ["one slow member", "equal members"].map(|members| format!("{kind} group, {members}"));
        let [slow, even] = compare(arguments, [(slow, &names[0]), (even, &names[1])], table)?;
        let name = format!("% of its rate that a {kind} group keeps with a slow member");
        table.judged(&name, 100.0 * slow.per_second / even.per_second, Goal::AtLeast(85.0));
    }
    Ok(())
}

/// Runs two scenarios on Rookery by turns; each comes with its name in the table.
fn compare(
    arguments: &QueuesArguments,
    scenarios: [(&str, &str); 2],
    table: &mut Table,
) -> anyhow::Result<[Figures; 2]> {
    let outcome = run(arguments, &scenarios.map(|(scenario, _)| scenario), None, table)?;
    let [first, second] = scenarios.map(|(scenario, name)| figures(&outcome, scenario, ROOKERY, name, table));
    Ok([first?, second?])
}

fn run(
    arguments: &QueuesArguments,
    scenarios: &[&str],
    rival: Option<Kind>,
    table: &mut Table,
) -> anyhow::Result<Outcome> {
    let suite = Suite {
        brokers: [Kind::Rookery(arguments.rookery.clone())].into_iter().chain(rival).collect(),
        scenarios: scenarios.iter().map(|name| named(name)).collect::<anyhow::Result<_>>()?,
        repeats: arguments.repeats,
        durations: Durations { warmup_s: 1.5, measure_s: arguments.measure, drain_s: 20.0, open_s: 60.0 },
        drivers: 1,
        broker_cpu: None,
    };
    let outcome = suite.run()?;
    for cell in outcome.cells.iter().filter(|cell| !cell.faults.is_empty()) {
        let name = format!("`{}` on {}", cell.scenario, cell.broker);
        let note = if cell.broker == ROOKERY { Table::fault } else { Table::remark };
        note(table, &name, &cell.faults.join("; ").replace('\n', " "));
    }
    Ok(outcome)
}

/// Reads the figures of a cell, and notes them under `name`.
fn figures(
    outcome: &Outcome,
    scenario: &str,
    broker: &str,
    name: &str,
    table: &mut Table,
) -> anyhow::Result<Figures> {
    let read = || {
        let cell = outcome.cell(scenario, broker)?;
        Some(Figures {
            per_second: cell.median(|report| Some(report.last()?.delivered_per_s))?,
            cpu_us: cell.median(|report| report.last()?.broker_us_per_message)?,
            p99_ms: cell.median(|report| Some(report.last()?.latency.as_ref()?.p99_us as f64 / 1e3))?,
        })
    };
    let figures = read().with_context(|| format!("{scenario} on {broker} has delivered nothing"))?;
    table.figure(&format!("{name}: messages/s"), figures.per_second);
    table.figure(&format!("{name}: CPU µs per message"), figures.cpu_us);
    table.figure(&format!("{name}: p99 ms"), figures.p99_ms);
    Ok(figures)
}
