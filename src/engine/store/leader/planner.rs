//! Decides the next change to the placement of partitions, based on the catalog, the members and the time.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use rookery_cluster::partitions::PartitionStatus;
use rookery_cluster::{ClusterMember, MemberRole};

use super::recovery;
use crate::clock;
use crate::domain::catalog::{Catalog, Command};
use crate::domain::placement::StorageSettings;
use crate::domain::placement::plan::{HostPresence, PlanSize, ReplicaHost, plan};

/// How long the first placement waits for all serving nodes to report their storage settings.
const SETTINGS_WAIT: Duration = Duration::from_secs(2);

/// The planner's decision.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::store) enum PlanStep {
    Propose(Box<Command>),
    /// Nothing to do yet, but poll again: a timeout or a heartbeat may change that.
    PollAgain,
    /// Nothing to do until the catalog or the membership changes.
    Rest,
}

/// The planner's timers. Every node runs them, so that a new leader knows how long other nodes have been offline.
#[derive(Default)]
pub(in crate::store) struct Planner {
    offline_since: BTreeMap<u32, Instant>,
    unplaced_since: Option<Instant>,
}

/// Describes the members as potential replica hosts. A node that has not reported its settings counts as offline.
pub fn replica_hosts(catalog: &Catalog, members: &[ClusterMember]) -> Vec<ReplicaHost> {
    let member = |node: u32| members.iter().find(|member| member.node_id == u64::from(node));
    // The member list may lag behind the catalog, so include every serving node.
    let unlisted = catalog.epochs().map(|(node, _)| node).filter(|node| member(*node).is_none());
    let nodes: Vec<u32> =
        members.iter().filter_map(|it| u32::try_from(it.node_id).ok()).chain(unlisted).collect();
    let stays = |node: u32| catalog.evacuated_until(node).is_none();
    let stores = |node: u32| catalog.storage_of(node).is_none_or(|settings| settings.stores);
    // If no storage node is left, the voters store the queues.
    let is_left_to_voters = !nodes.iter().any(|node| stays(*node) && stores(*node));
    let votes = |node| member(node).is_some_and(|member| member.role == MemberRole::Voter);
    let host = |node| {
        let settings = catalog.storage_of(node);
        let serves = settings.is_some() && catalog.epoch_of_node(node).is_some();
        ReplicaHost {
            node,
            is_candidate: stays(node) && (stores(node) || is_left_to_voters && votes(node)),
            presence: if serves { HostPresence::Serves } else { HostPresence::Offline },
            zone: settings.map(|it| it.zone.clone()).unwrap_or_default(),
        }
    };
    nodes.iter().copied().map(host).collect()
}

impl Planner {
    pub(in crate::store) fn step(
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
            return PlanStep::Propose(command.into());
        }
        // Wait for all settings. Otherwise the partitions would be created on the fastest node, and move at once.
        let lacks_settings = catalog.epochs().any(|(node, _)| catalog.storage_of(node).is_none());
        if lacks_settings
            && catalog.placements().is_empty()
            && now - *self.unplaced_since.get_or_insert(now) < SETTINGS_WAIT
        {
            return PlanStep::PollAgain;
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
            false => PlanStep::Propose(Command::Place(changes).into()),
            true if is_counting || is_searching || catalog.evacuations().next().is_some() => {
                PlanStep::PollAgain
            }
            true => PlanStep::Rest,
        }
    }

    /// Marks the hosts that have been offline for too long. Returns whether any other host's timeout is still running.
    fn note_absences(&mut self, catalog: &Catalog, hosts: &mut [ReplicaHost], now: Instant) -> bool {
        let is_offline = |node: u32| catalog.epoch_of_node(node).is_none();
        self.offline_since.retain(|node, _| is_offline(*node) && hosts.iter().any(|host| host.node == *node));
        let mut is_counting = false;
        for host in hosts.iter_mut().filter(|host| host.is_candidate && is_offline(host.node)) {
            let offline_for = now - *self.offline_since.entry(host.node).or_insert(now);
            match catalog.storage_of(host.node).cloned().unwrap_or_default().replace_after_s {
                0 => {}
                limit_s if offline_for.as_secs() >= limit_s => host.presence = HostPresence::Overdue,
                _ => is_counting = true,
            }
        }
        is_counting
    }
}

/// The command that ends an expired evacuation, or deletes the records of a node that has left.
fn outdated(catalog: &Catalog, hosts: &[ReplicaHost]) -> Option<Command> {
    let has_left = |node: u32| hosts.iter().all(|host| host.node != node);
    let ended = catalog.evacuations().find(|(node, until)| *until <= clock::now() || has_left(*node));
    let left = || catalog.storage_settings().find(|(node, _)| has_left(*node));
    ended
        .map(|(node, _)| Command::Evacuate { node, until: None })
        .or_else(|| left().map(|(node, _)| Command::SetStorage { node, settings: None }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::catalog::Record;
    use crate::domain::placement::node_of;

    /// Nodes 1 to 4, of which the first three vote, with one partition that is not placed yet.
    fn cluster(stores: [Option<bool>; 4]) -> (Catalog, Vec<ClusterMember>) {
        let partitions = Record::Partitions { taken: vec![0.into()].into(), placements: Vec::new().into() };
        let epochs = (1..=4).map(|node| Record::Epoch { node, epoch: 1 });
        let settings = (1..).zip(stores).filter_map(|(node, stores)| {
            Some(Record::Storage {
                node,
                settings: StorageSettings { stores: stores?, ..Default::default() },
            })
        });
        let member = |node_id| {
            let role = if node_id < 4 { MemberRole::Voter } else { MemberRole::Learner };
            ClusterMember { node_id, name: String::new(), address: String::new(), role, epoch: Some(1) }
        };
        let catalog = Catalog::from_records(1, epochs.chain([partitions]).chain(settings)).unwrap();
        (catalog, (1..=4).map(member).collect())
    }

    fn placed(step: PlanStep) -> Vec<u32> {
        let PlanStep::Propose(command) = step else { return Vec::new() };
        let Command::Place(changes) = *command else { panic!("{command:?}") };
        changes[0].wanted.iter().copied().map(node_of).collect()
    }

    #[test]
    fn voters_hold_replicas_only_without_storage_nodes() {
        for (stores, nodes) in [([false, true, false, true], &[2, 4][..]), ([false; 4], &[1, 2, 3])] {
            let (catalog, members) = cluster(stores.map(Some));
            let step =
                Planner::default().step(&catalog, &members, &PartitionStatus::default(), clock::monotonic());
            assert_eq!(placed(step), nodes);
        }
    }

    #[test]
    fn the_first_plan_waits_briefly_for_missing_node_settings() {
        let ((catalog, members), start) =
            (cluster([Some(true), None, Some(true), Some(true)]), clock::monotonic());
        let (mut planner, status) = (Planner::default(), PartitionStatus::default());
        assert_eq!(planner.step(&catalog, &members, &status, start), PlanStep::PollAgain);
        assert_eq!(placed(planner.step(&catalog, &members, &status, start + SETTINGS_WAIT)), [1, 3, 4]);
    }
}
