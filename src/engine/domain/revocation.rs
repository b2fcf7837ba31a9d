//! What the certificate revocation lists (CRLs) of one CA have stored, and how a new list changes that.
//!
//! Revocations accumulate, because a CA drops expired certificates from its lists while Rookery may still accept them.
//! Holds and dates belong to a distribution point, and follow its latest list.

use std::collections::{BTreeMap, BTreeSet};

use imbl::{OrdMap, OrdSet};
use sha2::{Digest as _, Sha256};

use super::visits;

/// The maximum number of revoked and held serial numbers per CA.
pub const SERIAL_NUMBERS_MAX: usize = 200_000;
/// The maximum number of distribution points per CA.
pub const DISTRIBUTION_POINTS_MAX: usize = 1000;

/// The longest serial number that RFC 5280 allows.
const SERIAL_NUMBER_BYTES: usize = 20;
/// A list is expiring during the last of this many parts of its validity.
const WARNING_DIVISOR: i64 = 10;

/// A certificate's serial number, for comparison. Leading zeros are ignored, so a negative number equals the positive
/// one with the same digits: some CAs pad such a number in the list, but not in the certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SerialNumber([u8; SERIAL_NUMBER_BYTES]);

impl SerialNumber {
    /// Takes the content of a DER integer. An oversized number is replaced by its digest.
    pub fn new(integer: &[u8]) -> Self {
        let (digits, mut padded) = (without_leading_zeros(integer), [0; SERIAL_NUMBER_BYTES]);
        match SERIAL_NUMBER_BYTES.checked_sub(digits.len()) {
            Some(padding) => padded[padding..].copy_from_slice(digits),
            None => padded.copy_from_slice(&Sha256::digest(digits)[..SERIAL_NUMBER_BYTES]),
        }
        Self(padded)
    }

    /// The shortest input from which [`Self::new`] makes this value.
    pub fn as_bytes(&self) -> &[u8] {
        without_leading_zeros(&self.0)
    }
}

fn without_leading_zeros(bytes: &[u8]) -> &[u8] {
    &bytes[bytes.iter().take_while(|byte| **byte == 0).count()..]
}

/// A prefix of the digest of a CA's normalized name. It only selects the keys with which to verify a signature, so
/// collisions are harmless.
pub type IssuerHint = [u8; 8];

/// The issuer and serial number that a certificate claims.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IssuedSerial {
    pub issuer: IssuerHint,
    pub serial_number: SerialNumber,
}

/// Identifies the scope of a list: a prefix of the digest of its issuing distribution point, or zeros without one.
pub type DistributionPoint = [u8; 16];

/// The dates of a list, in seconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CrlValidity {
    pub this_update_s: i64,
    pub next_update_s: Option<i64>,
    /// Whether provisioning stops after `next_update_s`.
    pub has_deadline: bool,
}

impl CrlValidity {
    fn deadline_s(&self) -> Option<i64> {
        self.next_update_s.filter(|_| self.has_deadline)
    }

    fn is_outdated(&self, now_s: i64) -> bool {
        self.deadline_s().is_some_and(|deadline| deadline < now_s)
    }

    fn is_expiring(&self, now_s: i64) -> bool {
        self.deadline_s().is_some_and(|deadline| {
            let warning_s = deadline.saturating_sub(self.this_update_s).max(0) / WARNING_DIVISOR;
            deadline.saturating_sub(warning_s) < now_s
        })
    }
}

/// The contents of a list whose signature was verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RevocationList {
    pub distribution_point: DistributionPoint,
    pub this_update_s: i64,
    pub next_update_s: Option<i64>,
    pub revoked: Vec<SerialNumber>,
    /// The entries with the reason `certificateHold`.
    pub held: Vec<SerialNumber>,
}

/// One change to [`Revocations`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RevocationEdit {
    Revoke(SerialNumber),
    Hold(SerialNumber, DistributionPoint),
    Release(SerialNumber, DistributionPoint),
    SetValidity(DistributionPoint, CrlValidity),
}

/// The accumulated contents of one CA's lists. Cloning takes constant time.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Revocations {
    revoked: OrdSet<SerialNumber>,
    holds: OrdSet<(SerialNumber, DistributionPoint)>,
    validities: OrdMap<DistributionPoint, CrlValidity>,
}

impl Revocations {
    /// Whether the serial number is revoked or on hold.
    pub fn rejects(&self, serial_number: SerialNumber) -> bool {
        visits::note();
        let first_hold = || self.holds.range((serial_number, DistributionPoint::default())..).next();
        self.revoked.contains(&serial_number) || first_hold().is_some_and(|(held, _)| *held == serial_number)
    }

    pub fn revoked_count(&self) -> usize {
        self.revoked.len()
    }

    /// A serial number counts once for each distribution point that holds it.
    pub fn held_count(&self) -> usize {
        self.holds.len()
    }

    pub fn distribution_point_count(&self) -> usize {
        self.validities.len()
    }

    /// The dates of a distribution point's latest list.
    pub fn validity(&self, point: &DistributionPoint) -> Option<&CrlValidity> {
        self.validities.get(point)
    }

    /// The earliest deadline of any distribution point.
    pub fn deadline_s(&self) -> Option<i64> {
        self.validities.values().filter_map(CrlValidity::deadline_s).min()
    }

    /// Whether the deadline of any distribution point has passed.
    pub fn is_outdated(&self, now_s: i64) -> bool {
        self.validities.values().any(|validity| validity.is_outdated(now_s))
    }

