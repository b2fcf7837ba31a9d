//! Plans and applies the changes that a CA's CRLs make.

use std::sync::Arc;

use super::provisioning_table::ProvisioningChange;
use super::revocation_table::{
    CrlIssuer, EDITS_PER_BATCH, RevocationBatch, RevocationChange, RevocationTable,
};
use crate::domain::authority::Authority;
use crate::domain::catalog::entity::Resource;
use crate::domain::catalog::event::Event;
use crate::domain::catalog::rejection::{Limit, Rejection};
use crate::domain::catalog::state::Catalog;
use crate::domain::id::RegistryId;
use crate::domain::revocation::{
    DISTRIBUTION_POINTS_MAX, IssuerHint, RevocationList, Revocations, SERIAL_NUMBERS_MAX,
};

/// Verified CRLs to store.
#[derive(Debug, Clone)]
pub struct CrlUpload {
    pub registry: RegistryId,
    /// The CA that has signed the lists.
    pub authority: Authority,
    /// Whether to add the CA to the registry.
    pub adds_authority: bool,
    /// The CA's name.
    pub subject: IssuerHint,
    pub lists: Vec<RevocationList>,
    /// See [`Revocations::merged`].
    pub has_deadline: bool,
}

/// What a [`CrlUpload`] changes.
#[derive(Debug, Clone)]
pub struct RevocationPlan {
    pub before: Revocations,
    pub after: Revocations,
    /// The changes to propose, one after the other. Empty if the lists have nothing new.
    pub changes: Vec<RevocationChange>,
}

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
        let CrlUpload { registry, authority, adds_authority, subject, lists, has_deadline } = upload;
        let folder = self.existing_registry(registry)?.attributes.folder_id.clone();
        if *adds_authority {
            let all: Vec<_> = self.authorities_of(registry).iter().chain([authority]).cloned().collect();
            self.check_authorities(registry, &all)?;
        }
        let stored = self.revocations.of_key(&authority.key_digest);
        let before = stored.map(|it| it.revocations.clone()).unwrap_or_default();
        let after = before.merged(lists, *has_deadline, now_s);
        for (count, max, limit) in [
            (after.revoked_count() + after.held_count(), SERIAL_NUMBERS_MAX, Limit::RevokedSerialNumbers),
            (after.distribution_point_count(), DISTRIBUTION_POINTS_MAX, Limit::DistributionPoints),
        ] {
            if count > max {
                return Err(Rejection::TooMany { limit, max: max as u64 });
            }
        }
        let mut subjects = stored.map(|it| it.issuer.subjects.clone()).unwrap_or_default();
        if !subjects.contains(subject) {
            subjects.push(*subject);
        }
        let issuer = Arc::new(CrlIssuer {
            key_digest: authority.key_digest,
            certificate: authority.certificate.certificate_data.text().into_owned().into(),
            subjects,
            registry: registry.clone(),
            folder,
        });
        let edits: Vec<_> = after.edits_since(&before).collect();
        let mut chunks: Vec<_> = edits.chunks(EDITS_PER_BATCH.get()).collect();
        if chunks.is_empty() && (*adds_authority || stored.is_none_or(|it| it.issuer != issuer)) {
            chunks.push(&[]);
        }
        let first = stored.map_or(0, |it| it.revision) + 1;
        let last = first + chunks.len() as u64 - 1;
        let changes = (first..).zip(chunks).map(|(revision, edits)| {
            // The CA comes last, so that it never provisions a certificate that the lists revoke.
            let new_authority = (*adds_authority && revision == last).then(|| Box::new(authority.clone()));
            let batch = RevocationBatch { issuer: Arc::clone(&issuer), revision, edits: edits.to_vec() };
            RevocationChange::Store(batch, new_authority)
        });
        Ok(RevocationPlan { changes: changes.collect(), before, after })
    }

    pub(in crate::domain::catalog) fn change_revocations(
        &mut self,
        change: RevocationChange,
        events: &mut Vec<Event>,
    ) -> Result<(), Rejection> {
        match change {
            RevocationChange::Store(batch, new_authority) => {
                let CrlIssuer { key_digest, registry, .. } = &*batch.issuer;
                if self.revocations.of_key(key_digest).map_or(0, |it| it.revision) + 1 != batch.revision {
                    let name = registry.as_str().into();
                    return Err(Rejection::ChangedConcurrently { resource: Resource::Registry, name });
                }
                if let Some(authority) = new_authority {
                    self.change_provisioning(registry, ProvisioningChange::Add(authority), events)?;
                }
                self.revocations.store(batch);
            }
            RevocationChange::Clear(key_digest) => drop(self.revocations.remove(&key_digest)),
        }
        events.push(Event::RevocationsChanged);
        Ok(())
    }
}
