//! What the placement of partitions needs next, from the catalog, the members and the time.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use rookery_cluster::partitions::PartitionStatus;
use rookery_cluster::{ClusterMember, MemberRole};

use super::recovery;
use crate::clock;
use crate::domain::catalog::{Catalog, Command};
use crate::domain::placement::StorageSettings;
use crate::domain::placement::plan::{HostPresence, PlanSize, ReplicaHost, plan};

/// How long the first plan waits for the settings of a node that serves.
const SETTINGS_WAIT: Duration = Duration::from_secs(2);

/// What to do now.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PlanStep {
    Propose(Command),
    /// Nothing, but time or heartbeats may change that.
    LookAgain,
    /// Nothing until the catalog or the members change.
    Rest,
}

/// Every node keeps one, so a new leader knows for how long the others have been away.
#[derive(Default)]
pub(super) struct Planner {
    away_since: BTreeMap<u32, Instant>,
    unplaced_since: Option<Instant>,
}

/// The members as placing sees them. A node that has yet to tell its settings counts as away.
pub fn replica_hosts(catalog: &Catalog, members: &[ClusterMember]) -> Vec<ReplicaHost> {
    let member = |node: u32| members.iter().find(|member| member.node_id == u64::from(node));
    // The list of members may lag behind the catalog, and a node that serves is one in any case.
    let unlisted = catalog.epochs().map(|(node, _)| node).filter(|node| member(*node).is_none());
    let nodes: Vec<u32> =
        members.iter().filter_map(|it| u32::try_from(it.node_id).ok()).chain(unlisted).collect();
    let stays = |node: u32| catalog.evacuated_until(node).is_none();
    let stores = |node: u32| catalog.storage_of(node).is_none_or(|settings| settings.stores);
    // Queues have to be somewhere.
    let is_left_to_voters = !nodes.iter().any(|node| stays(*node) && stores(*node));
    let votes = |node| member(node).is_some_and(|member| member.role == MemberRole::Voter);
    let host = |node| {
        let settings = catalog.storage_of(node);
        let serves = settings.is_some() && catalog.epoch_of_node(node).is_some();
        ReplicaHost {
            node,
            is_candidate: stays(node) && (stores(node) || is_left_to_voters && votes(node)),
            presence: if serves { HostPresence::Serves } else { HostPresence::Away },
            zone: settings.map(|it| it.zone.clone()).unwrap_or_default(),
        }
    };
    nodes.iter().copied().map(host).collect()
}

impl Planner {
    pub(super) fn step(
        &mut self,
        catalog: &Catalog,
        members: &[ClusterMember],
        status: &PartitionStatus,
        now: Instant,
    ) -> PlanStep {
        if catalog.partition_count() == 0 || members.is_empty() {
            return PlanStep::Rest;
        }
        let mut hosts = replica_hosts(catalog, members);
        if let Some(command) = outdated(catalog, &hosts) {
            return PlanStep::Propose(command);
        }
        // Else the partitions would be founded on the quickest node, and move at once.
        let is_untold = catalog.epochs().any(|(node, _)| catalog.storage_of(node).is_none());
        if is_untold
            && catalog.placements().is_empty()
            && now - *self.unplaced_since.get_or_insert(now) < SETTINGS_WAIT
        {
            return PlanStep::LookAgain;
        }
        let is_counting = self.note_absences(catalog, &mut hosts, now);
        let (mut changes, is_searching) = recovery::of_lost(catalog, &hosts, status);
        if changes.is_empty() {
            let asked = catalog.storage_settings().map(|(_, settings)| settings.replicas).max();
            let replicas = asked.unwrap_or(StorageSettings::default().replicas).into();
            let size = PlanSize { partitions: catalog.partition_count(), replicas };
            changes = plan(catalog.placements(), size, &hosts, rand::random);
        }
        match changes.is_empty() {
            false => PlanStep::Propose(Command::Place(changes)),
            true if is_counting || is_searching || catalog.evacuations().next().is_some() => {
                PlanStep::LookAgain
            }
            true => PlanStep::Rest,
        }
    }

    /// Marks the hosts that have been away for too long. Returns whether others are about to be.
    fn note_absences(&mut self, catalog: &Catalog, hosts: &mut [ReplicaHost], now: Instant) -> bool {
        let is_away = |node: u32| catalog.epoch_of_node(node).is_none();
        self.away_since.retain(|node, _| is_away(*node) && hosts.iter().any(|host| host.node == *node));
        let mut is_counting = false;
        for host in hosts.iter_mut().filter(|host| host.is_candidate && is_away(host.node)) {
            let away = now - *self.away_since.entry(host.node).or_insert(now);
            match catalog.storage_of(host.node).cloned().unwrap_or_default().replace_after_s {
                0 => {}
                limit_s if away.as_secs() >= limit_s => host.presence = HostPresence::Overdue,
                _ => is_counting = true,
            }
        }
        is_counting
    }
}

/// The command that ends an evacuation whose time is over, or forgets a node that has left.
fn outdated(catalog: &Catalog, hosts: &[ReplicaHost]) -> Option<Command> {
    let has_left = |node: u32| hosts.iter().all(|host| host.node != node);
    let ended = catalog.evacuations().find(|(node, until)| *until <= clock::now() || has_left(*node));
    let left = || catalog.storage_settings().find(|(node, _)| has_left(*node));
    ended
        .map(|(node, _)| Command::Evacuate { node, until: None })
        .or_else(|| left().map(|(node, _)| Command::SetStorage { node, settings: None }))
}
