//! Measures the resource use of idle nodes. All run concurrently, over the same interval.

use std::thread;
use std::time::Duration;

use super::named;
use super::table::{Goal, Table};
use crate::args::QueuesArguments;
use crate::broker::{Broker, Kind, SETTLING};
use crate::process::CpuSample;
use crate::scenario::Scenario;

/// An idle node does so little that the window must be this many times as long as that of traffic.
const LONGER: f64 = 3.0;

pub(super) fn measure(arguments: &QueuesArguments, table: &mut Table) -> anyhow::Result<()> {
    let rookery = Kind::Rookery(arguments.rookery.clone());
    let mut groups = Vec::new();
    for (nodes, name) in [(1, "one idle node"), (3, "three idle nodes")] {
        let scenario = Scenario { nodes, persistent: false, ..named("persistent")? };
        let start =
            |kind: &Kind, persistent| Broker::start(kind, &Scenario { persistent, ..scenario.clone() }, None);
        let with_queues = start(&rookery, true)?;
        let sleepers = with_queues.sleepers(240)?;
        sleepers.fall_asleep()?;
        sleepers.publish(1)?;
        let mut brokers = vec![start(&rookery, false)?, with_queues];
        brokers.extend(arguments.baseline.as_ref().map(|kind| start(kind, false)).transpose()?);
        groups.push((name, brokers));
    }
    thread::sleep(SETTLING);
    let pids: Vec<_> = groups.iter().flat_map(|(_, brokers)| brokers).flat_map(Broker::pids).collect();
    let before = CpuSample::take(&pids)?;
    thread::sleep(Duration::from_secs_f64(arguments.measure * LONGER));
    let after = CpuSample::take(&pids)?;
    let percent =
        |broker: &Broker| before.each_until(&after, &broker.pids()).iter().map(|it| it.cores * 100.0).sum();
    for (name, brokers) in &groups {
        let (without, with): (f64, f64) = (percent(&brokers[0]), percent(&brokers[1]));
        table.figure(&format!("{name} without partitions: % of a core"), without);
        table.figure(&format!("{name} with partitions: % of a core"), with);
        table.judged(
            &format!("{name}: CPU with partitions against without"),
            with / without,
            Goal::AtMost(1.5),
        );
        if let Some((kind, baseline)) = arguments.baseline.as_ref().zip(brokers.get(2)) {
            let figure = format!("{name}: CPU without partitions against {}", kind.name());
            table.figure(&figure, without / percent(baseline));
        }
    }
    Ok(())
}
