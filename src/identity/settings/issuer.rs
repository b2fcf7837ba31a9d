//! Parses and validates the settings of a JWT issuer.

use std::collections::BTreeMap;
use std::sync::Arc;

use rookery_egress::error::{InvalidKey, require};
use rookery_egress::settings::connection::{ProxyKeys, TlsKeys};
use rookery_engine::domain::device_type::DeviceType;
use rookery_engine::domain::id::FolderId;
use rookery_engine::domain::identity::{
    BoundIdentity, IdentityEndpoint, Issuer, JWKS_BYTES_MAX, MqttBinding, RoleMapping, SHARED_SECRET,
    SingleSignOn,
};
use rookery_engine::domain::json_value;
use rookery_engine::domain::labels::Labels;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::domain::token::{FolderGrant, Role};
use rookery_engine::verify::jwks::KeySet;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value as Json, json};
use smol_str::SmolStr;

use super::checks::{
    AdmitPolicy, MAP_ENTRIES_MAX, SpaceResolver, TopicsFromKeys, admission, admission_to_json, count,
    deserialize, map_to_json, text, text_map, topics_from_to_json,
};
use super::endpoint;

/// Maximum number of MQTT bindings, and of role mappings, of one issuer.
const LIST_ENTRIES_MAX: usize = 256;
/// Every login requests these scopes.
const STANDARD_SCOPES: [&str; 3] = ["openid", "profile", "email"];
const ROLES: [Role; 10] = [
    Role::Auditor,
    Role::Viewer,
    Role::Reader,
    Role::Support,
    Role::Operator,
    Role::DeviceWriter,
    Role::RegistryWriter,
    Role::Editor,
    Role::AuditReader,
    Role::Administrator,
];

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct IssuerKeys {
    url: String,
    discovery_url: Option<String>,
    #[serde(deserialize_with = "json_value::optional")]
    jwks: Option<Json>,
    shared_secret: Option<IgnoredAny>,
    allow_short_secret: bool,
    tls: Option<TlsKeys>,
    proxy: Option<ProxyKeys>,
    mqtt: Vec<BindingKeys>,
    sso: Option<SsoKeys>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ConnectsAs {
    Device,
    User,
    Service,
    Registry,
    Broker,
}

impl ConnectsAs {
    fn device_type(self) -> Option<DeviceType> {
        match self {
            Self::Device => Some(DeviceType::Device),
            Self::User => Some(DeviceType::User),
            Self::Service => Some(DeviceType::Service),
            Self::Registry | Self::Broker => None,
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct BindingKeys {
    audience: String,
    registry: Option<String>,
    broker: Option<String>,
    #[serde(rename = "as")]
    connects_as: Option<ConnectsAs>,
    name_claim: Option<String>,
    admit: Option<AdmitPolicy>,
    adopt: bool,
    per_minute: Option<u32>,
    labels_from: BTreeMap<String, String>,
    topics_from: TopicsFromKeys,
    require: BTreeMap<String, String>,
    disconnect_on_expiry: Option<bool>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct SsoKeys {
    client_id: String,
    #[serde(rename = "client_secret")]
    _client_secret: IgnoredAny,
    redirect_url: Option<String>,
    scopes: Vec<String>,
    roles: Vec<RoleKeys>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RoleKeys {
    require: BTreeMap<String, String>,
    role: Option<String>,
    grants: BTreeMap<String, String>,
}

/// Builds the next revision of an issuer, from settings whose secrets have been extracted.
pub(super) fn read(
    name: &str,
    keys: &Json,
    spaces: &SpaceResolver<'_>,
    now: Timestamp,
) -> Result<Issuer, InvalidKey> {
    let keys: IssuerKeys = deserialize(keys)?;
    let has_secret = keys.shared_secret.is_some();
    require(!has_secret || keys.jwks.is_none(), SHARED_SECRET, "cannot be combined with `jwks`")?;
    require(has_secret || !keys.allow_short_secret, "allow_short_secret", "applies only to `shared_secret`")?;
    let endpoint = if has_secret || keys.jwks.is_some() {
        let key = if has_secret { SHARED_SECRET } else { "jwks" };
        require(keys.sso.is_none(), key, "cannot be combined with `sso`, which needs OIDC discovery")?;
        let rule = &format!("has no effect with `{key}`, because the issuer is never contacted");
        require(keys.tls.is_none(), "tls", rule)?;
        require(keys.proxy.is_none(), "proxy", rule)?;
        require(keys.discovery_url.is_none(), "discovery_url", rule)?;
        IdentityEndpoint { url: claim_value("url", &keys.url, has_secret)?, ..IdentityEndpoint::default() }
    } else if let Some(address) = &keys.discovery_url {
        let endpoint = endpoint::read(address, keys.tls, keys.proxy).map_err(|error| {
            if error.key == "url" { InvalidKey::new("discovery_url", error.rule) } else { error }
        })?;
        IdentityEndpoint { url: text("url", &keys.url)?, discovery_url: Some(address.into()), ..endpoint }
    } else {
        let rule =
            "must be the value of the `iss` claim, without a query or /.well-known/…; see `discovery_url`";
        require(!keys.url.contains('?') && !keys.url.contains("/.well-known/"), "url", rule)?;
        endpoint::read(&keys.url, keys.tls, keys.proxy)?
    };
    if let Some(other) =
        spaces.catalog.issuer_by_url("").filter(|it| endpoint.url.is_empty() && it.name != name)
    {
        let rule =
            format!("is required, because issuer {} already takes the tokens without `iss`", other.name);
        return Err(InvalidKey::new("url", rule));
    }
    let sso = keys.sso.as_ref().map(sso).transpose().map_err(|error| error.within("sso"))?;
    let before = spaces.catalog.issuer(name);
    let stored = before.map_or(&[][..], |it| &it.mqtt);
    let mqtt = list("mqtt", &keys.mqtt, |keys| binding(keys, has_secret, stored, spaces))?;
    for (index, binding) in mqtt.iter().enumerate() {
        let key = format!("mqtt[{index}].audience");
        let hides = |earlier: &MqttBinding| {
            earlier.audience == binding.audience
                && earlier.require.iter().all(|(claim, value)| binding.require.get(claim) == Some(value))
        };
        let rule =
            "is used by an earlier binding that takes all these tokens; put the stricter `require` first";
        require(!mqtt[..index].iter().any(hides), &key, rule)?;
        let rule = "must differ from sso.client_id, or a person's ID token would be an MQTT password";
        require(sso.as_ref().is_none_or(|sso| sso.client_id != binding.audience), &key, rule)?;
    }
    Ok(Issuer {
        name: name.into(),
        created_at: before.map_or(now, |it| it.created_at),
        revision: before.map_or(0, |it| it.revision) + 1,
        endpoint,
        jwks: keys.jwks.as_ref().map(static_keys).transpose()?,
        mqtt,
        sso,
        allows_short_secret: keys.allow_short_secret,
    })
}

/// The expected `iss` or `aud`. Only a shared secret may go without, because a provider's keys also sign the tokens of
/// other applications.
fn claim_value(key: &str, value: &str, has_secret: bool) -> Result<SmolStr, InvalidKey> {
    if has_secret && value.is_empty() { Ok(SmolStr::default()) } else { text(key, value) }
}

fn list<K, T>(
    key: &str,
    entries: &[K],
    read: impl Fn(&K) -> Result<T, InvalidKey>,
) -> Result<Vec<T>, InvalidKey> {
    count(key, entries.len(), LIST_ENTRIES_MAX)?;
    let entries = entries.iter().enumerate();
    entries
        .map(|(index, entry)| read(entry).map_err(|error| error.within(&format!("{key}[{index}]"))))
        .collect()
}

fn static_keys(jwks: &Json) -> Result<Arc<str>, InvalidKey> {
    let form = || InvalidKey::new("jwks", r#"must be {"json": "…"} with a JWKS or JWK, or {"pem": "…"}"#);
    let text = jwks["json"].as_str().or(jwks["pem"].as_str()).ok_or_else(form)?;
    require(text.len() <= JWKS_BYTES_MAX, "jwks", format_args!("must have at most {JWKS_BYTES_MAX} bytes"))?;
    Ok(KeySet::parse_static(text).map_err(|error| InvalidKey::new("jwks", error))?.to_json().into())
}

fn binding(
    keys: &BindingKeys,
    has_secret: bool,
    stored: &[MqttBinding],
    spaces: &SpaceResolver<'_>,
) -> Result<MqttBinding, InvalidKey> {
    let audience = claim_value("audience", &keys.audience, has_secret)?;
    let require = text_map("require", &keys.require)?;
    let current = stored
        .iter()
        .find(|it| it.audience == audience && it.require == require)
        .map(|it| it.identity.space());
    let current = current.as_ref();
    let identity = match (&keys.registry, &keys.broker, keys.connects_as) {
        (Some(registry), None, None | Some(ConnectsAs::Device | ConnectsAs::User | ConnectsAs::Service)) => {
            let device_type = keys.connects_as.and_then(ConnectsAs::device_type).unwrap_or_default();
            if device_type == DeviceType::Service && require.is_empty() {
                let rule =
                    "must name at least one claim, or every account of the issuer could connect as a service";
                return Err(InvalidKey::new("require", rule));
            }
            Labels::parse(keys.labels_from.keys().map(|label| (label, "")))
                .map_err(|error| InvalidKey::new("labels_from", error))?;
            BoundIdentity::Device {
                admission: admission(
                    spaces.registry(registry, current)?,
                    device_type,
                    keys.admit,
                    keys.adopt,
                    keys.per_minute,
                )?,
                name_claim: text("name_claim", keys.name_claim.as_deref().unwrap_or("sub"))?,
                labels_from: text_map("labels_from", &keys.labels_from)?,
                topics_from: keys.topics_from.read()?,
            }
        }
        (Some(registry), None, Some(ConnectsAs::Registry)) => {
            BoundIdentity::Registry(spaces.registry(registry, current)?)
        }
        (None, Some(broker), None | Some(ConnectsAs::Broker)) => {
            BoundIdentity::Broker(spaces.broker(broker, current)?)
        }
        (Some(_), None, _) => {
            return Err(InvalidKey::new("as", "must be device, user, service or registry for a registry"));
        }
        (None, Some(_), _) => return Err(InvalidKey::new("as", "must be broker for a broker")),
        (Some(_), Some(_), _) => return Err(InvalidKey::new("broker", "cannot be combined with `registry`")),
        (None, None, _) => return Err(InvalidKey::new("registry", "is required, unless `broker` is given")),
    };
    if !matches!(identity, BoundIdentity::Device { .. }) {
        check_backend_binding(keys)?;
    }
    Ok(MqttBinding {
        audience,
        identity,
        require,
        disconnect_on_expiry: keys.disconnect_on_expiry.unwrap_or(true),
    })
}

fn check_backend_binding(keys: &BindingKeys) -> Result<(), InvalidKey> {
    for (key, is_given) in [
        ("name_claim", keys.name_claim.is_some()),
        ("admit", keys.admit.is_some()),
        ("adopt", keys.adopt),
        ("per_minute", keys.per_minute.is_some()),
        ("labels_from", !keys.labels_from.is_empty()),
        ("topics_from", keys.topics_from.is_given()),
    ] {
        require(!is_given, key, "applies only to `as: device`, `as: user` and `as: service`")?;
    }
    let rule = "must name at least one claim, because this binding gives access to all topics";
    require(!keys.require.is_empty(), "require", rule)
}

fn sso(keys: &SsoKeys) -> Result<SingleSignOn, InvalidKey> {
    let client_id = text("client_id", &keys.client_id)?;
    keys.redirect_url.as_deref().map(|url| endpoint::secure_url("redirect_url", url)).transpose()?;
    count("scopes", keys.scopes.len(), MAP_ENTRIES_MAX)?;
    let mut scopes = STANDARD_SCOPES.map(SmolStr::new).to_vec();
    for (index, scope) in keys.scopes.iter().enumerate() {
        let key = format!("scopes[{index}]");
        let scope = text(&key, scope)?;
        require(!scope.contains(' '), &key, "must be one scope, without spaces")?;
        if !scopes.contains(&scope) {
            scopes.push(scope);
        }
    }
    require(!keys.roles.is_empty(), "roles", "must not be empty, or nobody could log in")?;
    let roles = list("roles", &keys.roles, role_mapping)?;
    Ok(SingleSignOn { client_id, redirect_url: keys.redirect_url.as_deref().map(Into::into), scopes, roles })
}

fn role_mapping(keys: &RoleKeys) -> Result<RoleMapping, InvalidKey> {
    let rule = "must name at least one claim, or every account of the issuer would get the role";
    require(!keys.require.is_empty(), "require", rule)?;
    require(
        keys.role.is_some() || !keys.grants.is_empty(),
        "role",
        "is required, unless there are `grants`",
    )?;
    let grant = |(folder, name): (SmolStr, SmolStr)| {
        role(&format!("grants.{folder}"), &name)
            .map(|role| FolderGrant { folder_id: FolderId::new(folder), role })
    };
    Ok(RoleMapping {
        require: text_map("require", &keys.require)?,
        role: keys.role.as_deref().map(|name| role("role", name)).transpose()?,
        grants: text_map("grants", &keys.grants)?.into_iter().map(grant).collect::<Result<_, _>>()?,
    })
}

/// The name that `rookery token create --role` takes.
fn role_name(role: Role) -> String {
    if role == Role::Administrator { "admin".to_owned() } else { role.to_string() }
}

/// Also accepts the spelling of the token API, such as `DEVICE_WRITER`.
fn role(key: &str, name: &str) -> Result<Role, InvalidKey> {
    let wanted = text(key, name)?.to_ascii_lowercase().replace('_', "-");
    ROLES.into_iter().find(|role| [role_name(*role), role.to_string()].contains(&wanted)).ok_or_else(|| {
        InvalidKey::new(key, format!("must be one of {} (got {name:?})", ROLES.map(role_name).join(", ")))
    })
}

pub(super) fn to_json(issuer: &Issuer) -> Json {
    let mut keys = json!({ "mqtt": issuer.mqtt.iter().map(binding_to_json).collect::<Json>() });
    if let Some(jwks) = issuer.jwks.as_deref() {
        keys["jwks"] = json!({ "json": jwks });
    }
    if issuer.has_shared_secret() {
        keys[SHARED_SECRET] = json!({ "set": true });
        keys["allow_short_secret"] = json!(issuer.allows_short_secret);
    }
    if let Some(sso) = &issuer.sso {
        let scopes = sso.scopes.iter().map(SmolStr::as_str).filter(|scope| !STANDARD_SCOPES.contains(scope));
        keys["sso"] = json!({
            "client_id": sso.client_id.as_str(),
            "redirect_url": sso.redirect_url.as_deref(),
            "scopes": scopes.collect::<Json>(),
            "roles": sso.roles.iter().map(role_mapping_to_json).collect::<Json>(),
        });
    }
    endpoint::to_json(&issuer.endpoint, &mut keys);
    keys
}

fn binding_to_json(binding: &MqttBinding) -> Json {
    let mut keys = match &binding.identity {
        BoundIdentity::Device { admission, name_claim, labels_from, topics_from } => {
            let mut keys = json!({ "as": admission.device_type.as_str(), "name_claim": name_claim.as_str() });
            keys["labels_from"] = map_to_json(labels_from);
            topics_from_to_json(topics_from, &mut keys);
            admission_to_json(admission, &mut keys);
            keys
        }
        BoundIdentity::Registry(id) => json!({ "as": "registry", "registry": id.as_str() }),
        BoundIdentity::Broker(id) => json!({ "as": "broker", "broker": id.as_str() }),
    };
    keys["audience"] = json!(binding.audience.as_str());
    keys["require"] = map_to_json(&binding.require);
    keys["disconnect_on_expiry"] = json!(binding.disconnect_on_expiry);
    keys
}

fn role_mapping_to_json(mapping: &RoleMapping) -> Json {
    let grants: Json = mapping.grants.iter().map(|it| (it.folder_id.as_str(), role_name(it.role))).collect();
    json!({ "require": map_to_json(&mapping.require), "role": mapping.role.map(role_name), "grants": grants })
}
