//! One message as expressions see it.

use std::cell::OnceCell;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_engine::clock;
use rookery_engine::domain::address::{CanonicalTopic, DEVICES, LIFECYCLE};
use rookery_engine::domain::catalog::{Catalog, Device};
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::queue::QueuedMessage;
use rookery_engine::domain::twin;
use rookery_engine::mqtt::properties::{Properties, Property};
use serde::Deserialize;

use crate::budget::{Budget, OverBudget};
use crate::datum::Datum;
use crate::decode::{PayloadDecoder, Undecodable};
use crate::expression::{NoValue, device_variable};
use crate::republishing::kind_of;

/// The user properties of a message, in their order.
pub(crate) fn user_properties(message: &QueuedMessage) -> impl Iterator<Item = (&str, &str)> {
    Properties::from_checked(&message.properties).iter().filter_map(|property| match property {
        Property::UserProperty(name, value) => Some((name, value)),
        _ => None,
    })
}

/// The MQTT 5 properties that tell a receiver how to read a message, and how to answer it.
#[derive(Default)]
pub(crate) struct ReceiverProperties<'a> {
    pub content_type: Option<&'a str>,
    pub response_topic: Option<&'a str>,
    pub correlation_data: Option<&'a [u8]>,
}

impl<'a> ReceiverProperties<'a> {
    pub fn of(message: &'a QueuedMessage) -> Self {
        let mut found = Self::default();
        for property in Properties::from_checked(&message.properties).iter() {
            match property {
                Property::ContentType(name) => found.content_type = Some(name),
                Property::ResponseTopic(topic) => found.response_topic = Some(topic),
                Property::CorrelationData(data) => found.correlation_data = Some(data),
                _ => {}
            }
        }
        found
    }
}

/// The device of a message; empty if it has none.
pub(crate) fn device_of(message: &QueuedMessage) -> &str {
    message.envelope.as_ref().and_then(|it| it.device.as_ref()).map_or("", |device| device.as_str())
}

/// One message while it is rendered.
pub(super) struct RenderedMessage<'a> {
    pub message: &'a QueuedMessage,
    pub catalog: &'a Catalog,
    pub space: &'a SpaceId,
    pub decoder: &'a PayloadDecoder,
    pub budget: Budget,
    decoded: OnceCell<Result<Datum, Undecodable>>,
}

impl<'a> RenderedMessage<'a> {
    pub fn new(
        message: &'a QueuedMessage,
        catalog: &'a Catalog,
        space: &'a SpaceId,
        decoder: &'a PayloadDecoder,
    ) -> Self {
        Self { message, catalog, space, decoder, budget: Budget::default(), decoded: OnceCell::new() }
    }

    pub fn topic(&self) -> &str {
        str::from_utf8(&self.message.topic).unwrap_or_default()
    }

    pub fn device(&self) -> Option<&Device> {
        let device = self.catalog.device(device_of(self.message))?;
        // The ID of a deleted device may since have been given to a device of another registry.
        (device.registry_id.as_str() == self.space.as_str()).then_some(&**device)
    }

    pub fn is_of_deleted_device(&self) -> bool {
        !device_of(self.message).is_empty() && self.device().is_none()
    }

    /// Whether the device that a config belongs to, or else the publisher, is deleted or disabled.
    pub fn is_of_inactive_device(&self) -> bool {
        let is_config =
            self.topic().starts_with(DEVICES) && kind_of(&self.message.topic) == Some(Kind::Config);
        match is_config {
            true => self.addressee().is_none(),
            false => self.is_of_deleted_device() || self.device().is_some_and(|it| it.is_disabled),
        }
    }

    /// The variable `device` for a deleted device. It has a name only if the message is a lifecycle event.
    pub fn deleted_device_variable(&self) -> Result<Datum, OverBudget> {
        #[derive(Deserialize)]
        struct Event {
            device_name: String,
        }
        let Self { message, budget, .. } = self;
        let id = ("id", Datum::text(device_of(message), budget)?);
        let labels = ("labels", Datum::object([], budget)?);
        if self.topic().split('/').next() == Some(LIFECYCLE) {
            budget.scan(message.payload.len())?;
            if let Ok(Event { device_name }) = serde_json::from_slice(&message.payload) {
                return Datum::object([id, ("name", Datum::text(&device_name, budget)?), labels], budget);
            }
        }
        Datum::object([id, labels], budget)
    }

