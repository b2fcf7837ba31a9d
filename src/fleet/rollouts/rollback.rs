//! Decides what a rollback does to each device, and summarizes that for the operator.

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::rollout::change::DeviceStart;
use rookery_engine::domain::rollout::overrides::OverridingChange;
use rookery_engine::domain::rollout::progress::Rollout;
use rookery_engine::domain::rollout::record::{RolloutRecord, RolloutStatus};
use rookery_engine::domain::rollout::spec::RolloutPayload;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::domain::twin::TwinDocument;

use super::candidates::was_stored;
use super::plan::{DeviceInView, PlanCache, RolloutPlan};
use crate::fleet::twin::document;

/// The most patches that a summary lists.
const RESTORES_MAX: usize = 20;

/// One rollback, with the rollouts that it undoes.
pub struct Reversal<'a> {
    family: Vec<&'a Rollout>,
    /// Has the patch that the members share.
    plan: Rc<RolloutPlan>,
    /// The patch for all devices; `None` if each gets its own previous values.
    common_patch: Option<&'a str>,
    /// The other changes that may have replaced the family's values, oldest first.
    rivals: Vec<(&'a Rollout, Rc<RolloutPlan>)>,
}

/// A device that the family has changed.
pub struct ChangedDevice<'a> {
    /// The patch that the rollback gives the device.
    patch: &'a [u8],
    /// The log index of the family's first change to the device.
    changed_index: u64,
}

impl<'a> Reversal<'a> {
    /// `None` unless `rollback` is a rollback whose family is still in the catalog.
    pub fn new(catalog: &'a Catalog, rollback: &'a Rollout, plans: &mut PlanCache) -> Option<Self> {
        let RolloutPayload::Patch { patch, .. } = &rollback.spec.payload else { return None };
        if !rollback.is_rollback {
            return None;
        }
        let all = catalog.rollouts_of(&rollback.registry).iter().map(|it| &**it);
        let (family, others): (Vec<&Rollout>, Vec<&Rollout>) = all
            .filter(|it| it.id != rollback.id && it.spec.has_target_of(&rollback.spec))
            .partition(|it| rollback.references.contains(&it.name));
        let plan = plans.get(family.first()?)?;
        let rivals = others
            .into_iter()
            .filter_map(|it| Some((it, plans.get(it)?)))
            .filter(|(it, other_plan)| it.is_rollback || other_plan.contradicts(&plan))
            .collect();
        let common_patch = (!rollback.restores_own_values()).then_some(patch.as_str());
        Some(Self { family, plan, common_patch, rivals })
    }

