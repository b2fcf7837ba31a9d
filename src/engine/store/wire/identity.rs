//! Encodes and decodes JWT issuers, their fetched keys, and HTTP authenticators.

use std::collections::BTreeMap;
use std::sync::Arc;

use rookery_proto::rookery::storage::v1 as pb;
use smol_str::SmolStr;

use super::device_type::{device_type_from_wire, device_type_to_wire};
use super::outputs::{secrets_from_wire, secrets_to_wire};
use super::resource::{
    grant_from_wire, grant_to_wire, pair, pair_from_wire, role_from_wire, role_to_wire, time,
};
use super::{WireError, required};
use crate::domain::catalog::IdentityChange;
use crate::domain::id::{BrokerId, RegistryId};
use crate::domain::identity::{
    BoundIdentity, DeviceAdmission, EndpointProxy, HttpAuthenticator, IdentityEndpoint, Issuer,
    IssuerDiscovery, MqttBinding, RoleMapping, SingleSignOn,
};
use crate::domain::topic_list::TopicSources;
use pb::identity_change::Change;
use pb::issuer::binding::Identity;

pub(super) fn identity_change_to_wire(change: &IdentityChange) -> pb::IdentityChange {
    let change = match change {
        IdentityChange::PutIssuer(issuer) => Change::PutIssuer(issuer_to_wire(issuer)),
        IdentityChange::DeleteIssuer(name) => Change::DeleteIssuer(name.to_string()),
        IdentityChange::StoreDiscovery(discovery) => Change::StoreDiscovery(discovery_to_wire(discovery)),
        IdentityChange::PutAuthenticator(it) => Change::PutAuthenticator(authenticator_to_wire(it)),
        IdentityChange::DeleteAuthenticator(name) => Change::DeleteAuthenticator(name.to_string()),
    };
    pb::IdentityChange { change: Some(change) }
}

pub(super) fn identity_change_from_wire(change: pb::IdentityChange) -> Result<IdentityChange, WireError> {
    Ok(match required(change.change, "change of an issuer or authenticator")? {
        Change::PutIssuer(issuer) => IdentityChange::PutIssuer(issuer_from_wire(issuer)?),
        Change::DeleteIssuer(name) => IdentityChange::DeleteIssuer(name.into()),
        Change::StoreDiscovery(discovery) => IdentityChange::StoreDiscovery(discovery_from_wire(discovery)),
        Change::PutAuthenticator(it) => IdentityChange::PutAuthenticator(authenticator_from_wire(it)?),
        Change::DeleteAuthenticator(name) => IdentityChange::DeleteAuthenticator(name.into()),
    })
}

pub(super) fn issuer_to_wire(issuer: &Issuer) -> pb::Issuer {
    pb::Issuer {
        name: issuer.name.to_string(),
        created_at: issuer.created_at.nanoseconds,
        revision: issuer.revision,
        endpoint: Some(endpoint_to_wire(&issuer.endpoint)),
        jwks: issuer.jwks.as_deref().map(Into::into),
        mqtt: issuer.mqtt.iter().map(binding_to_wire).collect(),
        sso: issuer.sso.as_ref().map(sso_to_wire),
        allows_short_secret: issuer.allows_short_secret,
    }
}

pub(super) fn issuer_from_wire(issuer: pb::Issuer) -> Result<Arc<Issuer>, WireError> {
    Ok(Arc::new(Issuer {
        name: issuer.name.into(),
        created_at: time(issuer.created_at),
        revision: issuer.revision,
        endpoint: endpoint_from_wire(issuer.endpoint)?,
        jwks: issuer.jwks.map(Into::into),
        mqtt: issuer.mqtt.into_iter().map(binding_from_wire).collect::<Result<_, _>>()?,
        sso: issuer.sso.map(sso_from_wire).transpose()?,
        allows_short_secret: issuer.allows_short_secret,
    }))
}

fn binding_to_wire(binding: &MqttBinding) -> pb::issuer::Binding {
    let identity = match &binding.identity {
        BoundIdentity::Device { admission, name_claim, labels_from, topics_from } => {
            Identity::Device(pb::issuer::BoundDevice {
                admission: Some(admission_to_wire(admission)),
                name_claim: name_claim.to_string(),
                labels_from: map_to_wire(labels_from),
                topics_from: topic_sources_to_wire(topics_from),
            })
        }
        BoundIdentity::Registry(id) => Identity::RegistryId(id.to_string()),
        BoundIdentity::Broker(id) => Identity::BrokerId(id.to_string()),
    };
    pb::issuer::Binding {
        audience: binding.audience.to_string(),
        identity: Some(identity),
        require: map_to_wire(&binding.require),
        disconnect_on_expiry: binding.disconnect_on_expiry,
    }
}

