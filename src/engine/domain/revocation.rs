//! What the certificate revocation lists (CRLs) of one CA have stored, and how a new list changes that.
//!
//! Revocations accumulate, because a CA drops expired certificates from its lists while Rookery may still accept them.
//! Holds and dates belong to a distribution point, and follow its latest complete list and its latest delta list.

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
/// A list that is valid for longer may be published by hand, so its announced successor does not postpone the warning.
const SCHEDULED_VALIDITY_MAX_S: i64 = 35 * 86_400;
/// How late an announced successor may be, unless that is more than half of the remaining validity.
const PUBLISH_GRACE_S: i64 = 2 * 3600;
/// The successor of a list that is valid for at most this long may appear only minutes before the deadline.
const DAILY_VALIDITY_MAX_S: i64 = 2 * 86_400;
/// How long an upload counts as proof that the CA has no newer list: three runs of the manual's job.
const UPLOAD_GRACE_S: i64 = 15 * 60;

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
    /// Postpones the warning about the deadline. See [`Revocations::postpone_warnings`].
    pub quiet_until_s: Option<i64>,
}

impl CrlValidity {
    pub fn deadline_s(&self) -> Option<i64> {
        self.next_update_s.filter(|_| self.has_deadline)
    }

    pub fn is_outdated(&self, now_s: i64) -> bool {
        self.deadline_s().is_some_and(|deadline| deadline < now_s)
    }

    /// Whether the list is outdated, or its successor should have been stored by now.
    pub fn is_expiring(&self, now_s: i64) -> bool {
        self.warning_s().is_some_and(|warning| warning < now_s)
    }

    /// When the warning begins. Never after the deadline.
    fn warning_s(&self) -> Option<i64> {
        let deadline = self.deadline_s()?;
        let last_part = deadline.saturating_sub(self.this_update_s).max(0) / WARNING_DIVISOR;
        let usual = deadline.saturating_sub(last_part);
        Some(self.quiet_until_s.map_or(usual, |quiet_until| quiet_until.clamp(usual, deadline)))
    }

    /// Until when the CA counts as punctual, given that this list was its newest one at `now_s`.
    fn punctual_until_s(&self, next_publish_s: Option<i64>, now_s: i64) -> Option<i64> {
        let deadline = self.deadline_s()?;
        let validity_s = deadline.saturating_sub(self.this_update_s);
        let until = match next_publish_s.filter(|due| *due < deadline) {
            Some(due) if validity_s <= SCHEDULED_VALIDITY_MAX_S => {
                due.saturating_add(PUBLISH_GRACE_S.min(deadline.saturating_sub(due) / 2))
            }
            None if validity_s <= DAILY_VALIDITY_MAX_S => now_s.saturating_add(UPLOAD_GRACE_S),
            _ => return None,
        };
        Some(until.min(deadline))
    }
}

/// Whether a list stands for itself, or amends another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CrlKind {
    Complete {
        /// When the successor is due, from Microsoft's extension Next CRL Publish.
        next_publish_s: Option<i64>,
        /// Whether the extension Freshest CRL points to a delta list.
        has_delta: bool,
    },
    Delta {
        /// The entries with the reason `removeFromCRL`.
        released: Vec<SerialNumber>,
    },
}

impl CrlKind {
    /// A complete list without either extension.
    pub const PLAIN: Self = Self::Complete { next_publish_s: None, has_delta: false };

    pub fn is_delta(&self) -> bool {
        matches!(self, Self::Delta { .. })
    }
}

/// The contents of a list whose signature was verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RevocationList {
    pub kind: CrlKind,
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
    /// Sets the `thisUpdate` of the latest delta list.
    SetDeltaUpdate(DistributionPoint, i64),
}

/// The accumulated contents of one CA's lists. Cloning takes constant time.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Revocations {
    revoked: OrdSet<SerialNumber>,
    holds: OrdSet<(SerialNumber, DistributionPoint)>,
    /// Of the latest complete lists.
    validities: OrdMap<DistributionPoint, CrlValidity>,
    /// The `thisUpdate` of the latest delta lists.
    delta_updates: OrdMap<DistributionPoint, i64>,
}

impl Revocations {
    /// Whether no list is stored.
    pub fn is_empty(&self) -> bool {
        self.revoked.is_empty() && self.holds.is_empty() && self.distribution_point_count() == 0
    }

    /// Whether the serial number is revoked or on hold.
    pub fn rejects(&self, serial_number: SerialNumber) -> bool {
        self.rejects_where(serial_number, |_| true)
    }

