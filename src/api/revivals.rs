//! Describes the deleted devices and credentials that a fleet file or a CSV file brings back.

use rookery_engine::domain::catalog::{Put, PutEntity, Revivals, Revived};
use rookery_engine::domain::timestamp::Timestamp;
use rookery_proto::rookery::fleet::v1 as pb;

use super::convert::timestamp;

/// One entry for each finding about `put`. The texts contain only what the caller sent, and the time of the deletion.
pub fn describe(put: &Put, found: &Revivals) -> Vec<pb::Revival> {
    if found.revived.is_empty() && found.revoked.is_empty() {
        return Vec::new();
    }
    let owner = owner_of(put);
    let revived = found.revived.iter().map(|(what, at)| {
        let (kind, credential, advice) = match what {
            Revived::Device => ("device", String::new(), ""),
            Revived::Certificate(fingerprint) => ("certificate", fingerprint.to_string(), ""),
            Revived::Password(id) => ("password", id.to_string(), ", or give a new password a new name"),
        };
        let subject = if credential.is_empty() { owner.clone() } else { format!("{kind} {credential} of {owner}") };
        let time = Timestamp::default().plus_seconds(at.seconds()).rfc3339();
        pb::Revival {
            kind: kind.to_owned(),
            credential,
            deleted_at: Some(timestamp(*at)),
            is_skipped: false,
            text: format!(
                "{subject} was deleted at {time}, and the file brings it back: to keep it out, remove it from the \
                 file{advice}"
            ),
            ..pb::Revival::default()
        }
    });
    let revoked = found.revoked.iter().map(|certificate| pb::Revival {
        kind: "certificate".to_owned(),
        credential: certificate.fingerprint.to_string(),
        deleted_at: None,
        is_skipped: true,
        is_pruned: found.pruned.contains(&certificate.fingerprint),
        leaves_no_credential: false,
        text: format!(
            "skipping certificate {} of {owner}, because it was revoked: remove it from the file, or restore it \
             with `rookery device certificate add`",
            certificate.fingerprint
        ),
    });
    revived.chain(revoked).collect()
}

/// Notes that skipping a pruned certificate leaves its device with none of the credentials of `put`.
pub fn mark_last_credential(put: &Put, skipped: &mut pb::Revival) {
    skipped.leaves_no_credential = true;
    skipped.text = format!(
        "skipping certificate {} of {}, because an earlier --prune revoked it: the device has none of the file's \
         credentials, unless you use --restore-revoked",
        skipped.credential,
        owner_of(put)
    );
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
