//! The variables that search and rollout expressions read about a device.

use std::cell::OnceCell;

use rookery_engine::domain::catalog::{Catalog, Device, StoredMessage};
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::store::features::FORMAT_10;
use rookery_engine::store::{Feature, StoreError};
use rookery_outputs::budget::Budget;
use rookery_outputs::datum::Datum;
use rookery_outputs::decode::PayloadDecoder;
use rookery_outputs::expression::{Expression, NoValue, PART_PREFIX, ROLLOUT_PREFIX, Variables};

use super::twin::StoredTwin;

/// Rejects a variable that the previous release lacks, because a node of that release could get the next page of a
/// search, or run the rollout.
///
/// # Errors
/// [`StoreError::OldFormat`].
pub fn check_format(expression: &Expression, catalog: &Catalog) -> Result<(), StoreError> {
    if expression.variables.contains("alarms") && !catalog.has_entered_format(Feature::ALARMS.format) {
        return Err(StoreError::unsupported(Feature::ALARMS, FORMAT_10));
    }
    Ok(())
}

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
    let source =
        VariableSource { catalog, device, now, budget: Budget::default(), unreadable: OnceCell::new() };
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

struct VariableSource<'a> {
    catalog: &'a Catalog,
    device: &'a Device,
    now: Timestamp,
    budget: Budget,
    /// The error of the first document that cannot be read.
    unreadable: OnceCell<String>,
}

impl VariableSource<'_> {
    fn variable(&self, name: &str) -> Result<Datum, NoValue> {
        let Self { catalog, device, now, budget, .. } = self;
        if let Some(rollout) = name.strip_prefix(ROLLOUT_PREFIX) {
            let record = catalog
                .rollout(&device.registry_id, rollout)
                .and_then(|it| it.record_of(&device.id, device.created_at));
            return Ok(Datum::text(record.map_or("", |record| record.status.in_expressions()), budget)?);
        }
        let twin =
            || StoredTwin::read(catalog, device, name.strip_prefix(PART_PREFIX).unwrap_or_default(), *now);
        Ok(match name {
            "device" => Datum::object(
                [
                    ("id", Datum::text(device.id.as_str(), budget)?),
                    ("name", Datum::text(&device.name, budget)?),
                    ("type", Datum::text(device.device_type.as_str(), budget)?),
                    ("labels", Datum::texts(device.labels.iter(), budget)?),
                ],
                budget,
            )?,
            "online" => Datum::Bool(catalog.online_since(device).is_some()),
            "offline_s" => Datum::unsigned(self.offline_s()),
            "last_report_s" => Datum::unsigned(self.last_report_s()),
            "silent" => Datum::Bool(catalog.is_silent(&device.id)),
            "alarms" => Datum::text_list(catalog.active_alarms_of(device).map(|it| it.name), budget)?,
            "disabled" => Datum::Bool(device.is_disabled),
            "config" => self.document("config", twin().config.as_deref()),
            "state" => self.document("state", twin().state.as_deref()),
            "in_sync" => Datum::Bool(twin().is_in_sync()),
            "certificate_expiring" => Datum::Bool(catalog.has_expiring_certificate(device, *now)),
            "certificate_expires_in_s" => match catalog.certificate_expiry(device) {
                Some(expiry) => Datum::Int(expiry.remaining_s(*now)),
                None => return Err(NoValue::MissingKey(name.into())),
            },
            _ if !name.starts_with(PART_PREFIX) => {
                return Err(NoValue::failed(format_args!("unknown variable {name}")));
            }
            _part => {
                let twin = twin();
                let config = self.document("config", twin.config.as_deref());
                let state = self.document("state", twin.state.as_deref());
                Datum::object(
                    [("config", config), ("state", state), ("in_sync", Datum::Bool(twin.is_in_sync()))],
                    budget,
                )?
            }
        })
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
