//! `rookery alarm`.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::DynamicMessage;
use rookery_engine::domain::alarm::ALARM_DEVICES_MAX;
use rookery_proto::rookery::devices::v1 as pb;
use rookery_proto::rookery::outputs::v1::Output;
use rookery_proto::yandex::cloud::iot::devices::v1::Device;
use serde_json::{Value as Json, json};
use tonic::Code;

use super::CommandContext;
use super::listing::Listing;
use super::output::is_alarm_rule;
use crate::arguments::Format;
use crate::arguments::alarm::{AlarmCommand, ListAlarms, SelectedAlarms};
use crate::arguments::target::{MaybeRegistry, Reference};
use crate::entity::SPACES;
use crate::error::CliError;
use crate::output::table::{Column, NAME};
use crate::output::value::Value;
use crate::output::{counted, document, note, print_object};
use crate::resource::{DEVICE, Pages, REGISTRY, typed};

const ALARMS: &str = "rookery.devices.v1.AlarmService";

const COLUMNS: &[Column] = &[
    NAME.whole(),
    Column::new("DEVICE", "device_name").whole(),
    Column::new("STATE", "state"),
    Column::new("SEVERITY", "severity"),
    Column::new("RAISED AT", "raised_time").place(1),
    Column::new("ACKNOWLEDGED BY", "acknowledged_by").place(3),
    Column::new("FIELDS", "fields").place(2),
    Column::new("DEVICE ID", "device_id").whole().place(4),
];

/// A change that a person makes to alarms.
#[derive(Clone, Copy)]
struct AlarmVerb {
    method: &'static str,
    word: &'static str,
    /// The state that an alarm needs for the change.
    state: &'static str,
}

const ACKNOWLEDGE: AlarmVerb = AlarmVerb { method: "Acknowledge", word: "acknowledge", state: "raised" };
const CLEAR: AlarmVerb = AlarmVerb { method: "Clear", word: "clear", state: "active" };

impl CommandContext {
    pub async fn alarm(&mut self, command: &AlarmCommand) -> Result<(), CliError> {
        let (verb, selected) = match command {
            AlarmCommand::List(arguments) => return self.list_alarms(arguments).await,
            AlarmCommand::Ack(selected) => (ACKNOWLEDGE, selected),
            AlarmCommand::Clear(selected) => (CLEAR, selected),
        };
        let registry = self.given_registry(&selected.registry).await?;
        let changed = if selected.all {
            self.change_all_alarms(verb, &selected.name, registry.as_deref()).await?
        } else {
            self.change_alarms_of_devices(verb, selected, registry.as_deref()).await?
        };
        print_object(self.format, &Value::Object(vec![("changed".to_owned(), Value::Number(changed.into()))]))
    }

    async fn given_registry(&mut self, registry: &MaybeRegistry) -> Result<Option<String>, CliError> {
        match registry.reference() {
            Some(reference) => REGISTRY.id_of(&mut self.client, &reference).await.map(Some),
            None => Ok(None),
        }
    }

    async fn list_alarms(&mut self, arguments: &ListAlarms) -> Result<(), CliError> {
        let registry = self.given_registry(&arguments.registry).await?;
        let mut request = json!({ "registry_id": registry, "include_pending": arguments.pending });
        if let Some(device) = &arguments.device {
            request["device_id"] = json!(self.device_in(registry.as_deref(), device).await?.id);
        }
        if let Some(name) = &arguments.name {
            // A misspelled name must not look as if all were well.
            self.alarm_rules(name, registry.as_deref()).await?;
            request["name"] = json!(name);
        }
        let format = self.format;
        let listing = Listing::new(format, COLUMNS, arguments.limit.limit).with_folders("registry_id");
        listing.print(self, alarm_pages(request), |alarm| row(alarm, format)).await
    }

    /// The alarm rules with this name. There is at least one.
    async fn alarm_rules(&mut self, name: &str, registry: Option<&str>) -> Result<Vec<Output>, CliError> {
        let mut rules = self.outputs_named(registry.unwrap_or_default(), name).await?;
        rules.retain(|output| output.name == name && is_alarm_rule(output));
        if rules.is_empty() {
            return Err(CliError::NotDone(format!(
                "there is no alarm rule {name:?}; see `rookery output list`"
            )));
        }
        Ok(rules)
    }

