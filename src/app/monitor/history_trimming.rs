//! Discards the oldest operations of updates while a voter stays low on memory, before live data is rejected.
//!
//! The leader selects the operations and names them in the log, so all nodes keep the same history. Nodes without a
//! vote do not count: one small edge node must not cost the cluster its history.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use rookery_engine::clock;
use rookery_engine::domain::amount::rounded_bytes;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::memory::MemoryUse;
use rookery_engine::store::{MemberRole, Store};
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::sleep;

use super::sharing::SharingMonitor;
use crate::api::usage::memory_of;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A shortage must last for this many checks, so that a burst of messages costs no history. The count restarts after
/// each round, which gives the allocator time to return the freed memory.
const LOW_CHECKS: u32 = 10;
/// The same for a node that already rejects stored messages.
const FULL_CHECKS: u32 = 4;

/// By voter: for how many consecutive checks its memory has been low.
#[derive(Default)]
struct Shortages(HashMap<String, u32>);

impl Shortages {
    /// Records one check. Returns the voter that needs the most history discarded, and how many bytes.
    fn check(&mut self, voters: Vec<(String, MemoryUse)>, update_bytes: u64) -> Option<(String, u64)> {
        let before = std::mem::take(&mut self.0);
        let mut lasting = Vec::new();
        for (name, memory) in voters.into_iter().filter(|(_, memory)| memory.is_low()) {
            let checks = before.get(&name).map_or(1, |checks| checks.saturating_add(1));
            let checks_min = if memory.room_for_data() == 0 { FULL_CHECKS } else { LOW_CHECKS };
            if checks >= checks_min {
                lasting.push((name.clone(), memory.excess_history_bytes(update_bytes)));
            }
            self.0.insert(name, checks);
        }
        let worst = lasting.into_iter().filter(|(_, bytes)| *bytes > 0).max_by_key(|(_, bytes)| *bytes)?;
        self.0.clear();
        Some(worst)
    }
}

/// Runs on every node for as long as the node runs, but acts only on the leader.
pub async fn run(store: Arc<Store>, sharing: Arc<SharingMonitor>) -> Result<(), JoinError> {
    let catalog = store.catalog();
    let mut shortages = Shortages::default();
    loop {
        sleep(CHECK_INTERVAL).await;
        if !store.status().borrow().is_leader() {
            shortages = Shortages::default();
            continue;
        }
        let update_bytes = catalog.read(Catalog::update_history_bytes);
        let Some((node_name, bytes)) = shortages.check(memory_of_voters(&store, &sharing), update_bytes)
        else {
            continue;
        };
        let view = catalog.view();
        let ids = spawn_blocking(move || view.discardable_operations(bytes, clock::now())).await?;
        if ids.is_empty() {
            continue;
        }
        tracing::warn!(
            node_name,
            operations = ids.len(),
            history = rounded_bytes(update_bytes),
            "a voter is low on memory; discarding the oldest operations of updates"
        );
        if let Err(error) = catalog.discard_operations(&ids).await {
            tracing::warn!(%error, "not all operations were discarded; will retry if memory stays low");
        }
    }
}

fn memory_of_voters(store: &Store, sharing: &SharingMonitor) -> Vec<(String, MemoryUse)> {
    let own_id = store.status().borrow().node_id;
    let members = Arc::clone(&store.members().borrow());
    let reports = sharing.reports();
    let voters = members.iter().filter(|member| member.role == MemberRole::Voter);
    voters
        .filter_map(|voter| {
            let reported_as = if voter.node_id == own_id { "" } else { voter.name.as_str() };
            let (_, report) = reports.iter().find(|(name, _)| name == reported_as)?;
            Some((voter.name.clone(), memory_of(report)))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The checks, counted from 1, that discard history, and how much. All sizes are percentages of the limit.
    fn rounds(usage: &[u64], update_bytes: u64) -> Vec<(u32, u64)> {
        let mut shortages = Shortages::default();
        let check = |(number, &used_bytes): (u32, &u64)| {
            let voters = vec![("n1".to_owned(), MemoryUse { used_bytes, limit_bytes: 100 })];
            Some((number, shortages.check(voters, update_bytes)?.1))
        };
        (1..).zip(usage).filter_map(check).collect()
    }

    #[test]
    fn only_a_lasting_shortage_with_a_large_history_discards_operations() {
        assert_eq!(rounds(&[76; 25], 40), [(10, 11), (20, 11)]);
        assert_eq!(rounds(&[90; 5], 40), [(4, 20)]);
        assert_eq!(rounds(&[74; 25], 60), [], "enough memory");
        assert_eq!(rounds(&[90; 25], 9), [], "a small history");
        assert_eq!(rounds(&[90, 90, 90, 60].repeat(10), 40), [], "bursts");
    }
}
