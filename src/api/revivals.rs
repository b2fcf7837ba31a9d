//! Describes the deleted devices and credentials that a fleet file or a CSV file lists.

use rookery_engine::domain::catalog::{Catalog, Deletions, Put, PutEntity, Revived};
use rookery_engine::domain::timestamp::Timestamp;
use rookery_proto::rookery::fleet::v1 as pb;

use super::convert::timestamp;

/// What a put lists although it was removed.
pub struct RemovedItems {
    /// What stays deleted, unless the caller restores it.
    pub deleted: Deletions,
    /// What `--prune` or the deletion of a registry or broker has removed.
    pruned: Deletions,
}

impl RemovedItems {
    /// See [`Catalog::revivals`] for the arguments.
    pub fn of(catalog: &Catalog, put: &Put, started_at: Timestamp, generated: &[String]) -> Self {
        let found = catalog.revivals(put, started_at, generated);
        let deleted = catalog.deletions(put, &found, generated);
        let revived = found.revived.into_iter().map(|(item, at)| (item, Some(at)));
        let retired = found.pruned.into_iter().map(|it| (Revived::Certificate(it), None));
        let mut pruned: Deletions = revived.chain(retired).collect();
        pruned
            .retain(|(item, _)| deleted.iter().all(|(other, _)| other != item && *other != Revived::Device));
        Self { deleted, pruned }
    }

    pub fn is_deleted(&self, item: &Revived) -> bool {
        self.deleted.iter().any(|(deleted, _)| deleted == item)
    }

    /// One entry for each item. The texts contain only what the caller sent, and the time of the deletion.
    pub fn describe(&self, put: &Put, skips_deleted: bool) -> Vec<pb::Revival> {
        let deleted = self.deleted.iter().map(|it| revival(put, it, skips_deleted));
        let pruned = self.pruned.iter().map(|it| pb::Revival { is_pruned: true, ..revival(put, it, false) });
        deleted.chain(pruned).collect()
    }
}

fn revival(put: &Put, (item, at): &(Revived, Option<Timestamp>), is_skipped: bool) -> pb::Revival {
    let (kind, credential) = match item {
        Revived::Device => ("device", String::new()),
        Revived::Certificate(fingerprint) => ("certificate", fingerprint.to_string()),
        Revived::Password(id) => ("password", id.to_string()),
    };
    let owner = owner_of(put);
    let subject = if credential.is_empty() { owner } else { format!("{kind} {credential} of {owner}") };
    let removal = at.map_or_else(
        || if is_skipped { "was revoked" } else { "was removed" }.to_owned(),
        |at| format!("was deleted at {}", Timestamp::default().plus_seconds(at.seconds()).rfc3339()),
    );
    let text = match (is_skipped, item) {
        (false, _) => format!("{subject} {removal}, and the file brings it back"),
        (true, Revived::Password(_)) => {
            format!("skipping {subject}, because it {removal}; a new password needs a new name")
        }
        (true, _) => format!("skipping {subject}, because it {removal}"),
    };
    let deleted_at = at.map(timestamp);
    pb::Revival { kind: kind.to_owned(), credential, deleted_at, is_skipped, text, is_pruned: false }
}

fn owner_of(put: &Put) -> String {
    let kind = match put.entity {
        PutEntity::Registry { .. } => "registry",
        PutEntity::Device { .. } => "device",
        PutEntity::Broker { .. } => "broker",
    };
    let name = put.attributes.name.as_deref().filter(|name| !name.is_empty());
    format!("{kind} {:?}", name.or(put.attributes.id.as_deref()).unwrap_or_default())
}
