//! Converts issuers and authenticators.

use std::sync::Arc;

use rookery_egress::settings::headers;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::identity::{HttpAuthenticator, Issuer};
use rookery_engine::verify::jwks::KeySet;
use rookery_identity::settings::plan::WantedIdentity;
use rookery_identity::settings::resource::{IdentityKind, IdentityResource};
use rookery_proto::rookery::identity::v1 as pb;
use serde_json::Value as Json;

use super::{keys, timestamp};
use crate::api::validate::FieldViolation;

fn wanted(kind: IdentityKind, name: String, keys: Json) -> WantedIdentity {
    WantedIdentity { kind, name, keys, preferred_spaces: Vec::new(), is_dry_run: false }
}

/// The issuer of a request, without the fields that the server sets.
///
/// # Errors
/// If a value cannot be represented in JSON.
pub fn wanted_issuer(issuer: pb::Issuer) -> Result<WantedIdentity, FieldViolation> {
    let settings = pb::Issuer { name: String::new(), created_at: None, status: None, ..issuer };
    Ok(wanted(IdentityKind::Issuer, issuer.name, keys::to_json(&settings)?))
}

/// The authenticator of a request, without the fields that the server sets.
///
/// # Errors
/// If a value cannot be represented in JSON.
pub fn wanted_authenticator(authenticator: pb::Authenticator) -> Result<WantedIdentity, FieldViolation> {
    let settings = pb::Authenticator { name: String::new(), created_at: None, ..authenticator };
    Ok(wanted(IdentityKind::Authenticator, authenticator.name, keys::to_json(&settings)?))
}

/// Converts an issuer for a fleet file.
pub fn issuer_settings(issuer: &Arc<Issuer>) -> pb::Issuer {
    let settings = IdentityResource::Issuer(Arc::clone(issuer)).to_json();
    pb::Issuer { name: issuer.name.to_string(), ..keys::from_json(&settings.to_string()) }
}

/// An issuer with the status of its keys.
pub fn issuer_to_pb(issuer: &Arc<Issuer>, catalog: &Catalog) -> pb::Issuer {
    let key_set =
        catalog.jwks_of(issuer).and_then(|jwks| KeySet::parse(jwks.as_bytes()).ok()).unwrap_or_default();
    let status = pb::issuer::Status {
        key_ids: key_set.keys().iter().map(|key| key.id.clone().unwrap_or_default()).collect(),
        fetched_at: catalog.discovery_of(issuer).map(|discovery| timestamp(discovery.fetched_at)),
    };
    pb::Issuer {
        created_at: Some(timestamp(issuer.created_at)),
        status: Some(status),
        ..issuer_settings(issuer)
    }
}

/// Converts an authenticator for a fleet file.
pub fn authenticator_settings(authenticator: &Arc<HttpAuthenticator>) -> pb::Authenticator {
    let settings = IdentityResource::Authenticator(Arc::clone(authenticator)).to_json();
    pb::Authenticator { name: authenticator.name.to_string(), ..keys::from_json(&settings.to_string()) }
}

/// As [`authenticator_settings`], for a file that must not contain credentials.
pub fn authenticator_without_header_values(authenticator: &Arc<HttpAuthenticator>) -> pb::Authenticator {
    let mut settings = IdentityResource::Authenticator(Arc::clone(authenticator)).to_json();
    headers::hide_values(&mut settings);
    pb::Authenticator { name: authenticator.name.to_string(), ..keys::from_json(&settings.to_string()) }
}

/// Converts an authenticator for an API response.
pub fn authenticator_to_pb(authenticator: &Arc<HttpAuthenticator>) -> pb::Authenticator {
    pb::Authenticator {
        created_at: Some(timestamp(authenticator.created_at)),
        ..authenticator_settings(authenticator)
    }
}