    /// As [`Self::rejects`], with only the holds of the distribution points that are `in_force`.
    pub fn rejects_where(
        &self,
        serial_number: SerialNumber,
        in_force: impl Fn(&DistributionPoint) -> bool,
    ) -> bool {
        visits::note();
        let is_held = || {
            let later = self.holds.range((serial_number, DistributionPoint::default())..);
            later.take_while(|(held, _)| *held == serial_number).any(|(_, point)| in_force(point))
        };
        self.revoked.contains(&serial_number) || is_held()
    }

    pub fn revoked_count(&self) -> usize {
        self.revoked.len()
    }

    /// A serial number counts once for each distribution point that holds it.
    pub fn held_count(&self) -> usize {
        self.holds.len()
    }

    pub fn distribution_point_count(&self) -> usize {
        self.validities.len().max(self.delta_updates.len())
    }

    /// The dates of a distribution point's latest complete list.
    pub fn validity(&self, point: &DistributionPoint) -> Option<&CrlValidity> {
        self.validities.get(point)
    }

    /// The distribution points that have a complete list.
    pub fn distribution_points(&self) -> impl Iterator<Item = &DistributionPoint> {
        self.validities.keys()
    }

    /// The `thisUpdate` of a distribution point's latest complete list.
    pub fn complete_update_s(&self, point: &DistributionPoint) -> Option<i64> {
        self.validity(point).map(|it| it.this_update_s)
    }

    /// The `thisUpdate` of a distribution point's latest delta list.
    pub fn delta_update_s(&self, point: &DistributionPoint) -> Option<i64> {
        self.delta_updates.get(point).copied()
    }

    pub fn apply(&mut self, edit: RevocationEdit) {
        visits::note();
        match edit {
            RevocationEdit::Revoke(serial_number) => _ = self.revoked.insert(serial_number),
            RevocationEdit::Hold(serial_number, point) => _ = self.holds.insert((serial_number, point)),
            RevocationEdit::Release(serial_number, point) => _ = self.holds.remove(&(serial_number, point)),
            RevocationEdit::SetValidity(point, validity) => _ = self.validities.insert(point, validity),
            RevocationEdit::SetDeltaUpdate(point, at_s) => _ = self.delta_updates.insert(point, at_s),
        }
    }

    /// The state after storing `lists`. Without `has_deadline`, lists that are already outdated at `now_s` lose their
    /// deadline too, because the operator may no longer have the file of a retired distribution point.
    #[must_use]
    pub fn merged(&self, lists: &[RevocationList], has_deadline: bool, now_s: i64) -> Self {
        let mut merged = self.clone();
        for list in lists {
            merged.revoked.extend(list.revoked.iter().copied().filter(|it| !self.revoked.contains(it)));
            merged.merge_dates(list, has_deadline);
        }
        merged.holds = merged.holds_after(self, lists);
        for (point, validity) in merged.validities.clone() {
            if !has_deadline && validity.is_outdated(now_s) {
                merged.validities.insert(point, CrlValidity { has_deadline, ..validity });
            }
        }
        merged
    }

    fn merge_dates(&mut self, list: &RevocationList, has_deadline: bool) {
        let RevocationList { distribution_point, this_update_s, next_update_s, .. } = *list;
        if list.kind.is_delta() {
            if self.delta_update_s(&distribution_point) < Some(this_update_s) {
                self.delta_updates.insert(distribution_point, this_update_s);
            }
            return;
        }
        let validity = match self.validities.get(&distribution_point) {
            Some(stored) if stored.this_update_s > this_update_s => return,
            Some(stored) if stored.this_update_s == this_update_s => CrlValidity { has_deadline, ..*stored },
            _ => CrlValidity { this_update_s, next_update_s, has_deadline, quiet_until_s: None },
        };
        self.validities.insert(distribution_point, validity);
    }

