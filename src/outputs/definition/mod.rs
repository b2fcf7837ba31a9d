//! Validates an output's settings, and applies the defaults.
//!
//! Requests and the catalog use the same JSON, so there is one parser. [`split`] first extracts the secrets. [`keys`]
//! declares the general settings, [`target`] those of each target, and [`oauth`] those for access tokens.
//! [`secret_url`] hides a webhook's path and query. [`child`] has the settings for devices behind gateways, and
//! [`local`] checks the targets that publish on this server. [`alarm`] has the settings of alarm rules,
//! and [`alarm_key`] makes their keys.
//! [`flaws`] detects expressions that can never work, and [`overlap`] the bridges that receive what they send.
//! [`built_in_receive`] maps a bridge's built-in topics to the remote broker's, and [`kafka_key`] adds a default.
//! [`queue_size`] has the default of `queue.bytes`, and [`alertmanager`] the settings that its format implies.
//! [`warnings`] finds the other settings that are accepted, but probably wrong.

pub(crate) mod alarm;
pub(crate) mod alarm_key;
mod alertmanager;
pub(crate) mod built_in_receive;
pub(crate) mod child;
mod flaws;
pub(crate) mod kafka_key;
pub(crate) mod keys;
pub mod local;
pub(crate) mod oauth;
mod overlap;
pub mod queue_size;
pub(crate) mod secret_url;
pub(crate) mod split;
pub(crate) mod target;
mod warnings;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use rookery_egress::error::InvalidKey;
use rookery_egress::settings::resource::{time, within};
use rookery_engine::domain::address::{DEVICES, LIFECYCLE, ME, MONITORING, REGISTRIES};
use rookery_engine::domain::amount::{self, BYTE_UNITS};
use rookery_engine::domain::json_value;
use rookery_engine::domain::lifecycle::LifecycleKind;
use rookery_engine::domain::output::{Intake, Output, StatedLimits};
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::queue::{QueueLimits, WEEK_S};
use rookery_engine::mqtt::topic::{intersect, validate_topic_filter};
use serde_json::Value as Json;

use self::alarm::AlarmDefinition;
use self::keys::{Keys, RecordFormat, Size};
use self::target::{HttpBody, TargetKeys};
use crate::decode::PayloadDecoder;
use crate::expression::{Expression, Vocabulary};

/// The maximum number and length of topic filters.
const FILTERS_MAX: usize = 32;
const FILTER_BYTES_MAX: usize = 1024;
/// The maximum number of fields, and length of a field name.
const FIELDS_MAX: usize = 100;
const FIELD_NAME_BYTES_MAX: usize = 128;

const SECOND_MS: u64 = 1000;
const HOUR_MS: u64 = 3_600_000;

/// The thresholds at which a batch is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchLimits {
    pub messages: usize,
    pub bytes: usize,
    pub wait: Duration,
}

/// A retry policy that gives up after a fixed number of attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BoundedRetry {
    pub attempts: u32,
    pub wait: Duration,
}

/// An output's validated settings and compiled expressions.
#[derive(Debug)]
pub(crate) struct Definition {
    pub intake: Intake,
    pub decoder: PayloadDecoder,
    pub when: Option<Expression>,
    pub each: Option<Expression>,
    pub fields: BTreeMap<String, Expression>,
    /// The key of a Kafka record, the name of a child, or the topic of a republished message.
    pub key: Option<Expression>,
    /// The payload for a local target, instead of `fields`.
    pub payload: Option<Expression>,
    /// Set for the target `alarm`.
    pub alarm: Option<AlarmDefinition>,
    pub format: RecordFormat,
    pub batch: BatchLimits,
    /// Whether batches start on ticks, together with those of the node's other alarm rules.
    pub has_aligned_batches: bool,
    pub parallel: usize,
    pub timeout: Duration,
    pub retry: Option<BoundedRetry>,
    /// See [`Output::limits`](rookery_engine::domain::output::Output::limits).
    pub queue: QueueLimits,
    pub stated_limits: StatedLimits,
    pub target: TargetKeys,
}

/// The defaults of `batch.messages`, and of `batch.wait` in milliseconds.
fn batch_defaults(format: RecordFormat, is_alarm: bool) -> (u64, u64) {
    match format {
        RecordFormat::Trigger => (1, SECOND_MS),
        // Each batch costs a read barrier, and any change in it one of the rule's 20 commands a second.
        _ if is_alarm => (10_000, 100),
        _ => (1000, 20),
    }
}

