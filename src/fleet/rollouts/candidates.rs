//! Decides whether a device is pending in a rollout, and whether an older rollout comes first.

use std::rc::Rc;

use rookery_engine::domain::catalog::{Catalog, Gate};
use rookery_engine::domain::rollout::change::DeviceStart;
use rookery_engine::domain::rollout::progress::Rollout;
use rookery_engine::domain::rollout::record::RolloutStatus;
use rookery_outputs::expression::NoValue;

use super::plan::{DeviceInView, PlanCache, RolloutPlan};
use super::rollback::Reversal;

/// Where a device without a record stands in a rollout.
pub enum Eligibility<'a> {
    NotPending,
    /// `where` has no value for the device.
    Unknown(NoValue),
    /// The device is pending, and must finish these older rollouts first.
    Behind(Vec<&'a Rollout>),
    /// The device is pending, and may start.
    Next,
    /// The device matches, but has taken a newer change. It only needs a record that says so.
    Overridden,
}

/// A newer patch of the same part.
struct NewerPatch<'a> {
    rollout: &'a Rollout,
    plan: Rc<RolloutPlan>,
    /// Whether it gives one of the older patch's keys another value.
    contradicts: bool,
}

impl NewerPatch<'_> {
    fn was_stored_for(&self, seen: DeviceInView<'_>) -> bool {
        was_stored(self.rollout, &self.plan, seen)
    }
}

/// Whether a patch was stored for a device. Where the record cannot tell, the config does: storing may have been the
/// error, and a record from before the device's creation may be that of an earlier device with the same ID.
pub fn was_stored(rollout: &Rollout, plan: &RolloutPlan, seen: DeviceInView<'_>) -> bool {
    rollout.record_of(&seen.device.id, seen.device.created_at).is_some_and(|record| {
        let is_doubtful = record.status == RolloutStatus::Error || record.at < seen.device.created_at;
        let was_started = !record.status.is_overridden() || record.start_index > 0;
        was_started && (!is_doubtful || plan.is_in_config_of(seen))
    })
}

/// The pending devices of one rollout.
struct PendingSet<'a> {
    rollout: &'a Rollout,
    plan: Rc<RolloutPlan>,
    /// Oldest first.
    newer: Vec<NewerPatch<'a>>,
    /// The patches that this one may be meant to undo: those of the same part that an immediate patch refers to.
    reverted: Vec<(&'a Rollout, Rc<RolloutPlan>)>,
    /// Set for a rollback, which selects its devices itself.
    reversal: Option<Reversal<'a>>,
}

impl<'a> PendingSet<'a> {
    fn new(catalog: &'a Catalog, rollout: &'a Rollout, plans: &mut PlanCache) -> Option<Self> {
        let plan = plans.get(rollout)?;
        let mut newer = Vec::new();
        if rollout.is_reversible() {
            let all =
                catalog.rollouts_of(&rollout.registry).iter().skip_while(|it| it.id != rollout.id).skip(1);
            // A rollback overrides no rollout, because it only restores what the devices had before.
            let all = all.filter(|it| !it.is_rollback);
            for other in all.filter(|it| it.records.count() > 0 && it.spec.has_target_of(&rollout.spec)) {
                newer.extend(plans.get(other).map(|other_plan| NewerPatch {
                    rollout: other,
                    contradicts: other_plan.contradicts(&plan),
                    plan: other_plan,
                }));
            }
        }
        let is_rollback = rollout.may_be_rollback() && catalog.has(Gate::ROLLBACK_OF_DISABLED);
        let reverted = (rollout.references.iter().filter(|_| is_rollback))
            .filter_map(|name| catalog.rollout(&rollout.registry, name))
            .filter(|it| it.spec.has_target_of(&rollout.spec))
            .filter_map(|it| Some((&**it, plans.get(it)?)))
            .collect();
        Some(Self { rollout, plan, newer, reverted, reversal: Reversal::new(catalog, rollout, plans) })
    }

    /// A disabled device takes only a rollback, without which it would get the bad config once it is enabled.
    fn admits(&self, seen: DeviceInView<'_>) -> bool {
        if self.rollout.is_rollback {
            return self.reversal.as_ref().is_some_and(|it| it.changed(seen).is_some());
        }
        !seen.device.is_disabled
            || self.reverted.iter().any(|(rollout, plan)| was_stored(rollout, plan, seen))
    }

