//! Turns a message into the readings of an alarm rule.

use std::cmp::Reverse;

use bytes::Bytes;
use rookery_engine::clock;
use rookery_engine::domain::address::{CanonicalTopic, LIFECYCLE};
use rookery_engine::domain::alarm::{
    ALARM_FIELDS_BYTES_MAX, AlarmFields, AlarmKey, AlarmLabels, AlarmObservation, AlarmVerdict,
};
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::lifecycle::LifecycleKind;
use rookery_engine::domain::names::Names as _;
use rookery_engine::domain::output::other_names;
use rookery_engine::domain::timestamp::Timestamp;
use smol_str::{SmolStr, ToSmolStr as _};

use super::subject::{RenderedMessage, device_of};
use super::{Evaluation, OrMissingKey, OutputRecord, RenderError, invalid, items};
use crate::datum::{Datum, NotWritten, whole};
use crate::definition::alarm::AlarmDefinition;
use crate::definition::alarm_key::{AlarmKeySource, wildcard_key};
use crate::expression::Expression;

/// An older time is taken for that of a device without a clock.
const READING_AGE_S_MAX: u64 = 30 * 86_400;
const PAYLOAD_VARIABLES: [&str; 3] = ["json", "item", "text"];

/// What an alarm rule makes of a message, or of its items with one key and time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AlarmReading {
    pub verdict: AlarmVerdict,
    pub key: AlarmKey,
    /// Set under a rule with `time`.
    pub taken_at: Option<Timestamp>,
    pub labels: AlarmLabels,
    /// The position among the readings of the message, under a rule with `each`.
    pub item: Option<u32>,
    /// The value of `raise`, which is `None` for null, or the key that it did not find.
    pub raise: Result<Option<bool>, SmolStr>,
    /// Whether `raise` lacks a key, although the payload meets one of its `&&` terms.
    pub meets_a_term: bool,
}

impl AlarmReading {
    pub fn new(verdict: AlarmVerdict, raise: Result<Option<bool>, SmolStr>) -> Self {
        let (key, labels) = Default::default();
        Self { verdict, key, taken_at: None, labels, item: None, raise, meets_a_term: false }
    }

    /// `fields` is the body of the record.
    pub fn observation(&self, arrival: Timestamp, fields: &[u8]) -> AlarmObservation {
        AlarmObservation {
            taken_at: self.taken_at,
            fields: AlarmFields::new(str::from_utf8(fields).unwrap_or_default()),
            labels: self.labels.clone(),
            ..AlarmObservation::new(self.key.clone(), arrival, self.verdict)
        }
    }

    /// The memory of the reading.
    pub fn bytes(&self) -> usize {
        size_of::<Self>() + self.key.as_str().len() + self.labels.bytes() as usize
    }

    /// Higher is worse. A reading without a value says least.
    pub fn badness(&self) -> (u8, bool) {
        let rank = match self.verdict {
            AlarmVerdict::Keep | AlarmVerdict::Exclude => 0,
            AlarmVerdict::Clear => 1,
            AlarmVerdict::End => 2,
            AlarmVerdict::Raise => 3,
        };
        (rank, self.meets_a_term)
    }
}

impl RenderedMessage<'_> {
    pub(super) fn is_of_backend(&self) -> bool {
        device_of(self.message).is_empty()
    }

    /// Why alarm rules do not evaluate the message, if so. A preview may name a device that does not exist yet.
    pub(super) fn alarm_obstacle(&self, is_preview: bool) -> Option<&'static str> {
        let event = self.topic().strip_prefix(LIFECYCLE).and_then(|rest| rest.rsplit('/').next());
        match self.device() {
            _ if event == Some(LifecycleKind::Alarm.as_str()) => Some("alarm rules skip the event alarm"),
            Some(device) => device.alarm_obstacle(self.message.at, clock::now()),
            None if self.is_of_backend() => is_preview.then_some("its publisher is not a device"),
            None => (!is_preview).then_some("its device is deleted"),
        }
    }

    /// A filter may also match a built-in topic by another name, such as an alias.
    fn wildcard_key(&self, filters: &[SmolStr]) -> Option<AlarmKey> {
        let name = self.device().map(|device| device.name.as_str()).filter(|name| !name.is_empty());
        let is_owner = |level: &str| {
            level == device_of(self.message) || Some(level) == name || level == self.space.as_str()
        };
        wildcard_key(filters, self.topic(), is_owner).or_else(|| {
            let topic = CanonicalTopic::parse(self.topic(), &RegistryId::new(self.space.as_str())).ok()?;
            let aliases = topic.device().map(|device| self.catalog.aliases_of(device)).unwrap_or_default();
            other_names(&topic, &aliases).iter().find_map(|name| wildcard_key(filters, name, is_owner))
        })
    }
}

