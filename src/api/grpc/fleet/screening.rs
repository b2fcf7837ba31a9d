//! Removes from an object what would restore access: deleted devices and credentials, and changes of labels that decide
//! access. The rest of the object is applied, because it may be a revocation itself.

use rookery_engine::domain::catalog::{Catalog, Put, Revived};
use rookery_engine::domain::timestamp::Timestamp;
use rookery_proto::rookery::fleet::v1 as pb;

use super::access_labels::{self, SkippedLabel};
use super::links::ListedLinks;
use super::revocations::ListedRevocations;
use crate::api::revivals::RemovedItems;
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
        Self { no_revive: options.no_revive, restores_revoked: options.restore_revoked, started_at }
    }
}

/// What a call says about one object, apart from its desired state.
#[derive(Default)]
pub(super) struct ObjectOptions {
    pub generated_passwords: Vec<String>,
    pub restores_revoked: bool,
    /// Whether the caller has said which labels of this device the file does not own.
    pub states_kept_labels: bool,
    pub prune_scope: Option<pb::PruneScope>,
    /// The revocations that preceded a registry.
    pub revocations: Option<Box<ListedRevocations>>,
    pub links: ListedLinks,
}

/// The result of checking one object.
#[derive(Default)]
pub(super) struct Screening {
    pub revivals: Vec<pb::Revival>,
    pub skipped_labels: Vec<SkippedLabel>,
    /// Whether the object is a deleted device, so that nothing is left to apply.
    pub skips_object: bool,
}

impl Screening {
    /// Removes the harmful parts from `put`.
    pub fn of(put: &mut Put, catalog: &Catalog, policy: RevivalPolicy, options: &ObjectOptions) -> Self {
        let removed = RemovedItems::of(catalog, put, policy.started_at, &options.generated_passwords);
        let skips = !policy.restores_revoked && !options.restores_revoked;
        let revivals = removed.describe(put, skips && !policy.no_revive);
        if skips && !removed.deleted.is_empty() {
            let credentials = &mut put.credentials;
            credentials
                .certificates
                .retain(|it| !removed.is_deleted(&Revived::Certificate(it.fingerprint.clone())));
            credentials.passwords.retain(|it| !removed.is_deleted(&Revived::Password(it.id.clone())));
        }
        let skipped_labels =
            if options.states_kept_labels { Vec::new() } else { access_labels::keep(put, catalog) };
        Self { revivals, skipped_labels, skips_object: skips && removed.is_deleted(&Revived::Device) }
    }

    /// The response for an unchanged object with these findings.
    pub fn into_answer(self, number: u64) -> pb::ApplyResponse {
        let labels = self.skipped_labels.into_iter().map(|it| (it.key.to_string(), it.warning));
        let (skipped_labels, permission_warnings) = labels.unzip();
        pb::ApplyResponse {
            number,
            change: pb::apply_response::Change::None.into(),
            revivals: self.revivals,
            skipped_labels,
            permission_warnings,
            ..pb::ApplyResponse::default()
        }
    }

    /// The error for a caller who set `no_revive`, if the object lists anything that was removed.
    pub fn violation(&self) -> Option<FieldViolation> {
        let texts: Vec<&str> = self.revivals.iter().map(|it| it.text.as_str()).collect();
        (!texts.is_empty()).then(|| FieldViolation::new(NO_REVIVE, texts.join("; ")))
    }
}
