//! Converts the request for one object into its put and its options.

use std::collections::BTreeSet;

use pb::fleet_object::Object;
use rookery_engine::clock;
use rookery_engine::domain::catalog::{Catalog, MergeOptions, OverwriteScope, Put, PutEntity};
use rookery_engine::domain::id::OperationId;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::store::fresh_id;
use rookery_proto::rookery::fleet::v1 as pb;
use smol_str::SmolStr;

use super::links::ListedLinks;
use super::revocations::{ListedRevocations, PendingRevocations};
use super::{prune, stream};
use crate::api::convert::fleet::{Context, Parts};
use crate::api::validate::FieldViolation;

/// Maximum object size, in bytes. Fits the maximum credentials and aliases, and is half of the log's limit.
const OBJECT_BYTES_MAX: usize = 512 * 1024;

/// What a call says about all its objects.
pub(super) struct CallOptions {
    pub given: pb::ApplyOptions,
    pub started_at: Timestamp,
}

/// What a call says about a registry, device or broker, apart from its desired state.
#[derive(Default)]
pub(super) struct ObjectOptions {
    pub merge: MergeOptions,
    pub prune_scope: Option<pb::PruneScope>,
    /// Absent for a device.
    pub entry: Option<Box<EntryOptions>>,
}

/// The part of [`ObjectOptions`] that only a registry or broker has.
#[derive(Default)]
pub(super) struct EntryOptions {
    /// The name of an import's source.
    pub source: Option<String>,
    /// The mark of an export.
    pub seen: String,
    /// The revocations that preceded a registry.
    pub revocations: Option<Box<ListedRevocations>>,
    pub links: ListedLinks,
}

impl CallOptions {
    /// The flags of the call and of one request.
    pub fn flags_of(&self, request: &pb::ApplyRequest) -> MergeOptions {
        let given = &self.given;
        let since = match u64::from(given.deleted_within_s) {
            0 => Timestamp::default(),
            seconds => Timestamp::default().plus_seconds(self.started_at.seconds().saturating_sub(seconds)),
        };
        MergeOptions {
            prunes: given.prune,
            overwrite: match (request.overwrite, given.overwrite) {
                (true, _) => OverwriteScope::ValuesAndStatus,
                (false, true) => OverwriteScope::Values,
                (false, false) => OverwriteScope::Nothing,
            },
            restores_since: (given.restore_revoked || request.restore_revoked).then_some(since),
            no_revive: given.no_revive,
            new_passwords: request.new_passwords,
            enables: request.enables,
            started_at: self.started_at,
            ..MergeOptions::default()
        }
    }

    /// Whether the caller allows losing what a registry, broker or output with one of these names has queued.
    pub fn names_for_discard(&self, names: &[&str]) -> bool {
        self.given.discard_names.iter().any(|it| !it.is_empty() && names.contains(&it.as_str()))
    }

    /// Whether the caller allows losing the reports of the existing device that a put names by its ID.
    pub fn discards_for_device(&self, put: &Put, catalog: &Catalog) -> bool {
        let is_named = |given: &String| {
            let Some(device) = put.attributes.id.as_deref().and_then(|id| catalog.device(id)) else {
                return false;
            };
            let registry =
                catalog.registry(device.registry_id.as_str()).map_or("", |it| it.attributes.name.as_str());
            let (owner, name) = given.rsplit_once('/').unwrap_or((registry, given));
            [registry, device.registry_id.as_str()].contains(&owner)
                && [Some(device.id.as_str()), Some(device.name.as_str()), put.attributes.name.as_deref()]
                    .contains(&Some(name))
        };
        self.given.discard || self.given.discard_names.iter().any(is_named)
    }
}

impl ObjectOptions {
    /// The name and the keys by which the cluster recognizes the file of a registry's or broker's entry.
    pub fn file_of(&self, put: &Put, call: &CallOptions) -> (String, BTreeSet<SmolStr>) {
        if let Some(source) = self.entry.as_ref().and_then(|it| it.source.as_ref()) {
            return (format!("import {source}").trim_end().to_owned(), BTreeSet::from(["source".into()]));
        }
        let pb::PruneScope { devices, outputs, certificates, passwords } =
            self.prune_scope.unwrap_or_default();
        let lists = [
            ("devices", devices),
            ("outputs", outputs),
            ("certificates", certificates),
            ("passwords", passwords),
        ];
        let mut keys = put.stated_keys();
        keys.extend(lists.into_iter().filter(|(_, is_listed)| *is_listed).map(|(key, _)| SmolStr::new(key)));
        (call.given.file_name.clone(), keys)
    }
}

/// A registry takes the pending `revocations`. `subject` is the caller.
pub(super) fn read(
    (context, call): (&mut Context, &CallOptions),
    mut request: pb::ApplyRequest,
    revocations: &mut PendingRevocations,
    subject: &SmolStr,
) -> (Result<Put, FieldViolation>, ObjectOptions) {
    let generated = std::mem::take(&mut request.generated_passwords);
    let mut merge = MergeOptions { generated, ..call.flags_of(&request) };
    let seen = match request.object.as_ref().and_then(|it| it.object.as_ref()) {
        Some(Object::Registry(pb::Registry { seen, .. }) | Object::Broker(pb::Broker { seen, .. })) => {
            Some(seen)
        }
        _ => None,
    };
    let mut entry = seen.map(|seen| {
        merge.is_import = request.source.is_some();
        let (source, links) = (request.source.clone(), ListedLinks::of(&request));
        Box::new(EntryOptions { source, seen: seen.clone(), revocations: None, links })
    });
    let prune_scope = request.prune_scope;
    let parts = parts(context, request);
    let revocations = revocations.take(matches!(parts, Ok((_, _, PutEntity::Registry { .. }))));
    let put = parts.and_then(|(attributes, credentials, entity)| {
        let revocations = revocations?;
        if let Some(entry) = &mut entry {
            stream::check_file_name("source", entry.source.as_deref().unwrap_or_default())?;
            entry.revocations = revocations;
        }
        merge.states_kept_labels =
            matches!(&entity, PutEntity::Device { registry, .. } if context.states_kept_labels(registry));
        merge.omits_passwords = context.omits_passwords(&entity);
        let (operation_id, subject) = (OperationId::new(fresh_id()), subject.clone());
        let mut put = Put { at: clock::now(), operation_id, subject, attributes, credentials, entity };
        prune::limit_credentials(&mut put, prune_scope, merge.omits_passwords);
        Ok(put)
    });
    (put, ObjectOptions { merge, prune_scope, entry })
}

fn parts(context: &mut Context, request: pb::ApplyRequest) -> Result<Parts, FieldViolation> {
    let object = request.object.ok_or_else(|| FieldViolation::new("object", "must not be empty"))?;
    match prost::Message::encoded_len(&object) {
        bytes if bytes > OBJECT_BYTES_MAX => {
            let rule = format!("must have at most {OBJECT_BYTES_MAX} bytes (got {bytes})");
            Err(FieldViolation::new("object", rule))
        }
        _ => {
            context.new_id = request.new_id;
            context.read(object)
        }
    }
}
