//! Loads a [run](super::runs) of certificates.
//!
//! Certificates arrive in the order of their owners, which is random for the indices by digest and by expiry. The
//! entries of each index are therefore collected and sorted before they are inserted.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::runs::{ImportError, Run};
use crate::domain::catalog::entity::Owner;
use crate::domain::catalog::queries::certificate_order::CertificatePosition;
use crate::domain::catalog::record::Record;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::resources::expiry_index::DeviceExpiries;
use crate::domain::catalog::state::{Catalog, not_found};
use crate::domain::credential::Certificate;
use crate::domain::id::RegistryId;
use crate::domain::principal::SpaceId;

type OwnedCertificate = (Owner, Arc<Certificate>);

pub(super) fn certificate(record: &Record) -> Option<OwnedCertificate> {
    let Record::Certificate { owner, certificate } = record else { return None };
    Some((owner.clone(), Arc::clone(certificate)))
}

/// The index entries of one registry's devices.
#[derive(Default)]
struct PendingEntries {
    positions: Vec<CertificatePosition>,
    expiries: Vec<DeviceExpiries>,
    /// Expiries that a further certificate of the same device has replaced.
    replaced: Vec<DeviceExpiries>,
}

impl Catalog {
    pub(super) fn load_certificates(&mut self, run: &Run<OwnedCertificate>) -> Result<(), ImportError> {
        self.index_digests(run)?;
        let mut pending = BTreeMap::new();
        for (position, (owner, certificate)) in run {
            self.attach_certificate(owner, certificate, &mut pending).map_err(ImportError::at(*position))?;
        }
        for (registry, entries) in pending {
            self.index.certificate_order.load(SpaceId::Registry(registry.clone()), &entries.positions);
            self.index.expiries.load(&registry, &entries.expiries);
            entries.replaced.into_iter().for_each(|expiries| self.index.expiries.remove(&registry, expiries));
        }
        Ok(())
    }

    fn index_digests(&mut self, run: &Run<OwnedCertificate>) -> Result<(), ImportError> {
        // The copies of digests and owners lie next to each other in memory.
        let mut sorted: Run<_> =
            run.iter().map(|(position, (owner, it))| (*position, (it.digest, owner.clone(), it))).collect();
        sorted.sort_unstable_by_key(|(position, (digest, ..))| {
            (digest.first_chunk().copied().map(u64::from_be_bytes), *position)
        });
        // Of two equal certificates, the later is the wrong one.
        for (position, (digest, owner, certificate)) in &sorted {
            if !self.index.certificates.insert(digest, owner) {
                let fingerprint = certificate.fingerprint.clone();
                return Err(ImportError::at(*position)(Rejection::CertificateTaken { fingerprint }));
            }
        }
        Ok(())
    }

    /// Looks a device up only once. The few certificates of registries and brokers take the usual path.
    fn attach_certificate(
        &mut self,
        owner: &Owner,
        certificate: &Arc<Certificate>,
        pending: &mut BTreeMap<RegistryId, PendingEntries>,
    ) -> Result<(), Rejection> {
        let Owner::Device(id) = owner else {
            self.check_exists(owner)?;
            self.insert_certificate(owner, Arc::clone(certificate));
            return Ok(());
        };
        self.index.certificate_text_bytes.0 += certificate.certificate_data.memory_bytes();
        let attached = self.devices.change(id, |record| {
            let before = DeviceExpiries::of(&record.credentials);
            record.credentials.add_certificate(Arc::clone(certificate));
            let entries = pending.entry(record.device.registry_id.clone()).or_default();
            entries.positions.push(CertificatePosition::of(certificate));
            if !record.device.is_disabled {
                entries.replaced.extend(before);
                entries.expiries.extend(DeviceExpiries::of(&record.credentials));
            }
        });
        attached.ok_or_else(|| not_found(owner.resource(), owner.id()))
    }
}