    /// The holds of `before` after `lists`, whose revocations and dates this state already has.
    ///
    /// Only the latest complete list and the latest delta list of a distribution point count. A list releases no hold
    /// of a list from the same second, because the two have no order. A complete list and a delta list from the same
    /// second state the CA's holds only together (RFC 5280, section 5.2.3), so `lists` must then have both.
    fn holds_after(
        &self,
        before: &Self,
        lists: &[RevocationList],
    ) -> OrdSet<(SerialNumber, DistributionPoint)> {
        let (mut of_complete, mut of_delta, mut ended) = (Vec::new(), Vec::new(), BTreeSet::new());
        let (mut with_complete, mut with_equal_delta) = (BTreeSet::new(), BTreeSet::new());
        for list in lists {
            let (point, at) = (list.distribution_point, Some(list.this_update_s));
            let held = list.held.iter().map(|serial_number| (*serial_number, point));
            let complete_at = self.complete_update_s(&point);
            match &list.kind {
                CrlKind::Complete { .. } => {
                    // Repeating the list must not bring back a hold that a later delta list has released.
                    let is_amended =
                        before.complete_update_s(&point) == at && before.delta_update_s(&point) > at;
                    if at == complete_at && !is_amended {
                        of_complete.extend(held);
                        with_complete.insert(point);
                    }
                }
                CrlKind::Delta { released } if at == self.delta_update_s(&point) && at >= complete_at => {
                    of_delta.extend(held);
                    if at > complete_at {
                        ended.extend(released.iter().map(|serial_number| (*serial_number, point)));
                    } else {
                        with_equal_delta.insert(point);
                    }
                }
                CrlKind::Delta { .. } => {}
            }
        }
        let is_replaced = |point: &DistributionPoint| {
            self.complete_update_s(point) > before.complete_update_s(point).max(before.delta_update_s(point))
                || (with_complete.contains(point) && with_equal_delta.contains(point))
        };
        let kept = before.holds.iter().copied().filter(|(_, point)| !is_replaced(point));
        let holds = kept.chain(of_complete).filter(|hold| !ended.contains(hold)).chain(of_delta);
        holds.filter(|(held, _)| !self.revoked.contains(held)).collect()
    }

    /// Postpones the warnings about the deadlines of `lists`, which were [merged](Self::merged) at `now_s`, for a CA
    /// that publishes late in a list's validity. A daily list that keeps arriving shows that the job works and that the
    /// CA has nothing newer. A longer list needs an announced successor, because an operator may have to act.
    pub fn postpone_warnings(&mut self, lists: &[RevocationList], now_s: i64) {
        for list in lists {
            let CrlKind::Complete { next_publish_s, .. } = list.kind else { continue };
            let Some(stored) = self.validity(&list.distribution_point).copied() else { continue };
            let quiet_until_s = stored.punctual_until_s(next_publish_s, now_s);
            if stored.this_update_s == list.this_update_s && quiet_until_s > stored.warning_s() {
                self.validities.insert(list.distribution_point, CrlValidity { quiet_until_s, ..stored });
            }
        }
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
        let amended =
            self.delta_updates.iter().filter(|(point, at)| before.delta_update_s(point) != Some(**at));
        revoked
            .map(|serial_number| RevocationEdit::Revoke(*serial_number))
            .chain(held.map(|(serial_number, point)| RevocationEdit::Hold(*serial_number, *point)))
            .chain(released.map(|(serial_number, point)| RevocationEdit::Release(*serial_number, *point)))
            .chain(dated.map(|(point, validity)| RevocationEdit::SetValidity(*point, *validity)))
            .chain(amended.map(|(point, at_s)| RevocationEdit::SetDeltaUpdate(*point, *at_s)))
    }

    /// Lists that rebuild this state, apart from postponed warnings, if they are [merged](Self::merged) with a
    /// deadline. The first has all revocations. It is an undated list if an upload was interrupted before its dates.
    pub fn lists(&self) -> Vec<RevocationList> {
        let list = |kind, distribution_point, this_update_s, next_update_s| RevocationList {
            kind,
            distribution_point,
            this_update_s,
            next_update_s,
            revoked: Vec::new(),
            held: Vec::new(),
        };
        let mut lists = BTreeMap::new();
        for (point, it) in &self.validities {
            lists.insert((*point, false), list(CrlKind::PLAIN, *point, it.this_update_s, it.deadline_s()));
        }
        for (point, at_s) in &self.delta_updates {
            lists.insert((*point, true), list(CrlKind::Delta { released: Vec::new() }, *point, *at_s, None));
        }
        for (serial_number, point) in &self.holds {
            let is_delta = self.delta_update_s(point) > self.complete_update_s(point);
            let holder =
                lists.entry((*point, is_delta)).or_insert_with(|| list(CrlKind::PLAIN, *point, 0, None));
            holder.held.push(*serial_number);
        }
        let mut lists: Vec<_> = lists.into_values().collect();
        if lists.is_empty() && !self.revoked.is_empty() {
            lists.push(list(CrlKind::PLAIN, DistributionPoint::default(), 0, None));
        }
        if let Some(first) = lists.first_mut() {
            first.revoked = self.revoked.iter().copied().collect();
        }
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
            .chain(
                self.delta_updates.iter().map(|(point, at_s)| RevocationEdit::SetDeltaUpdate(*point, *at_s)),
            )
    }
}

#[cfg(test)]
#[path = "revocation_tests.rs"]
mod tests;
