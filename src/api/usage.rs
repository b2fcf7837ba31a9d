//! Combines the catalog and the reports of all nodes into one view of who uses which shared resource.

use std::collections::BTreeSet;

use rookery_engine::domain::amount::rounded_bytes;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::fairness::{HELD_PER_FREE, Holding, SharedResource, UsageLedger};
use rookery_engine::domain::id::FolderId;
use rookery_engine::domain::memory::MemoryUse;
use rookery_engine::domain::memory_parts::MemoryPart;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::queue::lasting_room::ClusterRoom;
use rookery_engine::store::queues::QueueLimit;
use rookery_proto::rookery::node::v1::{AskUsage, NodeUsage, answer, question};

use super::operators::{ClusterAnswers, Operators, ask_all};

/// A space counts as being at its fair share once the free part is within this fraction of its reserve. The last
/// request that fits never ends exactly at the threshold.
const FAIR_SHARE_MARGIN: u64 = 4;
/// A smaller disk reserve would have no effect, and is ignored.
const DISK_RESERVE_BYTES_MIN: u64 = 64 * 1024;

/// Asks every node for its latest measurement.
pub async fn ask_nodes(operators: &dyn Operators) -> ClusterAnswers<NodeUsage> {
    let take = |answer| match answer {
        answer::Answer::Usage(usage) => Some(usage),
        _ => None,
    };
    ask_all(operators, &question::Question::Usage(AskUsage {}), take).await
}

/// The memory measurement in a node's report.
pub fn memory_of(node: &NodeUsage) -> MemoryUse {
    MemoryUse { used_bytes: node.memory_used_bytes, limit_bytes: node.memory_limit_bytes.unwrap_or(u64::MAX) }
}

/// The largest part of a node's memory, with its size and what shrinks it. The unexplained rest includes the memory of
/// an empty node, which nothing shrinks, so a part that takes a tenth of the limit is named instead.
pub fn largest_memory_part(node: &NodeUsage) -> Option<String> {
    let mut parts = node.memory_parts.iter().filter_map(|it| Some((MemoryPart::parse(&it.name)?, it.bytes)));
    let is_large = |(part, bytes): &(MemoryPart, u64)| {
        *part != MemoryPart::Other && memory_of(node).is_large_part(*bytes)
    };
    let (part, bytes) = parts.clone().find(is_large).or_else(|| parts.next())?;
    Some(format!("{} ({}): {}", part.as_str(), rounded_bytes(bytes), part.remedy()))
}

/// The use of one resource in the whole cluster.
pub struct ResourceUsage {
    pub resource: SharedResource,
    /// The usage of each folder and space.
    pub ledger: UsageLedger,
    /// The cluster's limit, if the resource has one.
    pub limit: Option<u64>,
    /// The ratio of physical to logical size, at most 1. Queues share and compress payloads, so their backlog can be
    /// much larger than the disk.
    density: f64,
    /// The disk space that a compaction and a snapshot of the catalog can take at any moment.
    transient_bytes: u64,
}

impl ResourceUsage {
    /// Adds up one resource. `nodes` has the name and report of each node.
    pub fn new(resource: SharedResource, catalog: &Catalog, nodes: &[(String, NodeUsage)]) -> Self {
        if resource == SharedResource::QueueBytes {
            return Self::of_queues(catalog, nodes);
        }
        let mut ledger = UsageLedger::default();
        for (folder, space) in catalog.all_spaces() {
            ledger.add(folder, &space, catalog.used_by(&space, resource));
        }
        let limit = match resource {
            SharedResource::Connections => connection_limit(nodes, catalog.epochs().count()),
            _ => catalog.total_and_limit(resource).map(|(_, limit)| limit),
        };
        Self { resource, ledger, limit, density: 1.0, transient_bytes: 0 }
    }

    fn of_queues(catalog: &Catalog, nodes: &[(String, NodeUsage)]) -> Self {
        let backlogs = nodes.iter().flat_map(|(_, node)| &node.queue_bytes);
        let ledger = queue_ledger(catalog, backlogs.map(|(id, bytes)| (id, *bytes)));
        let room = nodes.iter().filter_map(|(_, node)| node.disk_room_bytes).min();
        let on_disk = nodes.iter().map(|(_, node)| node.disk_used_bytes).max().unwrap_or_default();
        let for_compaction = nodes.iter().map(|(_, node)| node.compaction_bytes).max().unwrap_or_default();
        let for_snapshot = catalog.stored_message_totals().1 + catalog.command_totals().1;
        Self {
            transient_bytes: for_compaction + for_snapshot,
            resource: SharedResource::QueueBytes,
            limit: room.map(|room| room.saturating_add(ledger.total())),
            density: (on_disk as f64 / ledger.total().max(1) as f64).min(1.0),
            ledger,
        }
    }

    /// The use of queues without the backlogs of outputs that publish into their own space.
    #[must_use]
    pub fn without_local_outputs(&self, catalog: &Catalog, nodes: &[(String, NodeUsage)]) -> Self {
        let backlogs = nodes.iter().flat_map(|(_, node)| {
            node.queue_bytes.iter().map(|(id, bytes)| {
                (id, bytes.saturating_sub(node.local_output_bytes.get(id).copied().unwrap_or_default()))
            })
        });
        Self { ledger: queue_ledger(catalog, backlogs), ..*self }
    }

