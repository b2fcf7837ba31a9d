//! Before a node is removed: no partition may lose its majority by that.

use std::time::Duration;

use rookery_cluster::{MemberRole, MembershipError};
use tokio::time::timeout;

use super::error::StoreError;
use super::open::Store;
use crate::clock;
use crate::domain::catalog::{Catalog, Command};
use crate::domain::placement::{Placement, node_of};

/// How long a removal waits for replicas to move: its caller must get the reason within the 30 s of an API call.
const EVACUATION_MAX: Duration = Duration::from_secs(25);

/// How long the node stays without replicas if it is not removed after all, in seconds: the removal needs time, too.
const EVACUATED_S: u64 = 90;

/// The partitions that have no majority of serving nodes without this one, which has a replica of each.
fn endangered(catalog: &Catalog, node: u32) -> usize {
    let is_left = |other| other != node && catalog.epoch_of_node(other).is_some();
    let is_there =
        |it: &&Placement| it.voters.iter().chain(&it.wanted).any(|replica| node_of(*replica) == node);
    catalog.placements().iter().filter(is_there).filter(|it| !it.keeps_majority(is_left)).count()
}

impl Store {
    /// Moves replicas away from a node if partitions cannot do without it.
    pub(super) async fn make_dispensable(&self, node_id: u64) -> Result<(), MembershipError> {
        let (catalog, Ok(node)) = (self.catalog(), u32::try_from(node_id)) else { return Ok(()) };
        if !catalog.writes_sessions() {
            return Ok(());
        }
        let unavailable = |error: StoreError| MembershipError::Unavailable { reason: error.to_string() };
        if catalog.read(Catalog::partition_count) > 0 {
            catalog.catch_up(None).await.map_err(unavailable)?;
        }
        let mut placement = catalog.waits().placement.subscribe();
        let count = || catalog.read(|catalog| endangered(catalog, node));
        let members = self.members().borrow().clone();
        let Some(member) = members.iter().find(|member| member.node_id == node_id).filter(|_| count() > 0)
        else {
            return Ok(());
        };
        if members
            .iter()
            .any(|it| it.node_id != node_id && it.role == MemberRole::Voter && it.epoch.is_some())
        {
            let until = Some(clock::now().plus_seconds(EVACUATED_S));
            catalog.propose_essential(&Command::Evacuate { node, until }).await.map_err(unavailable)?;
            let moved = async { while count() > 0 && placement.changed().await.is_ok() {} };
            if timeout(EVACUATION_MAX, moved).await.is_ok() {
                return Ok(());
            }
            // If this fails, the evacuation ends by its time.
            let _ = catalog.propose_essential(&Command::Evacuate { node, until: None }).await;
        }
        let reason = format!(
            "without {}, {} partitions of the queues would have no majority, and their replicas could not be moved: \
             start the nodes that are down, or try again when `rookery partition list` shows no moves",
            member.name,
            count()
        );
        Err(MembershipError::Refused { reason })
    }
}
