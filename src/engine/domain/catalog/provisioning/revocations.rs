//! Plans and applies the changes that a CA's CRLs make, together with the CA that they may add to a registry.

use super::provisioning_table::ProvisioningChange;
use super::revocation_table::{CrlIssuer, CrlUpload, RevocationChange, RevocationPlan, RevocationTable};
use crate::domain::catalog::entity::Resource;
use crate::domain::catalog::event::Event;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::state::Catalog;

impl Catalog {
    /// The revocations of all CAs.
    pub fn revocations(&self) -> &RevocationTable {
        &self.revocations
    }

    /// Compares CRLs with the stored revocations. The work grows with the lists, so call this on a view.
    ///
    /// # Errors
    /// [`Rejection`] if a limit would be exceeded, or if the CA cannot be added. Quotas never reject a list, because a
    /// compromised device could otherwise prevent its own revocation.
    pub fn plan_revocations(&self, upload: &CrlUpload, now_s: i64) -> Result<RevocationPlan, Rejection> {
        let CrlUpload { registry, authority, adds_authority, .. } = upload;
        let folder = self.existing_registry(registry)?.attributes.folder_id.clone();
        if *adds_authority {
            let all: Vec<_> = self.authorities_of(registry).iter().chain([authority]).cloned().collect();
            self.check_authorities(registry, &all)?;
        }
        self.revocations.plan(upload, folder, now_s)
    }

    pub(in crate::domain::catalog) fn change_revocations(
        &mut self,
        change: RevocationChange,
        events: &mut Vec<Event>,
    ) -> Result<(), Rejection> {
        match change {
            RevocationChange::Store(batch, new_authority) => {
                let CrlIssuer { key_digest, registry, .. } = &*batch.issuer;
                if self.revocations.next_revision(key_digest) != batch.revision {
                    let name = registry.as_str().into();
                    return Err(Rejection::ChangedConcurrently { resource: Resource::Registry, name });
                }
                if let Some(authority) = new_authority {
                    self.change_provisioning(registry, ProvisioningChange::Add(authority), events)?;
                }
                self.revocations.store(batch);
            }
            RevocationChange::Clear(key_digest) => self.revocations.clear(&key_digest),
        }
        events.push(Event::RevocationsChanged);
        Ok(())
    }
}
