//! Counts each registry's devices by the expiry of their certificates, so that metrics and warnings visit no device.
//!
//! Disabled devices, and devices without a certificate of known expiry, have no entry. The index is derived: it is
//! neither stored nor hashed, and no command depends on it.

use imbl::OrdMap;

use super::held_credentials::Credentials;
use crate::domain::catalog::entity::{Registry, RegistryStatus};
use crate::domain::certificate_expiry::{CertificateExpiry, ExpirySlot, WARNING_PERIODS_S, expiring_slots};
use crate::domain::id::RegistryId;
use crate::domain::packed::PackedCounts;
use crate::domain::timestamp::Timestamp;
use crate::domain::visits;

/// Which of a device's certificates decides whether the device counts as expiring.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ExpiryBasis {
    /// The certificate that expires last.
    Latest,
    /// The certificate that the device last connected with, or the latest if the device has used none.
    InUse,
}

/// The expiries of one device, for each [`ExpiryBasis`].
#[derive(Debug, Clone, Copy)]
pub(in crate::domain::catalog) struct DeviceExpiries {
    pub(super) latest: CertificateExpiry,
    /// `None` if the certificate in use has no known expiry.
    pub(super) in_use: Option<CertificateExpiry>,
}

impl DeviceExpiries {
    /// `None` if no certificate has a known expiry.
    pub(in crate::domain::catalog) fn of(held: &Credentials) -> Option<Self> {
        let (used, mut latest, mut of_used) = (held.certificate_in_use(), None, None);
        for (position, certificate) in held.certificates.iter().enumerate() {
            visits::note();
            let expiry = certificate.expiry();
            latest = expiry.max(latest);
            if used == Some(position) {
                of_used = expiry;
            }
        }
        Some(Self { latest: latest?, in_use: if used.is_some() { of_used } else { latest } })
    }

    pub(super) fn by(self, basis: ExpiryBasis) -> Option<CertificateExpiry> {
        match basis {
            ExpiryBasis::Latest => Some(self.latest),
            ExpiryBasis::InUse => self.in_use,
        }
    }

    fn slots(self) -> impl Iterator<Item = (ExpiryBasis, ExpirySlot)> {
        [ExpiryBasis::Latest, ExpiryBasis::InUse]
            .into_iter()
            .filter_map(move |basis| Some((basis, self.by(basis)?.slot()?)))
    }
}

/// Holds no count of zero and no registry without counts, so that the index equals a rebuilt one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct ExpiryIndex(OrdMap<RegistryId, ExpiryCounts>);

/// The number of devices of one registry, by exact expiry and by rounded expiry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct ExpiryCounts {
    /// Counts the latest certificates.
    by_second: PackedCounts<i64>,
    /// Indexed by [`ExpiryBasis`].
    by_slot: [PackedCounts<ExpirySlot>; 2],
}

impl ExpiryIndex {
    pub(super) fn add(&mut self, registry: &RegistryId, expiries: DeviceExpiries) {
        let counts = self.0.entry(registry.clone()).or_default();
        counts.by_second.add(expiries.latest.not_after_s);
        for (basis, slot) in expiries.slots() {
            counts.by_slot[basis as usize].add(slot);
        }
    }

    /// Like [`Self::add`], for many devices.
    pub(in crate::domain::catalog) fn load(&mut self, registry: &RegistryId, devices: &[DeviceExpiries]) {
        if devices.is_empty() {
            return;
        }
        let counts = self.0.entry(registry.clone()).or_default();
        counts.by_second.add_all(devices.iter().map(|it| it.latest.not_after_s));
        for basis in [ExpiryBasis::Latest, ExpiryBasis::InUse] {
            counts.by_slot[basis as usize].add_all(devices.iter().filter_map(|it| it.by(basis)?.slot()));
        }
    }

    pub(in crate::domain::catalog) fn remove(&mut self, registry: &RegistryId, expiries: DeviceExpiries) {
        let Some(counts) = self.0.get_mut(registry) else { return };
        counts.by_second.remove(expiries.latest.not_after_s);
        for (basis, slot) in expiries.slots() {
            counts.by_slot[basis as usize].remove(slot);
        }
        if counts.by_second.is_empty() {
            self.0.remove(registry);
        }
    }

    pub(super) fn expiring_count(&self, registry: &Registry, basis: ExpiryBasis, now: Timestamp) -> u64 {
        let Some(counts) = self.of(registry) else { return 0 };
        let ranges = WARNING_PERIODS_S.into_iter().map(|period_s| expiring_slots(period_s, now));
        let slots = ranges.flat_map(|range| counts.by_slot[basis as usize].range(range));
        slots.inspect(|_| visits::note()).map(|(_, count)| count).sum()
    }

    pub(super) fn next_expiry_s(&self, registry: &Registry, now: Timestamp) -> Option<u64> {
        let now_s = now.seconds().cast_signed();
        let (expiry_s, _) = self.of(registry)?.by_second.range(now_s..).next()?;
        u64::try_from(expiry_s).ok()
    }

    /// A disabled registry has no counts, because its devices are locked out on purpose.
    fn of(&self, registry: &Registry) -> Option<&ExpiryCounts> {
        self.0.get(&registry.id).filter(|_| registry.status == RegistryStatus::Active)
    }
}
