//! Converts API tokens and roles.

use rookery_engine::domain::hex;
use rookery_engine::domain::id::FolderId;
use rookery_engine::domain::token::{ApiToken, FolderGrant, Role};
use rookery_engine::verify::certificate::sha256;
use rookery_proto::rookery::admin::v1::{self as pb, token::Role as WireRole};

use super::timestamp;
use crate::api::validate::FieldViolation;

/// Parses the global role and the per-folder grants in a request.
///
/// # Errors
/// If the request has no role at all, or an unknown role.
pub fn roles(
    number: i32,
    grants: Vec<pb::Grant>,
) -> Result<(Option<Role>, Vec<FolderGrant>), FieldViolation> {
    if number == WireRole::Unspecified as i32 && grants.is_empty() {
        return Err(FieldViolation::new("role", "must be set, unless there are grants"));
    }
    let is_set = number != WireRole::Unspecified as i32;
    let everywhere = is_set.then(|| role(number, "role")).transpose()?;
    let in_folders = grants.into_iter().enumerate().map(|(place, grant)| {
        let role = role(grant.role, &format!("grants[{place}].role"))?;
        Ok(FolderGrant { folder_id: FolderId::new(grant.folder_id), role })
    });
    Ok((everywhere, in_folders.collect::<Result<_, FieldViolation>>()?))
}

fn role(number: i32, field: &str) -> Result<Role, FieldViolation> {
    match WireRole::try_from(number) {
        Ok(WireRole::Viewer) => Ok(Role::Viewer),
        Ok(WireRole::Reader) => Ok(Role::Reader),
        Ok(WireRole::Operator) => Ok(Role::Operator),
        Ok(WireRole::Support) => Ok(Role::Support),
        Ok(WireRole::AuditReader) => Ok(Role::AuditReader),
        Ok(WireRole::Editor) => Ok(Role::Editor),
        Ok(WireRole::Admin) => Ok(Role::Administrator),
        Ok(WireRole::Auditor) => Ok(Role::Auditor),
        Ok(WireRole::DeviceWriter) => Ok(Role::DeviceWriter),
        Ok(WireRole::RegistryWriter) => Ok(Role::RegistryWriter),
        Ok(WireRole::Unspecified) | Err(_) => {
            let rule = "must be VIEWER, READER, SUPPORT, OPERATOR, EDITOR, ADMIN, AUDITOR, AUDIT_READER, \
                        DEVICE_WRITER or REGISTRY_WRITER";
            Err(FieldViolation::new(field, format!("{rule} (got {number})")))
        }
    }
}

fn role_to_pb(role: Role) -> WireRole {
    match role {
        Role::Viewer => WireRole::Viewer,
        Role::Reader => WireRole::Reader,
        Role::Operator => WireRole::Operator,
        Role::Support => WireRole::Support,
        Role::AuditReader => WireRole::AuditReader,
        Role::Editor => WireRole::Editor,
        Role::Administrator => WireRole::Admin,
        Role::Auditor => WireRole::Auditor,
        Role::DeviceWriter => WireRole::DeviceWriter,
        Role::RegistryWriter => WireRole::RegistryWriter,
    }
}

/// Converts a token for an API response, without anything secret.
pub fn token(token: &ApiToken) -> pb::Token {
    let grant = |grant: &FolderGrant| pb::Grant {
        folder_id: grant.folder_id.to_string(),
        role: role_to_pb(grant.role).into(),
    };
    pb::Token {
        id: token.id.to_string(),
        name: token.name.to_string(),
        role: token.role.map_or(WireRole::Unspecified, role_to_pb).into(),
        created_at: Some(timestamp(token.created_at)),
        created_by: token.created_by.to_string(),
        service_account_id: token.service_account_id().to_owned(),
        key_sha256: token.public_key().map(|key| hex::encode(&sha256(key))).unwrap_or_default(),
        grants: token.grants.iter().map(grant).collect(),
        expires_at: token.expires_at.map(timestamp),
        last_used_at: token.last_used_at.map(timestamp),
        person: token.person().map(|person| pb::Person {
            issuer: person.issuer.to_string(),
            subject: person.subject.to_string(),
            email: person.email.to_string(),
            name: person.name.to_string(),
        }),
        is_login: token.is_login(),
        additional_roles: token.global_roles().skip(1).map(|role| role_to_pb(role).into()).collect(),
    }
}
