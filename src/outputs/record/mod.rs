//! Renders a message into the records that are sent to a target.
//!
//! Reading order: [`subject`] has the variables of a message, [`items`] splits it for `each`, and [`formats`] writes a
//! record without `fields`. [`alarm`] makes the readings of an alarm rule. Decoding and all expressions of one message
//! share one budget. [`alert`] writes the format `alertmanager`.

mod alarm;
mod alert;
mod formats;
mod items;
mod subject;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use rookery_engine::clock;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::queue::QueuedMessage;
use rookery_engine::domain::twin::TwinDocument;
use rookery_engine::mqtt::properties::Properties;
use serde_json::{Map, Value as Json};
use smol_str::SmolStr;

pub(crate) use self::alarm::AlarmReading;
pub(crate) use self::alert::AlertmanagerAlert;
use self::subject::RenderedMessage;
pub(crate) use self::subject::{ReceiverProperties, device_of, user_properties};
use crate::datum::{Datum, NotWritten};
use crate::decode::{PayloadDecoder, Undecodable};
use crate::definition::Definition;
use crate::definition::keys::RecordFormat;
use crate::definition::target::{InfluxKeys, TargetKeys};
use crate::expression::{Expression, NoValue, Variables};
use crate::line_protocol::MessagePoints;
use crate::loops::BridgeTrail;
use crate::republishing::{NO_COMMANDS, is_republished, kind_of};

/// Maximum total size of the records computed from one message.
const RECORDS_BYTES_MAX: usize = 1 << 20;
/// Maximum missing keys that a preview reports.
const MISSING_KEYS_MAX: usize = 200;
/// The cost of noting a missing key.
const MISSING_KEY_STEPS: usize = 16;

/// One unit of data for a target, such as a row or a Kafka record.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct OutputRecord {
    pub id: String,
    pub body: Bytes,
    /// The value of the key expression; `None` if there is no such expression, or if it gives null.
    pub key: Option<Bytes>,
    /// Bit `i` is set if field `i`, in the order of the names, is bytes. The body has such a field in Base64.
    pub binary_fields: u128,
    /// Why a record for a local target or an alarm rule has no body. Otherwise, an error fails the whole message.
    pub error: Option<String>,
    /// Set for the target `alarm`.
    pub alarm: Option<Box<AlarmReading>>,
}

impl OutputRecord {
    /// The key of a record for a local target: a child's name, or a topic.
    pub fn destination(&self) -> Option<&str> {
        str::from_utf8(self.key.as_ref()?).ok().filter(|name| !name.is_empty())
    }

    /// Adds the child's name to an error, because one message can report for many children.
    pub fn child_error(&self, error: &str) -> String {
        self.destination().map_or_else(|| error.to_owned(), |name| format!("child {name}: {error}"))
    }

    /// Adds the topic to an error. The topic comes last, because a dead letter's error is truncated.
    pub fn topic_error(&self, error: impl Display) -> String {
        format!("{error} (republish.topic gives {:?})", self.destination().unwrap_or_default())
    }

    /// The body as a merge patch, or the error for its dead letter.
    pub fn patch(&self) -> Result<TwinDocument, String> {
        TwinDocument::parse(&self.body).map_err(|error| format!("child.merge: the record {error}"))
    }
}

/// The result of rendering one message.
#[derive(Debug, Default)]
pub(crate) struct Rendering {
    pub records: Vec<OutputRecord>,
    /// Why there are no records.
    pub skipped: &'static str,
    /// The keys that expressions did not find, each as `EXPRESSION: KEY`.
    pub missing_keys: BTreeSet<String>,
    /// For how many records `republish.topic` read a missing key.
    pub unroutable: u32,
}

/// Why a message becomes a dead letter before it is sent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RenderError {
    #[error("{0}")]
    Invalid(String),
    #[error("its records must have at most {RECORDS_BYTES_MAX} bytes")]
    TooLarge,
}

/// The value of an expression, or the key that it did not find.
type OrMissingKey<T> = Result<T, SmolStr>;

fn invalid(key: impl Display, why: impl Display) -> RenderError {
    RenderError::Invalid(format!("{key}: {why}"))
}

/// Makes the records of one output.
pub(crate) struct Renderer {
    pub definition: Arc<Definition>,
    space: SpaceId,
    id: String,
    is_preview: bool,
}

impl Renderer {
    /// `id` is the ID of the output.
    pub fn new(definition: Arc<Definition>, space: SpaceId, id: String) -> Self {
        Self { definition, space, id, is_preview: false }
    }

    /// A renderer for sample messages, whose devices need not exist.
    pub fn for_preview(definition: Definition, space: SpaceId) -> Self {
        Self { is_preview: true, ..Self::new(Arc::new(definition), space, String::new()) }
    }

