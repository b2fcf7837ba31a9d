//! `rookery alarm list`, and the lookups that all alarm commands share.

mod change;
mod mute;
mod watch;

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::DynamicMessage;
use rookery_engine::domain::plain_text;
use rookery_engine::store::Feature;
use rookery_engine::store::features::FORMAT_12;
use rookery_proto::rookery::devices::v1 as pb;
use rookery_proto::rookery::outputs::v1::Output;
use rookery_proto::yandex::cloud::iot::devices::v1::Device;
use serde_json::{Value as Json, json};
use tonic::Code;

use self::change::{ACKNOWLEDGE, CLEAR};
use super::CommandContext;
use super::listing::Listing;
use super::output::is_alarm_rule;
use crate::arguments::Format;
use crate::arguments::alarm::{AlarmCommand, AlarmFilters, ListAlarms};
use crate::arguments::target::{MaybeRegistry, Reference};
use crate::entity::SPACES;
use crate::error::CliError;
use crate::output::table::{Column, NAME};
use crate::output::value::Value;
use crate::output::{counted, document, note, print_object};
use crate::resource::{DEVICE, Pages, REGISTRY, typed};

const ALARMS: &str = "rookery.devices.v1.AlarmService";

/// An older server would ignore the filters, and select all alarms.
const FILTERS: Feature = Feature::since(FORMAT_12, "--severity, --state and --search");

const COLUMNS: &[Column] = &[
    NAME.whole(),
    Column::new("DEVICE", "device_name").whole(),
    Column::new("KEY", "key").only_if(|row| !row.text("key").is_empty()),
    Column::new("STATE", "state"),
    Column::new("SEVERITY", "severity"),
    Column::new("RAISED AT", "raised_time").place(1),
    Column::new("ACKNOWLEDGED BY", "acknowledged_by").place(3),
    Column::new("FIELDS", "fields").place(2),
    Column::new("DEVICE ID", "device_id").whole().place(5),
    Column::new("LABELS", "labels").place(4).only_if(|row| !row.text("labels").is_empty()),
];

/// Device IDs by registry ID.
type DevicesByRegistry = BTreeMap<String, BTreeSet<String>>;

impl CommandContext {
    pub async fn alarm(&mut self, command: &AlarmCommand) -> Result<(), CliError> {
        let changed = match command {
            AlarmCommand::List(arguments) => return Box::pin(list(self, arguments)).await,
            AlarmCommand::Mutes(arguments) => return Box::pin(mute::list(self, arguments)).await,
            AlarmCommand::Ack(selected) => Box::pin(ACKNOWLEDGE.run(self, selected)).await?,
            AlarmCommand::Clear(selected) => Box::pin(CLEAR.run(self, selected)).await?,
            AlarmCommand::Mute(arguments) => Box::pin(mute::mute(self, arguments)).await?,
            AlarmCommand::Unmute(selected) => Box::pin(mute::unmute(self, selected)).await?,
        };
        print_object(self.format, &Value::Object(vec![("changed".to_owned(), Value::Number(changed.into()))]))
    }
}

/// Looks up rules and devices, within the registry that the command names, if any.
struct AlarmLookup<'a> {
    pub context: &'a mut CommandContext,
    pub registry: Option<String>,
}

impl<'a> AlarmLookup<'a> {
    pub async fn new(context: &'a mut CommandContext, registry: &MaybeRegistry) -> Result<Self, CliError> {
        let registry = match registry.reference() {
            Some(reference) => Some(REGISTRY.id_of(&mut context.client, &reference).await?),
            None => None,
        };
        Ok(Self { context, registry })
    }

    /// The alarm rules with this name, or all of them.
    pub async fn rules(&mut self, name: Option<&str>) -> Result<Vec<Output>, CliError> {
        let registry = self.registry.as_deref().unwrap_or_default();
        let mut rules = self.context.outputs_named(registry, name.unwrap_or_default()).await?;
        rules.retain(|output| name.is_none_or(|name| output.name == name) && is_alarm_rule(output));
        Ok(rules)
    }

    /// Fails unless each of these registries has the rule, so that no change is left half done.
    pub async fn require_rule_in(&mut self, name: &str, devices: &DevicesByRegistry) -> Result<(), CliError> {
        let rules = self.rules(Some(name)).await?;
        let has_rule = |registry: &String| rules.iter().any(|rule| rule.space_id == *registry);
        if devices.keys().all(has_rule) { Ok(()) } else { Err(no_rule(Some(name))) }
    }

    /// The one registry that has the rule with this name, or any rule.
    pub async fn only_registry(&mut self, name: Option<&str>) -> Result<String, CliError> {
        let mut rules = self.rules(name).await?;
        if rules.is_empty() {
            // Devices can be muted before their registry gets its first rule.
            return self.registry.clone().filter(|_| name.is_none()).ok_or_else(|| no_rule(name));
        }
        let mut seen = BTreeSet::new();
        rules.retain(|rule| seen.insert(rule.space_id.clone()));
        match self.context.only_output(rules, "--registry-name").await {
            Err(CliError::NotDone(_)) if name.is_none() => {
                Err(CliError::NotDone("several registries have alarm rules: add --registry-name".to_owned()))
            }
            rule => Ok(rule?.space_id),
        }
    }

    /// Asks before a change of `devices` devices of a registry. `action` precedes their number.
    pub async fn approve(&mut self, action: &str, devices: usize, registry: &str) -> Result<(), CliError> {
        if !self.context.needs_approval() {
            return Ok(());
        }
        let owner = self.context.client.describe(SPACES, registry).await?;
        self.context.approve(&format!("{action} {} in {owner}", counted(devices as u64, "device"))).await
    }

