//! Which certificates the stored lists cover, and until when.
//!
//! A list is stored under the key that has signed it. A CA and those that it is linked to form a lineage, whose lists
//! cover the certificates of all its keys. Nothing is copied between the keys, so a wrong link can be undone.

use std::sync::Arc;

use super::revocation_table::{Ancestry, CrlIssuer, IssuerRevocations, RevocationTable};
use crate::domain::revocation::{CrlValidity, DistributionPoint, IssuedSerial, SerialNumber};

/// A CA, followed by all CAs that it is linked to, directly or not. Empty if nothing is stored for the CA.
#[derive(Debug, Clone)]
pub struct CaLineage<'a> {
    members: Vec<&'a IssuerRevocations>,
}

impl<'a> CaLineage<'a> {
    pub fn contains(&self, key_digest: &[u8; 32]) -> bool {
        self.members.iter().any(|it| it.issuer.key_digest == *key_digest)
    }

    /// Whether the CA is linked to another.
    pub fn is_linked(&self) -> bool {
        self.members.len() > 1
    }

    /// Whether a list of any member revokes or holds the serial number.
    pub fn rejects(&self, serial_number: SerialNumber) -> bool {
        self.members.iter().any(|member| {
            member.revocations.rejects_where(serial_number, |point| !self.has_taken_over(member, point))
        })
    }

    /// The earliest deadline of the CA's lists.
    pub fn deadline_s(&self) -> Option<i64> {
        self.validities().filter_map(CrlValidity::deadline_s).min()
    }

    /// Whether any deadline has passed.
    pub fn is_outdated(&self, now_s: i64) -> bool {
        self.validities().any(|validity| validity.is_outdated(now_s))
    }

    /// Whether any list is outdated, or its successor should have been stored by now.
    pub fn is_expiring(&self, now_s: i64) -> bool {
        self.validities().any(|validity| validity.is_expiring(now_s))
    }

    /// Whether any member has a complete list.
    pub fn has_complete_list(&self) -> bool {
        self.validities().next().is_some()
    }

    /// The dates of the latest list of any member, for each distribution point of the CA. A CA without a list has the
    /// distribution points of the other members.
    fn validities(&self) -> impl Iterator<Item = &'a CrlValidity> {
        let has_own =
            self.members.first().is_some_and(|it| it.revocations.distribution_points().next().is_some());
        let sources = self.members.iter().take(if has_own { 1 } else { usize::MAX });
        sources.flat_map(|it| it.revocations.distribution_points()).filter_map(|point| self.latest(point))
    }

    fn latest(&self, point: &DistributionPoint) -> Option<&'a CrlValidity> {
        let validities = self.members.iter().copied().filter_map(|it| it.revocations.validity(point));
        validities.max_by_key(|it| it.this_update_s)
    }

    /// Whether another key has published for the distribution point after the last list of `member` expired. That ends
    /// the holds of `member`. An earlier list does not, because some CAs keep publishing one list for each key.
    fn has_taken_over(&self, member: &IssuerRevocations, point: &DistributionPoint) -> bool {
        let Some((own, latest)) = member.revocations.validity(point).zip(self.latest(point)) else {
            return false;
        };
        own.next_update_s.is_some_and(|end_s| latest.this_update_s > end_s.max(own.this_update_s))
    }

    /// Whether a global admin has said of each member what it continues.
    fn is_decided(&self) -> bool {
        !self.members.is_empty() && self.members.iter().all(|it| it.issuer.ancestry != Ancestry::Undecided)
    }
}

/// Identifies a set of CA keys. The default is the empty set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct KeySetDigest(u64);

/// The CAs whose signature on a certificate means that the certificate is rejected. A certificate that none of them has
/// signed need not be checked again while the set stays the same.
#[derive(Debug, Clone, Default)]
pub struct RejectedSigners<'a>(Vec<&'a Arc<CrlIssuer>>);

impl<'a> RejectedSigners<'a> {
    pub fn issuers(&self) -> &[&'a Arc<CrlIssuer>] {
        &self.0
    }

    pub fn contains(&self, key_digest: &[u8; 32]) -> bool {
        self.0.iter().any(|it| it.key_digest == *key_digest)
    }

    pub fn digest(&self) -> KeySetDigest {
        let prefixes = self.0.iter().filter_map(|it| it.key_digest.first_chunk().copied());
        KeySetDigest(prefixes.map(u64::from_le_bytes).fold(0, u64::wrapping_add))
    }

    /// Whether a signature must be verified, given that none of the `cleared` keys has signed the certificate.
    pub fn needs_check(&self, cleared: KeySetDigest) -> bool {
        !self.0.is_empty() && self.digest() != cleared
    }

    fn insert(&mut self, issuer: &'a Arc<CrlIssuer>) {
        if !self.contains(&issuer.key_digest) {
            self.0.push(issuer);
        }
    }
}

impl RevocationTable {
    /// The lineage of the CA with this key digest.
    pub fn lineage(&self, key_digest: &[u8; 32]) -> CaLineage<'_> {
        let mut lineage = CaLineage { members: self.of_key(key_digest).into_iter().collect() };
        let mut visited = 0;
        while let Some(member) = lineage.members.get(visited).copied() {
            for linked in self.linked_to(&member.issuer) {
                if !lineage.contains(&linked.issuer.key_digest) {
                    lineage.members.push(linked);
                }
            }
            visited += 1;
        }
        lineage
    }

    /// Whether nobody has said if two CAs with the same name are related.
    pub fn is_undecided(&self, one: &[u8; 32], other: &[u8; 32]) -> bool {
        let (own, others) = (self.lineage(one), self.lineage(other));
        one != other
            && [one, other].iter().any(|key| self.ancestry(key) == Ancestry::Undecided)
            && !(own.contains(other) || own.is_decided() || others.is_decided())
    }

    /// The CAs with the claimed issuer's name that are locked out, or whose lineage rejects the serial number. A match
    /// proves nothing until the certificate's signature is verified, because two CAs can share a name and serial
    /// numbers. Allocates only on a match.
    pub fn rejected_signers(&self, claimed: IssuedSerial) -> RejectedSigners<'_> {
        let mut signers = RejectedSigners::default();
        for stored in self.named(claimed.issuer) {
            if stored.issuer.is_locked_out {
                signers.insert(&stored.issuer);
            }
            if stored.revocations.rejects(claimed.serial_number) {
                let lineage = self.lineage(&stored.issuer.key_digest);
                if lineage.rejects(claimed.serial_number) {
                    lineage.members.into_iter().for_each(|member| signers.insert(&member.issuer));
                }
            }
        }
        signers
    }

    /// Whether [`Self::rejected_signers`] finds any CA.
    pub fn may_reject(&self, claimed: IssuedSerial) -> bool {
        !self.rejected_signers(claimed).issuers().is_empty()
    }
}
