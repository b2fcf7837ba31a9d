//! Latency and CPU of durable messages with and without group commit, beside NATS and RabbitMQ.
//!
//! The brokers alternate, because the machine's speed drifts. Each round starts a new cluster, so that no idle broker
//! takes CPU time from the measured one. Messages arrive at random times, because even spacing hides the group commit's
//! delay at low rates.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};

use super::named;
use super::ordinary::{Costs, SESSION};
use super::table::{Goal, Table};
use crate::args::QueuesArguments;
use crate::broker::{Broker, Kind};
use crate::report::Report;
use crate::run::Durations;
use crate::scenario::Scenario;
use crate::suite::run_on;

/// A broker with one setting, and its reports by rate.
struct Contender {
    name: String,
    kind: Kind,
    commit_interval_ms: Option<u32>,
    reports: BTreeMap<u32, Vec<Report>>,
}

impl Contender {
    fn new(kind: Kind, commit_interval_ms: Option<u32>) -> Self {
        let setting = commit_interval_ms.map(|ms| format!(" with commit_interval_ms = {ms}"));
        let name = format!("{}{}", kind.name(), setting.unwrap_or_default());
        Self { name, kind, commit_interval_ms, reports: BTreeMap::new() }
    }

    fn run_round(&mut self, arguments: &QueuesArguments) -> anyhow::Result<()> {
        let scenario = Scenario { commit_interval_ms: self.commit_interval_ms, ..named(SESSION)? };
        let broker = Broker::start(&self.kind, &scenario, None)?;
        if let Kind::Rookery(program) | Kind::Baseline { program, .. } = &self.kind {
            broker.await_spread(program)?;
        }
        let durations =
            Durations { warmup_s: 2.0, measure_s: arguments.measure, drain_s: 10.0, open_s: 60.0 };
        for &rate in &arguments.rates {
            let paced = Scenario { rate_per_s: Some(rate.into()), random_arrivals: true, ..scenario.clone() };
            let report = run_on(&broker, &paced, durations, 1)?;
            eprint!("[{} at {rate}/s] {}", self.name, report.text());
            ensure!(report.faults().is_empty(), "at {rate}/s: {}", report.faults().join(", "));
            self.reports.entry(rate).or_default().push(report);
        }
        Ok(())
    }

    fn costs(&self, rate: u32) -> Option<Costs> {
        Costs::of(self.reports.get(&rate)?)
    }
}

pub(super) fn measure(arguments: &QueuesArguments, table: &mut Table) -> anyhow::Result<()> {
    let mut own = [None, Some(0)].map(|ms| Contender::new(Kind::Rookery(arguments.rookery.clone()), ms));
    let peers = [arguments.nats.clone().map(Kind::Nats), arguments.rabbitmq.clone().map(Kind::RabbitMq)];
    let mut peers: Vec<_> = peers.into_iter().flatten().map(|kind| Contender::new(kind, None)).collect();
    let mut baseline = arguments.baseline.clone().map(|kind| Contender::new(kind, None));
    for round in 1..=arguments.repeats {
        for contender in own.iter_mut().chain(&mut baseline).chain(&mut peers) {
            if let Err(error) = contender.run_round(arguments) {
                let note =
                    if matches!(contender.kind, Kind::Rookery(_)) { Table::fault } else { Table::remark };
                note(
                    table,
                    &format!("{}, round {round}", contender.name),
                    &format!("{error:#}").replace('\n', " "),
                );
            }
        }
    }
    for &rate in &arguments.rates {
        for contender in own.iter().chain(&baseline).chain(&peers) {
            if let Some(costs) = contender.costs(rate) {
                table.remark(&format!("{} at {rate}/s", contender.name), &costs.to_string());
            }
        }
        let [with_defaults, _] = &own;
        judge(with_defaults, &peers, rate, table)?;
    }
    Ok(())
}

/// Compares each figure with the peer that is better in that figure.
fn judge(own: &Contender, peers: &[Contender], rate: u32, table: &mut Table) -> anyhow::Result<()> {
    let costs = own.costs(rate).context("a measurement is missing")?;
    let mut compare = |name: &str, figure: fn(&Costs) -> f64, ratio_max: f64| {
        if let Some(best) = peers.iter().filter_map(|peer| Some(figure(&peer.costs(rate)?))).reduce(f64::min)
        {
            let title = format!("{} at {rate}/s: {name} against the better peer", own.name);
            table.judged(&title, figure(&costs) / best, Goal::AtMost(ratio_max));
        }
    };
    compare("p99", |it| it.p99_ms, 1.0);
    compare("CPU", |it| it.cores, 0.5);
    Ok(())
}
