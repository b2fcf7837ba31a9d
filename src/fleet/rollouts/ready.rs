//! The devices that wait for room in a rollout.
//!
//! They start in an order that is random, but fixed for each rollout. IDs are often serial numbers, so their own order
//! would fill the early waves with the oldest hardware.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::rollout::progress::Rollout;

use super::round::Readiness;

/// The most devices that wait for room. The last ones in the order are dropped, and a later scan finds them again.
const QUEUED_MAX: usize = 100_000;

/// The devices that were ready when they were last examined.
#[derive(Default)]
pub struct ReadyDevices {
    listening: BTreeSet<(u64, DeviceId)>,
    unchanged: BTreeSet<(u64, DeviceId)>,
}

fn position(rollout: &Rollout, device: &DeviceId) -> (u64, DeviceId) {
    (BuildHasherDefault::<DefaultHasher>::default().hash_one((rollout.id, device.as_str())), device.clone())
}

impl ReadyDevices {
    fn of(&mut self, readiness: Readiness) -> &mut BTreeSet<(u64, DeviceId)> {
        match readiness {
            Readiness::Listening => &mut self.listening,
            Readiness::Unchanged => &mut self.unchanged,
        }
    }

    pub fn has(&self, readiness: Readiness) -> bool {
        match readiness {
            Readiness::Listening => !self.listening.is_empty(),
            Readiness::Unchanged => !self.unchanged.is_empty(),
        }
    }

    pub fn add(&mut self, rollout: &Rollout, device: &DeviceId, readiness: Readiness) {
        let queue = self.of(readiness);
        queue.insert(position(rollout, device));
        if queue.len() > QUEUED_MAX {
            queue.pop_last();
        }
    }

    pub fn remove(&mut self, rollout: &Rollout, device: &DeviceId) {
        let position = position(rollout, device);
        self.listening.remove(&position);
        self.unchanged.remove(&position);
    }

    /// Takes the device that is next to start.
    pub fn pop(&mut self, readiness: Readiness) -> Option<DeviceId> {
        self.of(readiness).pop_first().map(|(_, device)| device)
    }
}
