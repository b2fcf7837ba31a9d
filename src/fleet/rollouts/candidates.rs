//! Decides whether a device is pending in a rollout, and whether an older rollout comes first.

use std::rc::Rc;

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::rollout::progress::Rollout;
use rookery_outputs::expression::NoValue;

use super::plan::{DeviceInView, PlanCache, RolloutPlan};

/// Where a device without a record stands in a rollout.
pub enum Eligibility<'a> {
    NotPending,
    /// `where` has no value for the device.
    Unknown(NoValue),
    /// The device is pending, and must finish these older rollouts first.
    Behind(Vec<&'a Rollout>),
    /// The device is pending, and may start.
    Next,
}

/// The pending devices of one rollout.
struct PendingSet<'a> {
    rollout: &'a Rollout,
    plan: Rc<RolloutPlan>,
    /// The newer patches that give one of this patch's keys another value. A device that has taken one of them, and
    /// matches this rollout only later, must not be set back.
    overriding: Vec<&'a Rollout>,
}

impl<'a> PendingSet<'a> {
    fn new(catalog: &'a Catalog, rollout: &'a Rollout, plans: &mut PlanCache) -> Option<Self> {
        let plan = plans.get(rollout)?;
        let mut overriding = Vec::new();
        if plan.patch.is_some() {
            let newer =
                catalog.rollouts_of(&rollout.registry).iter().skip_while(|it| it.id != rollout.id).skip(1);
            for other in newer.filter(|it| it.records.count() > 0 && it.spec.has_target_of(&rollout.spec)) {
                if plans.get(other).is_some_and(|it| it.contradicts(&plan)) {
                    overriding.push(&**other);
                }
            }
        }
        Some(Self { rollout, plan, overriding })
    }

    fn contains(&self, seen: DeviceInView<'_>) -> Result<bool, NoValue> {
        let has_record =
            |rollout: &Rollout| rollout.record_of(&seen.device.id, seen.device.created_at).is_some();
        if seen.device.is_disabled
            || !self.rollout.admits_device(seen.device.created_at)
            || has_record(self.rollout)
            || self.overriding.iter().any(|it| has_record(it))
        {
            return Ok(false);
        }
        self.plan.selects(seen)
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
        let is_bulk_command = |it: &Rollout| it.spec.bulk && !it.spec.immediate;
        let older = catalog.rollouts_of(&rollout.registry).iter().take_while(|it| it.id != rollout.id);
        let older = older
            .filter(|it| {
                !it.state.is_finished() && it.spec.has_target_of(&rollout.spec) && !is_bulk_command(it)
            })
            .filter_map(|it| PendingSet::new(catalog, it, plans))
            .filter(|it| !rollout.spec.immediate || it.plan.contradicts(&own.plan))
            .collect();
        Some(Self { own, older })
    }

    /// The plan of the rollout itself.
    pub fn plan(&self) -> &RolloutPlan {
        &self.own.plan
    }

    /// Classifies a device of the rollout's registry.
    pub fn eligibility(&self, seen: DeviceInView<'_>) -> Eligibility<'a> {
        match self.own.contains(seen) {
            Ok(true) => {}
            Ok(false) => return Eligibility::NotPending,
            Err(error) => return Eligibility::Unknown(error),
        }
        let is_unfinished = |older: &&PendingSet<'a>| match older.rollout.records.get(&seen.device.id) {
            Some(record) => record.status.is_active(),
            None => older.contains(seen) == Ok(true),
        };
        let ahead: Vec<_> = self.older.iter().filter(is_unfinished).map(|older| older.rollout).collect();
        if ahead.is_empty() { Eligibility::Next } else { Eligibility::Behind(ahead) }
    }
}