    /// Finds a device by ID or name. A registry tells apart devices with the same name.
    async fn device_in(&mut self, registry: Option<&str>, text: &str) -> Result<Device, CliError> {
        let Some(registry) = registry else {
            return typed(&DEVICE.find(&mut self.client, &Reference::Either(text.to_owned())).await?);
        };
        let by_name = json!({ "registry_id": registry, "device_name": text });
        for (method, request) in [("Get", DEVICE.by_id(text)), ("GetByName", by_name)] {
            let device: Device = match self.client.call(DEVICE.service, method, request).await {
                Err(CliError::Refused { code: Code::NotFound | Code::InvalidArgument, .. }) => continue,
                answer => typed(&answer?)?,
            };
            if device.registry_id == registry {
                return Ok(device);
            }
        }
        Err(CliError::NotDone(format!("the registry has no device {text:?}")))
    }

    async fn change_alarms_of_devices(
        &mut self,
        verb: AlarmVerb,
        SelectedAlarms { name, devices, .. }: &SelectedAlarms,
        registry: Option<&str>,
    ) -> Result<u64, CliError> {
        let mut by_registry: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for text in devices {
            let device = self.device_in(registry, text).await?;
            by_registry.entry(device.registry_id).or_default().insert(device.id);
        }
        if by_registry.len() > 1 {
            // One registry without the rule must not leave the change half done.
            for registry in by_registry.keys() {
                self.alarm_rules(name, Some(registry)).await?;
            }
        }
        let all: Vec<_> = by_registry.values().flatten().cloned().collect();
        self.approve_for_devices(&format!("{} the alarm {name:?} of", verb.word), &all).await?;
        let mut changed = 0;
        for (registry, ids) in by_registry {
            let ids: Vec<_> = ids.into_iter().collect();
            for ids in ids.chunks(ALARM_DEVICES_MAX) {
                changed += self.change_alarms(verb, name, &registry, ids).await?;
            }
        }
        if let unchanged @ 1.. = (all.len() as u64).saturating_sub(changed) {
            note(&format!("note: {} had no {} alarm {name:?}", counted(unchanged, "device"), verb.state));
        }
        Ok(changed)
    }

    /// Changes the alarms page by page, so that the number of alarms does not matter.
    async fn change_all_alarms(
        &mut self,
        verb: AlarmVerb,
        name: &str,
        registry: Option<&str>,
    ) -> Result<u64, CliError> {
        let rules = self.alarm_rules(name, registry).await?;
        let rule = self.only_output(rules, "--registry-name").await?;
        if self.needs_approval() {
            let active = rule.status.as_ref().and_then(|status| status.active_alarms).unwrap_or_default();
            let (devices, owner) =
                (counted(active, "device"), self.client.describe(SPACES, &rule.space_id).await?);
            self.approve(&format!("{} the alarm {name:?} of {devices} in {owner}", verb.word)).await?;
        }
        let (mut pages, mut changed) =
            (alarm_pages(json!({ "registry_id": rule.space_id, "name": name })), 0);
        while let Some(page) = pages.next(&mut self.client, ALARM_DEVICES_MAX as u32).await? {
            let ids = page.iter().map(|alarm| typed::<pb::Alarm>(alarm).map(|it| it.device_id));
            let ids = ids.collect::<Result<Vec<_>, _>>()?;
            if !ids.is_empty() {
                changed += self.change_alarms(verb, name, &rule.space_id, &ids).await?;
            }
        }
        Ok(changed)
    }

    async fn change_alarms(
        &mut self,
        verb: AlarmVerb,
        name: &str,
        registry: &str,
        devices: &[String],
    ) -> Result<u64, CliError> {
        let request = json!({ "registry_id": registry, "name": name, "device_ids": devices });
        Ok(typed::<pb::ChangeAlarmsResponse>(&self.client.call(ALARMS, verb.method, request).await?)?.changed)
    }
}

fn alarm_pages(request: Json) -> Pages {
    Pages::of_service(ALARMS, "List", "alarms", request)
}

fn row(alarm: &DynamicMessage, format: Format) -> Result<Value, CliError> {
    let mut value = Value::facts(alarm, format.spelling())?;
    if format != Format::Text {
        value.replace("fields", document::parse(value.text("fields"))?);
        return Ok(value);
    }
    if value.text("device_name").is_empty() {
        value.replace("device_name", Value::Text(value.text("device_id").to_owned()));
    }
    if value.text("fields") == "{}" {
        value.replace("fields", Value::Text(String::new()));
    }
    Ok(value)
}
