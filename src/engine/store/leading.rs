//! What the catalog's leader does by itself: it lets time pass, and places the partitions.
//!
//! Every node works out whether there is something to do, and only then asks whether it leads. So a node without
//! persistent sessions and wills is never woken, and a new leader needs no signal.

use std::sync::Arc;
use std::time::Duration;

use rookery_background::task;
use rookery_cluster::{ClusterMember, Lease, MemberRole, NodeStatus};
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};

use super::catalog::CatalogHandle;
use super::duty::Background;
use super::error::StoreError;
use crate::clock;
use crate::domain::catalog::{Catalog, Command};
use crate::domain::placement::{ReplicaHost, plan};

const LOG_TARGET: &str = "rookery::store::leading";

/// How soon a node looks again if there is work that it has not done: it may lead by then.
const AGAIN: Duration = Duration::from_millis(250);

/// The least time between two commands: sessions that expire one after the other share entries of the log.
const PAUSE: Duration = Duration::from_millis(20);

/// The longest sleep until something is due, because the time of day may be set meanwhile.
const SLEEP_MAX: Duration = Duration::from_secs(60);

/// The duties of one node.
pub(super) struct LeaderDuties {
    pub(super) catalog: CatalogHandle,
    pub(super) lease: Lease,
    pub(super) status: watch::Receiver<NodeStatus>,
    pub(super) members: watch::Receiver<Arc<Vec<ClusterMember>>>,
}

impl LeaderDuties {
    pub(super) fn start(self) -> Background {
        Background(tokio::spawn(task::essential("duties of the leader", async move {
            tokio::join!(self.tick(), self.place());
        })))
    }

    async fn tick(&self) {
        let mut due = self.catalog.waits().due.subscribe();
        loop {
            let now = clock::now();
            let left_ns = due.borrow_and_update().map(|at| at.nanoseconds.saturating_sub(now.nanoseconds));
            // The sender lives as long as the catalog.
            match left_ns {
                None => drop(due.changed().await),
                Some(0) => drop(self.propose(&Command::Tick { now }).await),
                Some(left_ns) => {
                    drop(timeout(SLEEP_MAX.min(Duration::from_nanos(left_ns)), due.changed()).await)
                }
            }
        }
    }

    async fn place(&self) {
        let (mut placement, mut members) = (self.catalog.waits().placement.subscribe(), self.members.clone());
        loop {
            placement.mark_unchanged();
            let known = Arc::clone(&members.borrow_and_update());
            let (command, is_evacuating) =
                self.catalog.read(|it| (next_command(it, &known), it.evacuations().next().is_some()));
            if let Some(command) = command {
                let lost = self.catalog.read(|catalog| lost_partitions(catalog, &command));
                if self.propose(&command).await && !lost.is_empty() {
                    tracing::error!(
                        target: LOG_TARGET,
                        partitions = ?lost,
                        "most replicas of these partitions are gone for good: they begin anew, and their sessions have ended"
                    );
                }
                continue;
            }
            tokio::select! {
                _ = placement.changed() => {}
                Ok(()) = members.changed() => {}
                () = sleep(AGAIN), if is_evacuating => {}
            }
        }
    }

    /// Proposes a command if this node leads, and pauses. Returns whether it was applied.
    async fn propose(&self, command: &Command) -> bool {
        let leads = {
            let status = self.status.borrow();
            status.leader_id == Some(status.node_id)
        };
        let mut is_applied = false;
        if leads && self.lease.is_valid() {
            match self.catalog.propose_essential(command).await {
                Ok(()) => is_applied = true,
                Err(error) => tracing::debug!(target: LOG_TARGET, %error, "will be tried again"),
            }
        }
        sleep(if is_applied { PAUSE } else { AGAIN }).await;
        is_applied
    }
}

impl CatalogHandle {
    /// Proposes what has to go on while the disk is nearly full, and waits until it is applied here.
    pub(super) async fn propose_essential(&self, command: &Command) -> Result<(), StoreError> {
        let (done, result) = oneshot::channel();
        self.submit_essential(command, |result| drop(done.send(result.map(drop))));
        result.await.unwrap_or(Err(StoreError::Closing))
    }
}

/// What the placement needs next, if anything.
fn next_command(catalog: &Catalog, members: &[ClusterMember]) -> Option<Command> {
    if catalog.partition_count() == 0 || members.is_empty() {
        return None;
    }
    let member = |node: u32| members.iter().find(|member| member.node_id == u64::from(node));
    let is_over = |(node, until): &(u32, _)| *until <= clock::now() || member(*node).is_none();
    if let Some((node, _)) = catalog.evacuations().find(is_over) {
        return Some(Command::Evacuate { node, until: None });
    }
    // The list of members may lag behind the catalog, and a node that serves is one in any case.
    let unlisted = catalog.epochs().map(|(node, _)| node).filter(|node| member(*node).is_none());
    let listed = members.iter().filter_map(|member| u32::try_from(member.node_id).ok());
    let host = |node| ReplicaHost {
        node,
        is_candidate: member(node).is_some_and(|member| member.role == MemberRole::Voter)
            && catalog.evacuations().all(|(evacuated, _)| evacuated != node),
        serves: catalog.epoch_of_node(node).is_some(),
    };
    let hosts: Vec<ReplicaHost> = listed.chain(unlisted).map(host).collect();
    let changes = plan(catalog.placements(), catalog.partition_count(), &hosts, rand::random);
    (!changes.is_empty()).then_some(Command::Place(changes))
}

fn lost_partitions(catalog: &Catalog, command: &Command) -> Vec<u16> {
    let Command::Place(changes) = command else { return Vec::new() };
    let is_founded =
        |number: &u16| catalog.placements().get(usize::from(*number)).is_some_and(|it| it.is_founded());
    changes
        .iter()
        .filter(|change| change.begins_anew)
        .map(|change| change.partition)
        .filter(is_founded)
        .collect()
}
