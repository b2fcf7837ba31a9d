//! Classifies the errors of fleet file objects: retry the object, report an invalid field, or abort the call.

use rookery_engine::domain::catalog::{Catalog, Limit, PartKind, Put, PutEntity, Rejection, Resource};
use rookery_engine::store::StoreError;
use rookery_outputs::OutputError;

use crate::api::error::ApiError;

pub(super) fn rejection_of(error: &ApiError) -> Option<&Rejection> {
    match error {
        ApiError::Rejected(rejection) | ApiError::Store(StoreError::Rejected(rejection)) => Some(rejection),
        _ => None,
    }
}

/// Whether applying the file's other objects might resolve the error.
pub(super) fn may_succeed_on_retry(error: &ApiError) -> bool {
    matches!(
        rejection_of(error),
        Some(
            Rejection::NameTaken { .. }
                | Rejection::CertificateTaken { .. }
                | Rejection::AuthorityTaken { .. }
                | Rejection::AliasConflict { .. }
                | Rejection::NotFound { resource: Resource::Registry, .. }
        )
    )
}

/// Whether all other objects would fail too, because the store is unavailable or the token was revoked.
pub(super) fn aborts_call(error: &ApiError) -> bool {
    match error {
        ApiError::Revoked => true,
        ApiError::Store(error) => !matches!(error, StoreError::Rejected(_) | StoreError::TooLarge { .. }),
        _ => false,
    }
}

/// The field that caused the error; empty if there is none.
pub(super) fn field_of(error: &ApiError) -> &str {
    if let ApiError::Invalid(violations) = error {
        return violations.first().map(|violation| violation.field.as_str()).unwrap_or_default();
    }
    if let ApiError::Denied(_) = error {
        return "folder_id";
    }
    if let ApiError::Output(OutputError::Denied(denied)) = error {
        return &denied.key;
    }
    if let ApiError::OtherFolder { .. } = error {
        return "id";
    }
    match rejection_of(error) {
        Some(Rejection::IdTaken { resource: Resource::Password, .. }) => "passwords",
        Some(Rejection::IdTaken { .. }) => "id",
        Some(Rejection::NameTaken { .. }) => "name",
        Some(Rejection::InvalidLabels(_)) => "labels",
        Some(Rejection::OtherType { .. }) => "type",
        Some(Rejection::DisconnectNeedsRejection) => "disconnect_expired_certificates",
        Some(Rejection::SettingTaken { setting, .. }) => setting,
        Some(Rejection::CertificateTaken { .. }) => "certificates",
        Some(
            Rejection::AuthorityNameTaken { .. }
            | Rejection::AuthorityTaken { .. }
            | Rejection::AuthorityDenied { .. }
            | Rejection::TooMany { limit: Limit::Authorities, .. },
        ) => "authorities",
        Some(
            Rejection::AliasConflict { .. }
            | Rejection::AliasHidesRule { .. }
            | Rejection::InvalidAlias(_)
            | Rejection::IsApplication { .. }
            | Rejection::TooManyAliases { .. },
        ) => "topic_aliases",
        Some(Rejection::NotFound { resource: Resource::Password, .. }) => "passwords",
        Some(Rejection::NotFound { resource: Resource::Registry, .. }) => "registry_id",
        Some(Rejection::TooMany { limit: Limit::CertificatesPerEntity, .. }) => "certificates",
        Some(Rejection::TooMany { limit: Limit::PasswordsPerEntity, .. }) => "passwords",
        _ => "",
    }
}

/// Whether the cluster has no room for another object of this kind.
pub(super) fn is_over_quota(error: &ApiError) -> bool {
    use Limit::{Authenticators, Brokers, Devices, Issuers, Outputs, OutputsPerSpace, Registries};
    matches!(
        rejection_of(error),
        Some(Rejection::TooMany {
            limit: Registries | Brokers | Devices | Outputs | OutputsPerSpace | Issuers | Authenticators,
            ..
        })
    )
}

/// The part of a device that another device has, with its key in a fleet file.
pub(super) fn conflicting_part(error: &ApiError) -> Option<(PartKind, &str)> {
    let kind = match rejection_of(error)? {
        Rejection::NameTaken { .. } => PartKind::Name,
        Rejection::AliasConflict { .. } => PartKind::Alias,
        Rejection::CertificateTaken { .. } => PartKind::Certificate,
        _ => return None,
    };
    Some((kind, field_of(error)))
}

/// Whether the rest of the cluster, and no mistake in the file, forbids a put: a quota is reached, or
/// another device has the device's name, alias or certificate, and either got it outside a fleet file or `is_foreign`.
pub(super) fn is_forbidden_by_state(
    put: &Put,
    error: &ApiError,
    catalog: &Catalog,
    is_foreign: impl Fn(&str) -> bool,
) -> bool {
    let is_in_the_way = |id: &str, kind| is_foreign(id) || catalog.is_set_outside(id, kind);
    match rejection_of(error).filter(|_| matches!(put.entity, PutEntity::Device { .. })) {
        Some(Rejection::AliasConflict { device, .. }) => is_in_the_way(device.as_str(), PartKind::Alias),
        Some(Rejection::NameTaken { id, .. }) => is_in_the_way(id.as_str(), PartKind::Name),
        Some(Rejection::CertificateTaken { fingerprint }) => {
            let mut taken = put.credentials.certificates.iter().filter(|it| it.fingerprint == *fingerprint);
            taken.any(|it| {
                catalog
                    .holder_of_certificate(&it.digest)
                    .is_some_and(|owner| is_in_the_way(owner.id(), PartKind::Certificate))
            })
        }
        _ => is_over_quota(error),
    }
}
