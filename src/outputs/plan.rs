//! Validates requested output settings, and computes the change to the catalog.

use std::collections::BTreeMap;

use rookery_egress::error::InvalidKey;
use rookery_egress::secrets::Secrets;
use rookery_egress::settings::headers;
use rookery_egress::settings::resource::{check_name, check_size, differences};
use rookery_egress::settings::secret_keys::merge_secrets;
use rookery_engine::clock;
use rookery_engine::domain::amount::{self, BYTE_UNITS};
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::output::{Intake, Output, OutputSizeLimit};
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::store::features::Feature;
use serde_json::Value as Json;
use smol_str::SmolStr;

use crate::definition::secret_url::{SECRET_URL, fill_origin};
use crate::definition::split::{binding, take_secrets, target_of};
use crate::definition::target::TargetKeys;
use crate::definition::{Definition, alarm_key, built_in_receive, kafka_key, queue_size};
use crate::error::OutputError;
use crate::host::OutputHost;
use crate::targets;

/// How many removed filters a bridge remembers. The oldest are forgotten first.
const REMOVED_FILTERS_MAX: usize = 64;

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
    /// The flaws of expressions and filters that were accepted nevertheless.
    pub warnings: Vec<InvalidKey>,
    /// `None` keeps the stored secrets.
    pub(crate) secrets: Option<Secrets>,
}

impl OutputPlan {
    /// Whether there is anything to do.
    pub fn changes(&self) -> bool {
        self.is_new || !self.differences.is_empty()
    }
}

pub(crate) async fn plan(
    host: &OutputHost,
    catalog: &Catalog,
    wanted: WantedOutput,
) -> Result<OutputPlan, OutputError> {
    let WantedOutput { space, name, mut keys, is_administrator } = wanted;
    check_name(&name)?;
    check_size("output", &keys)?;
    let before = catalog.require_output(&space, &name).ok();
    let stored = before.map(|it| it.settings()).unwrap_or_default();
    if let Some(http) = keys.get_mut("http") {
        headers::match_stored(http, &stored["http"]).map_err(|error| error.within("http"))?;
    }
    built_in_receive::mark(&mut keys, &stored, &space);
    kafka_key::fill(&mut keys, &stored, &space);
    let has_keywords = host.environment.catalog.supports(Feature::OUTPUT_SIZE_KEYWORDS);
    let size_warning = queue_size::fill(&mut keys, &stored, has_keywords);
    let given = take_secrets(&mut keys)?;
    fill_origin(&mut keys, &given, &stored)?;
    let supports_keys = host.environment.catalog.supports(Feature::ALARM_KEYS);
    let (mut definition, key_warning) =
        read_edit(&mut keys, &space, (before.map(|it| &**it), &stored), supports_keys)?;
    let bytes_max = catalog.limits().output_queue_bytes_max;
    if definition.queue.bytes_max > bytes_max && definition.stated_limits.bytes == OutputSizeLimit::Exact {
        let rule = format!(
            "must be at most {}, as quotas.output_queue_bytes_max says",
            amount::text(bytes_max, &BYTE_UNITS)
        );
        return Err(InvalidKey::new("queue.bytes", rule).into());
    }
    definition.queue.bytes_max = definition.queue.bytes_max.min(bytes_max);
    let mut warnings = definition.check_expressions(|| Definition::of_stored(before?).ok())?;
    warnings.extend(size_warning.into_iter().chain(key_warning));
    warnings.extend(definition.overlap_warnings());
    warnings.extend(definition.setting_warnings(catalog, &space));
    let (sealed, opened) = match before {
        Some(before) => (before.secrets.clone(), host.open(before).await),
        None => (BTreeMap::new(), Ok(Secrets::default())),
    };
    // The binding has only the origin of a secret URL, but another path may belong to another tenant of that host.
    let stored_url = opened.as_ref().ok().and_then(|secrets| secrets.0.get(SECRET_URL));
    let is_same_url =
        given.get(SECRET_URL).and_then(Option::as_ref).is_none_or(|url| Some(url) == stored_url);
    let is_same_address = is_same_url && binding(&keys) == binding(&stored);
    let prefix = format!("{}.", definition.target.name());
    let (secrets, changed_secrets) = merge_secrets(&sealed, opened, given, is_same_address, &prefix)?;
    if let Some(secrets) = &secrets {
        targets::check(&definition.target, secrets).map_err(|it| it.within(definition.target.name()))?;
    }
    let is_same_target = changed_secrets.is_empty() && target_of(&keys) == target_of(&stored);
    let is_trusted = before.filter(|_| is_same_target).map_or(is_administrator, |it| it.is_trusted);
    if !is_same_target {
        check_reach(host, &definition.target, is_trusted).await?;
    }
    let mut differences: Vec<_> = if before.is_some() {
        differences(&stored, &keys).chain(changed_secrets).collect()
    } else {
        Vec::new()
    };
    // Pruning closes the intake of an output until it has drained.
    if differences.is_empty()
        && before.is_some_and(|it| it.intake == Intake::Topics(Vec::new()) && it.intake != definition.intake)
    {
        differences.push("takes messages again".to_owned());
    }
    let reads_client_id = definition.expressions().any(|(_, it)| it.variables.contains("client_id"));
    let removed_filters =
        before.map(|before| removed_filters(before, &definition.target)).unwrap_or_default();
    let output = Output {
        id: before.map_or_else(|| Output::id_of(rand::random()), |it| it.id),
        space,
        name: name.into(),
        created_at: before.map_or_else(clock::now, |it| it.created_at),
        revision: before.map_or(0, |it| it.revision) + 1,
        reads_client_id,
        removed_filters,
        alarm: definition.alarm.map(|alarm| alarm.rule),
        intake: definition.intake,
        limits: definition.queue,
        stated_limits: definition.stated_limits,
        is_paused: before.is_some_and(|it| it.is_paused),
        is_paused_by_restore: false,
        is_trusted,
        definition: keys.to_string().into(),
        secrets: before.filter(|_| secrets.is_none()).map(|it| it.secrets.clone()).unwrap_or_default(),
    };
    Ok(OutputPlan { output, is_new: before.is_none(), warnings, differences, secrets })
}

