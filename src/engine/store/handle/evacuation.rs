//! Moves partition replicas off a node, on an operator's request or before the node is removed.

use std::time::Duration;

use rookery_cluster::{MemberRole, MembershipError};
use tokio::time::timeout;

use crate::clock;
use crate::domain::catalog::{Catalog, Command};
use crate::domain::placement::{Placement, node_of};
use crate::domain::timestamp::Timestamp;
use crate::store::error::StoreError;
use crate::store::open::Store;

/// How long a removal waits for replicas to move. Below the 30 s API timeout, so that the caller gets a proper error.
const EVACUATION_MAX: Duration = Duration::from_secs(25);

/// The duration of the evacuation before a removal, in seconds. It covers the removal, and expires if that fails.
const EVACUATED_S: u64 = 90;

/// How long a node must stay free of replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Evacuation {
    /// Ends the evacuation.
    Cancelled,
    /// For at least this many seconds.
    For(u64),
    /// Until it is cancelled.
    Lasting,
}

/// Counts the partitions with a replica on `node` that would lose their majority without it. Other nodes under
/// evacuation count as gone, because they may be removed at the same time.
fn endangered(catalog: &Catalog, node: u32) -> usize {
    let is_left = |other| {
        other != node && catalog.epoch_of_node(other).is_some() && catalog.evacuated_until(other).is_none()
    };
    let is_there =
        |it: &&Placement| it.voters.iter().chain(&it.wanted).any(|replica| node_of(*replica) == node);
    catalog.placements().iter().filter(is_there).filter(|it| !it.keeps_majority(is_left)).count()
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn unavailable(error: StoreError) -> MembershipError {
    MembershipError::Unavailable { reason: error.to_string() }
}

impl Store {
    /// Begins or ends the evacuation of a member.
    ///
    /// # Errors
    /// [`MembershipError`] if no other node can take the replicas, or the change cannot be committed.
    pub async fn evacuate(&self, node_id: u64, evacuation: Evacuation) -> Result<(), MembershipError> {
        let (catalog, node) = (self.catalog(), node_id as u32);
        catalog.catch_up(None).await.map_err(unavailable)?;
        let known = catalog.read(|it| it.evacuated_until(node));
        let until = match evacuation {
            Evacuation::Cancelled => None,
            Evacuation::For(seconds) => Some(clock::now().plus_seconds(seconds)).max(known),
            Evacuation::Lasting => Some(Timestamp { nanoseconds: u64::MAX }),
        };
        if until.is_some() && !self.has_other_host(node) {
            let reason = "no other serving node can take the replicas".to_owned();
            return Err(MembershipError::Refused { reason });
        }
        if until != known {
            catalog.propose_essential(&Command::Evacuate { node, until }).await.map_err(unavailable)?;
        }
        Ok(())
    }

    /// Whether another serving node could take replicas: a storage node or voter that is not being evacuated.
    fn has_other_host(&self, node: u32) -> bool {
        let members = self.members().borrow().clone();
        let mut others = members.iter().filter(|it| it.node_id != u64::from(node) && it.epoch.is_some());
        self.catalog().read(|catalog| {
            others.any(|member| {
                let other = member.node_id as u32;
                let stores = catalog.storage_of(other).is_some_and(|settings| settings.stores);
                (stores || member.role == MemberRole::Voter) && catalog.evacuated_until(other).is_none()
            })
        })
    }

    /// Moves replicas off a node before its removal. Fails if any partition would still lose its majority.
    /// Returns whether this call began an evacuation.
    pub(in crate::store) async fn evacuate_for_removal(&self, node_id: u64) -> Result<bool, MembershipError> {
        let (catalog, Ok(node)) = (self.catalog(), u32::try_from(node_id)) else { return Ok(false) };
        if catalog.read(Catalog::partition_count) > 0 {
            catalog.catch_up(None).await.map_err(unavailable)?;
        }
        let mut placement = catalog.waits().placement.subscribe();
        let count = || catalog.read(|catalog| endangered(catalog, node));
        // The leader cannot be removed anyway. Any other serving node is marked as evacuated before the final majority
        // check. Otherwise two concurrent removals could each rely on the other node.
        let leads = self.status().borrow().leader_id == Some(node_id);
        let has_replicas = |it: &Catalog| it.placements().iter().any(|it| it.replica_on(node).is_some());
        let is_busy = || !leads && catalog.read(|it| it.epoch_of_node(node).is_some() && has_replicas(it));
        let members = self.members().borrow().clone();
        let Some(member) = members.iter().find(|member| member.node_id == node_id) else { return Ok(false) };
        let mut has_begun = false;
        if (is_busy() || count() > 0) && self.has_other_host(node) {
            has_begun = catalog.read(|it| it.evacuated_until(node).is_none());
            self.evacuate(node_id, Evacuation::For(EVACUATED_S)).await?;
            let moved = async { while (is_busy() || count() > 0) && placement.changed().await.is_ok() {} };
            if timeout(EVACUATION_MAX, moved).await.is_err() && count() > 0 && has_begun {
                // If this fails, the evacuation expires on its own.
                let _ = catalog.propose_essential(&Command::Evacuate { node, until: None }).await;
            }
        }
        if count() == 0 {
            return Ok(has_begun);
        }
        let reason = format!(
            "without {}, {} partitions of the queues would have no majority, and their replicas could not be moved: \
             start the nodes that are down, or try again when `rookery partition list` shows no moves. If they are \
             permanently lost, see `rookery partition recover`",
            member.name,
            count()
        );
        Err(MembershipError::Refused { reason })
    }
}
