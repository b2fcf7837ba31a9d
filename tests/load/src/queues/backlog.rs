//! Measures a large backlog: cost, durability, and the effect of draining it on other clients.

use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Duration;

use super::table::{Goal, Table};
use super::{mebibytes, named, on_nodes, others, timed};
use crate::args::QueuesArguments;
use crate::process;
use crate::sleepers::Found;

/// Sessions that share the messages which wait when all nodes are killed.
const CRASH_SLEEPERS: u32 = 1000;
/// A node is at rest when it has used less than a twentieth of a core for so long. It gets that many chances.
const REST: Duration = Duration::from_secs(3);
const RESTS_MAX: usize = 20;
/// Reconnecting clients yield the CPU to the background load generator, whose delays would count as the broker's.
const WAKING_NICENESS: i32 = 5;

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
        let resident = || resident_at_rest(&broker.pids());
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
        let ((found, waking_s), felt) =
            others::beside(broker, &named("bystanders")?, arguments.measure, wake)?;
        table.figure(&format!("{name}: s until all have their messages"), waking_s);
        table.figure(&format!("{name}: MiB more at the peak"), peak()?);
        note_arrivals(&name, &found, u64::from(sessions) * each, table);
        others::note_faults(&name, &felt, table);
        others::note_latency(&name, "others", &felt, |recording| &recording.delivery, table)
    })
}

/// MiB of memory when checkpoints and compactions have ended. What they take meanwhile shows in the peak.
fn resident_at_rest(pids: &[u32]) -> anyhow::Result<f64> {
    for _ in 0..RESTS_MAX {
        let before = process::CpuSample::take(pids)?;
        thread::sleep(REST);
        if Duration::from_nanos(before.until(&process::CpuSample::take(pids)?).on_cpu_ns) < REST / 20 {
            break;
        }
    }
    process::resident_bytes(pids).map(mebibytes)
}

/// Notes whether the sleepers have found all `expected` messages, in order.
pub(super) fn note_arrivals(name: &str, found: &Found, expected: u64, table: &mut Table) {
    let arrived = found.arrived.load(Relaxed) as f64;
    table.judged(&format!("{name}: messages that arrive"), arrived, Goal::AtLeast(expected as f64));
    if let retries @ 1.. = found.retries.load(Relaxed) {
        table.remark(name, &format!("{retries} connections were refused or closed, and made again"));
    }
    found.faults(expected).iter().for_each(|fault| table.fault(name, fault));
}