    /// The enabled device that a `config` or `commands` topic belongs to.
    fn addressee(&self) -> Option<&Device> {
        let SpaceId::Registry(registry) = self.space else { return None };
        let topic = CanonicalTopic::parse(self.topic(), registry).ok()?;
        let id = topic.device().filter(|_| matches!(topic.kind(), Some(Kind::Config | Kind::Commands)))?;
        self.catalog.device_of_registry(registry, id.as_str()).filter(|device| !device.is_disabled)
    }

    /// Omits labels that were copied from claims, because a label can decide which gateway gets a config.
    fn addressee_variable(&self) -> Result<Datum, NoValue> {
        let Self { catalog, budget, .. } = self;
        let device = self.addressee().ok_or_else(|| NoValue::MissingKey("addressee".into()))?;
        let labels =
            device.labels.iter().filter(|(key, value)| !catalog.may_be_copied_label(device, key, value));
        let entries = [
            ("id", Datum::text(device.id.as_str(), budget)?),
            ("name", Datum::text(&device.name, budget)?),
            ("labels", Datum::texts(labels, budget)?),
        ];
        Ok(Datum::object(entries, budget)?)
    }

    /// The config of the publisher's twin. An empty map if there is none, or if it is not a JSON object.
    fn config_variable(&self) -> Result<Datum, OverBudget> {
        let topic = self.device().map(|device| twin::topic(&device.id, Kind::Config, ""));
        let stored = topic.and_then(|topic| self.catalog.stored_at(self.space, &topic, clock::now()));
        match stored.map(|stored| PayloadDecoder::Json.decode(&stored.payload, &self.budget)) {
            Some(Ok(object @ Datum::Map(_))) => Ok(object),
            Some(Err(Undecodable::OverBudget(limit))) => Err(limit),
            _ => Datum::object([], &self.budget),
        }
    }

    pub fn decoded(&self) -> &Result<Datum, Undecodable> {
        self.decoded.get_or_init(|| self.decoder.decode(&self.message.payload, &self.budget))
    }

    pub fn variable(&self, name: &str) -> Result<Datum, NoValue> {
        let Self { message, budget, .. } = self;
        let text = |text: &str| Datum::text(text, budget);
        Ok(match name {
            "id" => text(&message.id())?,
            "time" => text(&message.at.rfc3339())?,
            "topic" => text(self.topic())?,
            "levels" => Datum::list(self.topic().split('/').map(text), budget)?,
            "qos" => Datum::Int(message.qos.bits().into()),
            "retained" => Datum::Bool(message.retain),
            "payload" => Datum::bytes(&message.payload, budget)?,
            "text" => text(
                str::from_utf8(&message.payload).map_err(|_| NoValue::failed("the payload is not UTF-8"))?,
            )?,
            "base64" => text(&STANDARD.encode(&message.payload))?,
            "json" => self.decoded().clone()?,
            "is_json" => Datum::Bool(self.decoded().is_ok()),
            "properties" => Datum::texts(user_properties(message), budget)?,
            "content_type" => text(ReceiverProperties::of(message).content_type.unwrap_or_default())?,
            "response_topic" => text(ReceiverProperties::of(message).response_topic.unwrap_or_default())?,
            "correlation_data" => {
                Datum::bytes(ReceiverProperties::of(message).correlation_data.unwrap_or_default(), budget)?
            }
            "client_id" => text(message.envelope.as_ref().map_or("", |envelope| &envelope.client_id))?,
            "device" => device_variable(device_of(message), self.device(), budget)?,
            "addressee" => self.addressee_variable()?,
            "config" => self.config_variable()?,
            _ => return Err(NoValue::failed(format_args!("unknown variable {name}"))),
        })
    }
}
