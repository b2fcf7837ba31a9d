//! Merges the credentials of a put, and finds the removed devices and credentials that it lists.

use std::sync::Arc;

use super::merge::{ListedRemoval, MergeReport};
use super::part_merge::PartMerge;
use super::pruned_table::PrunedOwner;
use super::writer_table::{FleetPart, PartKind, PartWriter};
use crate::domain::catalog::entity::Owner;
use crate::domain::catalog::resources::new_credentials::{NewCertificate, NewPassword};
use crate::domain::catalog::resources::put_command::{PrunableKind, Put};
use crate::domain::catalog::resources::revivals::Revived;
use crate::domain::credential::CertificateDigest;
use crate::domain::id::PasswordId;
use crate::domain::timestamp::Timestamp;

/// For this long after a prune, listing a generated password again is taken for a revert.
pub(super) const REVERT_S: u64 = 24 * 60 * 60;

fn certificate_part(digest: &CertificateDigest) -> FleetPart {
    FleetPart::of_digest(PartKind::Certificate, digest)
}

fn password_part(id: &PasswordId) -> FleetPart {
    FleetPart::new(PartKind::Password, id.as_str())
}

/// The parts and titles of the credentials of one kind.
struct CredentialList {
    key: &'static str,
    held: Vec<(FleetPart, String)>,
    listed: Vec<FleetPart>,
    is_complete: bool,
}

