//! The table of rollouts.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::domain::fairness::UsageLedger;
use crate::domain::id::{FolderId, RegistryId};
use crate::domain::principal::SpaceId;
use crate::domain::rollout::progress::Rollout;

/// All rollouts. Only `by_registry` is part of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct RolloutTable {
    /// Oldest first. A registry without rollouts is absent.
    by_registry: OrdMap<RegistryId, Arc<Vec<Arc<Rollout>>>>,
    /// The registries that have an unfinished rollout.
    pub(super) busy_registries: OrdSet<RegistryId>,
    pub(in crate::domain::catalog) records: UsageLedger,
}

impl RolloutTable {
    pub(in crate::domain::catalog) fn of(&self, registry: &RegistryId) -> &[Arc<Rollout>] {
        self.by_registry.get(registry).map_or(&[], |rollouts| rollouts.as_slice())
    }

    pub(in crate::domain::catalog) fn registries(&self) -> impl Iterator<Item = &RegistryId> {
        self.by_registry.keys()
    }

    /// Changes the rollouts of a registry in this folder, and updates the derived fields.
    pub(in crate::domain::catalog) fn change(
        &mut self,
        folder: &FolderId,
        registry: &RegistryId,
        change: impl FnOnce(&mut Vec<Arc<Rollout>>),
    ) {
        let count =
            |rollouts: &[Arc<Rollout>]| rollouts.iter().map(|it| it.records.stored_count()).sum::<u64>();
        let rollouts = Arc::make_mut(self.by_registry.entry(registry.clone()).or_default());
        let before = count(rollouts);
        change(rollouts);
        self.records.replace(folder, &SpaceId::Registry(registry.clone()), before, count(rollouts));
        if rollouts.iter().any(|it| !it.state.is_finished()) {
            self.busy_registries.insert(registry.clone());
        } else {
            self.busy_registries.remove(registry);
        }
        if rollouts.is_empty() {
            self.by_registry.remove(registry);
        }
    }
}