/// A string or number as text.
fn scalar_text(value: &Datum) -> Option<SmolStr> {
    match value {
        Datum::Text(text) => Some(text.clone()),
        Datum::Int(number) => Some(number.to_smolstr()),
        Datum::UInt(number) => Some(number.to_smolstr()),
        Datum::Decimal(_, exact) => Some(exact.get().into()),
        Datum::Double(number) => {
            Some(whole(*number).map_or_else(|| number.to_smolstr(), |it| it.to_smolstr()))
        }
        _ => None,
    }
}

fn record_of(id: String, reading: AlarmReading, body: Bytes) -> OutputRecord {
    OutputRecord { id, body, alarm: Some(Box::new(reading)), ..OutputRecord::default() }
}

impl Evaluation<'_> {
    /// Adds one record for each reading, in the order of their times. `when` is the condition for each item.
    pub(super) fn add_readings(
        &mut self,
        id: String,
        alarm: &AlarmDefinition,
        when: Option<&Expression>,
    ) -> Result<(), RenderError> {
        let topic_key = match &alarm.key {
            AlarmKeySource::Wildcards(filters) => self.subject.wildcard_key(filters).unwrap_or_default(),
            AlarmKeySource::Empty | AlarmKeySource::Expression(_) => AlarmKey::default(),
        };
        let Some(each) = &self.definition.each else {
            let (reading, body) = self.reading(alarm, topic_key)?;
            self.made.records.push(record_of(id, reading, body));
            return Ok(());
        };
        let list = match self.optional_value("each", each)? {
            Ok(list) => list,
            // A misspelled key must be noticed here as it is in `raise`.
            Err(missing) => {
                let reading = AlarmReading::new(AlarmVerdict::Keep, Err(missing));
                self.made.records.push(record_of(id, reading, Bytes::new()));
                return Ok(());
            }
        };
        let items = items::items_of(&list, self.definition.decoder.is_binary(), &self.subject.budget)
            .map_err(|error| invalid("each", error))?;
        self.made.skipped = "`each` gives no item";
        let (mut readings, mut error) = (Vec::new(), None);
        for (index, item) in (0..).zip(items) {
            self.variables.set("id", Datum::Text(format!("{id}-{index}").into()));
            self.variables.set("index", Datum::Int(index));
            self.variables.set("item", item);
            match self
                .passes(when)
                .and_then(|passes| passes.then(|| self.reading(alarm, topic_key.clone())).transpose())
            {
                Ok(reading) => readings.extend(reading),
                Err(cause) => error = error.or_else(|| Some(format!("item {index}: {cause}"))),
            }
        }
        readings.sort_by_key(|(it, _)| (it.taken_at, it.key.clone(), Reverse(it.badness())));
        readings
            .dedup_by(|(later, _), (worst, _)| (later.taken_at, &later.key) == (worst.taken_at, &worst.key));
        for (index, (reading, body)) in (0..).zip(readings) {
            let reading = AlarmReading { item: Some(index), ..reading };
            self.made.records.push(record_of(format!("{id}-{index}"), reading, body));
        }
        if error.is_some() && !self.subject.is_of_backend() {
            self.made.records.push(OutputRecord { id, error, ..OutputRecord::default() });
        }
        Ok(())
    }

    /// The reading of the message or the current item, and its fields, if the verdict can use them.
    fn reading(
        &mut self,
        alarm: &AlarmDefinition,
        topic_key: AlarmKey,
    ) -> Result<(AlarmReading, Bytes), RenderError> {
        let raise = self.condition("alarm.raise", &alarm.raise)?;
        let is_raised = raise.as_ref().ok().copied().flatten();
        if self.subject.is_of_backend() {
            return Ok((AlarmReading::new(AlarmVerdict::Keep, raise), Bytes::new()));
        }
        // An error in `clear` must not suppress an alarm.
        let clear = alarm.clear.as_ref().filter(|_| is_raised != Some(true));
        let clear = clear.map(|clear| self.condition("alarm.clear", clear)).transpose()?;
        let verdict = AlarmVerdict::of(is_raised, clear.map(|value| value == Ok(Some(true))));
        let reading = AlarmReading {
            key: match &alarm.key {
                AlarmKeySource::Expression(key) => {
                    let text = self.value("alarm.key", key).ok().as_ref().and_then(scalar_text);
                    AlarmKey::new(&text.unwrap_or_default())
                }
                AlarmKeySource::Empty | AlarmKeySource::Wildcards(_) => topic_key,
            },
            taken_at: alarm.time.as_ref().map(|time| self.own_time(time).unwrap_or(self.subject.message.at)),
            labels: if verdict == AlarmVerdict::Raise {
                self.alarm_labels(alarm)
            } else {
                AlarmLabels::default()
            },
            meets_a_term: raise.is_err() && self.variables.meets_a_term(&alarm.raise, &PAYLOAD_VARIABLES),
            ..AlarmReading::new(verdict, raise)
        };
        // Fields never suppress an alarm, so the last items of a large message go without them.
        let has_fields = matches!(verdict, AlarmVerdict::Raise | AlarmVerdict::Clear)
            && !self.definition.fields.is_empty()
            && self.bytes_left > 0;
        let body = if has_fields { self.alarm_fields().unwrap_or_default() } else { Bytes::new() };
        self.bytes_left = self.bytes_left.saturating_sub(body.len());
        Ok((reading, body))
    }

    /// `None` unless the expression gives a plausible time.
    fn own_time(&mut self, expression: &Expression) -> Option<Timestamp> {
        // At today's times a double resolves only microseconds.
        let of_seconds = |seconds: f64| {
            ((seconds * 1e6).round() as u64).checked_mul(1000).map(Timestamp::from_nanoseconds)
        };
        let time = match self.value("alarm.time", expression).ok()? {
            Datum::Text(text) => {
                Timestamp::parse_rfc3339(&text).or_else(|| of_seconds(text.parse().ok()?))?
            }
            other => of_seconds(other.as_double()?)?,
        };
        let arrival = self.subject.message.at;
        (time <= arrival && arrival <= time.plus_seconds(READING_AGE_S_MAX)).then_some(time)
    }

    /// A label that fails is left out.
    fn alarm_labels(&mut self, alarm: &AlarmDefinition) -> AlarmLabels {
        let labels = alarm.labels.iter().filter_map(|(name, expression)| {
            let text = match self.value(format_args!("alarm.labels.{name}"), expression).ok()? {
                Datum::Bool(flag) => flag.to_smolstr(),
                other => scalar_text(&other)?,
            };
            Some((name.clone(), text))
        });
        labels.collect()
    }

    fn condition(
        &mut self,
        key: &str,
        expression: &Expression,
    ) -> Result<OrMissingKey<Option<bool>>, RenderError> {
        Ok(match self.optional_value(key, expression)? {
            Ok(Datum::Bool(value)) => Ok(Some(value)),
            Ok(Datum::Null) => Ok(None),
            Ok(other) => {
                return Err(invalid(
                    key,
                    format_args!("must give true or false (got {})", other.type_name()),
                ));
            }
            Err(missing) => Err(missing),
        })
    }

    /// A field that fails is null. `None` if the object is too large.
    fn alarm_fields(&mut self) -> Option<Bytes> {
        let mut body = Vec::with_capacity(64);
        for (name, expression) in &self.definition.fields {
            body.push(if body.is_empty() { b'{' } else { b',' });
            serde_json::to_writer(&mut body, name).expect("a vector accepts any string");
            body.push(b':');
            let value = self.value(format_args!("fields.{name}"), expression).unwrap_or(Datum::Null);
            let start = body.len();
            match value.write_json(&mut body, ALARM_FIELDS_BYTES_MAX) {
                Ok(()) => {}
                Err(NotWritten::TooLong) => return None,
                Err(NotWritten::NotFinite) => {
                    body.truncate(start);
                    body.extend_from_slice(b"null");
                }
            }
        }
        body.push(b'}');
        (body.len() <= ALARM_FIELDS_BYTES_MAX).then(|| body.into())
    }
}
