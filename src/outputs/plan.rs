//! Validates requested output settings, and computes the change to the catalog.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rookery_engine::clock;
use rookery_engine::domain::amount::{self, BYTE_UNITS};
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::name::NAME_CHARACTERS_MAX;
use rookery_engine::domain::output::Output;
use rookery_engine::domain::principal::SpaceId;
use serde_json::Value as Json;
use smol_str::SmolStr;

use crate::definition::Definition;
use crate::definition::split::{GivenSecrets, binding, take_secrets, target_of};
use crate::definition::target::{TargetKeys, require};
use crate::error::{InvalidKey, OutputError};
use crate::host::OutputHost;
use crate::secrets::{KeyRingError, Secrets};
use crate::targets;

/// Maximum size of an output's settings, including secrets. They are held on every node, and must fit in one log entry.
const KEYS_BYTES_MAX: usize = 256 * 1024;

/// A request to create or update an output.
pub struct WantedOutput {
    /// The registry or broker that owns the output.
    pub space: SpaceId,
    pub name: String,
    /// The settings, including plaintext secrets.
    pub keys: Json,
    /// Whether the caller is a global administrator.
    pub is_administrator: bool,
}

/// A validated change that has not been applied yet.
pub struct OutputPlan {
    /// The resulting output. Its secrets are not encrypted yet.
    pub output: Output,
    /// Whether the change creates the output.
    pub is_new: bool,
    /// The settings that change; empty if the output is unchanged.
    pub differences: Vec<String>,
    pub(crate) needs_format_4: bool,
    /// `None` keeps the stored secrets.
    pub(crate) secrets: Option<Secrets>,
}

impl OutputPlan {
    /// Whether there is anything to do.
    pub fn changes(&self) -> bool {
        self.is_new || !self.differences.is_empty()
    }
}

/// Names are restricted because they appear in REST paths, where a colon starts a custom verb.
pub(crate) fn check_name(name: &str) -> Result<(), InvalidKey> {
    let is_fit = name.len() <= NAME_CHARACTERS_MAX
        && name.starts_with(|it: char| it.is_ascii_alphanumeric())
        && name.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it));
    let rule =
        format!("must match [A-Za-z0-9][A-Za-z0-9._-]* and have at most {NAME_CHARACTERS_MAX} characters");
    if is_fit { Ok(()) } else { Err(InvalidKey::new("name", rule)) }
}

pub(crate) fn check_size(resource: &str, keys: &Json) -> Result<(), InvalidKey> {
    require(
        keys.to_string().len() <= KEYS_BYTES_MAX,
        resource,
        format_args!("must have at most {KEYS_BYTES_MAX} bytes"),
    )
}

pub(crate) async fn plan(
    host: &OutputHost,
    catalog: &Catalog,
    wanted: WantedOutput,
) -> Result<OutputPlan, OutputError> {
    let WantedOutput { space, name, mut keys, is_administrator } = wanted;
    check_name(&name)?;
    check_size("output", &keys)?;
    let given = take_secrets(&mut keys)?;
    let mut definition = Definition::read(&keys, &space)?;
    let bytes_max = catalog.limits().output_queue_bytes_max;
    if definition.queue.bytes_max > bytes_max && keys.pointer("/queue/bytes").is_some() {
        let rule = format!(
            "must be at most {}, as quotas.output_queue_bytes_max says",
            amount::text(bytes_max, &BYTE_UNITS)
        );
        return Err(InvalidKey::new("queue.bytes", rule).into());
    }
    definition.queue.bytes_max = definition.queue.bytes_max.min(bytes_max);
    let before = catalog.require_output(&space, &name).ok();
    let stored: Json = before.and_then(|it| serde_json::from_str(&it.definition).ok()).unwrap_or_default();
    let (sealed, opened) = match before {
        Some(before) => (before.secrets.clone(), host.open(before).await),
        None => (BTreeMap::new(), Ok(Secrets::default())),
    };
    let prefix = format!("{}.", definition.target.name());
    let (secrets, changed_secrets) =
        merge_secrets(&sealed, opened, given, binding(&keys) == binding(&stored), &prefix)?;
    if let Some(secrets) = &secrets {
        targets::check(&definition.target, secrets).map_err(|it| it.within(definition.target.name()))?;
    }
    let is_same_target = changed_secrets.is_empty() && target_of(&keys) == target_of(&stored);
    let is_trusted = before.filter(|_| is_same_target).map_or(is_administrator, |it| it.is_trusted);
    if !is_same_target {
        check_reach(host, &definition.target, is_trusted).await?;
    }
    let differences = if before.is_some() {
        differences(&stored, &keys).chain(changed_secrets).collect()
    } else {
        Vec::new()
    };
    let reads_client_id = definition.expressions().any(|(_, it)| it.variables.contains("client_id"));
    let needs_format_4 = definition.needs_format_4();
    let output = Output {
        id: before.map_or_else(|| Output::id_of(rand::random()), |it| it.id),
        space,
        name: name.into(),
        created_at: before.map_or_else(clock::now, |it| it.created_at),
        revision: before.map_or(0, |it| it.revision) + 1,
        reads_client_id,
        intake: definition.intake,
        limits: definition.queue,
        is_paused: before.is_some_and(|it| it.is_paused),
        is_trusted,
        definition: keys.to_string().into(),
        secrets: before.filter(|_| secrets.is_none()).map(|it| it.secrets.clone()).unwrap_or_default(),
    };
    Ok(OutputPlan { output, is_new: before.is_none(), differences, needs_format_4, secrets })
}