    /// Finds a device by ID or name. A registry distinguishes devices with the same name.
    pub async fn device(&mut self, text: &str) -> Result<Device, CliError> {
        let client = &mut self.context.client;
        let Some(registry) = &self.registry else {
            return typed(&DEVICE.find(client, &Reference::Either(text.to_owned())).await?);
        };
        let by_name = json!({ "registry_id": registry, "device_name": text });
        for (method, request) in [("Get", DEVICE.by_id(text)), ("GetByName", by_name)] {
            let device: Device = match client.call(DEVICE.service, method, request).await {
                Err(CliError::Refused { code: Code::NotFound | Code::InvalidArgument, .. }) => continue,
                answer => typed(&answer?)?,
            };
            if device.registry_id == *registry {
                return Ok(device);
            }
        }
        Err(CliError::NotDone(format!("the registry has no device {text:?}")))
    }

    /// Adds devices, given by ID or name, to `found`.
    pub async fn add_devices(
        &mut self,
        texts: &[String],
        found: &mut DevicesByRegistry,
    ) -> Result<(), CliError> {
        for text in texts {
            let device = self.device(text).await?;
            found.entry(device.registry_id).or_default().insert(device.id);
        }
        Ok(())
    }

    /// A request with the registry, and the device if there is one.
    pub async fn request(&mut self, device: Option<&str>) -> Result<Json, CliError> {
        let mut request = json!({ "registry_id": self.registry });
        if let Some(device) = device {
            request["device_id"] = json!(self.device(device).await?.id);
        }
        Ok(request)
    }

    /// Adds the filters to a request for the list.
    pub async fn filter(&mut self, request: &mut Json, filters: &AlarmFilters) -> Result<(), CliError> {
        for (field, value) in [("severity", &filters.severity), ("search", &filters.search)] {
            if let Some(value) = value {
                self.context.client.require_feature(FILTERS).await?;
                request[field] = json!(value);
            }
        }
        Ok(())
    }
}

fn no_rule(name: Option<&str>) -> CliError {
    let name = name.map(|name| format!(" {name:?}")).unwrap_or_default();
    CliError::NotDone(format!("there is no alarm rule{name}; see `rookery output list`"))
}

async fn list(context: &mut CommandContext, arguments: &ListAlarms) -> Result<(), CliError> {
    let mut lookup = AlarmLookup::new(context, &arguments.registry).await?;
    let mut request = lookup.request(arguments.device.as_deref()).await?;
    if let Some(name) = &arguments.name {
        // A misspelled name must not look as if all were well.
        if lookup.rules(Some(name)).await?.is_empty() {
            return Err(no_rule(Some(name)));
        }
        request["name"] = json!(name);
    }
    if arguments.watch {
        return watch::run(context, request, &arguments.filters).await;
    }
    lookup.filter(&mut request, &arguments.filters).await?;
    request["include_pending"] = json!(arguments.pending);
    if let Some(state) = &arguments.state {
        context.client.require_feature(FILTERS).await?;
        request["state"] = json!(state);
    }
    let lists_muted = arguments.state.as_deref() == Some("muted");
    let pages = alarm_pages(request).inspecting(if lists_muted { note_problems } else { note_unlisted });
    let format = context.format;
    let listing = Listing::new(format, COLUMNS, arguments.limit.limit).with_folders("registry_id");
    listing.print(context, pages, |alarm| row(alarm, format)).await
}

fn note_problems(page: &DynamicMessage) -> Result<(), CliError> {
    let page: pb::ListAlarmsResponse = typed(page)?;
    page.problems.iter().for_each(|problem| note(&problem_line(problem)));
    Ok(())
}

/// Says what the list does not show, so that an empty list without a note means that nothing is wrong.
fn note_unlisted(page: &DynamicMessage) -> Result<(), CliError> {
    if let Some(pb::AlarmCounts { muted: muted @ 1.., .. }) = typed::<pb::ListAlarmsResponse>(page)?.counts {
        note(&muted_line(muted));
    }
    note_problems(page)
}

fn problem_line(problem: &pb::AlarmProblem) -> String {
    let pb::AlarmProblem { registry_id, name, kind, message } = problem;
    format!("warning: rule {name} of registry {registry_id} is {kind}: {}", plain_text::one_line(message))
}

fn muted_line(muted: u64) -> String {
    format!("note: {}; see `rookery alarm list --state muted`", counted(muted, "muted alarm"))
}

fn alarm_pages(request: Json) -> Pages {
    Pages::of_service(ALARMS, "List", "alarms", request)
}

/// As text, a device without a name is shown by its ID.
fn with_device_name(message: &DynamicMessage, format: Format) -> Result<Value, CliError> {
    let mut value = Value::facts(message, format.spelling())?;
    if format == Format::Text && value.text("device_name").is_empty() {
        value.replace("device_name", Value::Text(value.text("device_id").to_owned()));
    }
    Ok(value)
}

fn row(alarm: &DynamicMessage, format: Format) -> Result<Value, CliError> {
    let mut value = with_device_name(alarm, format)?;
    if format != Format::Text {
        value.replace("fields", document::parse(value.text("fields"))?);
        return Ok(value);
    }
    if value.text("fields") == "{}" {
        value.replace("fields", Value::Text(String::new()));
    }
    if let Some(labels @ Value::Object(entries)) = value.get("labels") {
        let pairs: Vec<_> = entries.iter().map(|(name, _)| format!("{name}={}", labels.text(name))).collect();
        value.replace("labels", Value::Text(pairs.join(",")));
    }
    Ok(value)
}
