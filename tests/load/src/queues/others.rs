//! Background clients that measure the impact of heavy broker work.

use std::thread;

use anyhow::Context;

use super::table::{Goal, Table};
use crate::broker::Broker;
use crate::clock::{SECOND_NS, now_ns, seconds_ns};
use crate::crew::Crew;
use crate::driver::{Answer, Command};
use crate::latency::Latency;
use crate::scenario::{Group, Scenario};
use crate::target::Target;
use crate::traffic::Recording;

/// Longest wait for the others to connect, and for their last messages.
const WAIT_NS: u64 = 20 * SECOND_NS;
/// How often a waiting loop looks.
const LOOK_NS: u64 = SECOND_NS / 50;

/// Does `work` on another thread beside a paced scenario, which is recorded for `measure_s` before, and meanwhile.
pub(super) fn beside<T: Send>(
    broker: &Broker,
    scenario: &Scenario,
    measure_s: f64,
    work: impl FnOnce() -> anyhow::Result<T> + Send,
) -> anyhow::Result<(T, Answer)> {
    let target = Target { addresses: broker.addresses(false)?, tls: None };
    let mut crew = Crew::start(scenario, &target, &broker.access, 1)?;
    let run = |duration_ns| Command::Run { until_ns: now_ns() + duration_ns };
    let record = || Command::Record { from_ns: now_ns(), until_ns: u64::MAX };
    crew.all(Command::Open {
        group: Group::First,
        opening: scenario.opening,
        deadline_ns: now_ns() + WAIT_NS,
    })?;
    crew.all(Command::Start { start_ns: now_ns() })?;
    crew.all(run(SECOND_NS))?;
    crew.all(record())?;
    crew.all(run(seconds_ns(measure_s)))?;
    crew.all(Command::EndRecord { at_ns: now_ns() })?;
    crew.all(record())?;
    let result = thread::scope(|scope| {
        let working = scope.spawn(work);
        while !working.is_finished() {
            crew.all(run(LOOK_NS)).context("other clients")?;
        }
        working.join().expect("the work does not panic")
    })?;
    crew.all(Command::Stop { at_ns: now_ns() })?;
    let deadline_ns = now_ns() + WAIT_NS;
    while !crew.all(run(LOOK_NS))?.status.is_settled() && now_ns() < deadline_ns {}
    Ok((result, crew.all(Command::Finish)?))
}

/// Compares one latency of the two windows that [`beside`] has recorded; `whose` names it in the table.
pub(super) fn note_latency(
    name: &str,
    whose: &str,
    others: &Answer,
    latency: fn(&Recording) -> &Latency,
    table: &mut Table,
) -> anyhow::Result<()> {
    let summary = |window: usize| {
        let summary = others.recordings.get(window).and_then(|recording| latency(recording).summary());
        summary.context("other clients have got nothing")
    };
    let (before, meanwhile) = (summary(0)?, summary(1)?);
    table.figure(&format!("{name}: p99 ms of {whose} before"), before.p99_us as f64 / 1e3);
    table.figure(&format!("{name}: p99 ms of {whose} meanwhile"), meanwhile.p99_us as f64 / 1e3);
    table.figure(&format!("{name}: longest ms of {whose} meanwhile"), meanwhile.max_us as f64 / 1e3);
    let ratio = meanwhile.p99_us as f64 / before.p99_us as f64;
    table.judged(&format!("{name}: p99 of {whose} against before"), ratio, Goal::AtMost(3.0));
    Ok(())
}

/// Notes it if a message of theirs was lost, repeated or overtaken.
pub(super) fn note_faults(name: &str, others: &Answer, table: &mut Table) {
    let counts = others.status.counts;
    if !others.status.is_settled() || counts.duplicates + counts.reordered + counts.corrupt > 0 {
        table.fault(name, &format!("messages of others went wrong: {:?}", others.status));
    }
}