    /// Why the target does not take a message, if so.
    fn reason_to_skip(&self, subject: &RenderedMessage<'_>) -> Option<&'static str> {
        let RenderedMessage { message, catalog, .. } = *subject;
        let trail = || BridgeTrail::of(Properties::from_checked(&message.properties), &message.payload);
        match &self.definition.target {
            TargetKeys::Mqtt(_) if trail().has_passed(&self.id) => Some("it has passed this bridge before"),
            TargetKeys::Mqtt(_) | TargetKeys::Republish(_)
                if message.properties_at(clock::now()).is_none() =>
            {
                Some("it has expired")
            }
            TargetKeys::Child(child) if !child.is_source(&message.topic) => Some(child.sources()),
            TargetKeys::Republish(_) if kind_of(&message.topic) == Some(Kind::Commands) => Some(NO_COMMANDS),
            TargetKeys::Alarm(_) => subject.alarm_obstacle(self.is_preview),
            target if target.is_local() && is_republished(catalog, &self.space, message) => {
                Some("the message has already been republished")
            }
            _ => None,
        }
    }

    /// Device names and labels come from `catalog`.
    pub fn render(&self, message: &QueuedMessage, catalog: &Catalog) -> Result<Rendering, RenderError> {
        let subject = RenderedMessage::new(message, catalog, &self.space, &self.definition.decoder);
        if let Some(skipped) = self.reason_to_skip(&subject) {
            return Ok(Rendering { skipped, ..Rendering::default() });
        }
        let source = |name: &str| subject.variable(name);
        let mut evaluation = Evaluation {
            definition: &self.definition,
            subject: &subject,
            variables: Variables::new(&source, &subject.budget),
            bytes_left: RECORDS_BYTES_MAX,
            points: MessagePoints::default(),
            made: Rendering::default(),
        };
        match evaluation.add_records() {
            // Such a message is evaluated only to tell whether the rule misses anything.
            Err(_) if self.definition.alarm.is_some() && subject.is_of_backend() => Ok(Rendering::default()),
            result => result.map(|()| evaluation.made),
        }
    }

    /// Whether the terms of `when` that read only `device` and `config` allow the publisher of a message.
    pub fn is_in_scope(&self, message: &QueuedMessage, catalog: &Catalog) -> bool {
        let Some(when) = &self.definition.when else { return true };
        let subject = RenderedMessage::new(message, catalog, &self.space, &self.definition.decoder);
        let source = |name: &str| subject.variable(name);
        !Variables::new(&source, &subject.budget).is_ruled_out_by(when, &["device", "config"])
    }
}

/// The expressions of one message, and the records so far.
struct Evaluation<'a> {
    definition: &'a Definition,
    subject: &'a RenderedMessage<'a>,
    variables: Variables<'a>,
    /// The unused part of [`RECORDS_BYTES_MAX`].
    bytes_left: usize,
    points: MessagePoints,
    made: Rendering,
}

