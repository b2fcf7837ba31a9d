//! The variables that search and rollout expressions read about a device.

use std::borrow::Cow;
use std::cell::OnceCell;

use rookery_engine::domain::catalog::{Catalog, Device, StoredMessage};
use rookery_engine::domain::json_scanner::json_members;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_outputs::budget::Budget;
use rookery_outputs::datum::Datum;
use rookery_outputs::decode::PayloadDecoder;
use rookery_outputs::expression::{
    CONFIG_KEY_PREFIX, LABEL_PREFIX, NoValue, PART_PREFIX, ROLLOUT_PREFIX, STATE_KEY_PREFIX, Variables,
};

use super::twin::StoredTwin;

/// Runs `verdict` with the variables of a device. It runs twice if a document cannot be read.
///
/// # Errors
/// [`NoValue`].
pub fn evaluate<T>(
    catalog: &Catalog,
    device: &Device,
    now: Timestamp,
    verdict: impl Fn(&mut Variables<'_>) -> Result<T, NoValue>,
) -> Result<T, NoValue> {
    let main_twin = OnceCell::new();
    let source = VariableSource {
        catalog,
        device,
        now,
        budget: Budget::default(),
        unreadable: OnceCell::new(),
        main_twin: &main_twin,
        config_members: OnceCell::new(),
        state_members: OnceCell::new(),
    };
    let read = |name: &str| source.variable(name);
    let mut variables = Variables::new(&read, &source.budget);
    // A device that has never reported has none of the keys.
    variables.has_accepts_missing = true;
    let first = verdict(&mut variables);
    let Some(error) = source.unreadable.get() else { return first };
    // An unreadable document is null too, but its keys are unknown. A result that needs them is an error.
    variables.has_accepts_missing = false;
    match verdict(&mut variables) {
        Err(NoValue::MissingKey(_)) => Err(NoValue::failed(error)),
        second => second,
    }
}

/// The keys of a document and the text of their values, once it is scanned. `None` if it must be decoded as a whole.
type ScannedMembers<'a> = OnceCell<Option<Vec<(Cow<'a, str>, &'a str)>>>;

struct VariableSource<'a> {
    catalog: &'a Catalog,
    device: &'a Device,
    now: Timestamp,
    budget: Budget,
    /// The error of the first document that cannot be read.
    unreadable: OnceCell<String>,
    main_twin: &'a OnceCell<StoredTwin>,
    config_members: ScannedMembers<'a>,
    state_members: ScannedMembers<'a>,
}