/// The secrets to store, or `None` to keep `sealed` as it is, and the keys of the secrets that change. `stored` is the
/// result of decrypting `sealed`. Reported keys begin with `prefix`.
pub(crate) fn merge_secrets(
    sealed: &BTreeMap<SmolStr, Bytes>,
    stored: Result<Secrets, KeyRingError>,
    given: GivenSecrets,
    is_same_address: bool,
    prefix: &str,
) -> Result<(Option<Secrets>, Vec<String>), OutputError> {
    let path = |key: &str| format!("{prefix}{key}");
    for key in given.iter().filter(|(_, value)| value.is_none()).map(|(key, _)| key) {
        if !sealed.contains_key(key) {
            return Err(InvalidKey::new(path(key), "must be given: there is none to keep").into());
        } else if !is_same_address {
            return Err(InvalidKey::new(
                path(key),
                "must be given again, because the address of the target changes",
            )
            .into());
        }
    }
    let (keeps_any, keeps_all) = (given.values().any(Option::is_none), given.values().all(Option::is_none));
    // After a restore without the key, the other settings can still be changed, and the secrets sent again.
    let stored = match stored {
        Err(_) if keeps_any && keeps_all && sealed.len() == given.len() => {
            return Ok((None, Vec::new()));
        }
        Err(error) if keeps_any => return Err(error.into()),
        stored => stored.unwrap_or_default(),
    };
    let wanted = given
        .into_iter()
        .filter_map(|(key, value)| Some((key.clone(), value.or_else(|| stored.0.get(&key).cloned())?)));
    let wanted = Secrets(wanted.collect());
    let changed =
        wanted.0.keys().filter(|key| wanted.get(key) != stored.get(key)).map(|key| path(key)).collect();
    Ok((Some(wanted), changed))
}

/// Rejects forbidden targets early, as far as that is possible without a DNS lookup.
async fn check_reach(host: &OutputHost, target: &TargetKeys, is_trusted: bool) -> Result<(), OutputError> {
    let key = match target {
        TargetKeys::Kafka(_) if !is_trusted => {
            let rule = "needs a global admin, because its brokers name further addresses";
            return Err(OutputError::Denied(InvalidKey::new("kafka", rule)));
        }
        TargetKeys::Http(http) if http.proxy.is_some() && !is_trusted => {
            let rule =
                "needs a global admin, because the node cannot check which addresses a proxy connects to";
            return Err(OutputError::Denied(InvalidKey::new("http.proxy", rule)));
        }
        TargetKeys::Kafka(_) => "brokers",
        _ => "url",
    };
    let mut addresses: Vec<_> = target.addresses().into_iter().map(|address| (key, address)).collect();
    if let TargetKeys::Http(http) = target {
        addresses.extend(http.oauth.iter().map(|oauth| ("oauth.token_url", oauth.token_url.address.clone())));
        addresses.extend(http.proxy.iter().map(|proxy| ("proxy.url", proxy.url.address.clone())));
    }
    for (key, address) in addresses {
        let Ok(address) = address.host.parse() else { continue };
        let denied =
            |why| OutputError::Denied(InvalidKey::new(key, format!("{address} {why}")).within(target.name()));
        host.dialer(is_trusted).check(address).await.map_err(denied)?;
    }
    Ok(())
}

/// The paths of the settings that differ, including keys inside maps.
pub(crate) fn differences(before: &Json, after: &Json) -> impl Iterator<Item = String> {
    let differing = |before: &Json, after: &Json| {
        let keys: BTreeSet<&String> =
            [before, after].into_iter().filter_map(Json::as_object).flat_map(|it| it.keys()).collect();
        keys.into_iter().filter(|key| before.get(key) != after.get(key)).cloned().collect::<Vec<_>>()
    };
    differing(before, after).into_iter().flat_map(move |key| {
        match before[&key].is_object() && after[&key].is_object() {
            true => differing(&before[&key], &after[&key])
                .into_iter()
                .map(|inner| format!("{key}.{inner}"))
                .collect(),
            false => vec![key],
        }
    })
}
