//! Keeps a fleet file from undoing a deletion or a revocation without a warning.

use rookery_engine::domain::catalog::{Catalog, Command, NewCertificate};
use rookery_engine::domain::timestamp::Timestamp;
use rookery_proto::rookery::fleet::v1 as pb;

use crate::api::revivals::{describe, mark_last_credential};
use crate::api::validate::FieldViolation;

/// The field of the error for an object that `no_revive` rejects.
pub(super) const NO_REVIVE: &str = "no_revive";

/// Maximum number of revivals that one call repeats for older clients, which print every warning.
const REPEATED_MAX: usize = 10;

/// How one call treats deletions and revocations.
#[derive(Clone, Copy)]
pub(super) struct RevivalPolicy {
    pub no_revive: bool,
    restores_revoked: bool,
    started_at: Timestamp,
}

impl RevivalPolicy {
    pub fn new(options: &pb::ApplyOptions, started_at: Timestamp) -> Self {
        let restores_revoked = options.restore_revoked && !options.no_revive;
        Self { no_revive: options.no_revive, restores_revoked, started_at }
    }
}

/// The result of checking one object against deletions and revocations.
#[derive(Default)]
pub(super) struct Screening {
    pub revivals: Vec<pb::Revival>,
    /// The revoked certificates that were removed from the command.
    skipped: Vec<NewCertificate>,
    /// Whether the command was changed to keep the credentials that it would have pruned.
    suspends_pruning: bool,
}

impl Screening {
    /// Removes the revoked certificates from a command, and finds what the rest brings back. See
    /// [`Catalog::revivals`] for the arguments.
    pub fn of(command: &mut Command, catalog: &Catalog, policy: RevivalPolicy, generated: &[String]) -> Self {
        let Command::Put(put) = command else { return Self::default() };
        let mut found = catalog.revivals(put, policy.started_at, generated);
        if policy.restores_revoked {
            found.revoked.clear();
            found.pruned.clear();
        }
        put.credentials.certificates.retain(|it| !found.revoked.contains(it));
        let mut revivals = describe(put, &found);
        // A reverted file lists only pruned certificates. Pruning the current ones too would lock the device out.
        let leaves_no_credential = !found.pruned.is_empty()
            && put.credentials.certificates.is_empty()
            && put.credentials.passwords.is_empty();
        if leaves_no_credential {
            revivals.iter_mut().filter(|it| it.is_pruned).for_each(|it| mark_last_credential(put, it));
        }
        let suspends_pruning = leaves_no_credential && std::mem::take(&mut put.credentials.is_all);
        Self { revivals, skipped: found.revoked, suspends_pruning }
    }

    /// Restores a command that failed, so that a retry is screened like the first attempt.
    pub fn undo(self, command: &mut Command) {
        if let Command::Put(put) = command {
            put.credentials.certificates.extend(self.skipped);
            put.credentials.is_all |= self.suspends_pruning;
        }
    }

    /// The error for a caller who set `no_revive`, if the object brings anything back.
    pub fn violation(&self) -> Option<FieldViolation> {
        let revived = self.revivals.iter().filter(|it| !it.is_skipped);
        let texts: Vec<&str> = revived.map(|it| it.text.as_str()).collect();
        (!texts.is_empty()).then(|| FieldViolation::new(NO_REVIVE, texts.join("; ")))
    }
}

/// The warnings for clients that do not know `ApplyResponse.revivals`. `seen` counts the revivals of the call.
pub(super) fn repeated_warnings(revivals: &[pb::Revival], seen: &mut usize) -> Vec<String> {
    const MORE: &str = "the file lists more deleted or revoked devices and credentials: use release 0.7 or later \
                        of the CLI to see all of them";
    let mut warnings = Vec::new();
    for revival in revivals {
        *seen += 1;
        if *seen <= REPEATED_MAX {
            warnings.push(revival.text.clone());
        } else if *seen == REPEATED_MAX + 1 {
            warnings.push(MORE.to_owned());
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_clients_get_the_first_warnings_and_one_line_for_the_rest() {
        let (revival, mut seen) = ([pb::Revival { text: "back".to_owned(), ..pb::Revival::default() }], 0);
        let warnings: Vec<String> = (0..100).flat_map(|_| repeated_warnings(&revival, &mut seen)).collect();
        assert_eq!(warnings.len(), REPEATED_MAX + 1);
        assert_eq!(warnings[REPEATED_MAX - 1], "back");
        assert!(warnings[REPEATED_MAX].contains("lists more"), "{warnings:?}");
    }
}
