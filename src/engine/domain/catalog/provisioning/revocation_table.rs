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
    DISTRIBUTION_POINTS_MAX, IssuerHint, RevocationEdit, RevocationList, Revocations, SERIAL_NUMBERS_MAX,
};

/// The most edits in one log entry or snapshot record: about a millisecond of work, and at most 90 KiB.
const EDITS_PER_BATCH: Threshold = Threshold::new(2000, 2);

/// The estimated memory of a revoked serial number, and of a hold or a distribution point.
const REVOCATION_BYTES: usize = 45;
const HOLD_BYTES: usize = 80;

/// Whether a CA continues another one with the same name. Only a global admin decides this, because unrelated CAs often
/// share a name and serial numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Ancestry {
    #[default]
    Undecided,
    Unrelated,
    /// Has the key digest of the other CA.
    Continues([u8; 32]),
}

/// A CA that has signed CRLs, is locked out, or is linked to another.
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
    /// Whether every certificate of the key is rejected.
    pub is_locked_out: bool,
    pub ancestry: Ancestry,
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
    /// Deletes the revocations of the CA with this key digest, and ends its lock-out.
    Clear([u8; 32]),
}

/// Verified CRLs and an operator's decisions to store for a CA.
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
    /// `None` keeps the stored value, here and in `ancestry`.
    pub is_locked_out: Option<bool>,
    pub ancestry: Option<Ancestry>,
    /// The CA that `ancestry` names. It is recorded first, because its key tells its certificates from others.
    pub predecessor: Option<Authority>,
}

impl CrlUpload {
    /// An upload that only records the CA.
    pub fn new(registry: RegistryId, authority: Authority, subject: IssuerHint) -> Self {
        Self {
            registry,
            authority,
            adds_authority: false,
            subject,
            lists: Vec::new(),
            has_deadline: true,
            is_locked_out: None,
            ancestry: None,
            predecessor: None,
        }
    }

    /// Declares that the CA continues `predecessor`, which must have the same name, or else that it continues no CA.
    pub fn link(&mut self, predecessor: Option<&Authority>) {
        self.ancestry =
            Some(predecessor.map_or(Ancestry::Unrelated, |it| Ancestry::Continues(it.key_digest)));
        self.predecessor = predecessor.cloned();
    }
}

/// What a [`CrlUpload`] changes.
#[derive(Debug, Clone)]
pub struct RevocationPlan {
    pub before: RevocationTable,
    pub after: RevocationTable,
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
    /// The key digests of a CA and of one that continues it. Derived from `by_key`.
    successors: OrdSet<([u8; 32], [u8; 32])>,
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

    /// What the CA's own lists have stored.
    pub fn revocations_of(&self, key_digest: &[u8; 32]) -> Revocations {
        self.of_key(key_digest).map(|it| it.revocations.clone()).unwrap_or_default()
    }

    pub fn is_locked_out(&self, key_digest: &[u8; 32]) -> bool {
        self.of_key(key_digest).is_some_and(|it| it.issuer.is_locked_out)
    }

    pub fn ancestry(&self, key_digest: &[u8; 32]) -> Ancestry {
        self.of_key(key_digest).map(|it| it.issuer.ancestry).unwrap_or_default()
    }

    /// The CAs with this name.
    pub(super) fn named(&self, name: IssuerHint) -> impl Iterator<Item = &IssuerRevocations> {
        let later = self.by_subject.range((name, [0; 32])..);
        later.take_while(move |(subject, _)| *subject == name).filter_map(|(_, key)| self.by_key.get(key))
    }