impl Definition {
    /// Parses settings from which the secrets have been removed. Compiling the expressions takes milliseconds, and
    /// needs a large stack.
    pub fn read(json: &Json, space: &SpaceId) -> Result<Self, InvalidKey> {
        let mut keys: Keys = serde_path_to_error::deserialize(json).map_err(|error| {
            let key = error.path().to_string();
            InvalidKey::new(key, error.into_inner())
        })?;
        let mut target = TargetKeys::one_of(keys.take_targets())?;
        if keys.format == Some(RecordFormat::Alertmanager) {
            alertmanager::fill(&mut keys, &mut target, space)?;
        }
        if target.is_local() {
            local::check(&keys, &target, space)?;
        }
        let alarm =
            if let TargetKeys::Alarm(alarm) = &target { Some(alarm.read(&keys, space)?) } else { None };
        let intake = intake(&keys, &target, space)?;
        if let TargetKeys::Mqtt(mqtt) = &mut target {
            mqtt.is_two_way =
                mqtt.receive.iter().any(|filter| overlap::sent_topic(&keys.topics, filter).is_some());
        }
        let format = format(&keys, &target, space)?;
        let parallel = match target {
            TargetKeys::Postgres(_) => 2,
            TargetKeys::Child(_) | TargetKeys::Republish(_) | TargetKeys::Alarm(_) => 4,
            _ => 16,
        };
        let (messages, wait_ms) = batch_defaults(format, alarm.is_some());
        let batch = BatchLimits {
            messages: number("batch.messages", keys.batch.messages, messages, 1..=10_000)? as usize,
            bytes: size("batch.bytes", keys.batch.bytes.as_ref(), 1 << 20, 1..=16 << 20)? as usize,
            wait: time("batch.wait", keys.batch.wait.as_deref(), wait_ms, 0..=HOUR_MS)?,
        };
        let states_batch =
            keys.batch.messages.is_some() || keys.batch.bytes.is_some() || keys.batch.wait.is_some();
        let has_aligned_batches = alarm.is_some() && !states_batch;
        let retry = keys.retry.as_ref().map(|retry| {
            let attempts =
                retry.attempts.ok_or_else(|| InvalidKey::new("retry.attempts", "must be given"))?;
            Ok(BoundedRetry {
                attempts,
                wait: time("retry.wait", retry.wait.as_deref(), 10_000, 10..=HOUR_MS)?,
            })
        });
        let age = time(
            "queue.age",
            keys.queue.age.as_deref(),
            u64::from(WEEK_S) * SECOND_MS,
            SECOND_MS..=87_600 * HOUR_MS,
        )?;
        let stated_limits = StatedLimits::of(json);
        let bytes_max = queue_size::read(keys.queue.bytes.as_ref(), stated_limits.bytes)?;
        let (of_message, of_item) = match alarm {
            Some(_) => (Vocabulary::Alarm, Vocabulary::AlarmItem),
            None => (Vocabulary::Message, Vocabulary::Item),
        };
        let compile = |key: &str, source: &str, has_item| {
            let vocabulary = if has_item { of_item } else { of_message };
            Expression::compile(source, vocabulary).map_err(|error| InvalidKey::new(key, error))
        };
        let has_item = keys.each.is_some();
        let (key, payload) = (target.key_expression(), target.payload_expression());
        check_fields(&keys.fields, &target)?;
        let fields = keys
            .fields
            .iter()
            .map(|(name, it)| Ok((name.clone(), compile(&format!("fields.{name}"), it, has_item)?)));
        Ok(Self {
            intake,
            decoder: keys.decode.as_ref().map_or(Ok(PayloadDecoder::Json), PayloadDecoder::read)?,
            when: keys.when.as_deref().map(|it| compile("when", it, has_item)).transpose()?,
            each: keys.each.as_deref().map(|it| compile("each", it, false)).transpose()?,
            fields: fields.collect::<Result<_, InvalidKey>>()?,
            key: key.map(|(setting, source)| compile(setting, source, has_item)).transpose()?,
            payload: payload.map(|(setting, source)| compile(setting, source, has_item)).transpose()?,
            alarm,
            format,
            batch,
            has_aligned_batches,
            parallel: number("parallel", keys.parallel, parallel, 1..=64)? as usize,
            timeout: time("timeout", keys.timeout.as_deref(), 30_000, 10..=HOUR_MS)?,
            retry: retry.transpose()?,
            queue: QueueLimits { messages_max: None, bytes_max, age_max_s: age.as_secs() as u32 },
            stated_limits,
            target,
        })
    }

