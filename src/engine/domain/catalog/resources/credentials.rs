//! Adds and removes the certificates and passwords of registries, devices and brokers.

use std::collections::HashSet;
use std::sync::Arc;

use smol_str::SmolStr;

use super::held_credentials::Credentials;
use super::new_credentials::{NewCertificate, NewCredentials, NewPassword};
use super::operation::{AddedPassword, Operation, OperationMetadata, OperationResponse};
use super::registries::{Changed, check_count};
use crate::domain::catalog::command::{CertificateLocation, CleanCertificates};
use crate::domain::catalog::entity::{Owner, Resource};
use crate::domain::catalog::event::Event;
use crate::domain::catalog::rejection::{Limit, Rejection};
use crate::domain::catalog::state::{Catalog, not_found};
use crate::domain::credential::{Certificate, CertificateDigest, CredentialReference, Fingerprint, Password};
use crate::domain::id::PasswordId;
use crate::domain::timestamp::Timestamp;

impl Catalog {
    pub(in crate::domain::catalog) fn add_certificate(
        &mut self,
        at: Timestamp,
        owner: Owner,
        input: NewCertificate,
    ) -> Changed {
        self.check_exists(&owner)?;
        let held = self.credentials_of(&owner);
        let certificates = held.map(|held| &*held.certificates).unwrap_or_default();
        check_count(
            certificates.len(),
            Some(self.limits.certificates_per_entity_max),
            Limit::CertificatesPerEntity,
        )?;
        self.check_certificate_is_free(&input)?;
        // Certificates are deleted by fingerprint, so an entity must not have two with the same SHA-1.
        if certificates.iter().any(|held| held.fingerprint == input.fingerprint) {
            return Err(Rejection::CertificateTaken { fingerprint: input.fingerprint });
        }
        let certificate = Arc::new(new_certificate(at, input));
        self.insert_certificate(&owner, Arc::clone(&certificate));
        let fingerprint = certificate.fingerprint.clone();
        let metadata = OperationMetadata::AddCertificate { owner: owner.into(), fingerprint };
        Ok((metadata, OperationResponse::Certificate(certificate)))
    }

    pub(in crate::domain::catalog) fn delete_certificate(
        &mut self,
        owner: Owner,
        fingerprint: Fingerprint,
        events: &mut Vec<Event>,
    ) -> Changed {
        let removed = self.take_out_certificate(&owner, &fingerprint, events)?;
        self.note_removal(&owner, Some(&removed));
        Ok((
            OperationMetadata::DeleteCertificate { owner: owner.into(), fingerprint },
            OperationResponse::Empty,
        ))
    }

    /// Removes a certificate, and ends the sessions that authenticated with it.
    pub(in crate::domain::catalog) fn take_out_certificate(
        &mut self,
        owner: &Owner,
        fingerprint: &Fingerprint,
        events: &mut Vec<Event>,
    ) -> Result<Arc<Certificate>, Rejection> {
        self.check_exists(owner)?;
        let missing = || not_found(Resource::Certificate, &fingerprint.to_string());
        let held = self.credentials_of(owner).ok_or_else(missing)?;
        let found =
            held.certificates.iter().position(|held| held.fingerprint == *fingerprint).ok_or_else(missing)?;
        let removed =
            self.change_certificates(owner, |held| held.remove_certificate(found)).ok_or_else(missing)?;
        self.unindex_certificate(owner, &removed);
        let credential = CredentialReference::Certificate(removed.digest);
        self.end_sessions_of_credential(owner, &credential, events);
        events.push(Event::CredentialRemoved { owner: owner.clone(), credential });
        Ok(removed)
    }

