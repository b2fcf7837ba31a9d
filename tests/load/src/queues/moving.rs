//! One of four nodes is evacuated while a backlog waits: how long its replicas take to move, and what others feel.

use std::thread;
use std::time::Duration;

use anyhow::Context;

use super::backlog::note_arrivals;
use super::table::Table;
use super::{mebibytes, named, on_nodes, others, timed};
use crate::args::QueuesArguments;
use crate::broker::Broker;
use crate::process;
use crate::scenario::Scenario;
use crate::sleepers::Sleepers;

const NODES: u32 = 4;
/// The node that is evacuated, from 0. Its clients stay.
const EVACUATED: usize = 3;
/// Sessions that share the backlog.
const SLEEPERS: u32 = 1000;
/// A p99 that waits for disks varies more than one that does not, so its window is this many times as long.
const LONGER: f64 = 3.0;
/// Nodes are at rest when they write less than this in [`REST`], all together.
const REST_BYTES_MAX: u64 = 1 << 20;
const REST: Duration = Duration::from_secs(3);
/// Maximum wait, in multiples of [`REST`].
const RESTS_MAX: u32 = 40;

pub(super) fn measure(arguments: &QueuesArguments, table: &mut Table) -> anyhow::Result<()> {
    let each = arguments.backlog.div_ceil(u64::from(SLEEPERS));
    let all = each * u64::from(SLEEPERS);
    // Their queues are in the partitions that move, which those of clean sessions would hardly notice.
    let pairs = Scenario { nodes: NODES, persistent: true, ..named("bystanders")? };
    on_nodes(arguments, NODES, |broker| {
        broker.await_spread(&arguments.rookery)?;
        let sleepers = Sleepers { is_incompressible: true, ..broker.sleepers(SLEEPERS)? };
        sleepers.fall_asleep()?;
        sleepers.publish(each)?;
        await_rest(broker)?;
        let name = format!("{all} messages wait on four nodes");
        let resident = process::resident_bytes(&[broker.pids()[EVACUATED]])?;
        table.figure(&format!("{name}: MiB on the disk of one"), mebibytes(broker.stored_bytes(EVACUATED)?));
        table.figure(&format!("{name}: MiB in its memory"), mebibytes(resident));

        let name = "that node is evacuated";
        let evacuate = || timed(|| broker.evacuate(&arguments.rookery, EVACUATED));
        let (((), moving_s), felt) = others::beside(broker, &pairs, arguments.measure * LONGER, evacuate)?;
        table.figure(&format!("{name}: s until its replicas have moved"), moving_s);
        others::note_latency(name, "others' PUBACKs", &felt, |it| &it.acknowledgement, table)?;
        others::note_latency(name, "others' deliveries", &felt, |it| &it.delivery, table)?;
        others::note_faults(name, &felt, table);

        let name = "the sessions fetch them";
        let fetch = || timed(|| sleepers.wake(each, SLEEPERS));
        let ((found, fetching_s), felt) = others::beside(broker, &pairs, arguments.measure, fetch)?;
        table.figure(&format!("{name}: s until all have their messages"), fetching_s);
        others::note_latency(name, "others' deliveries", &felt, |it| &it.delivery, table)?;
        others::note_faults(name, &felt, table);
        note_arrivals(name, &found, all, table);
        Ok(())
    })
}

/// Flushes and compactions of the backlog would slow the window without a move, and so flatter the move.
fn await_rest(broker: &Broker) -> anyhow::Result<()> {
    let pids = broker.pids();
    for _ in 0..RESTS_MAX {
        let before = process::written_bytes(&pids).context("a node has ended")?;
        thread::sleep(REST);
        let written = process::written_since(&before, &pids).context("a node has ended")?;
        if written.iter().sum::<u64>() < REST_BYTES_MAX {
            return Ok(());
        }
    }
    anyhow::bail!("the nodes do not stop writing")
}