    /// Parses the definition of a stored output.
    pub fn of_stored(output: &Output) -> Result<Self, InvalidKey> {
        let json = json_value::parse(output.definition.as_bytes())
            .map_err(|error| InvalidKey::new("definition", error))?;
        let mut definition = Self::read(&json, &output.space)?;
        if let Some((alarm, rule)) = definition.alarm.as_mut().zip(output.alarm) {
            if !rule.has_keys {
                alarm.remove_keys();
            }
            alarm.rule = rule;
        }
        Ok(definition)
    }

    /// All expressions, each with its key.
    pub fn expressions(&self) -> impl Iterator<Item = (String, &Expression)> {
        let key_setting = self.target.key_expression().map_or("", |(setting, _)| setting);
        let payload_setting = self.target.payload_expression().map_or("", |(setting, _)| setting);
        let single = [
            ("when", self.when.as_ref()),
            ("each", self.each.as_ref()),
            (key_setting, self.key.as_ref()),
            (payload_setting, self.payload.as_ref()),
        ];
        let single = single.into_iter().filter_map(|(key, it)| Some((key.to_owned(), it?)));
        single
            .chain(self.alarm.iter().flat_map(AlarmDefinition::expressions))
            .chain(self.fields.iter().map(|(name, it)| (format!("fields.{name}"), it)))
    }

    /// Whether each record is a request of its own.
    pub fn is_one_by_one(&self) -> bool {
        matches!(&self.target, TargetKeys::Http(http) if http.body == HttpBody::Single)
            && self.format != RecordFormat::Trigger
    }
}

fn number(
    key: &str,
    given: Option<u32>,
    default: u64,
    range: RangeInclusive<u64>,
) -> Result<u64, InvalidKey> {
    within(key, given.map_or(default, u64::from), &range, &[])
}

fn size(
    key: &str,
    given: Option<&Size>,
    default: u64,
    range: RangeInclusive<u64>,
) -> Result<u64, InvalidKey> {
    let bytes = match given {
        None => Some(default),
        Some(Size(Json::String(text))) => amount::parse(text, &BYTE_UNITS, 1),
        Some(Size(other)) => other.as_f64().filter(|it| *it >= 0.0 && it.fract() == 0.0).map(|it| it as u64),
    };
    let bytes =
        bytes.ok_or_else(|| InvalidKey::new(key, "must be a size such as 65536, 64KiB, 1MiB or 2GiB"))?;
    within(key, bytes, &range, &BYTE_UNITS)
}

fn format(keys: &Keys, target: &TargetKeys, space: &SpaceId) -> Result<RecordFormat, InvalidKey> {
    let refuse = |rule| Err(InvalidKey::new("format", rule));
    let format = match (keys.format, target) {
        (Some(format), _) if !keys.fields.is_empty() && format != RecordFormat::Json => {
            return refuse("must be left out: the record is made of `fields`");
        }
        (Some(format), _) => format,
        (None, _) if !keys.fields.is_empty() => RecordFormat::Json,
        (None, _) if keys.stream.is_some() => RecordFormat::Record,
        (None, TargetKeys::Mqtt(_) | TargetKeys::Child(_) | TargetKeys::Republish(_)) => RecordFormat::Raw,
        (None, _) => RecordFormat::Json,
    };
    match (format, target) {
        (RecordFormat::Raw, TargetKeys::Http(http)) if http.body != HttpBody::Single => {
            refuse("raw needs `body: single`")
        }
        (RecordFormat::Trigger, TargetKeys::Http(http)) if http.body != HttpBody::Single => {
            refuse("trigger has a body of its own: leave `body` out")
        }
        (RecordFormat::Trigger, TargetKeys::Http(_)) => Ok(format),
        (RecordFormat::Trigger, _) => refuse("trigger needs the target http"),
        (RecordFormat::Record, _) if matches!(space, SpaceId::Broker(_)) => {
            refuse("record is for registries")
        }
        _ => Ok(format),
    }
}

fn check_fields(fields: &BTreeMap<String, String>, target: &TargetKeys) -> Result<(), InvalidKey> {
    if fields.len() > FIELDS_MAX {
        return Err(InvalidKey::new(
            "fields",
            format!("must have at most {FIELDS_MAX} entries (got {})", fields.len()),
        ));
    }
    // PostgreSQL cuts longer names, and would then find no value for the column.
    let bytes_max = if matches!(target, TargetKeys::Postgres(_)) { 63 } else { FIELD_NAME_BYTES_MAX };
    if fields.keys().any(|name| name.is_empty() || name.len() > bytes_max || name.contains(char::is_control))
    {
        return Err(InvalidKey::new(
            "fields",
            format!("a name must have 1 to {bytes_max} bytes, and no control character"),
        ));
    }
    match target {
        TargetKeys::Postgres(_) | TargetKeys::Influx(_) if fields.is_empty() => {
            Err(InvalidKey::new("fields", format!("must be given for the target {}", target.name())))
        }
        TargetKeys::Influx(influx) => influx.check_fields(fields),
        TargetKeys::Postgres(postgres) => postgres.check_fields(fields),
        _ => Ok(()),
    }
}

