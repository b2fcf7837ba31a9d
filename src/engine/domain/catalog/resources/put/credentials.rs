//! Plans and applies the credential changes of a [`super::Put`].

use std::collections::HashSet;
use std::sync::Arc;

use smol_str::SmolStr;

use crate::domain::catalog::entity::{Owner, Resource};
use crate::domain::catalog::event::Event;
use crate::domain::catalog::rejection::{Limit, Rejection};
use crate::domain::catalog::resources::credentials::{new_certificate, new_password};
use crate::domain::catalog::resources::held_credentials::Credentials;
use crate::domain::catalog::resources::new_credentials::{NewCertificate, NewPassword};
use crate::domain::catalog::resources::put_command::{PrunableKind, PutCredentials};
use crate::domain::catalog::resources::put_result::Difference;
use crate::domain::catalog::state::{Catalog, not_found};
use crate::domain::credential::Fingerprint;
use crate::domain::id::PasswordId;
use crate::domain::timestamp::Timestamp;

/// The credentials to add to an entity and to remove from it.
#[derive(Debug, Default)]
pub(super) struct CredentialsPlan {
    removed_certificates: Vec<Fingerprint>,
    removed_passwords: Vec<PasswordId>,
    added_certificates: Vec<NewCertificate>,
    added_passwords: Vec<NewPassword>,
}

impl Catalog {
    /// Compares the desired credentials with the current ones, and validates the changes. The entity need not exist
    /// yet.
    pub(super) fn plan_credentials(
        &self,
        owner: &Owner,
        wanted: &PutCredentials,
        found: &mut Vec<Difference>,
    ) -> Result<CredentialsPlan, Rejection> {
        let nothing = Credentials::default();
        let held = self.credentials_of(owner).unwrap_or(&nothing);
        let mut plan = CredentialsPlan::default();
        if wanted.prunes(PrunableKind::Certificates) {
            // Keep a provisioned certificate, because fleet files do not list those.
            let provisioned = if let Owner::Device(id) = owner { self.provisioned(id) } else { None };
            let certificates = held.certificates.iter().filter(|held| {
                provisioned.is_none_or(|it| it.certificate != held.digest)
                    && !wanted.certificates.iter().any(|certificate| certificate.digest == held.digest)
            });
            plan.removed_certificates = certificates.map(|held| held.fingerprint.clone()).collect();
        }
        if wanted.prunes(PrunableKind::Passwords) {
            let passwords = held.passwords.iter();
            let passwords =
                passwords.filter(|held| !wanted.passwords.iter().any(|password| password.id == held.id));
            plan.removed_passwords = passwords.map(|held| held.id.clone()).collect();
        }
        self.plan_certificates(held, &wanted.certificates, &mut plan)?;
        self.plan_passwords(held, &wanted.passwords, &mut plan)?;
        plan.report_differences(found);
        Ok(plan)
    }

    fn plan_certificates(
        &self,
        held: &Credentials,
        wanted: &[NewCertificate],
        plan: &mut CredentialsPlan,
    ) -> Result<(), Rejection> {
        let stays = |fingerprint: &&Fingerprint| !plan.removed_certificates.contains(fingerprint);
        let kept = held.certificates.iter().map(|held| &held.fingerprint).filter(stays);
        let mut fingerprints: HashSet<&Fingerprint> = kept.collect();
        for certificate in wanted {
            if held.certificates.iter().any(|held| held.digest == certificate.digest) {
                continue;
            }
            self.check_certificate_is_free(certificate)?;
            if !fingerprints.insert(&certificate.fingerprint) {
                let fingerprint = certificate.fingerprint.clone();
                return Err(Rejection::CertificateTaken { fingerprint });
            }
            plan.added_certificates.push(certificate.clone());
        }
        let max = self.limits.certificates_per_entity_max;
        match fingerprints.len() as u64 > max && !plan.added_certificates.is_empty() {
            true => Err(Rejection::TooMany { limit: Limit::CertificatesPerEntity, max }),
            false => Ok(()),
        }
    }

    fn plan_passwords(
        &self,
        held: &Credentials,
        wanted: &[NewPassword],
        plan: &mut CredentialsPlan,
    ) -> Result<(), Rejection> {
        for password in wanted {
            let is_known = |id: &PasswordId| *id == password.id;
            if held.passwords.iter().any(|held| is_known(&held.id)) {
                continue;
            }
            if password.hash.is_empty() {
                return Err(not_found(Resource::Password, password.id.as_str()));
            }
            if plan.added_passwords.iter().any(|added| is_known(&added.id)) {
                let id = SmolStr::new(password.id.as_str());
                return Err(Rejection::IdTaken { resource: Resource::Password, id });
            }
            plan.added_passwords.push(password.clone());
        }
        let max = self.limits.passwords_per_entity_max;
        let count = held.passwords.len() - plan.removed_passwords.len() + plan.added_passwords.len();
        match count as u64 > max && !plan.added_passwords.is_empty() {
            true => Err(Rejection::TooMany { limit: Limit::PasswordsPerEntity, max }),
            false => Ok(()),
        }
    }

    /// Applies a plan that was computed from the current credentials. The entity must exist.
    pub(super) fn put_planned_credentials(
        &mut self,
        owner: &Owner,
        at: Timestamp,
        plan: CredentialsPlan,
        events: &mut Vec<Event>,
    ) {
        const FOUND: &str = "the plan lists only existing credentials";
        let is_added = |id: &PasswordId| plan.added_passwords.iter().any(|it| it.id == *id);
        self.keep_pruned_passwords(owner, at, &plan.removed_passwords, is_added);
        for fingerprint in plan.removed_certificates {
            self.delete_certificate(owner.clone(), fingerprint, events).expect(FOUND);
        }
        for id in plan.removed_passwords {
            self.delete_password(owner.clone(), id, events).expect(FOUND);
        }
        for certificate in plan.added_certificates {
            self.insert_certificate(owner, Arc::new(new_certificate(at, certificate)));
        }
        for password in plan.added_passwords {
            self.insert_password(owner, new_password(at, password));
        }
    }
}

impl CredentialsPlan {
    fn report_differences(&self, found: &mut Vec<Difference>) {
        let certificate = |fingerprint: &Fingerprint, is_added| {
            let fingerprint = fingerprint.clone();
            Difference::Certificate { fingerprint, is_added }
        };
        let password = |id: &PasswordId, is_added| Difference::Password { id: id.clone(), is_added };
        found.extend(self.removed_certificates.iter().map(|removed| certificate(removed, false)));
        found.extend(self.removed_passwords.iter().map(|removed| password(removed, false)));
        found.extend(self.added_certificates.iter().map(|added| certificate(&added.fingerprint, true)));
        found.extend(self.added_passwords.iter().map(|added| password(&added.id, true)));
    }
}
