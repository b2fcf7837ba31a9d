//! The revocations of all CAs, by CA key. They outlive the CA and its registry.
//!
//! The proposing node compares a CRL with the table, and sends the difference in batches. Each batch names the revision
//! that it produces, so a batch that was planned for another state is rejected.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use rookery_thresholds::Threshold;

use crate::domain::authority::Authority;
use crate::domain::catalog::rejection::{Limit, Rejection};
use crate::domain::fairness::UsageLedger;
use crate::domain::id::{FolderId, RegistryId};
use crate::domain::principal::SpaceId;
use crate::domain::revocation::{
    DISTRIBUTION_POINTS_MAX, IssuedSerial, IssuerHint, RevocationEdit, RevocationList, Revocations,
    SERIAL_NUMBERS_MAX,
};

/// The most edits in one log entry or snapshot record: about a millisecond of work, and at most 90 KiB.
const EDITS_PER_BATCH: Threshold = Threshold::new(2000, 2);

/// The estimated memory of a revoked serial number, and of a hold or a distribution point.
const REVOCATION_BYTES: usize = 45;
const HOLD_BYTES: usize = 80;

/// A CA that has signed CRLs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CrlIssuer {
    /// As [`Authority::key_digest`].
    pub key_digest: [u8; 32],
    /// The CA certificate as PEM, for verifying signatures.
    pub certificate: Arc<str>,
    /// The names under which the key has signed lists.
    pub subjects: Vec<IssuerHint>,
    /// The registry that has stored the latest list. Its usage includes the revocations.
    pub registry: RegistryId,
    pub folder: FolderId,
}

/// Some changes to a CA's revocations. In a snapshot, a part of the revocations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RevocationBatch {
    pub issuer: Arc<CrlIssuer>,
    /// The [`IssuerRevocations::revision`] after this batch.
    pub revision: u64,
    pub edits: Vec<RevocationEdit>,
}

/// A change to the revocations of a CA.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RevocationChange {
    /// Stores a batch, and optionally adds the CA to the batch's registry. Does both or neither.
    Store(RevocationBatch, Option<Box<Authority>>),
    /// Deletes the revocations of the CA with this key digest.
    Clear([u8; 32]),
}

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

/// One CA and its revocations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuerRevocations {
    pub issuer: Arc<CrlIssuer>,
    /// The number of batches that were stored.
    pub revision: u64,
    pub revocations: Revocations,
}

impl IssuerRevocations {
    fn memory_bytes(&self) -> u64 {
        let it = &self.revocations;
        let entries = it.revoked_count() * REVOCATION_BYTES
            + (it.held_count() + it.distribution_point_count()) * HOLD_BYTES;
        (entries + self.issuer.certificate.len()) as u64
    }

    /// At least one batch, so that the issuer is recorded.
    fn batches(&self) -> impl Iterator<Item = RevocationBatch> {
        let (mut edits, mut is_first) = (self.revocations.edits().fuse(), true);
        std::iter::from_fn(move || {
            let edits: Vec<_> = edits.by_ref().take(EDITS_PER_BATCH.get()).collect();
            let is_needed = std::mem::take(&mut is_first) || !edits.is_empty();
            is_needed.then(|| RevocationBatch {
                issuer: Arc::clone(&self.issuer),
                revision: self.revision,
                edits,
            })
        })
    }
}

/// The revocations of all CAs. Cloning takes constant time.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RevocationTable {
    by_key: OrdMap<[u8; 32], IssuerRevocations>,
    /// Derived from `by_key`.
    by_subject: OrdSet<(IssuerHint, [u8; 32])>,
    /// The estimated memory per registry and folder. Derived from `by_key`.
    usage: UsageLedger,
}

impl RevocationTable {
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// The revocations of the CA with this key digest.
    pub fn of_key(&self, key_digest: &[u8; 32]) -> Option<&IssuerRevocations> {
        self.by_key.get(key_digest)
    }

