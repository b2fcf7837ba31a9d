//! The demo with a cluster of real `rookery serve` processes.
//!
//! Reading order: [`processes`] starts and kills the nodes, and [`status`] observes them through the admin API.
//! [`failover`] kills the leader under load, and [`tally`] counts what the clients see meanwhile.

mod failover;
mod processes;
mod status;
mod tally;

use std::path::Path;

pub use processes::exit_with_demo;
use processes::{DemoCluster, node_name};
use rookery_cli::arguments::server::DemoArguments;

use super::fleet::DemoFleet;
use super::life::BackgroundFleet;
use super::site::DemoSite;
use super::story::{login, publish, receive, subscribe};
use super::tour::{self, TourOutcome};
use super::webhook::Webhook;
use super::{DemoError, hints, say};

/// Runs the demo with its data in `directory`. Dropping the future kills the nodes.
pub async fn run(arguments: &DemoArguments, directory: &Path) -> Result<(), DemoError> {
    say(&format!("Starting {} `rookery serve` processes in {} …", arguments.nodes, directory.display()))?;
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
        Box::pin(failover::demonstrate(site, cluster, fleet)).await?;
        if arguments.once {
            status::show_members(site, cluster).await?;
            return say("Everything was delivered.");
        }
        // Once the user knows the pids, any node can disappear, so all API calls come first.
        let background = Box::pin(BackgroundFleet::create(site, fleet)).await?;
        status::show_members(site, cluster).await?;
        say(&hints::for_cluster(site, cluster.pid(1))?)?;
        tokio::select! {
            result = cluster.supervise() => result,
            () = Box::pin(background.run(site, fleet, sprinkler)) => Ok(()),
        }
    };
    tour::run(site, fleet, webhook, afterwards).await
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
