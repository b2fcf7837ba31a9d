//! Sources of external identities: issuers of JWTs, and HTTP services that check passwords.
//!
//! Both resolve a client to something that the catalog already has: a device, the backend identity of a registry or
//! broker, or API roles. The package `rookery-identity` validates their settings and makes their network calls.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use smol_str::SmolStr;

use super::device_type::DeviceType;
use super::id::{BrokerId, RegistryId};
use super::principal::SpaceId;
use super::timestamp::Timestamp;
use super::token::{FolderGrant, Role};
use super::topic_list::TopicSources;

/// Maximum number of issuers in a cluster.
pub const ISSUERS_MAX: u64 = 64;
/// Maximum number of authenticators in a cluster.
pub const AUTHENTICATORS_MAX: u64 = 64;
/// Maximum size of a static or fetched key set.
pub const JWKS_BYTES_MAX: usize = 128 * 1024;
/// The key of the OAuth client secret in [`IdentityEndpoint::secrets`].
pub const CLIENT_SECRET: &str = "sso.client_secret";
/// The key of an issuer's HMAC secret in [`IdentityEndpoint::secrets`].
pub const SHARED_SECRET: &str = "shared_secret";

/// The warning for an issuer that matches tokens without `aud`.
pub const NO_AUDIENCE_WARNING: &str = "without an audience, other tokens that are signed with this secret can \
    connect too, such as those for password resets; use `require` to tell them apart";

/// Claim names, each with the value that the claim must equal or contain.
pub type RequiredClaims = BTreeMap<SmolStr, SmolStr>;

/// How to reach an issuer or an authentication service.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IdentityEndpoint {
    /// For an issuer it equals the `iss` claim, and with static keys it may be any text. Empty for the issuer of
    /// tokens without `iss`.
    pub url: SmolStr,
    /// The full URL of an issuer's discovery document, if it is not below `url`.
    pub discovery_url: Option<SmolStr>,
    /// Certificates in PEM to trust instead of the system's CAs.
    pub ca: Option<String>,
    /// A client certificate in PEM. Its private key is the secret `tls.key`.
    pub certificate: Option<String>,
    /// The name to verify instead of the URL's host.
    pub server_name: Option<String>,
    /// Encrypted secrets, by their keys: [`CLIENT_SECRET`], [`SHARED_SECRET`], `tls.key`, `proxy.password` and
    /// `headers.NAME`.
    pub secrets: BTreeMap<SmolStr, Bytes>,
    /// The HTTP proxy for all requests.
    pub proxy: Option<EndpointProxy>,
    /// Whether `tls: false` allows plain HTTP beyond loopback.
    pub allows_plain_http: bool,
}

impl IdentityEndpoint {
    /// The URL that the node connects to, and that the TLS settings refer to.
    pub fn address(&self) -> &str {
        self.discovery_url.as_ref().unwrap_or(&self.url)
    }
}

/// An HTTP proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndpointProxy {
    /// `http://HOST:PORT`.
    pub url: String,
    /// The matching password is the secret `proxy.password`.
    pub username: Option<String>,
}

/// An OpenID provider, or any other service that signs JWTs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Issuer {
    /// Unique in the cluster.
    pub name: SmolStr,
    /// When the issuer was created.
    pub created_at: Timestamp,
    /// Counts changes of the settings, from 1.
    pub revision: u64,
    /// The endpoint's URL is unique among issuers.
    pub endpoint: IdentityEndpoint,
    /// Static keys as JWKS. If present, the URL is never contacted and there is no `sso`.
    pub jwks: Option<Arc<str>>,
    /// The first binding that matches a token applies. Bindings can share an audience from format 5 on.
    pub mqtt: Vec<MqttBinding>,
    /// The OAuth client ID differs from the audience of every MQTT binding.
    pub sso: Option<SingleSignOn>,
    /// Whether the shared secret also verifies algorithms whose hash is longer than the secret.
    pub allows_short_secret: bool,
}

impl Issuer {
    /// Whether tokens are verified with [`SHARED_SECRET`]. Such an issuer has neither public keys nor `sso`.
    pub fn has_shared_secret(&self) -> bool {
        self.endpoint.secrets.contains_key(SHARED_SECRET)
    }

    /// Whether the keys are fetched by OIDC discovery, instead of being part of the settings.
    pub fn uses_discovery(&self) -> bool {
        self.jwks.is_none() && !self.has_shared_secret()
    }

    /// Whether logins made under the `earlier` settings stay valid: the provider, client and roles are unchanged.
    pub fn keeps_logins_of(&self, earlier: &Self) -> bool {
        let (Some(new), Some(old)) = (&self.sso, &earlier.sso) else { return false };
        self.endpoint.url == earlier.endpoint.url && new.client_id == old.client_id && new.roles == old.roles
    }

    /// The first MQTT binding for an audience.
    pub fn binding(&self, audience: &str) -> Option<&MqttBinding> {
        self.mqtt.iter().find(|binding| binding.audience == audience)
    }
}

