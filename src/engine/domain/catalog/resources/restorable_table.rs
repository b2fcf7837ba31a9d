//! The certificates that were revoked only because a fleet file pruned them, or because their registry was torn down:
//! first its devices were deleted, and then the registry. A fleet file may register them again in the same folder.
//!
//! Revocations are permanent, so these exceptions must outlast the operation history too.

use imbl::{OrdMap, OrdSet};

use crate::domain::credential::CertificateDigest;
use crate::domain::id::FolderId;

/// No set is empty.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct RestorableCertificates(OrdMap<FolderId, OrdSet<CertificateDigest>>);

impl RestorableCertificates {
    pub(super) fn contains(&self, folder: &FolderId, digest: &CertificateDigest) -> bool {
        self.0.get(folder).is_some_and(|digests| digests.contains(digest))
    }

    pub(in crate::domain::catalog) fn len(&self) -> usize {
        self.0.values().map(OrdSet::len).sum()
    }

    pub(in crate::domain::catalog) fn iter(&self) -> impl Iterator<Item = (&FolderId, &CertificateDigest)> {
        self.0.iter().flat_map(|(folder, digests)| digests.iter().map(move |digest| (folder, digest)))
    }

    pub(in crate::domain::catalog) fn insert(&mut self, folder: FolderId, digest: CertificateDigest) {
        self.0.entry(folder).or_default().insert(digest);
    }

    /// Adds a non-empty set. Visits only the smaller of the new set and the folder's.
    pub(super) fn extend(&mut self, folder: FolderId, mut digests: OrdSet<CertificateDigest>) {
        let known = self.0.entry(folder).or_default();
        if known.len() < digests.len() {
            std::mem::swap(known, &mut digests);
        }
        known.extend(digests);
    }

    /// Forgets a certificate that is removed again. That may be a revocation, even if it happens in another folder.
    pub(super) fn remove(&mut self, digest: &CertificateDigest) {
        let holders = self.0.iter().filter(|(_, digests)| digests.contains(digest));
        for folder in holders.map(|(folder, _)| folder.clone()).collect::<Vec<_>>() {
            let digests = self.0.entry(folder.clone()).or_default();
            digests.remove(digest);
            if digests.is_empty() {
                self.0.remove(&folder);
            }
        }
    }
}
