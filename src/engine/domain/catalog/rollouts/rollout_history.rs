//! Discards finished rollouts, by their number and at the quota of records.
//!
//! From format 6 on, a named rollout is *archived* first: it loses its records but keeps its name and specification, so
//! that repeating its file starts nothing. From format 7 on, the quota takes the records of bulk changes in all
//! registries first, because a rollback needs those of a named rollout.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::state::Catalog;
use crate::domain::fairness::is_contended;
use crate::domain::id::RegistryId;
use crate::domain::principal::SpaceId;
use crate::domain::rollout::progress::Rollout;
use crate::domain::rollout::record_set::RolloutRecords;
use crate::domain::rollout::spec::RolloutPayload;

/// The finished rollouts that a registry keeps, besides those that unfinished rollouts need. From format 6 on, this
/// applies separately to named and unnamed rollouts.
const FINISHED_KEPT: usize = 100;
/// The archived rollouts that a registry keeps.
const ARCHIVED_KEPT: usize = 1000;

impl Catalog {
    /// The finished rollouts of a registry that no other one needs, oldest first.
    fn discardable_rollouts(&self, registry: &RegistryId) -> Vec<&Arc<Rollout>> {
        let all = self.rollouts.of(registry);
        let unfinished = all.iter().filter(|it| !it.state.is_finished());
        let referenced: BTreeSet<_> = unfinished.flat_map(|it| &it.references).collect();
        let (mut older_patches, mut found) = (Vec::<&Rollout>::new(), Vec::new());
        for (position, rollout) in all.iter().enumerate() {
            if !rollout.state.is_finished() {
                if self.has(Gate::ROLLOUT_ARCHIVE)
                    && matches!(rollout.spec.payload, RolloutPayload::Patch { .. })
                {
                    older_patches.push(rollout);
                }
                continue;
            }
            // An older patch leaves out the devices that have a record here. Without the records, it would undo this.
            let overrides = |older: &&Rollout| {
                older.spec.has_target_of(&rollout.spec)
                    && !rollout.independent_of.contains(&older.id)
                    && !rollout.is_rollback
            };
            // Without the records of a retry, a rollback of the original would miss devices.
            let is_retry = || {
                self.has(Gate::ROLLBACKS)
                    && !rollout.references.is_empty()
                    && all[..position].iter().any(|it| it.records.is_complete() && rollout.continues(it))
            };
            let is_needed = referenced.contains(&rollout.name)
                || rollout.records.count() > 0 && (older_patches.iter().any(overrides) || is_retry());
            if !is_needed {
                found.push(rollout);
            }
        }
        found
    }

    fn is_worth_archiving(&self, rollout: &Rollout) -> bool {
        self.has(Gate::ROLLOUT_ARCHIVE) && !rollout.is_unnamed() && !rollout.records.is_archived()
    }

    /// Archives a rollout, or removes it.
    fn discard_rollout(&mut self, old: &Rollout) {
        if self.is_worth_archiving(old) {
            let records = RolloutRecords::archive(old.records.waves().to_vec());
            self.put_rollout(&Arc::new(Rollout { records, ..old.clone() }));
        } else {
            self.change_rollouts_of(&old.registry, |all| all.retain(|it| it.name != old.name));
        }
    }

    /// Keeps the rollouts that finished last, so that a long rollout is not discarded at the moment that it ends.
    pub(super) fn discard_old_rollouts(&mut self, registry: &RegistryId) {
        let mut finished: Vec<_> = self.discardable_rollouts(registry).into_iter().cloned().collect();
        finished.sort_by_key(|rollout| rollout.finished_at);
        let (archived, whole): (Vec<_>, Vec<_>) =
            finished.into_iter().partition(|it| it.records.is_archived());
        let (named, others): (Vec<_>, Vec<_>) = whole.into_iter().partition(|it| self.is_worth_archiving(it));
        for (rollouts, kept) in [(archived, ARCHIVED_KEPT), (named, FINISHED_KEPT), (others, FINISHED_KEPT)] {
            for old in &rollouts[..rollouts.len().saturating_sub(kept)] {
                self.discard_rollout(old);
            }
        }
    }

    /// Discards records until a registry may add `growth` records. Returns whether it may.
    pub(super) fn make_room_for_records(&mut self, registry: &RegistryId, growth: u64) -> bool {
        while !self.has_room_for_records(registry, growth) {
            let Some(old) = self.bulk_change_to_discard().or_else(|| self.rollout_to_discard()) else {
                return false;
            };
            if old.state.is_finished() {
                self.discard_rollout(&old);
            } else {
                self.change_stored_rollout(&old, |it| it.records.discard_successes());
            }
        }
        true
    }

    fn has_room_for_records(&self, registry: &RegistryId, growth: u64) -> bool {
        let (total, max) = (self.rollouts.records.total() + growth, self.limits.rollout_records_max);
        if total > max {
            return false;
        }
        let space = SpaceId::Registry(registry.clone());
        let Some(folder) = self.folder_of_space(&space).filter(|_| is_contended(total, max)) else {
            return true;
        };
        max - total
            >= self.competitors(folder).reserve(self.rollouts.records.holding(folder, &space).plus(growth))
    }

    /// The unnamed changes of a registry that can give up records, with the number of those. First come the open bulk
    /// commands, which lose only their succeeded devices, and then the finished changes.
    fn expendable_records(&self, registry: &RegistryId) -> Vec<(&Arc<Rollout>, u64)> {
        let unfinished = self.rollouts.of(registry).iter().filter(|it| !it.state.is_finished());
        let referenced: BTreeSet<_> = unfinished.flat_map(|it| &it.references).collect();
        // A pass needs the records to know which devices it has reached.
        let open = self
            .open_bulk_commands(registry)
            .filter(|it| !it.is_applying() && !it.bulk.has_deferred && !referenced.contains(&it.name))
            .map(|it| (it, it.records.recorded_successes()));
        let finished = self.discardable_rollouts(registry).into_iter().filter(|it| it.is_unnamed());
        open.chain(finished.map(|it| (it, it.records.stored_count())))
            .filter(|(_, count)| *count > 0)
            .collect()
    }

    /// The first of [`Self::expendable_records`], in the registry that has the most. `None` before format 7.
    fn bulk_change_to_discard(&self) -> Option<Arc<Rollout>> {
        let registries = self.rollouts.registries().filter(|_| self.has(Gate::EXPENDABLE_RECORDS));
        let expendable = registries.map(|registry| self.expendable_records(registry));
        let most = expendable.max_by_key(|all| all.iter().map(|(_, count)| count).sum::<u64>())?;
        most.first().map(|(rollout, _)| Arc::clone(rollout))
    }

    /// The oldest finished rollout with records, in the registry whose finished rollouts have the most records. Named
    /// rollouts come last.
    fn rollout_to_discard(&self) -> Option<Arc<Rollout>> {
        let held = |registry: &&RegistryId| {
            self.discardable_rollouts(registry).iter().map(|it| it.records.stored_count()).sum::<u64>()
        };
        let registry = self.rollouts.registries().max_by_key(held)?;
        let with_records =
            self.discardable_rollouts(registry).into_iter().filter(|it| it.records.stored_count() > 0);
        with_records.min_by_key(|it| self.is_worth_archiving(it)).cloned()
    }
}
