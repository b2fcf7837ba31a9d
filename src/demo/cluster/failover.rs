//! Kills the leader while the [meters](super::meters) publish, and reports on each node that the user kills afterwards.

use std::time::Duration;

use rookery_proto::rookery::admin::v1::ClusterStatus;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::meters::MeterLoad;
use super::processes::{DemoCluster, node_name};
use super::status;
use super::tally::METERS;
use crate::demo::site::DemoSite;
use crate::demo::story::now;
use crate::demo::{DemoError, say};

/// While all nodes run, the count restarts this often, so that a report covers only the time around its failure.
const COUNT_PERIOD: Duration = Duration::from_secs(5);

/// Runs and prints the scripted step. Fails if an acknowledged message does not reach the backend.
pub async fn demonstrate(
    site: &DemoSite,
    cluster: &mut DemoCluster,
    load: &MeterLoad<'_>,
) -> Result<(), DemoError> {
    say(&format!("\nFailover: {METERS} meters publish with QoS 1 to a persistent session"))?;
    load.until_every_meter_progresses().await?;
    let before = status::until_healthy(site, cluster).await?;
    let victim = status::leader_of(site, &before)?;
    let (name, killed_at) = (node_name(victim), now());
    report(killed_at, &format!("{name}, the leader, is killed with SIGKILL"))?;
    cluster.kill(victim)?;

    report(killed_at, &election(&before, &status::until_elected(site).await?))?;
    load.until_every_meter_progresses().await?;

    cluster.restart(victim)?;
    status::until_healthy(site, cluster).await?;
    report(killed_at, &format!("{name} has restarted and caught up"))?;
    load.until_every_meter_progresses().await?;

    let count = load.count().await;
    say(&format!("  {count}"))?;
    count.verdict()
}

/// Prints the election and the message count after each exit of a node, until the future is dropped. `known` is the
/// status before the first exit.
pub async fn report_exits(
    site: &DemoSite,
    load: &MeterLoad<'_>,
    exits: &Notify,
    mut known: ClusterStatus,
) -> Result<(), DemoError> {
    loop {
        if timeout(COUNT_PERIOD, exits.notified()).await.is_err() {
            load.restart_count();
            continue;
        }
        let exited_at = now();
        // The user may keep a majority down or disable a meter, which must not end the demo.
        match status::until_elected(site).await {
            Ok(status) => {
                report(exited_at, &election(&known, &status))?;
                known = status;
            }
            Err(error) => report(exited_at, &error.to_string())?,
        }
        if let Err(error) = load.until_every_meter_progresses().await {
            report(exited_at, &error.to_string())?;
        }
        say(&format!("  {}", load.count().await))?;
    }
}

fn report(since: Instant, event: &str) -> Result<(), DemoError> {
    say(&format!("  {:4.1} s  {event}", (now() - since).as_secs_f64()))
}

/// Describes how the leadership has changed.
fn election(before: &ClusterStatus, after: &ClusterStatus) -> String {
    let term = |status: &ClusterStatus| status.nodes.iter().map(|node| node.term).max().unwrap_or_default();
    if term(before) == term(after) {
        format!("{} is still the leader, so there is no election", after.leader)
    } else {
        format!("{} is elected leader in Raft term {}", after.leader, term(after))
    }
}