fn intake(keys: &Keys, target: &TargetKeys, space: &SpaceId) -> Result<Intake, InvalidKey> {
    let receive = if let TargetKeys::Mqtt(mqtt) = target { &mqtt.receive[..] } else { &[] };
    check_filters("topics", &keys.topics, |filter| cannot_select(filter, space))?;
    check_filters("mqtt.receive", receive, |filter| overlap::forbidden(&keys.topics, filter))?;
    match &keys.stream {
        Some(_) if !keys.topics.is_empty() => {
            Err(InvalidKey::new("stream", "replaces `topics`: give only one of them"))
        }
        Some(_) if matches!(space, SpaceId::Broker(_)) => Err(InvalidKey::new("stream", "is for registries")),
        Some(_) if !receive.is_empty() => Err(InvalidKey::new("stream", "cannot be combined with `receive`")),
        Some(stream) => Ok(Intake::Stream(stream.into())),
        None if keys.topics.is_empty() && receive.is_empty() => Ok(Intake::Everything),
        None => Ok(Intake::Topics(keys.topics.iter().map(Into::into).collect())),
    }
}

fn check_filters(
    key: &str,
    filters: &[String],
    fault: impl Fn(&str) -> Option<String>,
) -> Result<(), InvalidKey> {
    if filters.len() > FILTERS_MAX {
        return Err(InvalidKey::new(
            key,
            format!("must have at most {FILTERS_MAX} filters (got {})", filters.len()),
        ));
    }
    filters.iter().enumerate().try_for_each(|(index, filter)| {
        let too_long =
            (filter.len() > FILTER_BYTES_MAX).then(|| format!("must have at most {FILTER_BYTES_MAX} bytes"));
        let rule = too_long
            .or_else(|| validate_topic_filter(filter).err().map(|it| it.to_string()))
            .or_else(|| fault(filter));
        rule.map_or(Ok(()), |rule| Err(InvalidKey::new(format!("{key}[{index}]"), rule)))
    })
}

/// The placeholder ID for previewing an output whose registry does not exist yet.
pub const SOME_REGISTRY: &str = "REGISTRY";

/// The kinds of lifecycle events that a filter can match.
fn lifecycle_kinds(filter: &str) -> impl Iterator<Item = LifecycleKind> {
    let matches =
        move |kind: &LifecycleKind| intersect(filter, &format!("{LIFECYCLE}/+/{}", kind.as_str())).is_some();
    LifecycleKind::ALL.into_iter().filter(matches)
}

/// Why a filter can never match, if so. Such an output would report `ok` without ever sending anything.
fn cannot_select(filter: &str, space: &SpaceId) -> Option<String> {
    let first = filter.split('/').next().filter(|first| first.starts_with('$'))?;
    let SpaceId::Registry(registry) = space else {
        return Some("no topic of a broker begins with $".to_owned());
    };
    let owner = match first {
        DEVICES => format!("{DEVICES}/+"),
        REGISTRIES => {
            format!(
                "{REGISTRIES}/{}",
                if registry.as_str() == SOME_REGISTRY { "+" } else { registry.as_str() }
            )
        }
        ME if filter.starts_with("$me/device") => {
            return Some("an output is not a device: write $devices/+/…".to_owned());
        }
        ME => format!("{ME}/registry"),
        LIFECYCLE => {
            let selects = lifecycle_kinds(filter).next().is_some();
            return (!selects)
                .then(|| "selects nothing: lifecycle events are $lifecycle/DEVICE/TYPE".to_owned());
        }
        MONITORING => {
            return Some("monitoring data is not queued; $lifecycle/+/+ has every connection".to_owned());
        }
        _ => return Some("must begin with $devices, $registries or $lifecycle, or without $".to_owned()),
    };
    let selects = ["events", "state", "commands", "config"]
        .iter()
        .any(|kind| intersect(filter, &format!("{owner}/{kind}/#")).is_some());
    (!selects)
        .then(|| format!("selects nothing: topics are {owner}/ and then events, state, commands or config"))
}

#[cfg(test)]
mod tests;