    /// The revocations of each CA.
    pub fn issuers(&self) -> impl Iterator<Item = &IssuerRevocations> {
        self.by_key.values()
    }

    /// The CAs with the claimed issuer's name that reject the serial number. A match proves nothing until the
    /// certificate's signature is verified, because two CAs can share a name and serial numbers.
    pub fn issuers_listing(&self, claimed: IssuedSerial) -> impl Iterator<Item = &Arc<CrlIssuer>> {
        let later = self.by_subject.range((claimed.issuer, [0; 32])..);
        later
            .take_while(move |(subject, _)| *subject == claimed.issuer)
            .filter_map(|(_, key)| self.by_key.get(key))
            .filter(move |it| it.revocations.rejects(claimed.serial_number))
            .map(|it| &it.issuer)
    }

    /// Whether [`Self::issuers_listing`] finds any CA.
    pub fn may_reject(&self, claimed: IssuedSerial) -> bool {
        self.issuers_listing(claimed).next().is_some()
    }

    /// The estimated memory, by the registries and folders that have stored the lists.
    pub fn usage(&self) -> &UsageLedger {
        &self.usage
    }

    pub(in crate::domain::catalog) fn batches(&self) -> impl Iterator<Item = RevocationBatch> {
        self.by_key.values().flat_map(IssuerRevocations::batches)
    }

    /// The revision that the next batch for the CA with this key digest must have.
    pub(super) fn next_revision(&self, key_digest: &[u8; 32]) -> u64 {
        self.of_key(key_digest).map_or(0, |it| it.revision) + 1
    }

    /// Splits what is new in an upload into batches. `folder` is that of the upload's registry.
    ///
    /// # Errors
    /// [`Rejection::TooMany`].
    pub fn plan(
        &self,
        upload: &CrlUpload,
        folder: FolderId,
        now_s: i64,
    ) -> Result<RevocationPlan, Rejection> {
        let CrlUpload { registry, authority, adds_authority, subject, lists, has_deadline } = upload;
        let stored = self.of_key(&authority.key_digest);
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
        let first = self.next_revision(&authority.key_digest);
        let last = first + chunks.len() as u64 - 1;
        let changes = (first..).zip(chunks).map(|(revision, edits)| {
            // The CA comes last, so that it never provisions a certificate that the lists revoke.
            let new_authority = (*adds_authority && revision == last).then(|| Box::new(authority.clone()));
            let batch = RevocationBatch { issuer: Arc::clone(&issuer), revision, edits: edits.to_vec() };
            RevocationChange::Store(batch, new_authority)
        });
        Ok(RevocationPlan { changes: changes.collect(), before, after })
    }

    /// Applies a batch without checking its revision.
    pub(in crate::domain::catalog) fn store(&mut self, batch: RevocationBatch) {
        let RevocationBatch { issuer, revision, edits } = batch;
        let mut revocations = self.remove(&issuer.key_digest).map(|it| it.revocations).unwrap_or_default();
        edits.into_iter().for_each(|edit| revocations.apply(edit));
        self.by_subject.extend(issuer.subjects.iter().map(|subject| (*subject, issuer.key_digest)));
        let stored = IssuerRevocations { issuer, revision, revocations };
        let CrlIssuer { key_digest, registry, folder, .. } = &*stored.issuer;
        self.usage.add(folder, &SpaceId::Registry(registry.clone()), stored.memory_bytes());
        self.by_key.insert(*key_digest, stored);
    }

    pub(super) fn remove(&mut self, key_digest: &[u8; 32]) -> Option<IssuerRevocations> {
        let removed = self.by_key.remove(key_digest)?;
        let CrlIssuer { subjects, registry, folder, .. } = &*removed.issuer;
        for subject in subjects {
            self.by_subject.remove(&(*subject, *key_digest));
        }
        self.usage.replace(folder, &SpaceId::Registry(registry.clone()), removed.memory_bytes(), 0);
        Some(removed)
    }
}
