//! The devices that wait for room in a rollout.
//!
//! They start in an order that is random, but fixed for each rollout. IDs are often serial numbers, so their own order
//! would fill the early waves with the oldest hardware.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::rollout::progress::Rollout;
use rookery_thresholds::Threshold;

use super::round::Readiness;

/// The most devices that wait for room. The last ones in the order are dropped, and a later scan finds them again.
const QUEUED_MAX: Threshold = Threshold::new(100_000, 3);

/// The devices that were ready when they were last examined.
#[derive(Default)]
pub struct ReadyDevices([BTreeSet<(u64, DeviceId)>; Readiness::ALL.len()]);

fn position(rollout: &Rollout, device: &DeviceId) -> (u64, DeviceId) {
    (BuildHasherDefault::<DefaultHasher>::default().hash_one((rollout.id, device.as_str())), device.clone())
}

impl ReadyDevices {
    fn of(&mut self, readiness: Readiness) -> &mut BTreeSet<(u64, DeviceId)> {
        &mut self.0[readiness as usize]
    }

    pub fn has(&self, readiness: Readiness) -> bool {
        !self.0[readiness as usize].is_empty()
    }

    pub fn add(&mut self, rollout: &Rollout, device: &DeviceId, readiness: Readiness) {
        let queue = self.of(readiness);
        queue.insert(position(rollout, device));
        if queue.len() > QUEUED_MAX.get() {
            queue.pop_last();
        }
    }

    pub fn remove(&mut self, rollout: &Rollout, device: &DeviceId) {
        let position = position(rollout, device);
        for queue in &mut self.0 {
            queue.remove(&position);
        }
    }

    /// Takes the device that is next to start.
    pub fn pop(&mut self, readiness: Readiness) -> Option<DeviceId> {
        self.of(readiness).pop_first().map(|(_, device)| device)
    }
}