/// Parses the settings that follow the output `before` and its `stored` ones. An output stays an alarm rule or another
/// output, and a rule notes whether it makes its keys as before. Also returns a warning about the keys.
pub(crate) fn read_edit(
    keys: &mut Json,
    space: &SpaceId,
    (before, stored): (Option<&Output>, &Json),
    supports_keys: bool,
) -> Result<(Definition, Option<InvalidKey>), InvalidKey> {
    let has_default_key = keys["alarm"]["key"].is_null();
    let is_keyless = alarm_key::stays_keyless(keys, before, stored, supports_keys);
    let mut definition = Definition::read(keys, space)?;
    if before.is_some_and(|before| before.alarm.is_some() != definition.alarm.is_some()) {
        let rule =
            "an output cannot change to or from the target alarm; delete it first, or choose another name";
        return Err(InvalidKey::new("target", rule));
    }
    let mut warning = None;
    if let Some(alarm) = &mut definition.alarm {
        if is_keyless {
            warning = alarm.remove_keys().filter(|_| has_default_key && keys["topics"] != stored["topics"]);
        }
        if let Some(earlier) = before.and_then(|it| Definition::of_stored(it).ok()?.alarm) {
            alarm.rule.key_scheme =
                earlier.rule.key_scheme.wrapping_add((!alarm.key.continues(&earlier.key)).into());
        }
    }
    Ok((definition, warning))
}

/// The filters that a bridge had in earlier revisions, and no longer has. They outlast a change of the URL, which may
/// be another address of the same broker.
fn removed_filters(before: &Output, target: &TargetKeys) -> Vec<SmolStr> {
    let TargetKeys::Mqtt(keys) = target else { return Vec::new() };
    let (mut removed, current) = (before.removed_filters.clone(), keys.remote_filters());
    if let Ok(Definition { target: TargetKeys::Mqtt(earlier), .. }) = Definition::of_stored(before) {
        removed.extend(earlier.remote_filters().into_iter().map(SmolStr::from));
    }
    removed.retain(|filter| current.iter().all(|it| it != filter.as_str()));
    removed.split_off(removed.len().saturating_sub(REMOVED_FILTERS_MAX))
}

/// Rejects forbidden targets early, as far as that is possible without a DNS lookup.
async fn check_reach(host: &OutputHost, target: &TargetKeys, is_trusted: bool) -> Result<(), OutputError> {
    let key = match target {
        TargetKeys::Kafka(_) if !is_trusted => {
            let rule = "needs a global admin, because its brokers name further addresses";
            return Err(OutputError::Denied(InvalidKey::new("kafka", rule)));
        }
        _ if target.proxy().is_some() && !is_trusted => {
            let rule =
                "needs a global admin, because the node cannot check which addresses a proxy connects to";
            return Err(OutputError::Denied(InvalidKey::new("proxy", rule).within(target.name())));
        }
        TargetKeys::Kafka(_) => "brokers",
        _ => "url",
    };
    let mut addresses: Vec<_> = target.addresses().into_iter().map(|address| (key, address)).collect();
    if let TargetKeys::Http(http) = target {
        addresses.extend(http.oauth.iter().map(|oauth| ("oauth.token_url", oauth.token_url.address.clone())));
    }
    addresses.extend(target.proxy().map(|proxy| ("proxy.url", proxy.url.address.clone())));
    for (key, address) in addresses {
        let Ok(address) = address.host.parse() else { continue };
        let denied =
            |why| OutputError::Denied(InvalidKey::new(key, format!("{address} {why}")).within(target.name()));
        host.egress.dialer(is_trusted).check(address).await.map_err(denied)?;
    }
    Ok(())
}
