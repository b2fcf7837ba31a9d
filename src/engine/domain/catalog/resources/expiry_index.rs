//! Counts each registry's devices by the expiry of their certificates, so that metrics and warnings visit no device.
//!
//! Only the certificate that expires last counts for a device. Disabled devices, and devices without a certificate of
//! known expiry, have no entry. The index is derived: it is neither stored nor hashed, and no command depends on it.

use imbl::OrdMap;

use crate::domain::catalog::entity::{Registry, RegistryStatus};
use crate::domain::certificate_expiry::{CertificateExpiry, ExpirySlot, WARNING_PERIODS_S, expiring_slots};
use crate::domain::id::RegistryId;
use crate::domain::timestamp::Timestamp;
use crate::domain::visits;

/// Holds no count of zero and no registry without counts, so that the index equals a rebuilt one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct ExpiryIndex(OrdMap<RegistryId, ExpiryCounts>);

/// The number of devices of one registry, by exact expiry and by rounded expiry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct ExpiryCounts {
    by_second: OrdMap<i64, u64>,
    by_slot: OrdMap<ExpirySlot, u64>,
}

impl ExpiryIndex {
    pub(super) fn add(&mut self, registry: &RegistryId, expiry: CertificateExpiry) {
        let counts = self.0.entry(registry.clone()).or_default();
        *counts.by_second.entry(expiry.not_after_s).or_default() += 1;
        if let Some(slot) = expiry.slot() {
            *counts.by_slot.entry(slot).or_default() += 1;
        }
    }

    pub(super) fn remove(&mut self, registry: &RegistryId, expiry: CertificateExpiry) {
        let Some(counts) = self.0.get_mut(registry) else { return };
        decrement(&mut counts.by_second, expiry.not_after_s);
        if let Some(slot) = expiry.slot() {
            decrement(&mut counts.by_slot, slot);
        }
        if counts.by_second.is_empty() {
            self.0.remove(registry);
        }
    }

    pub(super) fn expiring_count(&self, registry: &Registry, now: Timestamp) -> u64 {
        let Some(counts) = self.of(registry) else { return 0 };
        let ranges = WARNING_PERIODS_S.into_iter().map(|period_s| expiring_slots(period_s, now));
        let slots = ranges.flat_map(|range| counts.by_slot.range(range));
        slots.inspect(|_| visits::note()).map(|(_, count)| *count).sum()
    }

    pub(super) fn next_expiry_s(&self, registry: &Registry, now: Timestamp) -> Option<u64> {
        let now_s = now.seconds().cast_signed();
        let (expiry_s, _) = self.of(registry)?.by_second.range(now_s..).next()?;
        u64::try_from(*expiry_s).ok()
    }

    /// A disabled registry has no counts, because its devices are locked out on purpose.
    fn of(&self, registry: &Registry) -> Option<&ExpiryCounts> {
        self.0.get(&registry.id).filter(|_| registry.status == RegistryStatus::Active)
    }
}

fn decrement<K: Ord + Copy>(counts: &mut OrdMap<K, u64>, key: K) {
    if let Some(count @ 2..) = counts.remove(&key) {
        counts.insert(key, count - 1);
    }
}