impl PartMerge<'_> {
    /// The removed devices and credentials that a put lists. A skipped device stands for its credentials.
    pub(super) fn removals(&self, put: &Put) -> Vec<ListedRemoval> {
        let (catalog, options) = (self.catalog, self.options);
        let all = || put.credentials.passwords.iter().map(|it| it.id.to_string()).collect::<Vec<_>>();
        let vouched = options.new_passwords.then(all);
        let generated = vouched.as_ref().unwrap_or(&options.generated);
        let found = catalog.revivals(put, options.started_at, generated);
        let mut deleted = catalog.deletions(put, &found, generated);
        if let [(Revived::Device, at)] = deleted[..] {
            if !options.has_outdated_certificate
                && catalog.is_replacement(put, generated, options.new_passwords)
            {
                return Vec::new();
            }
            if options.restores(at) {
                let earlier = catalog.credential_deletions(put, &found, generated);
                deleted.extend(earlier.into_iter().filter(|(_, at)| !options.restores(*at)));
            }
        }
        let revived = found.revived.into_iter().map(|(item, at)| (item, Some(at)));
        let retired = found.pruned.into_iter().map(|it| (Revived::Certificate(it), None));
        let pruned: Vec<_> = revived
            .chain(retired)
            .filter(|(item, _)| deleted.iter().all(|(other, _)| other != item && *other != Revived::Device))
            .map(|(item, at)| ListedRemoval { item, at, is_pruned: true, is_skipped: options.no_revive })
            .collect();
        let deleted = deleted.into_iter();
        deleted
            .map(|(item, at)| ListedRemoval { item, at, is_pruned: false, is_skipped: !options.restores(at) })
            .chain(pruned)
            .collect()
    }

    /// Takes the skipped credentials out of a put, and decides which others it removes. `pruned` has the earlier
    /// passwords of the owner.
    pub(super) fn credentials(
        &mut self,
        put: &mut Put,
        owner: &Owner,
        pruned: Option<&PrunedOwner>,
        report: &mut MergeReport,
    ) {
        let (catalog, wanted) = (self.catalog, &mut put.credentials);
        let certificates = catalog.certificates_of(owner).unwrap_or_default();
        let passwords = catalog.passwords_of(owner).unwrap_or_default();
        let keeps_certificates = self.options.withheld_parts.contains(&PartKind::Certificate);
        if keeps_certificates {
            wanted.certificates.clear();
            wanted.is_all = wanted.prunes(PrunableKind::Passwords);
            wanted.kept_kind = wanted.is_all.then_some(PrunableKind::Certificates);
        }
        let listed_count = wanted.certificates.len() + wanted.passwords.len();
        for removal in report.removals.iter().filter(|it| it.is_skipped) {
            wanted.certificates.retain(|it| removal.item != Revived::Certificate(it.fingerprint.clone()));
            wanted.passwords.retain(|it| removal.item != Revived::Password(it.id.clone()));
        }
        // The history does not count a certificate as deleted while another entity has it.
        wanted.certificates.retain(|it| {
            self.stored.is_empty()
                || catalog.by_certificate(&it.digest).is_none()
                || self.allows_addition(
                    &certificate_part(&it.digest),
                    &format!("certificate {}", it.fingerprint),
                )
        });
        let lists_deleted = wanted.certificates.len() + wanted.passwords.len() < listed_count;
        for password in wanted.passwords.iter_mut().filter(|it| passwords.iter().all(|held| held.id != it.id))
        {
            self.reuse(password, pruned, put.at, report);
        }
        let is_first = |held: usize, listed: usize| held == 0 && listed > 0 && !self.write.is_new;
        if self.creator.is_some()
            && self.stored.is_empty()
            && !is_first(certificates.len(), wanted.certificates.len())
            && !is_first(passwords.len(), wanted.passwords.len())
        {
            return;
        }
        let of_certificates = CredentialList {
            key: "certificates",
            held: certificates
                .iter()
                .map(|it| (certificate_part(&it.digest), format!("certificate {}", it.fingerprint)))
                .collect(),
            listed: wanted.certificates.iter().map(|it| certificate_part(&it.digest)).collect(),
            is_complete: wanted.prunes(PrunableKind::Certificates),
        };
        let of_passwords = CredentialList {
            key: "passwords",
            held: passwords.iter().map(|it| (password_part(&it.id), format!("password {}", it.id))).collect(),
            listed: wanted.passwords.iter().map(|it| password_part(&it.id)).collect(),
            is_complete: wanted.prunes(PrunableKind::Passwords),
        };
        let spared_certificates =
            if keeps_certificates { None } else { self.credential_list(of_certificates, lists_deleted) };
        let spared_passwords = self.credential_list(of_passwords, lists_deleted);
        for held in spared_certificates.iter().flatten().map(|position| &certificates[*position]) {
            let (digest, fingerprint) = (held.digest, held.fingerprint.clone());
            wanted.certificates.push(NewCertificate { digest, fingerprint, certificate_data: Arc::from("") });
        }
        for held in spared_passwords.iter().flatten().map(|position| &passwords[*position]) {
            wanted.passwords.push(NewPassword { id: held.id.clone(), hash: Arc::from("") });
        }
        (wanted.is_all, wanted.kept_kind) = match (spared_certificates, spared_passwords) {
            (Some(_), Some(_)) => (true, None),
            (Some(_), None) => (true, Some(PrunableKind::Passwords)),
            (None, Some(_)) => (true, Some(PrunableKind::Certificates)),
            (None, None) => (false, None),
        };
    }

    /// Gives a generated password the hash that it had when it was pruned, because its device still uses that.
    fn reuse(
        &self,
        password: &mut NewPassword,
        pruned: Option<&PrunedOwner>,
        now: Timestamp,
        report: &mut MergeReport,
    ) {
        let options = self.options;
        let earlier =
            pruned.and_then(|it| it.passwords.iter().find(|(earlier, _)| earlier.id == password.id));
        let is_generated = || options.generated.iter().any(|it| it == password.id.as_str());
        let Some((earlier, at)) = earlier.filter(|_| is_generated() && !options.new_passwords) else {
            return;
        };
        if !options.no_revive && (now <= at.plus_seconds(REVERT_S) || options.restores(Some(*at))) {
            password.hash = Arc::clone(&earlier.hash);
            report.reused_passwords.push(password.id.clone());
        } else {
            report.replaced_passwords.push(password.id.clone());
        }
    }

    /// `None` if the put removes no credential of this kind. Otherwise the positions of the unlisted ones that stay.
    fn credential_list(&mut self, list: CredentialList, lists_deleted: bool) -> Option<Vec<usize>> {
        let CredentialList { key, held, listed, is_complete } = list;
        let (options, is_device) = (self.options, self.creator.is_some());
        for part in &listed {
            match held.iter().any(|(known, _)| known == part) {
                true if is_device && self.writer(part).outside.is_none() => {}
                true => self.agree(part.clone()),
                false if !is_device => self.claim(part.clone()),
                // Only the first credential of a kind is recorded, so that a revert of a table's new column removes it.
                false => {
                    let is_first = held.is_empty() && !self.write.is_new && options.file.is_some();
                    self.record(
                        part.clone(),
                        is_first.then_some(PartWriter { file: options.file_id(), outside: None }),
                    );
                }
            }
        }
        let may_reset = options.resets() && !(options.omits_passwords && key == "passwords");
        let (mut spared, mut removes) = (Vec::new(), is_complete);
        for (position, (part, title)) in
            held.into_iter().enumerate().filter(|(_, it)| !listed.contains(&it.0))
        {
            let is_removed = match self.recorded(&part) {
                _ if is_complete => self.removes_unlisted(part, &title, lists_deleted),
                Some(writer) if may_reset && !is_device && !options.has_introduced(key) => {
                    if writer == (PartWriter { file: options.file_id(), outside: None }) {
                        self.unapplied.push(super::files::left_without_key(&title, key));
                    }
                    false
                }
                Some(_) if may_reset => self.takes_back(&part, &title, None),
                _ => false,
            };
            removes |= is_removed;
            spared.extend((!is_removed).then_some(position));
        }
        removes.then_some(spared)
    }
}
