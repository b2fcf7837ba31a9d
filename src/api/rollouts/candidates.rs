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
        if let Some((_, patch)) = &plan.patch {
            let newer =
                catalog.rollouts_of(&rollout.registry).iter().skip_while(|it| it.id != rollout.id).skip(1);
            for other in newer.filter(|it| it.spec.has_target_of(&rollout.spec)) {
                if plans
                    .get(other)
                    .is_some_and(|it| it.patch.as_ref().is_some_and(|(_, it)| it.contradicts(patch)))
                {
                    overriding.push(&**other);
                }
            }
        }
        Some(Self { rollout, plan, overriding })
    }

    fn contains(&self, seen: DeviceInView<'_>) -> Result<bool, NoValue> {
        let has_record = |rollout: &Rollout| rollout.records.get(&seen.device.id).is_some();
        if seen.device.is_disabled
            || has_record(self.rollout)
            || self.overriding.iter().any(|it| has_record(it))
        {
            return Ok(false);
        }
        self.plan.selects(seen)
    }
}

/// One rollout, and the older ones with the same part or subtopic.
pub struct Candidates<'a> {
    own: PendingSet<'a>,
    older: Vec<PendingSet<'a>>,
}

impl<'a> Candidates<'a> {
    /// A rollout that is not in the catalog counts as the newest. `None` if the rollout cannot be compiled.
    pub fn new(catalog: &'a Catalog, rollout: &'a Rollout, plans: &mut PlanCache) -> Option<Self> {
        let older = catalog.rollouts_of(&rollout.registry).iter().take_while(|it| it.id != rollout.id);
        let older = older.filter(|it| !it.state.is_finished() && it.spec.has_target_of(&rollout.spec));
        let older = older.filter_map(|it| PendingSet::new(catalog, it, plans)).collect();
        Some(Self { own: PendingSet::new(catalog, rollout, plans)?, older })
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
