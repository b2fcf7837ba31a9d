//! How long publishers at the other nodes wait for PUBACKs when one of three nodes is killed.
//!
//! A publisher at each of the two sends a message to sleepers of all partitions, waits for all PUBACKs, and begins
//! again. The time is that at which the last round ended that had to wait.

use std::sync::atomic::AtomicU64;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context;
use tokio::time::{sleep, timeout};

use super::on_nodes;
use super::table::{Goal, Table};
use crate::args::QueuesArguments;
use crate::broker::{Broker, SETTLING};
use crate::sleepers::{self, Sleepers};

/// Enough offline clients for each publisher to reach every partition.
const SLEEPERS: u32 = 480;
/// Rounds before the loss.
const ROUNDS_BEFORE: u64 = 10;
/// A round that takes less did not wait for the lost node.
const ORDINARY: Duration = Duration::from_millis(250);
/// How long rounds must run without delay, so that a second leader change is detected.
const CALM: Duration = Duration::from_secs(4);
/// Between two rounds.
const PAUSE: Duration = Duration::from_millis(50);
/// Timeout after which a publisher gives up.
const WAIT_MAX: Duration = Duration::from_secs(60);

pub(super) fn measure(arguments: &QueuesArguments, table: &mut Table) -> anyhow::Result<()> {
    for (lost, is_leader) in [("a follower", false), ("the leader", true)] {
        on_nodes(arguments, 3, |broker| {
            let mut sleepers = broker.sleepers(SLEEPERS)?;
            sleepers.fall_asleep()?;
            thread::sleep(SETTLING);
            let node = (broker.leader(&arguments.rookery)? + usize::from(!is_leader)) % 3;
            sleepers.addresses.remove(node);
            let rounds = async { timeout(WAIT_MAX, kill_between_rounds(broker, node, &sleepers)).await };
            let (rounds, waited) =
                sleepers::runtime()?.block_on(rounds).context("PUBACKs do not resume")??;
            let name = format!("{lost} of the catalog is killed");
            table.judged(&format!("{name}: s until PUBACKs resume"), waited.as_secs_f64(), Goal::AtMost(3.0));
            for fault in sleepers.wake(rounds, SLEEPERS)?.faults(rounds * u64::from(SLEEPERS)) {
                table.fault(&name, &fault);
            }
            Ok(())
        })?;
    }
    Ok(())
}

/// Returns how many rounds there were, and the time.
async fn kill_between_rounds(
    broker: &Broker,
    node: usize,
    sleepers: &Sleepers,
) -> anyhow::Result<(u64, Duration)> {
    let (mut first, mut second) = (sleepers.publisher(0, 2).await?, sleepers.publisher(1, 2).await?);
    let acknowledged = AtomicU64::new(0);
    let mut publish = async |rounds: std::ops::Range<u64>| {
        tokio::try_join!(first.publish(rounds.clone(), &acknowledged), second.publish(rounds, &acknowledged))
    };
    publish(0..ROUNDS_BEFORE).await?;
    broker.kill(node)?;
    let (killed_at, mut rounds, mut waited) = (Instant::now(), ROUNDS_BEFORE, Duration::ZERO);
    while killed_at.elapsed() < waited + CALM {
        let began = Instant::now();
        publish(rounds..rounds + 1).await?;
        if rounds == ROUNDS_BEFORE || began.elapsed() > ORDINARY {
            waited = killed_at.elapsed();
        }
        rounds += 1;
        sleep(PAUSE).await;
    }
    Ok((rounds, waited))
}