impl<'a> VariableSource<'a> {
    fn variable(&self, name: &str) -> Result<Datum, NoValue> {
        let Self { catalog, device, now, budget, .. } = self;
        if let Some(key) = name.strip_prefix(LABEL_PREFIX) {
            let value = device.labels.get(key).ok_or_else(|| NoValue::MissingKey(key.into()))?;
            return Ok(Datum::text(value, budget)?);
        }
        if let Some(key) = name.strip_prefix(CONFIG_KEY_PREFIX) {
            return self.document_with(key, "config", self.twin().config.as_deref(), &self.config_members);
        }
        if let Some(key) = name.strip_prefix(STATE_KEY_PREFIX) {
            return self.document_with(key, "state", self.twin().state.as_deref(), &self.state_members);
        }
        if let Some(rollout) = name.strip_prefix(ROLLOUT_PREFIX) {
            let record = catalog
                .rollout(&device.registry_id, rollout)
                .and_then(|it| it.record_of(&device.id, device.created_at));
            return Ok(Datum::text(record.map_or("", |record| record.status.in_expressions()), budget)?);
        }
        Ok(match name {
            "device" => Datum::object(
                [
                    ("id", self.variable("device.id")?),
                    ("name", self.variable("device.name")?),
                    ("type", self.variable("device.type")?),
                    ("labels", self.variable("device.labels")?),
                ],
                budget,
            )?,
            "device.id" => Datum::text(device.id.as_str(), budget)?,
            "device.name" => Datum::text(&device.name, budget)?,
            "device.type" => Datum::text(device.device_type.as_str(), budget)?,
            "device.labels" => Datum::texts(device.labels.iter(), budget)?,
            "online" => Datum::Bool(catalog.online_since(device).is_some()),
            "offline_s" => Datum::unsigned(self.offline_s()),
            "last_report_s" => Datum::unsigned(self.last_report_s()),
            "silent" => Datum::Bool(catalog.is_silent(&device.id)),
            "alarms" => {
                let mut names: Vec<_> = catalog.active_alarms_of(device).map(|it| it.name).collect();
                names.dedup();
                Datum::text_list(names, budget)?
            }
            "disabled" => Datum::Bool(device.is_disabled),
            "config" => self.document("config", self.twin().config.as_deref()),
            "state" => self.document("state", self.twin().state.as_deref()),
            "in_sync" => Datum::Bool(self.twin().is_in_sync()),
            "certificate_expiring" => Datum::Bool(catalog.has_expiring_certificate(device, *now)),
            "certificate_expires_in_s" => match catalog.certificate_expiry(device) {
                Some(expiry) => Datum::Int(expiry.remaining_s(*now)),
                None => return Err(NoValue::MissingKey(name.into())),
            },
            _ => {
                let Some(part) = name.strip_prefix(PART_PREFIX) else {
                    return Err(NoValue::failed(format_args!("unknown variable {name}")));
                };
                let twin = StoredTwin::read(catalog, device, part, *now);
                let config = self.document("config", twin.config.as_deref());
                let state = self.document("state", twin.state.as_deref());
                Datum::object(
                    [("config", config), ("state", state), ("in_sync", Datum::Bool(twin.is_in_sync()))],
                    budget,
                )?
            }
        })
    }

    fn twin(&self) -> &'a StoredTwin {
        self.main_twin.get_or_init(|| StoredTwin::read(self.catalog, self.device, "", self.now))
    }

    /// Like [`Self::document`], but decodes only one key.
    fn document_with(
        &self,
        key: &str,
        side: &str,
        message: Option<&'a StoredMessage>,
        members: &ScannedMembers<'a>,
    ) -> Result<Datum, NoValue> {
        let Some(members) = members.get_or_init(|| json_members(str::from_utf8(&message?.payload).ok()?))
        else {
            return Ok(self.document(side, message));
        };
        let text = members.iter().rfind(|member| member.0 == key).map(|member| member.1);
        let value =
            text.map(|text| PayloadDecoder::Json.decode(text.as_bytes(), &self.budget)).transpose()?;
        Ok(Datum::object(value.map(|value| (key, value)), &self.budget)?)
    }

    /// The JSON object in a message, or null if there is none. An exceeded budget also fails the whole evaluation.
    fn document(&self, side: &str, message: Option<&StoredMessage>) -> Datum {
        let Some(message) = message else { return Datum::Null };
        let error = match PayloadDecoder::Json.decode(&message.payload, &self.budget) {
            Ok(object @ Datum::Map(_)) => return object,
            Ok(_) => "it is not a JSON object".to_owned(),
            Err(error) => error.to_string(),
        };
        self.unreadable.get_or_init(|| format!("the {side} cannot be read: {error}"));
        Datum::Null
    }

    /// Seconds since the device last published, or since its creation if it has never published.
    fn last_report_s(&self) -> u64 {
        let report = self.catalog.monitoring(&self.device.id).and_then(|it| it.last_pub_activity_time);
        self.now.seconds().saturating_sub(report.unwrap_or(self.device.created_at).seconds())
    }

    /// Seconds since the device went offline, or since its creation if it has never connected. A disconnect is recorded
    /// after a few seconds; until then, this counts from the device's last activity.
    fn offline_s(&self) -> u64 {
        if self.catalog.online_since(self.device).is_some() {
            return 0;
        }
        let since = self.catalog.offline_since(self.device).unwrap_or(self.device.created_at);
        self.now.seconds().saturating_sub(since.seconds())
    }
}