    /// Records the time of an accepted CONNECT with this certificate.
    pub(in crate::domain::catalog) fn note_certificate_use(
        &mut self,
        digest: &CertificateDigest,
        at: Timestamp,
    ) {
        let Some(owner) = self.index.certificates.get(digest) else { return };
        let note_use = |held: &mut Credentials| {
            if let Some(certificate) = held.certificates.iter_mut().find(|it| it.digest == *digest) {
                let used = Arc::make_mut(certificate);
                used.last_used_at = used.last_used_at.max(Some(at));
            }
        };
        // Only a switch between certificates affects the expiry index, so other CONNECTs do not touch the index.
        let is_switch = self.change_credentials(&owner, |held| {
            let is_switch = held.certificates.len() > 1
                && held.certificate_in_use().is_none_or(|it| held.certificates[it].digest != *digest);
            if !is_switch {
                note_use(held);
            }
            is_switch
        });
        if is_switch == Some(true) {
            self.change_certificates(&owner, note_use);
        }
    }

    /// The registry, device or broker that has a certificate.
    pub fn holder_of_certificate(&self, digest: &CertificateDigest) -> Option<Owner> {
        self.index.certificates.get(digest)
    }

    /// The number of certificates.
    pub fn certificate_count(&self) -> usize {
        self.index.certificates.len()
    }

    /// All certificates with their owners.
    pub fn all_certificates(&self) -> impl Iterator<Item = (Owner, &Arc<Certificate>)> {
        let all = self.all_credentials();
        let all = all.flat_map(|(owner, held)| held.certificates.iter().map(move |it| (owner.clone(), it)));
        // Ending at the last certificate skips a fleet that has only passwords.
        all.take(self.certificate_count())
    }

    pub(in crate::domain::catalog) fn add_password(
        &mut self,
        at: Timestamp,
        owner: Owner,
        input: NewPassword,
    ) -> Changed {
        self.check_exists(&owner)?;
        let held = self.credentials_of(&owner);
        let passwords = held.map(|held| &*held.passwords).unwrap_or_default();
        check_count(passwords.len(), Some(self.limits.passwords_per_entity_max), Limit::PasswordsPerEntity)?;
        if passwords.iter().any(|held| held.id == input.id) {
            let id = SmolStr::new(input.id.as_str());
            return Err(Rejection::IdTaken { resource: Resource::Password, id });
        }
        let id = input.id.clone();
        self.insert_password(&owner, new_password(at, input));
        let metadata = OperationMetadata::AddPassword { owner: owner.into(), id: id.clone() };
        Ok((metadata, OperationResponse::Password(Box::new(AddedPassword { id, created_at: at }))))
    }

    pub(in crate::domain::catalog) fn delete_password(
        &mut self,
        owner: Owner,
        id: PasswordId,
        events: &mut Vec<Event>,
    ) -> Changed {
        self.check_exists(&owner)?;
        let missing = || not_found(Resource::Password, id.as_str());
        let held = self.credentials_of(&owner).ok_or_else(missing)?;
        let found = held.passwords.iter().position(|held| held.id == id).ok_or_else(missing)?;
        self.change_credentials(&owner, |held| held.remove_password(found));
        self.note_removal(&owner, None);
        let credential = CredentialReference::Password(id.clone());
        self.end_sessions_of_credential(&owner, &credential, events);
        events.push(Event::CredentialRemoved { owner: owner.clone(), credential });
        Ok((OperationMetadata::DeletePassword { owner: owner.into(), id }, OperationResponse::Empty))
    }

    pub(in crate::domain::catalog) fn clean_certificates(&mut self, input: CleanCertificates) {
        for (location, text) in input.texts {
            match location {
                CertificateLocation::Credential { digest, created_at } => {
                    self.replace_certificate_text(&digest, created_at, &text);
                }
                CertificateLocation::Operation(id) => {
                    let Some(operation) = self.operation(&id) else { continue };
                    let OperationResponse::Certificate(certificate) = &operation.response else {
                        continue;
                    };
                    let certificate = Arc::new(certificate.with_text(&text));
                    let response = OperationResponse::Certificate(certificate);
                    let cleaned = Arc::new(Operation { response, ..Operation::clone(operation) });
                    self.operations.insert(&cleaned);
                }
            }
        }
        self.certificates_are_clean |= input.is_last;
    }

