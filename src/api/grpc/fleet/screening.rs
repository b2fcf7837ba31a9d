//! Keeps a fleet file from undoing a deletion or a revocation without a warning.

use rookery_engine::domain::catalog::{Catalog, Command, NewCertificate};
use rookery_engine::domain::timestamp::Timestamp;
use rookery_proto::rookery::fleet::v1 as pb;

use crate::api::revivals::{describe, mark_last_credential};
use crate::api::validate::FieldViolation;

/// The field of the error for an object that `no_revive` rejects.
pub(super) const NO_REVIVE: &str = "no_revive";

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