    /// The use of queues on disks with this room. `None` stands for no limit.
    #[must_use]
    pub fn with_room(&self, room: Option<ClusterRoom>) -> Self {
        Self {
            ledger: self.ledger.clone(),
            limit: room.map(|room| room.bytes.saturating_add(self.ledger.total())),
            density: room.map_or(self.density, |room| room.density),
            ..*self
        }
    }

    /// Adds up every resource, in the order of [`SharedResource::ALL`].
    pub fn all(catalog: &Catalog, nodes: &[(String, NodeUsage)]) -> Vec<Self> {
        SharedResource::ALL.into_iter().map(|resource| Self::new(resource, catalog, nodes)).collect()
    }

    /// How much a space must leave free for smaller users.
    pub fn reserve(&self, catalog: &Catalog, folder: &FolderId, space: &SpaceId) -> u64 {
        let counted = catalog.competitors(folder).reserve(self.ledger.holding(folder, space));
        let reserve = (counted as f64 * self.density) as u64;
        // Temporary files must not use up the reserve. Large users leave room for them, and small users need not.
        reserve + self.transient_bytes.min(reserve * HELD_PER_FREE)
    }

    /// The limit on a space's queues, if this is the use of queues.
    pub fn queue_limit(&self, catalog: &Catalog, folder: &FolderId, space: &SpaceId) -> QueueLimit {
        let quota = catalog.folder_quota(folder, self.resource);
        if let Some(quota) = quota.filter(|quota| self.ledger.of_folder(folder) >= *quota) {
            return QueueLimit::QuotaReached(quota);
        }
        let reserve = self.reserve(catalog, folder, space);
        QueueLimit::Reserve(if reserve < DISK_RESERVE_BYTES_MIN { 0 } else { reserve })
    }

    /// How much a space may still add before it is refused. What other spaces hold in `freed` counts as free.
    pub fn headroom(
        &self,
        catalog: &Catalog,
        folder: &FolderId,
        space: &SpaceId,
        freed: &UsageLedger,
    ) -> u64 {
        let own = freed.of_space(space);
        let (freed_in_cluster, freed_in_folder) = (freed.total() - own, freed.of_folder(folder) - own);
        // What a space adds also raises the part that it must leave free.
        let step = Holding { space: HELD_PER_FREE, folder: HELD_PER_FREE };
        let cost = 1.0 + catalog.competitors(folder).reserve(step) as f64 / HELD_PER_FREE as f64;
        let in_cluster = self.limit.map_or(u64::MAX, |limit| {
            let room = limit.saturating_sub(self.ledger.total() + self.reserve(catalog, folder, space));
            ((room as f64 / self.density.max(f64::EPSILON) + freed_in_cluster as f64) / cost) as u64
        });
        let in_folder = catalog.folder_quota(folder, self.resource).map_or(u64::MAX, |quota| {
            quota.saturating_add(freed_in_folder).saturating_sub(self.ledger.of_folder(folder))
        });
        in_cluster.min(in_folder)
    }

    /// Whether the fairness rule refuses a space, or is about to.
    pub fn is_at_fair_share(&self, catalog: &Catalog, folder: &FolderId, space: &SpaceId) -> bool {
        let Some(limit) = self.limit else { return false };
        let reserve = self.reserve(catalog, folder, space);
        reserve > 0
            && limit.saturating_sub(self.ledger.total()) <= reserve + reserve.div_ceil(FAIR_SHARE_MARGIN)
    }
}

/// Adds up backlogs, each given with the ID of its registry or broker.
fn queue_ledger<'a>(catalog: &Catalog, backlogs: impl Iterator<Item = (&'a String, u64)>) -> UsageLedger {
    let mut ledger = UsageLedger::default();
    for (id, bytes) in backlogs {
        if let Some(owner) = catalog.principal(id)
            && let Some(folder) = catalog.folder_of(&owner)
        {
            ledger.add(folder, &owner.space(), bytes);
        }
    }
    ledger
}

/// The folders that have a registry, a broker or a quota.
pub fn known_folders(catalog: &Catalog) -> BTreeSet<&FolderId> {
    let with_quotas = catalog.folder_quotas().map(|(folder, _)| folder);
    catalog.all_spaces().map(|(folder, _)| folder).chain(with_quotas).collect()
}

/// The sum of the nodes' limits. The catalog also counts the clients of a serving node that has not reported, so such a
/// node is assumed to have the average limit.
fn connection_limit(nodes: &[(String, NodeUsage)], serving_nodes: usize) -> Option<u64> {
    let reported = nodes.iter().map(|(_, node)| node.connections_max).reduce(u64::saturating_add)?;
    let average = reported / nodes.len() as u64;
    let silent_nodes = serving_nodes.saturating_sub(nodes.len()) as u64;
    Some(reported.saturating_add(average.saturating_mul(silent_nodes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_node_does_not_lower_the_connection_limit() {
        // Guards against comparing the clients of all nodes with the limits of only some, as in a rolling upgrade.
        let nodes = [100, 300]
            .map(|connections_max| (String::new(), NodeUsage { connections_max, ..NodeUsage::default() }));
        assert_eq!(connection_limit(&nodes, 2), Some(400));
        assert_eq!(connection_limit(&nodes, 3), Some(600));
        assert_eq!(connection_limit(&[], 3), None);
    }
}