fn binding_from_wire(binding: pb::issuer::Binding) -> Result<MqttBinding, WireError> {
    let identity = match required(binding.identity, "identity of a binding")? {
        Identity::Device(device) => BoundIdentity::Device {
            admission: admission_from_wire(device.admission)?,
            name_claim: device.name_claim.into(),
            labels_from: map_from_wire(device.labels_from),
            topics_from: topic_sources_from_wire(device.topics_from),
        },
        Identity::RegistryId(id) => BoundIdentity::Registry(RegistryId::new(id)),
        Identity::BrokerId(id) => BoundIdentity::Broker(BrokerId::new(id)),
    };
    Ok(MqttBinding {
        audience: binding.audience.into(),
        identity,
        require: map_from_wire(binding.require),
        disconnect_on_expiry: binding.disconnect_on_expiry,
    })
}

/// An absent setting is omitted, so that existing data keeps its encoding.
fn topic_sources_to_wire(sources: &TopicSources) -> Option<pb::TopicSources> {
    let texts = |paths: &[SmolStr]| paths.iter().map(ToString::to_string).collect();
    (!sources.is_empty())
        .then(|| pb::TopicSources { publish: texts(&sources.publish), subscribe: texts(&sources.subscribe) })
}

fn topic_sources_from_wire(wire: Option<pb::TopicSources>) -> TopicSources {
    let (wire, paths) =
        (wire.unwrap_or_default(), |texts: Vec<String>| texts.into_iter().map(Into::into).collect());
    TopicSources { publish: paths(wire.publish), subscribe: paths(wire.subscribe) }
}

fn sso_to_wire(sso: &SingleSignOn) -> pb::issuer::SingleSignOn {
    let mapping = |mapping: &RoleMapping| pb::issuer::RoleMapping {
        require: map_to_wire(&mapping.require),
        role: mapping.role.map(|role| role_to_wire(role).into()),
        grants: mapping.grants.iter().map(grant_to_wire).collect(),
    };
    pb::issuer::SingleSignOn {
        client_id: sso.client_id.to_string(),
        redirect_url: sso.redirect_url.as_deref().map(Into::into),
        scopes: sso.scopes.iter().map(ToString::to_string).collect(),
        roles: sso.roles.iter().map(mapping).collect(),
    }
}

fn sso_from_wire(sso: pb::issuer::SingleSignOn) -> Result<SingleSignOn, WireError> {
    let mapping = |mapping: pb::issuer::RoleMapping| {
        Ok(RoleMapping {
            require: map_from_wire(mapping.require),
            role: mapping.role.map(role_from_wire).transpose()?,
            grants: mapping.grants.into_iter().map(grant_from_wire).collect::<Result<_, _>>()?,
        })
    };
    Ok(SingleSignOn {
        client_id: sso.client_id.into(),
        redirect_url: sso.redirect_url.map(Into::into),
        scopes: sso.scopes.into_iter().map(Into::into).collect(),
        roles: sso.roles.into_iter().map(mapping).collect::<Result<_, WireError>>()?,
    })
}

pub(super) fn discovery_to_wire(discovery: &IssuerDiscovery) -> pb::IssuerDiscovery {
    pb::IssuerDiscovery {
        url: discovery.url.to_string(),
        fetched_at: discovery.fetched_at.nanoseconds,
        jwks: discovery.jwks.to_string(),
        jwks_uri: discovery.jwks_uri.to_string(),
        authorization_endpoint: discovery.authorization_endpoint.as_deref().map(Into::into),
        token_endpoint: discovery.token_endpoint.as_deref().map(Into::into),
        device_authorization_endpoint: discovery.device_authorization_endpoint.as_deref().map(Into::into),
        token_endpoint_auth_methods: discovery
            .token_endpoint_auth_methods
            .iter()
            .map(ToString::to_string)
            .collect(),
    }
}

pub(super) fn discovery_from_wire(discovery: pb::IssuerDiscovery) -> Arc<IssuerDiscovery> {
    Arc::new(IssuerDiscovery {
        url: discovery.url.into(),
        fetched_at: time(discovery.fetched_at),
        jwks: discovery.jwks.into(),
        jwks_uri: discovery.jwks_uri.into(),
        authorization_endpoint: discovery.authorization_endpoint.map(Into::into),
        token_endpoint: discovery.token_endpoint.map(Into::into),
        device_authorization_endpoint: discovery.device_authorization_endpoint.map(Into::into),
        token_endpoint_auth_methods: discovery
            .token_endpoint_auth_methods
            .into_iter()
            .map(Into::into)
            .collect(),
    })
}

