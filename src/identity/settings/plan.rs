//! Turns requested settings into the catalog command that stores an issuer or authenticator.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use hyper::header::HeaderValue;
use rookery_egress::Egress;
use rookery_egress::dial::TargetTls;
use rookery_egress::error::{InvalidKey, SettingsError, require};
use rookery_egress::secrets::Secrets;
use rookery_egress::settings::connection::TlsKeys;
use rookery_egress::settings::headers;
use rookery_egress::settings::resource::{check_name, check_size, differences};
use rookery_egress::settings::secret_keys::{GivenSecrets, merge_secrets, take_secrets_at};
use rookery_egress::url::TargetUrl;
use rookery_engine::clock;
use rookery_engine::domain::catalog::{Catalog, Command};
use rookery_engine::domain::identity::{
    CLIENT_SECRET, IdentityEndpoint, Issuer, MqttBinding, NO_AUDIENCE_WARNING, SHARED_SECRET,
};
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::verify::shared_secret::HmacAlgorithm;
use serde_json::Value as Json;

use super::checks::SpaceResolver;
use super::endpoint::{endpoint_binding, open_secrets};
use super::resource::{IdentityKind, IdentityResource};
use super::{authenticator, issuer};

/// A global admin's request to create or update an issuer or authenticator.
pub struct WantedIdentity {
    pub kind: IdentityKind,
    pub name: String,
    /// The settings, including plaintext secrets.
    pub keys: Json,
    /// The registries and brokers of the same fleet file, which take precedence over others with the same name.
    pub preferred_spaces: Vec<SpaceId>,
    /// Omits the secrets from the command, which must then be applied only to a copy of the catalog.
    pub is_dry_run: bool,
}

/// A validated change that is not applied yet.
pub struct IdentityPlan {
    /// `None` if nothing changes.
    pub command: Option<Command>,
    /// The settings that change; empty for a new resource.
    pub differences: Vec<String>,
    /// Effects of the change that the caller may not intend.
    pub warnings: Vec<String>,
}

/// Validates the settings. The returned resource has the names of its secrets, but not their values.
///
/// # Errors
/// The first invalid setting.
pub fn read(
    catalog: &Catalog,
    wanted: &mut WantedIdentity,
) -> Result<(IdentityResource, GivenSecrets), InvalidKey> {
    let WantedIdentity { kind, name, keys, preferred_spaces, .. } = wanted;
    check_name(name)?;
    check_size(kind.as_str(), keys)?;
    headers::match_stored(keys, &kind.find(catalog, name).map(|it| it.to_json()).unwrap_or_default())?;
    let given = take_secrets_at(keys, &[CLIENT_SECRET, SHARED_SECRET, "tls.key", "proxy.password"])?;
    let spaces = SpaceResolver { catalog, preferred: preferred_spaces };
    let mut resource = match kind {
        IdentityKind::Issuer => {
            IdentityResource::Issuer(Arc::new(issuer::read(name, keys, &spaces, clock::now())?))
        }
        IdentityKind::Authenticator => {
            IdentityResource::Authenticator(Arc::new(authenticator::read(name, keys, &spaces, clock::now())?))
        }
    };
    resource.endpoint_mut().secrets = given.keys().map(|key| (key.clone(), Bytes::new())).collect();
    Ok((resource, given))
}

pub(crate) async fn plan(
    egress: &Egress,
    catalog: &Catalog,
    mut wanted: WantedIdentity,
) -> Result<IdentityPlan, SettingsError> {
    let (mut resource, given) = read(catalog, &mut wanted)?;
    egress.environment.catalog.until_writable(&resource.clone().put()).await?;
    check_reach(egress, resource.endpoint()).await?;
    let before = wanted.kind.find(catalog, &wanted.name);
    let stored = before.as_ref().map(|it| it.endpoint().clone()).unwrap_or_default();
    let is_same_address = endpoint_binding(&stored) == endpoint_binding(resource.endpoint());
    let opened = open_secrets(egress, &stored).await;
    let (secrets, changed_secrets) = merge_secrets(&stored.secrets, opened, given, is_same_address, "")?;
    let mut changed = BTreeSet::new();
    if let Some(before) = &before {
        changed.extend(differences(&before.to_json(), &resource.to_json()).chain(changed_secrets));
        let added_folders = &resource.folders(catalog) - &before.folders(catalog);
        changed.extend(added_folders.iter().map(|folder| format!("sends clients to folder {folder}")));
        if changed.is_empty() {
            return Ok(IdentityPlan { command: None, differences: Vec::new(), warnings: Vec::new() });
        }
    }
    match secrets {
        Some(secrets) => {
            check_secrets(resource.endpoint(), &secrets)?;
            check_shared_secret(&resource, &secrets)?;
            if !wanted.is_dry_run {
                let endpoint = resource.endpoint_mut();
                endpoint.secrets = egress.seal(&secrets, &endpoint_binding(endpoint)).await?;
            }
        }
        None => resource.endpoint_mut().secrets = stored.secrets,
    }
    let mut warnings = before.map(|before| type_warnings(&before, &resource)).unwrap_or_default();
    if let IdentityResource::Issuer(issuer) = &resource {
        let is_open = issuer.mqtt.iter().any(|it| it.audience.is_empty() && it.require.is_empty());
        warnings.extend(is_open.then(|| NO_AUDIENCE_WARNING.to_owned()));
        warnings.extend(authenticator_precedence(catalog, issuer));
    }
    Ok(IdentityPlan { command: Some(resource.put()), differences: changed.into_iter().collect(), warnings })
}

