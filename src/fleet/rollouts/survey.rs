//! Counts the pending devices of a rollout, in slices. The whole count uses one view, so it is exact for that moment.

use std::sync::Arc;

use rookery_engine::domain::catalog::{Catalog, Device};
use rookery_engine::domain::rollout::progress::{PendingCount, Rollout};
use rookery_engine::domain::timestamp::Timestamp;

use super::candidates::{Candidates, Eligibility};
use super::plan::{DeviceInView, PlanCache, RolloutPlan};

/// A count in progress.
pub struct Survey {
    view: Catalog,
    /// The rollout as it is in the view.
    pub rollout: Arc<Rollout>,
    last: Option<Arc<Device>>,
    /// The result so far.
    pub pending: PendingCount,
    /// How many of the pending devices report through a gateway.
    pub devices_via_gateway: u64,
}

impl Survey {
    /// Begins a count at `now`.
    pub fn new(view: Catalog, rollout: Arc<Rollout>, now: Timestamp) -> Self {
        Self {
            view,
            rollout,
            last: None,
            pending: PendingCount { at: now, ..PendingCount::default() },
            devices_via_gateway: 0,
        }
    }

    /// Examines up to `devices_max` more devices, and passes those that may start to `found`, with whether they are
    /// overridden. Returns whether the count is complete.
    pub fn advance(
        &mut self,
        plans: &mut PlanCache,
        devices_max: usize,
        mut found: impl FnMut(&RolloutPlan, DeviceInView<'_>, bool),
    ) -> bool {
        let Self { view, rollout, last, pending, devices_via_gateway } = self;
        let Some(candidates) = Candidates::new(view, rollout, plans) else { return false };
        let mut devices =
            view.devices_after(&rollout.registry, last.as_ref().map(|it| (it.created_at, it.id.as_str())));
        for device in devices.by_ref().take(devices_max) {
            let seen = DeviceInView { catalog: view, device, now: pending.at };
            let eligibility = candidates.eligibility(seen);
            let is_pending = !matches!(eligibility, Eligibility::NotPending | Eligibility::Unknown(_));
            *devices_via_gateway += u64::from(is_pending && view.reports_via_gateway(device));
            match eligibility {
                Eligibility::NotPending => {}
                Eligibility::Unknown(error) => {
                    if pending.errors == 0 {
                        pending.error = format!("device {}: {error}", device.id);
                    }
                    pending.errors += 1;
                }
                Eligibility::Behind(older) => {
                    pending.devices += 1;
                    for rollout in older {
                        if !pending.waiting_for.contains(&rollout.name) {
                            pending.waiting_for.push(rollout.name.clone());
                        }
                    }
                }
                // An overridden device is pending until it has its record, so that the rollout cannot end without it.
                next @ (Eligibility::Next | Eligibility::Overridden) => {
                    pending.devices += 1;
                    found(candidates.plan(), seen, matches!(next, Eligibility::Overridden));
                }
            }
            *last = Some(Arc::clone(device));
        }
        devices.next().is_none()
    }
}
