//! Converts the request for a registry, device or broker into its command and its options.

use rookery_engine::clock;
use rookery_engine::domain::catalog::{Command, Put, PutEntity};
use rookery_engine::domain::id::OperationId;
use rookery_engine::store::fresh_id;
use rookery_proto::rookery::fleet::v1 as pb;
use smol_str::SmolStr;

use super::links::ListedLinks;
use super::prune;
use super::revocations::PendingRevocations;
use super::screening::ObjectOptions;
use crate::api::convert::fleet::{Context, Parts};
use crate::api::validate::FieldViolation;

/// Maximum object size, in bytes. Fits the maximum credentials and aliases, and is half of the log's limit.
const OBJECT_BYTES_MAX: usize = 512 * 1024;

/// A registry takes the pending `revocations`. `subject` is the caller.
pub(super) fn read(
    context: &mut Context,
    mut request: pb::ApplyRequest,
    revocations: &mut PendingRevocations,
    subject: &SmolStr,
) -> (Result<Command, FieldViolation>, ObjectOptions) {
    let mut options = ObjectOptions {
        generated_passwords: std::mem::take(&mut request.generated_passwords),
        restores_revoked: request.restore_revoked,
        prune_scope: request.prune_scope,
        links: ListedLinks::of(&request),
        ..ObjectOptions::default()
    };
    let parts = parts(context, request);
    let revocations = revocations.take(matches!(parts, Ok((_, _, PutEntity::Registry { .. }))));
    let command = parts.and_then(|(attributes, credentials, entity)| {
        options.revocations = revocations?;
        options.states_kept_labels =
            matches!(&entity, PutEntity::Device { registry, .. } if context.states_kept_labels(registry));
        let (operation_id, subject) = (OperationId::new(fresh_id()), subject.clone());
        let mut put = Put { at: clock::now(), operation_id, subject, attributes, credentials, entity };
        let omits_passwords = context.omits_passwords(&put.entity);
        prune::limit_credentials(&mut put, options.prune_scope, omits_passwords);
        Ok(Command::Put(put))
    });
    (command, options)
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
