//! Describes the removed devices and credentials that a fleet file or a CSV file lists.

use rookery_engine::domain::catalog::{Catalog, ListedRemoval, Put, PutEntity, Revived};
use rookery_engine::domain::id::TokenId;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_proto::rookery::fleet::v1 as pb;

use super::convert::timestamp;

/// The text contains only what the caller sent, and the time of the removal.
pub fn describe(catalog: &Catalog, put: &Put, removal: &ListedRemoval) -> pb::Revival {
    let ListedRemoval { ref item, at, is_pruned, is_skipped } = *removal;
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
            format!(
                "skipping {subject}, because it {removal}; a new value needs a new name, or --new-passwords=NAME"
            )
        }
        (true, _) => format!("skipping {subject}, because it {removal}"),
    };
    let author = at.filter(|_| !is_pruned).and_then(|at| catalog.removed_by(put, at));
    let token = author.and_then(|id| catalog.token(&TokenId::new(id)));
    let (deleted_at, deleted_by) =
        (at.map(timestamp), token.map(|it| it.name.to_string()).unwrap_or_default());
    pb::Revival { kind: kind.to_owned(), credential, deleted_at, is_skipped, text, is_pruned, deleted_by }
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