/// Names the authenticators that receive tokens instead of an issuer without a URL.
pub(crate) fn authenticator_precedence(catalog: &Catalog, issuer: &Issuer) -> Option<String> {
    let names: Vec<_> = catalog.authenticators().map(|it| it.name.as_str()).collect();
    (issuer.endpoint.url.is_empty() && !names.is_empty()).then(|| {
        format!(
            "this issuer has no url, so it gets no tokens from usernames that match an authenticator ({})",
            names.join(", ")
        )
    })
}

/// A device's type never changes, so a new `as` locks out the devices that were admitted with the old one.
fn type_warnings(before: &IdentityResource, after: &IdentityResource) -> Vec<String> {
    let changes: Vec<_> = match (before, after) {
        (IdentityResource::Issuer(before), IdentityResource::Issuer(after)) => {
            let change = |old: &MqttBinding| {
                let same = after.mqtt.iter().filter(|new| new.audience == old.audience);
                let types: Vec<_> = same.filter_map(|new| new.identity.device_type()).collect();
                Some((old.identity.device_type().filter(|old| !types.contains(old))?, *types.first()?))
            };
            before.mqtt.iter().filter_map(change).collect()
        }
        (IdentityResource::Authenticator(before), IdentityResource::Authenticator(after)) => {
            vec![(before.admission.device_type, after.admission.device_type)]
        }
        _ => Vec::new(),
    };
    let warning = |(old, new)| {
        format!(
            "`as` changes from {old} to {new}: each existing {old} is disconnected, and cannot connect this way again"
        )
    };
    changes.into_iter().filter(|(old, new)| old != new).map(warning).collect()
}

fn check_secrets(endpoint: &IdentityEndpoint, secrets: &Secrets) -> Result<(), InvalidKey> {
    if endpoint.ca.is_some() || endpoint.certificate.is_some() {
        TargetTls::new(&TlsKeys::from(endpoint), secrets)?;
    }
    let mut headers = secrets.0.iter().filter(|(key, _)| key.starts_with("headers."));
    headers.try_for_each(|(key, value)| {
        require(HeaderValue::from_bytes(value.as_bytes()).is_ok(), key, "must be one line")
    })
}

/// Anyone who has seen one token can try secrets offline, so a short secret needs an explicit setting.
fn check_shared_secret(resource: &IdentityResource, secrets: &Secrets) -> Result<(), InvalidKey> {
    let (IdentityResource::Issuer(issuer), Some(secret)) = (resource, secrets.get(SHARED_SECRET)) else {
        return Ok(());
    };
    let is_public_key = secret.contains("-----BEGIN ");
    require(
        !is_public_key,
        SHARED_SECRET,
        "must not be a PEM key or certificate; public keys belong in `jwks`",
    )?;
    let bytes_min = HmacAlgorithm::Hs256.hash_bytes();
    require(
        issuer.allows_short_secret || secret.len() >= bytes_min,
        SHARED_SECRET,
        format_args!(
            "must have at least {bytes_min} bytes, unless `allow_short_secret` is set (--allow-short-secret)"
        ),
    )
}

/// Rejects a literal address that the node would never dial. Host names are checked at each connection.
async fn check_reach(egress: &Egress, endpoint: &IdentityEndpoint) -> Result<(), InvalidKey> {
    let proxy = endpoint.proxy.as_ref().map(|proxy| ("proxy.url", proxy.url.as_str()));
    let address_key = if endpoint.discovery_url.is_some() { "discovery_url" } else { "url" };
    for (key, url) in [(address_key, endpoint.address())].into_iter().chain(proxy) {
        let url = TargetUrl::try_from(url.to_owned()).ok();
        let Some(address) = url.and_then(|url| url.address.host.parse().ok()) else { continue };
        egress
            .dialer(true)
            .check(address)
            .await
            .map_err(|why| InvalidKey::new(key, format!("{address} {why}")))?;
    }
    Ok(())
}
