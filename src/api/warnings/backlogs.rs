//! Warnings about registries and brokers whose backlogs are so large that their publishers are rejected.

use std::cmp::Reverse;

use rookery_engine::domain::amount::rounded_bytes;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::fairness::SharedResource;
use rookery_engine::domain::id::FolderId;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::store::queues::{QueueLimit, Queues};
use rookery_proto::rookery::node::v1::NodeUsage;

use super::kind::WarningKind;
use super::set::{Affected, WarningSet};
use crate::api::queue_reports::QueueReports;
use crate::api::usage::ResourceUsage;

/// How many of a folder's largest queues a warning names.
const NAMED_QUEUES: usize = 3;
/// Each partition reports this many queues. Partitions know no folders, so other folders' queues may come first.
const QUEUES_MAX: usize = 1000;

/// A space whose queues accept no messages.
struct BlockedSpace {
    space: SpaceId,
    folder: FolderId,
    held_bytes: u64,
    /// The folder's quota, if that is reached. Otherwise the space has its fair share of the disks.
    quota_bytes: Option<u64>,
}

/// The spaces whose queues accept no messages, and the largest queues.
pub struct BlockedSpaces {
    spaces: Vec<BlockedSpace>,
    largest: QueueReports,
}

impl BlockedSpaces {
    /// Asks the partitions only if a space is blocked. `nodes` has the name and report of each node.
    pub async fn find(queues: &Queues, catalog: &Catalog, nodes: &[(String, NodeUsage)]) -> Self {
        let usage = ResourceUsage::new(SharedResource::QueueBytes, catalog, nodes);
        let room = usage.limit.map_or(u64::MAX, |limit| limit.saturating_sub(usage.ledger.total()));
        let blocked = |(folder, space): (&FolderId, SpaceId)| {
            let held_bytes = usage.ledger.of_space(&space);
            let has_queues = held_bytes > 0
                || catalog.persistent_sessions_of_space_count(&space) > 0
                || catalog.outputs_of(&space).next().is_some();
            let quota_bytes = match usage.queue_limit(catalog, folder, &space) {
                QueueLimit::QuotaReached(bytes) => Some(bytes),
                QueueLimit::Reserve(bytes) if room < bytes => None,
                QueueLimit::Reserve(_) => return None,
            };
            has_queues.then(|| BlockedSpace { space, folder: folder.clone(), held_bytes, quota_bytes })
        };
        let spaces: Vec<_> = catalog.all_spaces().filter_map(blocked).collect();
        let largest = match spaces.is_empty() {
            true => QueueReports::default(),
            false => QueueReports::largest(queues, catalog, QUEUES_MAX).await,
        };
        Self { spaces, largest }
    }

    /// Adds a case for each space.
    pub fn add_to(&self, warnings: &mut WarningSet<'_>, catalog: &Catalog) {
        for BlockedSpace { space, folder, held_bytes, quota_bytes } in &self.spaces {
            let (kind, cause) = match quota_bytes {
                Some(quota) => (
                    &WarningKind::QUEUE_QUOTA_REACHED,
                    format!("the folder's queues have reached their quota of {}", rounded_bytes(*quota)),
                ),
                None => (
                    &WarningKind::PUBLISHERS_REJECTED,
                    format!("its queues hold {}, their fair share of the disks", rounded_bytes(*held_bytes)),
                ),
            };
            let detail = match self.largest_of(folder, catalog) {
                none if none.is_empty() => cause,
                largest => format!("{cause}; largest: {}", largest.join(", ")),
            };
            warnings.add(kind, Affected::Entity(&space.owner()), *held_bytes, &detail);
        }
    }

    /// Describes the largest queues of a folder's sessions and shared subscriptions.
    fn largest_of(&self, folder: &FolderId, catalog: &Catalog) -> Vec<String> {
        let owners =
            self.largest.found.iter().filter_map(|(id, report)| Some((catalog.session(*id)?, report.bytes)));
        let mut owners: Vec<_> = owners
            .filter(|(session, bytes)| *bytes > 0 && catalog.folder_of(&session.principal) == Some(folder))
            .collect();
        owners.sort_by_key(|(session, bytes)| (Reverse(*bytes), session.id));
        let described = owners.iter().take(NAMED_QUEUES).map(|(session, bytes)| {
            let noun = match catalog.connection_of(session.id) {
                _ if session.id.is_shared_subscription() => "shared subscription",
                Some(_) => "session",
                None => "offline session",
            };
            let (client_id, username) = (session.client_id.to_string(), session.principal.id());
            format!("{noun} {client_id:?} of {username} ({})", rounded_bytes(*bytes))
        });
        described.collect()
    }
}