    /// The CA that this one continues, and those that continue it.
    pub(super) fn linked_to(&self, issuer: &CrlIssuer) -> impl Iterator<Item = &IssuerRevocations> + use<'_> {
        let key = issuer.key_digest;
        let predecessor = match issuer.ancestry {
            Ancestry::Continues(predecessor) => self.of_key(&predecessor),
            Ancestry::Undecided | Ancestry::Unrelated => None,
        };
        let successors = self.successors.range((key, [0; 32])..).take_while(move |(of, _)| *of == key);
        predecessor.into_iter().chain(successors.filter_map(|(_, successor)| self.by_key.get(successor)))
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
        let mut plan = RevocationPlan { before: self.clone(), after: self.clone(), changes: Vec::new() };
        if let Some(predecessor) = &upload.predecessor {
            let recorded = CrlUpload::new(upload.registry.clone(), predecessor.clone(), upload.subject);
            plan.changes = plan.after.take_upload(&recorded, folder.clone(), now_s)?;
        }
        plan.changes.extend(plan.after.take_upload(upload, folder, now_s)?);
        Ok(plan)
    }

    /// Stores the upload for one CA, and returns the changes that do the same to the former state.
    fn take_upload(
        &mut self,
        upload: &CrlUpload,
        folder: FolderId,
        now_s: i64,
    ) -> Result<Vec<RevocationChange>, Rejection> {
        let CrlUpload { registry, authority, adds_authority, subject, lists, has_deadline, .. } = upload;
        let stored = self.of_key(&authority.key_digest);
        let before = self.revocations_of(&authority.key_digest);
        let mut after = before.merged(lists, *has_deadline, now_s);
        after.postpone_warnings(lists, now_s);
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
            is_locked_out: upload.is_locked_out.unwrap_or_else(|| self.is_locked_out(&authority.key_digest)),
            ancestry: upload.ancestry.unwrap_or_else(|| self.ancestry(&authority.key_digest)),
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
        let changes = changes.collect();
        self.remove(&authority.key_digest);
        self.insert(IssuerRevocations { issuer, revision: last, revocations: after });
        Ok(changes)
    }

    /// Applies a batch without checking its revision.
    pub(in crate::domain::catalog) fn store(&mut self, batch: RevocationBatch) {
        let RevocationBatch { issuer, revision, edits } = batch;
        let mut revocations = self.remove(&issuer.key_digest).map(|it| it.revocations).unwrap_or_default();
        edits.into_iter().for_each(|edit| revocations.apply(edit));
        self.insert(IssuerRevocations { issuer, revision, revocations });
    }

    /// Deletes a CA's revocations and its lock-out. Its links stay, or the lists of another CA would cover less.
    pub(super) fn clear(&mut self, key_digest: &[u8; 32]) {
        let Some(IssuerRevocations { issuer, revision, .. }) = self.remove(key_digest) else { return };
        if issuer.ancestry != Ancestry::Undecided || self.linked_to(&issuer).next().is_some() {
            let issuer = Arc::new(CrlIssuer { is_locked_out: false, ..Arc::unwrap_or_clone(issuer) });
            self.insert(IssuerRevocations {
                issuer,
                revision: revision + 1,
                revocations: Revocations::default(),
            });
        }
    }

    fn insert(&mut self, stored: IssuerRevocations) {
        let CrlIssuer { key_digest, subjects, registry, folder, ancestry, .. } = &*stored.issuer;
        self.by_subject.extend(subjects.iter().map(|subject| (*subject, *key_digest)));
        if let Ancestry::Continues(predecessor) = ancestry {
            self.successors.insert((*predecessor, *key_digest));
        }
        self.usage.add(folder, &SpaceId::Registry(registry.clone()), stored.memory_bytes());
        self.by_key.insert(*key_digest, stored);
    }

    fn remove(&mut self, key_digest: &[u8; 32]) -> Option<IssuerRevocations> {
        let removed = self.by_key.remove(key_digest)?;
        let CrlIssuer { subjects, registry, folder, ancestry, .. } = &*removed.issuer;
        for subject in subjects {
            self.by_subject.remove(&(*subject, *key_digest));
        }
        if let Ancestry::Continues(predecessor) = ancestry {
            self.successors.remove(&(*predecessor, *key_digest));
        }
        self.usage.replace(folder, &SpaceId::Registry(registry.clone()), removed.memory_bytes(), 0);
        Some(removed)
    }
}