    /// `None` if no member has changed the device. A retry sees the bad values as previous, so the oldest one counts.
    pub fn changed(&self, seen: DeviceInView<'_>) -> Option<ChangedDevice<'a>> {
        let changes = self.family.iter().filter_map(|&member| {
            let record = record_in(member, seen).filter(|it| it.start_index > 0)?;
            let previous = member.records.previous_values_of(record);
            let patch = match self.common_patch {
                None => &previous?[..],
                // The device ran these values before the rollout, so it must not be sent older ones.
                Some(_) if record.status == RolloutStatus::Unchanged => return None,
                Some(_) if previous.is_none() && !was_stored(member, &self.plan, seen) => return None,
                Some(patch) => patch.as_bytes(),
            };
            Some(ChangedDevice { patch, changed_index: record.start_index })
        });
        changes.min_by_key(|it| it.changed_index)
    }

    /// Undoes the change, unless the config no longer has all the family's values. Reverting only some keys could leave
    /// a version with the URL of another one.
    pub fn start_of(
        &self,
        seen: DeviceInView<'_>,
        changed: &ChangedDevice<'_>,
        bytes_max: usize,
    ) -> DeviceStart {
        let (Some((part, bad)), Ok(patch)) = (&self.plan.patch, TwinDocument::parse(changed.patch)) else {
            return DeviceStart::Unpatchable;
        };
        let (twin, overridden) = (seen.twin(part), |is_whole| self.overridden(seen, changed, is_whole));
        let Some(before) = document(twin.config.as_ref()) else { return overridden(true) };
        let mut after = before.clone();
        match self.common_patch {
            Some(_) => after.merge(&patch),
            None => after.revert(bad, &patch),
        }
        let (config, version) = (after.to_string(), twin.version());
        if after == before {
            DeviceStart::Unchanged { config: None, version, previous: None }
        } else if !bad.is_applied_in(&before) {
            overridden(!bad.is_partly_applied_in(&before))
        } else if config.len() > bytes_max {
            DeviceStart::Unpatchable
        } else {
            DeviceStart::Patch { config: config.into(), version, previous: None }
        }
    }

    /// Names the newest rollout that has replaced the family's values, if there is one.
    fn overridden(&self, seen: DeviceInView<'_>, changed: &ChangedDevice<'_>, is_whole: bool) -> DeviceStart {
        let rival = self.rivals.iter().rfind(|(rival, plan)| {
            record_in(rival, seen).is_some_and(|it| it.start_index > changed.changed_index)
                && was_stored(rival, plan, seen)
        });
        DeviceStart::Overridden { by: rival.map(|(it, _)| it.name.clone()).unwrap_or_default(), is_whole }
    }
}

fn record_in<'a>(rollout: &'a Rollout, seen: DeviceInView<'_>) -> Option<&'a RolloutRecord> {
    rollout.record_of(&seen.device.id, seen.device.created_at)
}

/// What a rollback has done and would still do.
#[derive(Default)]
pub struct RollbackSummary {
    /// The changed devices that the rollback has yet to restore or skip.
    pub pending: u64,
    /// The most common patches with the number of their devices, the most common first.
    pub restores: Vec<(String, u64)>,
    /// The changes for which the rollback would skip pending devices.
    pub overrides: Vec<OverridingChange>,
}

impl RollbackSummary {
    /// Examines every device of the registry. The rollback need not be in the view. The thread needs the stack for
    /// expressions.
    pub fn of(view: &Catalog, rollback: &Rollout, now: Timestamp) -> Self {
        let Some(reversal) = Reversal::new(view, rollback, &mut PlanCache::default()) else {
            return Self::default();
        };
        let (mut pending, mut restores) = (0, HashMap::<&[u8], u64>::new());
        let mut overrides = BTreeMap::<_, OverridingChange>::new();
        for device in view.devices_after(&rollback.registry, None) {
            let seen = DeviceInView { catalog: view, device, now };
            let Some(changed) = reversal.changed(seen) else { continue };
            let is_restored = match record_in(rollback, seen) {
                Some(record) => matches!(record.status, RolloutStatus::Succeeded | RolloutStatus::Unchanged),
                None => {
                    pending += 1;
                    let start = reversal.start_of(seen, &changed, usize::MAX);
                    if let DeviceStart::Overridden { by, is_whole } = &start {
                        let change = overrides.entry(by.clone()).or_default();
                        change.devices += 1;
                        change.partly += u64::from(!is_whole);
                    }
                    matches!(start, DeviceStart::Patch { .. } | DeviceStart::Unchanged { .. })
                }
            };
            if is_restored {
                *restores.entry(changed.patch).or_default() += 1;
            }
        }
        let mut restores = Vec::from_iter(restores);
        restores.sort_unstable_by_key(|&(patch, devices)| (std::cmp::Reverse(devices), patch));
        let listed = restores.into_iter().take(RESTORES_MAX);
        Self {
            pending,
            restores: listed
                .map(|(patch, devices)| (String::from_utf8_lossy(patch).into_owned(), devices))
                .collect(),
            overrides: overrides.into_iter().map(|(name, it)| OverridingChange { name, ..it }).collect(),
        }
    }
}
