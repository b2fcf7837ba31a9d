//! The cost of durable messages at rates far below saturation, compared with clean sessions.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::Context;

use super::named;
use super::table::{Goal, Table};
use crate::args::QueuesArguments;
use crate::broker::{Broker, Kind, PostgresOutput};
use crate::report::{Measured, Report};
use crate::run::Durations;
use crate::scenario::Scenario;
use crate::suite::{median, run_on};

const ROOKERY: &str = "rookery";
const CLEAN: &str = "ordinary-clean";
pub(super) const SESSION: &str = "ordinary-persistent";
const GROUP: &str = "ordinary-shared";
const STATE: &str = "ordinary-state";
const OUTPUT: &str = "ordinary-output";

/// Messages per second. The highest comes last, because a broker may not recover from falling behind.
pub(super) const RATES: [u32; 3] = [200, MAIN_RATE, HIGH_RATE];
const MAIN_RATE: u32 = 1000;
const HIGH_RATE: u32 = 5000;

/// Medians for all nodes together.
pub(super) struct Costs {
    per_second: f64,
    pub(super) cores: f64,
    p50_ms: f64,
    pub(super) p99_ms: f64,
    /// Per message; NaN without a block device.
    disk_kb: f64,
}

/// By broker, scenario and rate.
type AllCosts<'a> = BTreeMap<(&'a str, &'static str, u32), Costs>;

impl Costs {
    pub(super) fn of(reports: &[Report]) -> Option<Self> {
        let median_of = |figure: fn(&Measured) -> Option<f64>| {
            median(reports.iter().filter_map(|report| figure(report.last()?)).collect())
        };
        Some(Self {
            per_second: median_of(|it| Some(it.sent as f64 / it.seconds))?,
            cores: median_of(|it| Some(it.broker?.cores))?,
            p50_ms: median_of(|it| {
                Some(it.latency.as_ref().or(it.acknowledge_latency.as_ref())?.p50_us as f64 / 1e3)
            })?,
            p99_ms: median_of(|it| {
                Some(it.latency.as_ref().or(it.acknowledge_latency.as_ref())?.p99_us as f64 / 1e3)
            })?,
            disk_kb: median_of(|it| Some(it.device_bytes? as f64 / 1e3 / it.sent as f64)).unwrap_or(f64::NAN),
        })
    }
}

impl fmt::Display for Costs {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { per_second, cores, p50_ms, p99_ms, disk_kb } = self;
        write!(formatter, "{per_second:.0}/s, {cores:.2} cores, p50 {p50_ms:.1} ms, p99 {p99_ms:.1} ms, ")?;
        write!(formatter, "{disk_kb:.1} kB written each")
    }
}

pub(super) fn measure(arguments: &QueuesArguments, table: &mut Table) -> anyhow::Result<()> {
    let builds = [Some(Kind::Rookery(arguments.rookery.clone())), arguments.baseline.clone()];
    let mut all = AllCosts::new();
    for name in [CLEAN, SESSION, GROUP, STATE, OUTPUT] {
        if name == OUTPUT && arguments.postgres.is_none() {
            table.remark(name, "not measured without --postgres");
            continue;
        }
        for kind in builds.iter().flatten() {
            if let Err(error) = measure_rates(arguments, kind, name, &mut all, table) {
                let note = if kind.name() == ROOKERY { Table::fault } else { Table::remark };
                note(
                    table,
                    &format!("`{name}` on {}", kind.name()),
                    &format!("{error:#}").replace('\n', " "),
                );
            }
        }
    }
    [SESSION, GROUP].into_iter().try_for_each(|name| judge(&all, name, arguments.baseline.as_ref(), table))
}

fn measure_rates<'a>(
    arguments: &QueuesArguments,
    kind: &'a Kind,
    name: &'static str,
    all: &mut AllCosts<'a>,
    table: &mut Table,
) -> anyhow::Result<()> {
    let scenario = named(name)?;
    let mut broker = Broker::start(kind, &scenario, None)?;
    let mut output = None;
    if let Kind::Rookery(program) | Kind::Baseline { program, .. } = kind {
        if let Some(url) = arguments.postgres.as_ref().filter(|_| name == OUTPUT) {
            output = Some(PostgresOutput::create(&broker, program, url)?);
        }
        if scenario.persistent || output.is_some() {
            broker.await_spread(program)?;
        }
    }
    let durations = Durations { warmup_s: 0.6, measure_s: arguments.measure, drain_s: 10.0, open_s: 60.0 };
    let mut sent = 0;
    for rate in RATES.into_iter().filter(|rate| *rate == MAIN_RATE || ![STATE, OUTPUT].contains(&name)) {
        let paced = Scenario { rate_per_s: Some(rate.into()), ..scenario.clone() };
        let mut reports = Vec::new();
        for _ in 0..arguments.repeats {
            // A second run would receive the stored messages of the first.
            if name == STATE && !reports.is_empty() {
                broker = Broker::start(kind, &scenario, None)?;
            }
            let report = run_on(&broker, &paced, durations, 1)?;
            eprint!("[{} at {rate}/s] {}", kind.name(), report.text());
            anyhow::ensure!(report.faults().is_empty(), "at {rate}/s: {}", report.faults().join(", "));
            sent += report.counts.sent;
            reports.push(report);
        }
        let costs = Costs::of(&reports).context("no message was acknowledged")?;
        table.remark(&format!("`{name}` on {} at {rate}/s", kind.name()), &costs.to_string());
        all.insert((kind.name(), name, rate), costs);
    }
    output.map_or(Ok(()), |output| output.await_rows(sent))
}

fn judge(
    all: &AllCosts<'_>,
    name: &'static str,
    baseline: Option<&Kind>,
    table: &mut Table,
) -> anyhow::Result<()> {
    let own = |name, rate| all.get(&(ROOKERY, name, rate)).context("a measurement is missing");
    for (rate, ratio_max) in [(MAIN_RATE, 2.0), (HIGH_RATE, 1.5)] {
        let ratio = own(name, rate)?.cores / own(CLEAN, rate)?.cores;
        table.judged(
            &format!("`{name}` at {rate}/s: CPU against a clean session"),
            ratio,
            Goal::AtMost(ratio_max),
        );
    }
    let costs = own(name, MAIN_RATE)?;
    let mut judged = |what: &str, value, limit| {
        table.judged(&format!("`{name}` at {MAIN_RATE}/s: {what}"), value, Goal::AtMost(limit));
    };
    judged("p99 ms", costs.p99_ms, 25.0);
    if let Some(before) = baseline.and_then(|kind| all.get(&(kind.name(), name, MAIN_RATE))) {
        judged("disk writes against the baseline", costs.disk_kb / before.disk_kb, 0.25);
    }
    Ok(())
}
