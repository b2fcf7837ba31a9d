//! The demo with a cluster of real `rookery serve` processes.
//!
//! Reading order: [`processes`] starts and kills the nodes, and [`status`] observes them through the admin API.
//! [`meters`] publish all the time, and [`tally`] counts their messages. [`failover`] kills the leader, and afterwards
//! reports on the nodes that the user kills.

mod failover;
mod meters;
mod processes;
mod status;
mod tally;

use std::path::Path;

use meters::MeterLoad;
pub use processes::exit_with_demo;
use processes::{DemoCluster, node_name};
use rookery_cli::arguments::server::DemoArguments;
use tokio::sync::Notify;

use super::device::DeviceMemory;
use super::fleet::DemoFleet;
use super::life::BackgroundFleet;
use super::site::DemoSite;
use super::story::{login, publish, receive, subscribe};
use super::tour::{self, TourOutcome};
use super::webhook::Webhook;
use super::{DemoError, hints, say};

const INTRODUCTION: &str = "This demo runs a cluster and a simulated greenhouse: telemetry, an alarm,\n\
    commands and a firmware update. It then kills the leader under load, and counts\n\
    the lost messages.";

/// Runs the demo with its data in `directory`. Dropping the future kills the nodes.
pub async fn run(arguments: &DemoArguments, directory: &Path) -> Result<(), DemoError> {
    say(INTRODUCTION)?;
    say(&format!("\nStarting {} `rookery serve` processes in {} …", arguments.nodes, directory.display()))?;
    let cluster = &mut DemoCluster::start(arguments, directory)?;
    let site = &cluster.site();
    let formed = status::until_healthy(site, cluster).await?;
    say(&format!("  {} voters formed a cluster, and {} leads", formed.nodes.len(), formed.leader))?;
    let fleet = &DemoFleet::create(site).await?;
    fleet.introduce()?;
    let webhook = Webhook::start(site, fleet).await?;
    // The first output starts the queue partitions.
    status::until_healthy(site, cluster).await?;
    let afterwards = async |TourOutcome { sprinkler, .. }| {
        show_forwarding(site, fleet).await?;
        let leader = status::leader_of(site, &status::until_healthy(site, cluster).await?)?;
        let (load, session) = Box::pin(MeterLoad::create(site, fleet, leader)).await?;
        let remaining_steps = Box::pin(async {
            failover::demonstrate(site, cluster, &load).await?;
            if arguments.once {
                status::show_members(site, cluster).await?;
                return say("Everything was delivered.");
            }
            Box::pin(stay_up(site, cluster, fleet, &load, sprinkler)).await
        });
        tokio::select! {
            result = remaining_steps => result,
            () = Box::pin(load.run(session)) => Ok(()),
        }
    };
    tour::run(site, fleet, webhook, afterwards).await
}

/// Hands the cluster over to the user, and keeps its nodes and devices running.
async fn stay_up(
    site: &DemoSite,
    cluster: &mut DemoCluster,
    fleet: &DemoFleet,
    load: &MeterLoad<'_>,
    sprinkler: DeviceMemory,
) -> Result<(), DemoError> {
    load.slow_down();
    // Once the user knows the pids, any node can disappear, so all API calls come first.
    let background = Box::pin(BackgroundFleet::create(site, fleet)).await?;
    let members = status::show_members(site, cluster).await?;
    // The first node serves the printed commands and the console, so it should stay up.
    let (victim, description) = match status::leader_of(site, &members)? {
        0 => (1, "a follower"),
        leader => (leader, "the leader"),
    };
    say(&hints::for_cluster(site, description, cluster.pid(victim))?)?;
    let exits = Notify::new();
    tokio::select! {
        result = cluster.supervise(&exits) => result,
        result = Box::pin(failover::report_exits(site, load, &exits, members)) => result,
        () = Box::pin(background.run(site, fleet, sprinkler)) => Ok(()),
    }
}

/// Publishes on one node, and receives on another.
async fn show_forwarding(site: &DemoSite, fleet: &DemoFleet) -> Result<(), DemoError> {
    let (source, target) = (1, 2);
    let mut valve = site.open_at(source, &login(&fleet.valve, &fleet.valve_password)).await?;
    let mut backend = site.open_at(target, &login(&fleet.registry, &fleet.registry_password)).await?;
    let (source, target) = (node_name(source), node_name(target));
    say(&format!("\nForwarding: valve -> {source} -> gRPC -> {target} -> backend"))?;
    subscribe(&mut backend, "$devices/+/events/flow").await?;
    let topic = format!("$devices/{}/events/flow", fleet.valve);
    publish(&mut valve, &topic, b"12").await?;
    say(&format!("  valve        published on {source}  {topic}  12"))?;
    let received = receive(&mut backend, "the forwarded message").await?;
    say(&format!("  backend      received on {target}   {received}"))?;
    valve.close().await?;
    Ok(backend.close().await?)
}