/// Lets the tokens for one audience connect over MQTT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MqttBinding {
    /// The value that `aud` must equal or contain. Empty for tokens without `aud`.
    pub audience: SmolStr,
    pub identity: BoundIdentity,
    /// Never empty for a registry or broker.
    pub require: RequiredClaims,
    /// Whether the connection is closed at `exp`.
    pub disconnect_on_expiry: bool,
}

/// The entity that the tokens of an [`MqttBinding`] connect as.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BoundIdentity {
    /// The device that a claim names.
    Device {
        /// Which devices may connect.
        admission: DeviceAdmission,
        /// The claim with the device's name.
        name_claim: SmolStr,
        /// Label keys, each with the claim that supplies its value.
        labels_from: BTreeMap<SmolStr, SmolStr>,
        /// The claims with the topic list.
        topics_from: TopicSources,
    },
    /// The backend identity of a registry.
    Registry(RegistryId),
    /// A client of a broker.
    Broker(BrokerId),
}

impl BoundIdentity {
    /// The type of the device that the client connects as; `None` for a backend.
    pub fn device_type(&self) -> Option<DeviceType> {
        match self {
            Self::Device { admission, .. } => Some(admission.device_type),
            Self::Registry(_) | Self::Broker(_) => None,
        }
    }

    /// The claims with the client's topic list; `None` unless the binding has `topics_from`.
    pub fn topics_from(&self) -> Option<&TopicSources> {
        match self {
            Self::Device { topics_from, .. } => Some(topics_from).filter(|it| !it.is_empty()),
            Self::Registry(_) | Self::Broker(_) => None,
        }
    }

    /// The registry or broker that the client connects to.
    pub fn space(&self) -> SpaceId {
        match self {
            Self::Device { admission: DeviceAdmission { registry, .. }, .. } | Self::Registry(registry) => {
                SpaceId::Registry(registry.clone())
            }
            Self::Broker(broker) => SpaceId::Broker(broker.clone()),
        }
    }
}

/// Which devices an external identity may connect as.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceAdmission {
    /// The registry of the devices.
    pub registry: RegistryId,
    /// The type of the devices. Devices of other types are never admitted, not even with `adopts`.
    pub device_type: DeviceType,
    /// Whether an unknown device is created at its first connection.
    pub admits_any: bool,
    /// Whether a device may be used although it has its own credentials, or another source created it.
    pub adopts: bool,
    /// Maximum number of devices created per minute; at least 1.
    pub per_minute: u32,
}

/// Lets people log in to the console and the CLI. The client secret, if any, is [`CLIENT_SECRET`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SingleSignOn {
    /// The OAuth client ID, which is also the audience of ID tokens.
    pub client_id: SmolStr,
    /// The console's public URL. Without it, only the CLI can log in.
    pub redirect_url: Option<SmolStr>,
    /// The scopes to request. They include `openid`.
    pub scopes: Vec<SmolStr>,
    /// A login gets the roles of all entries that match. Never empty.
    pub roles: Vec<RoleMapping>,
}

impl SingleSignOn {
    /// The names of the claims that decide roles.
    pub fn role_claims(&self) -> BTreeSet<&str> {
        self.roles.iter().flat_map(|mapping| mapping.require.keys()).map(SmolStr::as_str).collect()
    }
}

/// Gives roles to the people whose ID token has certain claims.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoleMapping {
    /// Never empty.
    pub require: RequiredClaims,
    /// The role in all folders.
    pub role: Option<Role>,
    /// Roles in single folders.
    pub grants: Vec<FolderGrant>,
}

/// The result of OIDC discovery. It is replicated, so that tokens can be verified while their issuer is down.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuerDiscovery {
    /// The issuer's URL.
    pub url: SmolStr,
    /// When the keys were fetched.
    pub fetched_at: Timestamp,
    /// The keys as JWKS, of at most [`JWKS_BYTES_MAX`] bytes.
    pub jwks: Arc<str>,
    /// Where the keys came from.
    pub jwks_uri: SmolStr,
    /// Where a browser logs in.
    pub authorization_endpoint: Option<SmolStr>,
    /// Where codes are exchanged for tokens.
    pub token_endpoint: Option<SmolStr>,
    /// Where the device flow starts.
    pub device_authorization_endpoint: Option<SmolStr>,
    /// The provider's `token_endpoint_auth_methods_supported`.
    pub token_endpoint_auth_methods: Vec<SmolStr>,
}

/// An HTTP service that checks usernames and passwords at CONNECT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpAuthenticator {
    /// Unique in the cluster.
    pub name: SmolStr,
    /// When the authenticator was created.
    pub created_at: Timestamp,
    /// Counts changes of the settings, from 1.
    pub revision: u64,
    /// Where requests are posted.
    pub endpoint: IdentityEndpoint,
    /// The request headers that are not secret.
    pub headers: BTreeMap<SmolStr, SmolStr>,
    /// Unique among authenticators. The longest prefix of a username selects the authenticator.
    pub username_prefix: SmolStr,
    /// Which devices may connect.
    pub admission: DeviceAdmission,
    /// How long one request may take.
    pub timeout_ms: u32,
    /// How long an `allow` is cached; 0 turns the cache off.
    pub cache_ms: u32,
    /// Whether the status code alone decides.
    pub is_status_only: bool,
    /// The fields of the response with the topic list.
    pub topics_from: TopicSources,
}