    fn replace_certificate_text(&mut self, digest: &CertificateDigest, created_at: Timestamp, text: &str) {
        let Some(owner) = self.index.certificates.get(digest) else { return };
        let replaced = self.change_certificates(&owner, |held| {
            let stored = held
                .certificates
                .iter_mut()
                .find(|it| it.digest == *digest && it.created_at == created_at)?;
            let new = Arc::new(stored.with_text(text));
            Some((std::mem::replace(stored, Arc::clone(&new)), new))
        });
        if let Some((old, new)) = replaced.flatten() {
            self.unindex_certificate(&owner, &old);
            self.index_certificate(&owner, &new);
        }
    }

    /// Checks the credentials that come with a new entity.
    pub(super) fn check_new_credentials(&self, new: &NewCredentials) -> Result<(), Rejection> {
        let limits = &self.limits;
        let too_many = |limit, max| Err(Rejection::TooMany { limit, max });
        if new.certificates.len() as u64 > limits.certificates_per_entity_max {
            return too_many(Limit::CertificatesPerEntity, limits.certificates_per_entity_max);
        }
        if new.password.is_some() && limits.passwords_per_entity_max == 0 {
            return too_many(Limit::PasswordsPerEntity, 0);
        }
        let mut seen = HashSet::new();
        for certificate in &new.certificates {
            self.check_certificate_is_free(certificate)?;
            if !seen.insert(&certificate.fingerprint) {
                let fingerprint = certificate.fingerprint.clone();
                return Err(Rejection::CertificateTaken { fingerprint });
            }
        }
        Ok(())
    }

    /// Gives a new entity its credentials, which were checked by [`Self::check_new_credentials`].
    pub(super) fn insert_new_credentials(&mut self, owner: &Owner, at: Timestamp, new: NewCredentials) {
        for certificate in new.certificates {
            self.insert_certificate(owner, Arc::new(new_certificate(at, certificate)));
        }
        if let Some(password) = new.password {
            self.insert_password(owner, new_password(at, password));
        }
    }

    pub(in crate::domain::catalog) fn insert_certificate(
        &mut self,
        owner: &Owner,
        certificate: Arc<Certificate>,
    ) {
        self.index_certificate(owner, &certificate);
        self.change_certificates(owner, |held| held.add_certificate(certificate));
    }

    pub(in crate::domain::catalog) fn insert_password(&mut self, owner: &Owner, password: Password) {
        self.change_credentials(owner, |held| held.add_password(password));
    }

    /// Removes all credentials of an entity that is being deleted.
    pub(super) fn remove_credentials(&mut self, owner: &Owner) {
        let held = self.change_certificates(owner, std::mem::take).unwrap_or_default();
        for certificate in &held.certificates {
            self.unindex_certificate(owner, certificate);
        }
    }

    fn index_certificate(&mut self, owner: &Owner, certificate: &Certificate) {
        self.index.certificates.insert(&certificate.digest, owner);
        self.index.certificate_text_bytes.0 += certificate.certificate_data.memory_bytes();
        if let Some(principal) = self.principal(owner.id()) {
            self.index.certificate_order.insert(principal.space(), certificate);
        }
    }

    /// The owner must still exist.
    fn unindex_certificate(&mut self, owner: &Owner, certificate: &Certificate) {
        self.index.certificates.remove(&certificate.digest);
        self.index.certificate_text_bytes.0 -= certificate.certificate_data.memory_bytes();
        self.restorable.remove(&certificate.digest);
        if let Some(principal) = self.principal(owner.id()) {
            self.index.certificate_order.remove(&principal.space(), certificate);
        }
    }

    /// A certificate determines the client's identity, so it must be unique in the cluster (U-A3).
    pub(super) fn check_certificate_is_free(&self, certificate: &NewCertificate) -> Result<(), Rejection> {
        if self.index.certificates.contains_key(&certificate.digest) {
            let fingerprint = certificate.fingerprint.clone();
            return Err(Rejection::CertificateTaken { fingerprint });
        }
        Ok(())
    }
}

pub(in crate::domain::catalog) fn new_certificate(at: Timestamp, input: NewCertificate) -> Certificate {
    Certificate::new(input.digest, input.fingerprint, &input.certificate_data, at)
}

pub(super) fn new_password(at: Timestamp, input: NewPassword) -> Password {
    Password { id: input.id, hash: input.hash, created_at: at }
}