pub(super) fn authenticator_to_wire(authenticator: &HttpAuthenticator) -> pb::HttpAuthenticator {
    pb::HttpAuthenticator {
        name: authenticator.name.to_string(),
        created_at: authenticator.created_at.nanoseconds,
        revision: authenticator.revision,
        endpoint: Some(endpoint_to_wire(&authenticator.endpoint)),
        headers: map_to_wire(&authenticator.headers),
        username_prefix: authenticator.username_prefix.to_string(),
        admission: Some(admission_to_wire(&authenticator.admission)),
        timeout_ms: authenticator.timeout_ms,
        cache_ms: authenticator.cache_ms,
        is_status_only: authenticator.is_status_only,
        topics_from: topic_sources_to_wire(&authenticator.topics_from),
    }
}

pub(super) fn authenticator_from_wire(
    authenticator: pb::HttpAuthenticator,
) -> Result<Arc<HttpAuthenticator>, WireError> {
    Ok(Arc::new(HttpAuthenticator {
        name: authenticator.name.into(),
        created_at: time(authenticator.created_at),
        revision: authenticator.revision,
        endpoint: endpoint_from_wire(authenticator.endpoint)?,
        headers: map_from_wire(authenticator.headers),
        username_prefix: authenticator.username_prefix.into(),
        admission: admission_from_wire(authenticator.admission)?,
        timeout_ms: authenticator.timeout_ms,
        cache_ms: authenticator.cache_ms,
        is_status_only: authenticator.is_status_only,
        topics_from: topic_sources_from_wire(authenticator.topics_from),
    }))
}

fn endpoint_to_wire(endpoint: &IdentityEndpoint) -> pb::IdentityEndpoint {
    pb::IdentityEndpoint {
        url: endpoint.url.to_string(),
        discovery_url: endpoint.discovery_url.as_deref().map(Into::into),
        ca: endpoint.ca.clone(),
        certificate: endpoint.certificate.clone(),
        server_name: endpoint.server_name.clone(),
        secrets: secrets_to_wire(&endpoint.secrets),
        proxy_url: endpoint.proxy.as_ref().map(|proxy| proxy.url.clone()),
        proxy_username: endpoint.proxy.as_ref().and_then(|proxy| proxy.username.clone()),
        allows_plain_http: endpoint.allows_plain_http,
    }
}

fn endpoint_from_wire(endpoint: Option<pb::IdentityEndpoint>) -> Result<IdentityEndpoint, WireError> {
    let pb::IdentityEndpoint {
        url,
        discovery_url,
        ca,
        certificate,
        server_name,
        secrets,
        proxy_url,
        proxy_username,
        allows_plain_http,
    } = required(endpoint, "endpoint")?;
    Ok(IdentityEndpoint {
        url: url.into(),
        discovery_url: discovery_url.map(Into::into),
        ca,
        certificate,
        server_name,
        secrets: secrets_from_wire(secrets),
        proxy: proxy_url.map(|url| EndpointProxy { url, username: proxy_username }),
        allows_plain_http,
    })
}

fn admission_to_wire(admission: &DeviceAdmission) -> pb::DeviceAdmission {
    let DeviceAdmission { ref registry, device_type, admits_any, adopts, per_minute } = *admission;
    let device_type = device_type_to_wire(device_type);
    pb::DeviceAdmission { registry_id: registry.to_string(), device_type, admits_any, adopts, per_minute }
}

fn admission_from_wire(admission: Option<pb::DeviceAdmission>) -> Result<DeviceAdmission, WireError> {
    let pb::DeviceAdmission { registry_id, device_type, admits_any, adopts, per_minute } =
        required(admission, "admission")?;
    let device_type = device_type_from_wire(device_type)?;
    Ok(DeviceAdmission {
        registry: RegistryId::new(registry_id),
        device_type,
        admits_any,
        adopts,
        per_minute,
    })
}

fn map_to_wire(map: &BTreeMap<SmolStr, SmolStr>) -> Vec<pb::Pair> {
    map.iter().map(|(key, value)| pair(key, value)).collect()
}

fn map_from_wire(pairs: Vec<pb::Pair>) -> BTreeMap<SmolStr, SmolStr> {
    pairs.into_iter().map(pair_from_wire).collect()
}