    /// The start of a device that has taken a newer change, which this rollout must not undo. Sending the remaining
    /// keys of a patch would be worse than sending none: a version without its URL, for example.
    fn overridden(&self, seen: DeviceInView<'_>) -> Option<DeviceStart> {
        if let Some(record) =
            self.rollout.records.unstarted(&seen.device.id).filter(|it| it.status.is_superseded())
        {
            return Some(DeviceStart::Overridden {
                by: self.rollout.overrides.name_for(record).into(),
                is_whole: record.status == RolloutStatus::Superseded,
            });
        }
        let (_, patch) = self.plan.patch.as_ref()?;
        let newest = self.newer.iter().rfind(|it| it.contradicts && it.was_stored_for(seen))?;
        let mut rest = patch.clone();
        for (_, later) in self.newer.iter().filter(|it| it.was_stored_for(seen)).flat_map(|it| &it.plan.patch)
        {
            rest.remove_keys_of(later);
        }
        Some(DeviceStart::Overridden { by: newest.rollout.name.clone(), is_whole: rest.is_empty() })
    }

    /// Classifies a device, regardless of older rollouts.
    fn eligibility(&self, seen: DeviceInView<'_>) -> Eligibility<'a> {
        let (rollout, device) = (self.rollout, seen.device);
        if !self.admits(seen)
            || device.device_type.is_application()
            || !rollout.admits_device(device.created_at)
            || rollout.record_of(&device.id, device.created_at).is_some()
            || rollout.spec.bulk && rollout.records.unstarted(&device.id).is_some()
        {
            return Eligibility::NotPending;
        }
        match self.plan.selects(seen) {
            Err(error) => Eligibility::Unknown(error),
            Ok(false) => Eligibility::NotPending,
            Ok(true) if self.overridden(seen).is_none() => Eligibility::Next,
            Ok(true) => Eligibility::Overridden,
        }
    }
}

/// One rollout, and the older ones that come first: those with the same part or subtopic. An immediate patch waits only
/// for patches that it contradicts, and a bulk change for nothing.
pub struct Candidates<'a> {
    own: PendingSet<'a>,
    older: Vec<PendingSet<'a>>,
}

impl<'a> Candidates<'a> {
    /// A rollout that is not in the catalog counts as the newest. `None` if the rollout cannot be compiled.
    pub fn new(catalog: &'a Catalog, rollout: &'a Rollout, plans: &mut PlanCache) -> Option<Self> {
        let own = PendingSet::new(catalog, rollout, plans)?;
        if rollout.spec.bulk {
            return Some(Self { own, older: Vec::new() });
        }
        // The mailbox keeps a bulk command ahead of later commands.
        let older = catalog.rollouts_of(&rollout.registry).iter().take_while(|it| it.id != rollout.id);
        let older = older
            .filter(|it| {
                !it.state.is_finished() && it.spec.has_target_of(&rollout.spec) && !it.is_bulk_command()
            })
            .filter_map(|it| PendingSet::new(catalog, it, plans))
            .filter(|it| !rollout.spec.immediate || it.plan.contradicts(&own.plan))
            .collect();
        Some(Self { own, older })
    }

    /// Whether a device is enabled, or takes this rollout although it is disabled.
    pub fn admits(&self, seen: DeviceInView<'_>) -> bool {
        self.own.admits(seen)
    }

    /// The plan of the rollout itself.
    pub fn plan(&self) -> &RolloutPlan {
        &self.own.plan
    }

    /// The start of a device in a rollback; `None` in any other rollout.
    pub fn restoring(&self, seen: DeviceInView<'_>, config_bytes_max: usize) -> Option<DeviceStart> {
        let reversal = self.own.reversal.as_ref()?;
        Some(reversal.start_of(seen, &reversal.changed(seen)?, config_bytes_max))
    }

    /// The start of a device that has taken a newer change; `None` for any other device.
    pub fn overridden(&self, seen: DeviceInView<'_>) -> Option<DeviceStart> {
        self.own.overridden(seen)
    }

    /// Classifies a device of the rollout's registry.
    pub fn eligibility(&self, seen: DeviceInView<'_>) -> Eligibility<'a> {
        match self.own.eligibility(seen) {
            Eligibility::Next => {}
            other => return other,
        }
        let is_unfinished = |older: &&PendingSet<'a>| match older.rollout.records.get(&seen.device.id) {
            Some(record) => record.status.is_active(),
            None => matches!(older.eligibility(seen), Eligibility::Next),
        };
        let ahead: Vec<_> = self.older.iter().filter(is_unfinished).map(|older| older.rollout).collect();
        if ahead.is_empty() { Eligibility::Next } else { Eligibility::Behind(ahead) }
    }
}
