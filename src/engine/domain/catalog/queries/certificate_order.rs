//! Indexes each topic space's certificates by expiry and then by digest, the order in which the API lists them.
//!
//! To save memory, the index only counts the certificates in each *bucket*: an expiry and the first bytes of a digest.
//! A bucket almost always has one certificate, which the catalog's index by digest finds. The index is derived: it is
//! neither stored nor hashed, and no command depends on it.

use std::ops::{Bound, RangeInclusive};

use imbl::OrdMap;

use crate::domain::credential::{Certificate, CertificateDigest};
use crate::domain::packed::{PackedCounts, pack_key_fields};
use crate::domain::principal::SpaceId;
use crate::domain::visits;

/// The sort key of a certificate. As a pagination cursor, the key stays valid if the certificate is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CertificatePosition {
    /// In seconds since 1970. `i64::MAX` if the expiry is unknown.
    pub expiry_s: i64,
    pub digest: CertificateDigest,
}

impl CertificatePosition {
    pub fn of(certificate: &Certificate) -> Self {
        Self {
            expiry_s: certificate.expiry().map_or(i64::MAX, |it| it.not_after_s),
            digest: certificate.digest,
        }
    }

    fn bucket(self) -> CertificateBucket {
        let [a, b, c, d, ..] = self.digest;
        CertificateBucket { expiry_s: self.expiry_s, digest_prefix: u32::from_be_bytes([a, b, c, d]) }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CertificateBucket {
    expiry_s: i64,
    digest_prefix: u32,
}

pack_key_fields!(CertificateBucket { expiry_s, digest_prefix });

impl CertificateBucket {
    /// The lowest and the highest possible position in the bucket.
    pub(super) fn positions(self) -> RangeInclusive<CertificatePosition> {
        let position = |padding: u8| {
            let mut digest = [padding; size_of::<CertificateDigest>()];
            digest[..size_of::<u32>()].copy_from_slice(&self.digest_prefix.to_be_bytes());
            CertificatePosition { expiry_s: self.expiry_s, digest }
        };
        position(0)..=position(u8::MAX)
    }
}

/// Holds no empty bucket and no empty space, so that the index equals a rebuilt one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct CertificateOrder(OrdMap<SpaceId, SpaceCertificates>);

impl CertificateOrder {
    pub(in crate::domain::catalog) fn insert(&mut self, space: SpaceId, certificate: &Certificate) {
        let of_space = self.0.entry(space).or_default();
        of_space.buckets.add(CertificatePosition::of(certificate).bucket());
        of_space.total += 1;
    }

    /// Like [`Self::insert`], for one or more certificates.
    pub(in crate::domain::catalog) fn load(&mut self, space: SpaceId, positions: &[CertificatePosition]) {
        let of_space = self.0.entry(space).or_default();
        of_space.buckets.add_all(positions.iter().map(|it| it.bucket()));
        of_space.total += positions.len() as u64;
    }

    pub(in crate::domain::catalog) fn remove(&mut self, space: &SpaceId, certificate: &Certificate) {
        let Some(of_space) = self.0.get_mut(space) else { return };
        if !of_space.buckets.remove(CertificatePosition::of(certificate).bucket()) {
            return;
        }
        of_space.total -= 1;
        if of_space.total == 0 {
            self.0.remove(space);
        }
    }

    pub(super) fn spaces(&self) -> impl Iterator<Item = (&SpaceId, &SpaceCertificates)> {
        self.0.iter()
    }
}

/// The certificates of a broker, or of a registry and its devices.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct SpaceCertificates {
    buckets: PackedCounts<CertificateBucket>,
    total: u64,
}

impl SpaceCertificates {
    /// The buckets with their counts, from the bucket of `start` up to the expiry `until_s`.
    pub(super) fn buckets(
        &self,
        start: Option<CertificatePosition>,
        until_s: Option<i64>,
    ) -> impl Iterator<Item = (CertificateBucket, u64)> {
        let start = start.map_or(Bound::Unbounded, |position| Bound::Included(position.bucket()));
        self.buckets
            .range((start, Bound::Unbounded))
            .take_while(move |(bucket, _)| bucket.expiry_s <= until_s.unwrap_or(i64::MAX))
            .inspect(|_| visits::note())
    }

    /// The number of certificates that expire by `until_s`, or of all certificates.
    pub(super) fn count(&self, until_s: Option<i64>) -> u64 {
        match until_s {
            None => self.total,
            Some(_) => self.buckets(None, until_s).map(|(_, count)| count).sum(),
        }
    }
}