    /// Whether any list is outdated, or in the last tenth of its validity.
    pub fn is_expiring(&self, now_s: i64) -> bool {
        self.validities.values().any(|validity| validity.is_expiring(now_s))
    }

    pub fn apply(&mut self, edit: RevocationEdit) {
        visits::note();
        match edit {
            RevocationEdit::Revoke(serial_number) => _ = self.revoked.insert(serial_number),
            RevocationEdit::Hold(serial_number, point) => _ = self.holds.insert((serial_number, point)),
            RevocationEdit::Release(serial_number, point) => _ = self.holds.remove(&(serial_number, point)),
            RevocationEdit::SetValidity(point, validity) => _ = self.validities.insert(point, validity),
        }
    }

    /// The state after storing `lists`. Without `has_deadline`, lists that are already outdated at `now_s` lose their
    /// deadline too, because the operator may no longer have the file of a retired distribution point.
    #[must_use]
    pub fn merged(&self, lists: &[RevocationList], has_deadline: bool, now_s: i64) -> Self {
        let (mut merged, mut latest) = (self.clone(), BTreeSet::new());
        for list in lists {
            merged.revoked.extend(list.revoked.iter().copied().filter(|it| !self.revoked.contains(it)));
            merged.merge_validity(list, has_deadline);
        }
        for list in lists {
            let point = list.distribution_point;
            if merged.validities.get(&point).is_some_and(|it| it.this_update_s == list.this_update_s) {
                latest.extend(list.held.iter().map(|serial_number| (*serial_number, point)));
            }
        }
        // Two lists of the same second have no order, so only a later list releases holds.
        let this_update_s =
            |it: &Self, point| it.validities.get(point).map(|validity| validity.this_update_s);
        let kept = self
            .holds
            .iter()
            .filter(|(_, point)| this_update_s(self, point) == this_update_s(&merged, point));
        let holds = kept.copied().chain(latest).filter(|(held, _)| !merged.revoked.contains(held)).collect();
        merged.holds = holds;
        for (point, validity) in merged.validities.clone() {
            if !has_deadline && validity.is_outdated(now_s) {
                merged.validities.insert(point, CrlValidity { has_deadline, ..validity });
            }
        }
        merged
    }

    fn merge_validity(&mut self, list: &RevocationList, has_deadline: bool) {
        let RevocationList { distribution_point, this_update_s, next_update_s, .. } = *list;
        let validity = match self.validities.get(&distribution_point) {
            Some(stored) if stored.this_update_s > this_update_s => return,
            Some(stored) if stored.this_update_s == this_update_s => CrlValidity { has_deadline, ..*stored },
            _ => CrlValidity { this_update_s, next_update_s, has_deadline },
        };
        self.validities.insert(distribution_point, validity);
    }

    /// The edits that turn `before` into this state, which must have all of its revocations and distribution points.
    ///
    /// Any prefix of the edits is safe: no certificate is accepted that both states reject, and the dates change last,
    /// so an incomplete list does not count as current.
    pub fn edits_since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = RevocationEdit> + 'a {
        let revoked = self.revoked.iter().filter(|it| !before.revoked.contains(*it));
        let held = self.holds.iter().filter(|it| !before.holds.contains(*it));
        let released = before.holds.iter().filter(|it| !self.holds.contains(*it));
        let dated = self.validities.iter().filter(|(point, it)| before.validities.get(*point) != Some(*it));
        revoked
            .map(|serial_number| RevocationEdit::Revoke(*serial_number))
            .chain(held.map(|(serial_number, point)| RevocationEdit::Hold(*serial_number, *point)))
            .chain(released.map(|(serial_number, point)| RevocationEdit::Release(*serial_number, *point)))
            .chain(dated.map(|(point, validity)| RevocationEdit::SetValidity(*point, *validity)))
    }

    /// One list for each distribution point, which rebuild this state if they are [merged](Self::merged) with a
    /// deadline. The first has all revocations. It is an undated list if an upload was interrupted before its dates.
    pub fn lists(&self) -> Vec<RevocationList> {
        let list = |distribution_point, validity: Option<&CrlValidity>| RevocationList {
            distribution_point,
            this_update_s: validity.map_or(0, |it| it.this_update_s),
            next_update_s: validity.and_then(CrlValidity::deadline_s),
            revoked: Vec::new(),
            held: Vec::new(),
        };
        let mut lists: BTreeMap<_, _> =
            self.validities.iter().map(|(point, it)| (*point, list(*point, Some(it)))).collect();
        for (serial_number, point) in &self.holds {
            lists.entry(*point).or_insert_with(|| list(*point, None)).held.push(*serial_number);
        }
        let mut lists: Vec<_> = lists.into_values().collect();
        if lists.is_empty() {
            lists.push(list(DistributionPoint::default(), None));
        }
        lists[0].revoked = self.revoked.iter().copied().collect();
        lists
    }

    /// The edits that rebuild this state.
    pub fn edits(&self) -> impl Iterator<Item = RevocationEdit> {
        let revoked = self.revoked.iter().map(|serial_number| RevocationEdit::Revoke(*serial_number));
        revoked
            .chain(
                self.holds.iter().map(|(serial_number, point)| RevocationEdit::Hold(*serial_number, *point)),
            )
            .chain(self.validities.iter().map(|(point, it)| RevocationEdit::SetValidity(*point, *it)))
    }
}

#[cfg(test)]
#[path = "revocation_tests.rs"]
mod tests;