impl Evaluation<'_> {
    fn add_records(&mut self) -> Result<(), RenderError> {
        let Definition { when, each, decoder, alarm, .. } = self.definition;
        let is_per_item =
            |when: &&Expression| when.variables.contains("item") || when.variables.contains("index");
        if !self.passes(when.as_ref().filter(|when| !is_per_item(when)))? {
            return Ok(());
        }
        let id = self.subject.message.id();
        if let Some(alarm) = alarm {
            return self.add_readings(id, alarm, when.as_ref().filter(is_per_item));
        }
        let Some(each) = each else { return self.add_record(id, None, None) };
        let items = items::items_of(&self.value("each", each)?, decoder.is_binary(), &self.subject.budget)
            .map_err(|error| invalid("each", error))?;
        self.made.skipped = "`each` gives no item";
        for (index, item) in (0..).zip(&items) {
            let id = format!("{id}-{index}");
            self.variables.set("id", Datum::Text(id.as_str().into()));
            self.variables.set("index", Datum::Int(index));
            self.variables.set("item", item.clone());
            self.add_record(id, Some(item), when.as_ref().filter(is_per_item))?;
        }
        Ok(())
    }

    fn add_record(
        &mut self,
        id: String,
        item: Option<&Datum>,
        when: Option<&Expression>,
    ) -> Result<(), RenderError> {
        let mut record = OutputRecord { id, ..OutputRecord::default() };
        match self.fill_record(&mut record, item, when) {
            Ok(true) => {}
            Ok(false) => return Ok(()),
            // One broken sensor must not silence the other children in its gateway's message.
            Err(RenderError::Invalid(error)) if self.definition.target.is_local() => {
                record.key = record.key.or_else(|| self.key().ok()?.ok()?);
                self.charge(&record, error.len())?;
                record.error = Some(error);
            }
            Err(error) => return Err(error),
        }
        self.made.records.push(record);
        Ok(())
    }

    /// Returns `false` if the record is skipped.
    fn fill_record(
        &mut self,
        record: &mut OutputRecord,
        item: Option<&Datum>,
        when: Option<&Expression>,
    ) -> Result<bool, RenderError> {
        if !self.passes(when)? {
            return Ok(false);
        }
        let Definition { fields, payload, target, format, .. } = self.definition;
        let mut missing_in_topic = None;
        match self.key()? {
            Ok(None) if target.is_republish() => {
                self.made.skipped = "`republish.topic` gives null";
                return Ok(false);
            }
            Ok(key) => record.key = key,
            Err(_missing) if target.is_republish() && self.subject.is_of_inactive_device() => {
                self.made.unroutable += 1;
                self.made.skipped = "`republish.topic` reads a missing key of a deleted or disabled device";
                return Ok(false);
            }
            Err(missing) => missing_in_topic = target.is_republish().then_some(missing),
        }
        let mut is_computed = true;
        if let TargetKeys::Influx(keys) = target {
            let Some(line) = self.line(keys)? else {
                self.made.skipped = "all its values are null";
                return Ok(false);
            };
            record.body = line.into();
        } else if let (Some(expression), Some((setting, _))) = (payload, target.payload_expression()) {
            let value = self.value(setting, expression)?;
            let Some(body) = self.encode(setting, &value)? else {
                self.made.skipped = "`payload` gives null";
                return Ok(false);
            };
            record.body = body;
        } else if *format == RecordFormat::Alertmanager {
            let alert = AlertmanagerAlert::of_event(self.subject.space.as_str(), self.subject.message);
            record.body =
                alert.ok_or_else(|| invalid("format", "alertmanager needs the event of an alarm"))?.into();
        } else if fields.is_empty() {
            let replacement = self.payload_replacement(item)?;
            is_computed = replacement.is_some();
            record.body = formats::formatted(*format, self.subject, &record.id, replacement);
        } else {
            self.write_fields(record)?;
        }
        // This comes last, because a record that is skipped anyway needs no topic.
        if let Some(missing) = missing_in_topic {
            self.made.unroutable += 1;
            record.body = Bytes::new();
            return Err(invalid("republish.topic", format_args!("reads the missing key {missing:?}")));
        }
        // A message that is forwarded as it is has only the limit of its payload.
        self.charge(record, if is_computed { record.body.len() } else { 0 })?;
        Ok(true)
    }

    fn charge(&mut self, record: &OutputRecord, body_bytes: usize) -> Result<(), RenderError> {
        let bytes = body_bytes + record.key.as_ref().map_or(0, Bytes::len);
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or(RenderError::TooLarge)?;
        Ok(())
    }

    fn write_fields(&mut self, record: &mut OutputRecord) -> Result<(), RenderError> {
        let mut body = Vec::with_capacity(128);
        body.push(b'{');
        for (index, (name, expression)) in self.definition.fields.iter().enumerate() {
            let key = format_args!("fields.{name}");
            let value = match self.optional_value(key, expression)? {
                // In a merge patch, null would remove the stored value.
                Err(_missing) if self.definition.target.merges() => continue,
                value => value.unwrap_or(Datum::Null),
            };
            record.binary_fields |= u128::from(matches!(value, Datum::Bytes(_))) << index;
            if body.len() > 1 {
                body.push(b',');
            }
            serde_json::to_writer(&mut body, name).expect("a vector accepts any string");
            body.push(b':');
            self.write(key, &value, &mut body)?;
        }
        body.push(b'}');
        record.body = body.into();
        Ok(())
    }

    /// The line protocol has only scalars, so a list or map becomes a string of JSON.
    fn line(&mut self, keys: &InfluxKeys) -> Result<Option<String>, RenderError> {
        let mut scalars = Map::new();
        let mut written = Vec::new();
        for (name, expression) in &self.definition.fields {
            let key = format_args!("fields.{name}");
            let value = self.value(key, expression)?;
            self.subject
                .budget
                .allocate(name.len() + 2 * value.byte_length())
                .map_err(|error| invalid(key, error))?;
            let is_exact_tag = matches!(value, Datum::Decimal(..)) && keys.tags.contains(name);
            let scalar = match value {
                _ if is_exact_tag || matches!(value, Datum::List(_) | Datum::Map(_)) => {
                    let start = written.len();
                    self.write(key, &value, &mut written)?;
                    // A line without values is dropped, so the limit of records does not bound this work.
                    self.subject.budget.step(written.len() - start).map_err(|error| invalid(key, error))?;
                    String::from_utf8_lossy(&written[start..]).into()
                }
                Datum::Decimal(number, _) => Json::from(number),
                _ => serde_json::to_value(&value).map_err(|error| invalid(key, error))?,
            };
            scalars.insert(name.clone(), scalar);
        }
        if scalars.values().filter_map(Json::as_str).map(str::len).sum::<usize>() > self.bytes_left {
            return Err(RenderError::TooLarge);
        }
        self.points.line(keys, &scalars, self.subject.message.at).map_err(RenderError::Invalid)
    }

    /// The JSON that a record without fields has instead of the payload.
    fn payload_replacement(&self, item: Option<&Datum>) -> Result<Option<Bytes>, RenderError> {
        let Definition { decoder, format, .. } = self.definition;
        match item {
            Some(item) => self.json("each", item).map(Some),
            None if *format != RecordFormat::Json || matches!(decoder, PayloadDecoder::Json) => Ok(None),
            None => match self.subject.decoded() {
                Ok(decoded) => self.json("decode", decoded).map(Some),
                Err(Undecodable::Malformed { .. }) => Ok(None),
                Err(error) => Err(invalid("decode", error)),
            },
        }
    }

    /// The value of the key expression, or the key that the expression did not find.
    fn key(&mut self) -> Result<OrMissingKey<Option<Bytes>>, RenderError> {
        let Definition { key, target, .. } = self.definition;
        let (Some(expression), Some((setting, _))) = (key, target.key_expression()) else {
            return Ok(Ok(None));
        };
        // With an empty name, the messages of all deleted devices would share one topic.
        let replaces_device = target.is_republish() && self.subject.is_of_deleted_device();
        if replaces_device {
            let device = self.subject.deleted_device_variable().map_err(|error| invalid(setting, error))?;
            self.variables.set("device", device);
        }
        let value = self.optional_value(setting, expression);
        if replaces_device {
            self.variables.reset("device");
        }
        let value = match value? {
            Ok(value) => value,
            Err(missing) => return Ok(Err(missing)),
        };
        if target.is_local() && !matches!(value, Datum::Null | Datum::Text(_)) {
            return Err(invalid(setting, format_args!("must give a string (got {})", value.type_name())));
        }
        self.encode(setting, &value).map(Ok)
    }

    /// A string or bytes as it is, `None` for null, and any other value as JSON.
    fn encode(&self, setting: &str, value: &Datum) -> Result<Option<Bytes>, RenderError> {
        Ok(match value {
            Datum::Null => None,
            Datum::Text(text) => Some(Bytes::copy_from_slice(text.as_bytes())),
            Datum::Bytes(bytes) => Some(Bytes::copy_from_slice(bytes)),
            other => Some(self.json(setting, other)?),
        })
    }

    fn json(&self, key: &str, value: &Datum) -> Result<Bytes, RenderError> {
        let mut buffer = Vec::new();
        self.write(key, value, &mut buffer)?;
        Ok(buffer.into())
    }

    fn write(&self, key: impl Display, value: &Datum, buffer: &mut Vec<u8>) -> Result<(), RenderError> {
        value.write_json(buffer, self.bytes_left).map_err(|error| match error {
            NotWritten::TooLong => RenderError::TooLarge,
            NotWritten::NotFinite => invalid(key, error),
        })
    }

    /// Null if a key is missing.
    fn value(&mut self, key: impl Display, expression: &Expression) -> Result<Datum, RenderError> {
        Ok(self.optional_value(key, expression)?.unwrap_or(Datum::Null))
    }

    fn optional_value(
        &mut self,
        key: impl Display,
        expression: &Expression,
    ) -> Result<OrMissingKey<Datum>, RenderError> {
        match self.variables.evaluate(expression) {
            Err(NoValue::MissingKey(missing)) => {
                self.subject.budget.step(MISSING_KEY_STEPS).map_err(|error| invalid(&key, error))?;
                if self.made.missing_keys.len() < MISSING_KEYS_MAX {
                    self.made.missing_keys.insert(format!("{key}: {missing}"));
                }
                Ok(Err(missing))
            }
            other => other.map(Ok).map_err(|why| invalid(key, why)),
        }
    }

    fn passes(&mut self, when: Option<&Expression>) -> Result<bool, RenderError> {
        match when.map_or(Ok(Datum::Bool(true)), |when| self.value("when", when))? {
            Datum::Bool(true) => Ok(true),
            Datum::Bool(false) | Datum::Null => {
                self.made.skipped = "`when` is false";
                Ok(false)
            }
            _ => Err(invalid("when", "must give true or false")),
        }
    }
}

#[cfg(test)]
mod tests;
