//! The properties that limit the damage of a bad change. They count the devices that were sent the change, whatever
//! the rollout's records say.

use rookery_engine::domain::rollout::progress::Rollout;
use rookery_engine::domain::rollout::spec::{RolloutPayload, RolloutSpec};

use super::World;
use super::checker::Property;
use super::cluster::registry;
use crate::fleet::rollouts::plan::{DeviceInView, PlanCache};
use crate::fleet::rollouts::standing::is_pending;

/// A second rollout that undoes the one with this name, which is how the console rolls back in format 11.
fn rollback_of(name: &str) -> RolloutSpec {
    let patch = RolloutPayload::Patch { part: "".into(), patch: r#"{"version":"old"}"#.to_owned() };
    RolloutSpec {
        selector: format!(r#"!(rollout("{name}") in ["", "skipped"])"#),
        ..RolloutSpec::new(patch, true)
    }
}

impl World {
    /// Whether a rollout has stored its patch for a device, or has sent its command.
    fn has_received(&self, device: usize, change: usize) -> bool {
        self.devices[device].taken.contains(&change) || self.expected(device, change).is_some()
    }

    fn receivers(&self, change: usize) -> Vec<usize> {
        (0..self.devices.len()).filter(|device| self.has_received(*device, change)).collect()
    }

    pub fn check_wave_bound(&mut self, rollout: &Rollout) {
        let (opened, receivers) =
            (usize::from(rollout.wave) + 1, self.receivers(self.number_of(&rollout.name)));
        let holds =
            opened == rollout.spec.waves.len() || receivers.len() as u64 <= rollout.size_of_waves(opened);
        self.require(holds, Property::WaveBound, || format!("{receivers:?} have received {rollout:?}"));
    }

    /// Asks for the pending devices of a rollback without starting it, so that the run continues undisturbed.
    pub fn check_rollback(&mut self, rollout: &Rollout) {
        // The catalog rejects the rollback of an archived rollout.
        if rollout.spec.bulk || self.cluster.rollout(&rollout.name).is_none_or(|it| !it.records.is_complete())
        {
            return;
        }
        let (catalog, now, change) = (&self.cluster.catalog, self.cluster.now, self.number_of(&rollout.name));
        let rollback = Rollout {
            references: vec![rollout.name.clone()],
            ..Rollout::new(u64::MAX, registry(), "rollback".into(), rollback_of(&rollout.name), now)
        };
        let (mut missed, mut plans) = (self.receivers(change), PlanCache::default());
        // A command leaves no config that a disabled device could fetch later.
        let is_command = rollout.template().is_some();
        missed.retain(|it| !(self.devices[*it].is_deleted || is_command && self.devices[*it].is_disabled));
        missed.retain(|it| {
            let device = catalog.device(self.devices[*it].id.as_str()).unwrap();
            !is_pending(&rollback, DeviceInView { catalog, device, now }, &mut plans)
        });
        self.require(missed.is_empty(), Property::Rollback, || format!("{missed:?} keep {rollout:?}"));
    }
}
