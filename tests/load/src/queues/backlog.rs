//! Many messages wait: what they cost, whether they survive, and what others feel when they are fetched.

use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context;

use super::table::{Goal, Table};
use super::{named, on_nodes};
use crate::args::QueuesArguments;
use crate::broker::Broker;
use crate::clock::{SECOND_NS, now_ns, seconds_ns};
use crate::crew::Crew;
use crate::driver::{Answer, Command};
use crate::process;
use crate::scenario::Group;
use crate::sleepers::Found;
use crate::target::Target;

/// Sessions that share the messages which wait when all nodes are killed.
const CRASH_SLEEPERS: u32 = 1000;
/// Time for a node to come to rest before its memory is read.
const REST: Duration = Duration::from_secs(2);
/// Those who wake give way to the generator of the others, whose delays would count as the broker's.
const WAKING_NICENESS: i32 = 5;
/// Longest wait for the others to connect, and for their last messages.
const WAIT_NS: u64 = 20 * SECOND_NS;
/// How often a waiting loop looks.
const LOOK_NS: u64 = SECOND_NS / 50;

/// SIGKILL for all three nodes, right behind the last PUBACK.
pub(super) fn crash(arguments: &QueuesArguments, table: &mut Table) -> anyhow::Result<()> {
    let each = arguments.backlog.div_ceil(u64::from(CRASH_SLEEPERS));
    let all = each * u64::from(CRASH_SLEEPERS);
    on_nodes(arguments, 3, |broker| {
        let name = format!("{all} messages wait, all three nodes are killed");
        let sleepers = broker.sleepers(CRASH_SLEEPERS)?;
        sleepers.fall_asleep()?;
        let ((), publishing_s) = timed(|| sleepers.publish(each))?;
        let ((), restart_s) = timed(|| broker.crash(&arguments.rookery))?;
        let (found, fetching_s) = timed(|| broker.sleepers(CRASH_SLEEPERS)?.wake(each, CRASH_SLEEPERS))?;
        table.figure(&format!("{name}: s to publish them"), publishing_s);
        table.figure(&format!("{name}: s until all serve again"), restart_s);
        table.figure(&format!("{name}: s to fetch them"), fetching_s);
        note_arrivals(&name, &found, all, table);
        Ok(())
    })
}

/// One node with many sessions that sleep and then wake.
pub(super) fn sleepers(arguments: &QueuesArguments, table: &mut Table) -> anyhow::Result<()> {
    let (sessions, each) = (arguments.sessions, arguments.messages);
    // The node has the same limit, and needs some for its files.
    let at_once = u64::from(sessions).min(process::raise_descriptor_limit()? / 4 * 3) as u32;
    on_nodes(arguments, 1, |broker| {
        let name = format!("{sessions} sessions with {each} messages each");
        let mebibytes = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        let resident = || {
            thread::sleep(REST);
            process::resident_bytes(&broker.pids()).map(mebibytes)
        };
        let (sleepers, empty) = (broker.sleepers(sessions)?, resident()?);
        let ((), making_s) = timed(|| sleepers.fall_asleep())?;
        table.figure(&format!("{name}: s to make the sessions"), making_s);
        table.figure(&format!("{name}: MiB more without the messages"), resident()? - empty);
        let ((), publishing_s) = timed(|| sleepers.publish(each))?;
        table.figure(&format!("{name}: s to publish"), publishing_s);
        table.judged(
            &format!("{name}: MiB more with the messages"),
            resident()? - empty,
            Goal::AtMost(256.0),
        );
        let peak = || process::peak_resident_bytes(&broker.pids()).map(|bytes| mebibytes(bytes) - empty);
        table.figure(&format!("{name}: MiB more at the peak of publishing"), peak()?);

        let name = format!("all wake, {at_once} at a time");
        let wake = || {
            rustix::process::nice(WAKING_NICENESS)?;
            timed(|| sleepers.wake(each, at_once))
        };
        let ((found, waking_s), others) = beside_others(broker, arguments.measure, wake)?;
        table.figure(&format!("{name}: s until all have their messages"), waking_s);
        table.figure(&format!("{name}: MiB more at the peak"), peak()?);
        note_arrivals(&name, &found, u64::from(sessions) * each, table);
        note_others(&name, &others, table)
    })
}

fn timed<T>(work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<(T, f64)> {
    let began = Instant::now();
    Ok((work()?, began.elapsed().as_secs_f64()))
}

fn note_arrivals(name: &str, found: &Found, expected: u64, table: &mut Table) {
    let arrived = found.arrived.load(Relaxed) as f64;
    table.judged(&format!("{name}: messages that arrive"), arrived, Goal::AtLeast(expected as f64));
    if let retries @ 1.. = found.retries.load(Relaxed) {
        table.remark(name, &format!("{retries} connections were refused or closed, and made again"));
    }
    found.faults(expected).iter().for_each(|fault| table.fault(name, fault));
}

/// Does `work` on another thread beside the scenario `bystanders`, which is recorded before and meanwhile.
fn beside_others<T: Send>(
    broker: &Broker,
    measure_s: f64,
    work: impl FnOnce() -> anyhow::Result<T> + Send,
) -> anyhow::Result<(T, Answer)> {
    let scenario = named("bystanders")?;
    let target = Target { addresses: broker.addresses(false)?, tls: None };
    let mut crew = Crew::start(&scenario, &target, &broker.access, 1)?;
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

fn note_others(name: &str, others: &Answer, table: &mut Table) -> anyhow::Result<()> {
    let p99_ms = |window: usize| {
        let summary = others.recordings.get(window).and_then(|recording| recording.delivery.summary());
        summary.map(|summary| summary.p99_us as f64 / 1e3).context("other clients have got nothing")
    };
    let (before, meanwhile) = (p99_ms(0)?, p99_ms(1)?);
    table.figure(&format!("{name}: p99 ms of others before"), before);
    table.figure(&format!("{name}: p99 ms of others meanwhile"), meanwhile);
    table.judged(&format!("{name}: p99 of others against before"), meanwhile / before, Goal::AtMost(3.0));
    let counts = others.status.counts;
    if !others.status.is_settled() || counts.duplicates + counts.reordered + counts.corrupt > 0 {
        table.fault(name, &format!("messages of others went wrong: {:?}", others.status));
    }
    Ok(())
}
