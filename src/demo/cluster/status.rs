//! Observes the demo's cluster through the gRPC admin API.

use std::time::Duration;

use rookery_cli::client::Client;
use rookery_cli::error::CliError;
use rookery_proto::rookery::admin::v1::ClusterStatus;
use serde_json::json;
use tokio::time::sleep;

use super::processes::{DemoCluster, node_name};
use crate::demo::hints::CLUSTER_SERVICE;
use crate::demo::site::DemoSite;
use crate::demo::story::now;
use crate::demo::{DemoError, say};

/// The limit of each wait for the cluster. Only a very busy machine needs more than a few seconds.
pub const CLUSTER_WAIT_MAX: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Waits until every node reports that the cluster can lose a node.
pub async fn until_healthy(site: &DemoSite, cluster: &mut DemoCluster) -> Result<ClusterStatus, DemoError> {
    let mut status = ClusterStatus::default();
    for node in 0..site.nodes.len() {
        status = poll(
            site,
            [node].into_iter().cycle(),
            || cluster.expect_running(),
            |it| obstacle(it, site.nodes.len()),
        )
        .await?;
    }
    Ok(status)
}

/// Waits until a running node leads. Any node may be down, so the nodes are asked in turn.
pub async fn until_elected(site: &DemoSite) -> Result<ClusterStatus, DemoError> {
    let obstacle = |status: &ClusterStatus| {
        let is_led = status.nodes.iter().any(|it| it.name == status.leader && it.state != "unreachable");
        (!is_led).then(|| "no leader was elected".to_owned())
    };
    poll(site, (0..site.nodes.len()).cycle(), || Ok(()), obstacle).await
}

/// The index of the leader.
pub fn leader_of(site: &DemoSite, status: &ClusterStatus) -> Result<usize, DemoError> {
    let index = (0..site.nodes.len()).find(|node| node_name(*node) == status.leader);
    index.ok_or_else(|| DemoError::Unexpected {
        what: "the leader",
        found: status.leader.clone(),
        expected: "a node of the demo",
    })
}

/// Prints each member's state, process and addresses, and returns the status that was printed.
pub async fn show_members(site: &DemoSite, cluster: &mut DemoCluster) -> Result<ClusterStatus, DemoError> {
    let mut status = until_healthy(site, cluster).await?;
    status.nodes.sort_by(|a, b| a.name.cmp(&b.name));
    say(&format!("\nMembers, from {CLUSTER_SERVICE}/GetStatus over gRPC:"))?;
    for (node, (member, addresses)) in status.nodes.iter().zip(&site.nodes).enumerate() {
        let (name, state, pid) = (&member.name, &member.state, cluster.pid(node));
        say(&format!("  {name}  {state:<8}  pid {pid:<7}  MQTT {}  API {}", addresses.mqtts, addresses.api))?;
    }
    Ok(status)
}

/// Why a cluster that should have `size` voters is not healthy yet.
fn obstacle(status: &ClusterStatus, size: usize) -> Option<String> {
    if let Some(node) = status.nodes.iter().find(|it| !matches!(it.state.as_str(), "leader" | "follower")) {
        return Some(format!("{} is {} {}", node.name, node.state, node.reason));
    }
    let queues = status.queues.clone().unwrap_or_default();
    let obstacles = [
        (status.nodes.len() != size, "a node has not joined"),
        (status.leader.is_empty(), "there is no leader"),
        (status.nodes.iter().any(|it| it.newest_format != status.format), "the data format is not agreed"),
        (queues.starting + queues.leaderless + queues.under_replicated > 0, "partitions are catching up"),
        (status.survives_node_losses() == 0, "the cluster cannot lose a node"),
    ];
    obstacles.into_iter().find_map(|(applies, text)| applies.then(|| text.to_owned()))
}

/// Asks for the status until `obstacle` finds nothing. Gives up at once if `check` fails. `nodes` is endless, and
/// yields the node to ask at first and after each failed call.
async fn poll(
    site: &DemoSite,
    mut nodes: impl Iterator<Item = usize>,
    mut check: impl FnMut() -> Result<(), DemoError>,
    obstacle: impl Fn(&ClusterStatus) -> Option<String>,
) -> Result<ClusterStatus, DemoError> {
    let (deadline, mut client, mut node) = (now() + CLUSTER_WAIT_MAX, None, 0);
    loop {
        check()?;
        if client.is_none() {
            node = nodes.next().expect("the list is endless");
        }
        let reason = match Box::pin(get_status(site, node, &mut client)).await {
            Ok(status) => match obstacle(&status) {
                Some(reason) => reason,
                None => return Ok(status),
            },
            Err(error) => error.to_string(),
        };
        if now() >= deadline {
            return Err(DemoError::Unhealthy { seconds: CLUSTER_WAIT_MAX.as_secs(), reason });
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Keeps the client only after a success, because a joining node replaces its CA and admin token.
async fn get_status(
    site: &DemoSite,
    node: usize,
    kept: &mut Option<Client>,
) -> Result<ClusterStatus, DemoError> {
    let mut client = kept.take().map_or_else(|| site.api_at(node), Ok)?;
    let response = client.call(CLUSTER_SERVICE, "GetStatus", json!({})).await?;
    *kept = Some(client);
    Ok(response.transcode_to().map_err(|error| CliError::Answer(error.to_string()))?)
}
