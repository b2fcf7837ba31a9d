//! `rookery alarm mute`, `unmute` and `mutes`.

use std::collections::BTreeSet;

use rookery_engine::domain::alarm::ALARM_DEVICES_MAX;
use rookery_engine::store::Feature;
use rookery_engine::store::features::FORMAT_12;
use rookery_proto::rookery::devices::v1 as pb;
use rookery_proto::rookery::fleet::v1::DeviceSummary;
use serde_json::{Value as Json, json};

use super::{ALARMS, AlarmLookup, DevicesByRegistry, with_device_name};
use crate::arguments::Format;
use crate::arguments::alarm::{ListMutes, MuteDevices, MutedDevices};
use crate::client::Client;
use crate::commands::CommandContext;
use crate::commands::listing::Listing;
use crate::commands::presence::STATUS;
use crate::commands::search::note_left_out;
use crate::error::CliError;
use crate::output::table::Column;
use crate::output::value::Value;
use crate::resource::{Pages, typed};

const MUTES: Feature = Feature::since(FORMAT_12, "mutes of alarms");
const DEVICES_PER_PAGE: u32 = 1000;

const COLUMNS: &[Column] = &[
    Column::new("DEVICE", "device_name").whole(),
    Column::new("RULE", "name").whole(),
    Column::new("UNTIL", "end_time"),
    Column::new("MUTED BY", "muted_by").place(1),
    Column::new("COMMENT", "comment").place(1),
    Column::new("DEVICE ID", "device_id").whole().place(2),
];

/// Returns the number of muted devices.
pub(super) async fn mute(context: &mut CommandContext, arguments: &MuteDevices) -> Result<u64, CliError> {
    let request = json!({ "duration_s": arguments.duration_s, "comment": arguments.comment });
    change(context, "Mute", request, &arguments.selected).await
}

/// Returns the number of ended mutes.
pub(super) async fn unmute(context: &mut CommandContext, selected: &MutedDevices) -> Result<u64, CliError> {
    change(context, "Unmute", json!({}), selected).await
}

async fn change(
    context: &mut CommandContext,
    method: &str,
    mut request: Json,
    selected: &MutedDevices,
) -> Result<u64, CliError> {
    context.client.require_feature(MUTES).await?;
    let name = selected.name.as_deref();
    let rules = name.map_or_else(|| "all alarms".to_owned(), |name| format!("the alarm {name:?}"));
    let action = format!("{} {rules} of", method.to_lowercase());
    let mut lookup = AlarmLookup::new(context, &selected.registry).await?;
    // A mute outlasts its rule. When it is ended, the server rejects a name that neither a rule nor a mute has.
    let is_without_rule = method == "Unmute" && name.is_some() && lookup.rules(name).await?.is_empty();
    let (rule, mut devices) = (name.filter(|_| !is_without_rule), DevicesByRegistry::new());
    if let Some(condition) = &selected.condition {
        let registry = lookup.only_registry(rule).await?;
        let ids = matching(&mut lookup.context.client, &registry, condition).await?;
        lookup.approve(&action, ids.len(), &registry).await?;
        devices.insert(registry, ids);
    } else {
        lookup.add_devices(&selected.devices, &mut devices).await?;
        if let Some(name) = rule {
            lookup.require_rule_in(name, &devices).await?;
        }
        let all: Vec<_> = devices.values().flatten().cloned().collect();
        lookup.context.approve_for_devices(&action, &all).await?;
    }
    request["name"] = json!(name);
    let mut changed = 0;
    for (registry, ids) in devices {
        request["registry_id"] = json!(registry);
        for ids in Vec::from_iter(ids).chunks(ALARM_DEVICES_MAX) {
            request["device_ids"] = json!(ids);
            let answer = context.client.call(ALARMS, method, request.clone()).await?;
            changed += typed::<pb::ChangeAlarmsResponse>(&answer)?.changed;
        }
    }
    Ok(changed)
}

/// The IDs of the matching devices. They are all read first, because a mute changes the variable `alarms`.
async fn matching(
    client: &mut Client,
    registry: &str,
    condition: &str,
) -> Result<BTreeSet<String>, CliError> {
    let request =
        json!({ "registry_id": registry, "type": "device", "where": condition, "skip_total": true });
    let mut pages =
        Pages::of_service(STATUS, "ListDevices", "devices", request).inspecting_last(note_left_out);
    let mut ids = BTreeSet::new();
    while let Some(page) = pages.next(client, DEVICES_PER_PAGE).await? {
        for device in &page {
            ids.insert(typed::<DeviceSummary>(device)?.id);
        }
    }
    pages.finish()?;
    if ids.is_empty() {
        return Err(CliError::NotDone("no device matches --where; nothing was changed".to_owned()));
    }
    Ok(ids)
}

pub(super) async fn list(context: &mut CommandContext, arguments: &ListMutes) -> Result<(), CliError> {
    let mut lookup = AlarmLookup::new(context, &arguments.registry).await?;
    let request = lookup.request(arguments.device.as_deref()).await?;
    let (format, pages) = (context.format, Pages::of_service(ALARMS, "ListMutes", "mutes", request));
    let listing = Listing::new(format, COLUMNS, arguments.limit.limit).with_folders("registry_id");
    listing
        .print(context, pages, |mute| {
            let mut row = with_device_name(mute, format)?;
            if format == Format::Text && row.text("name").is_empty() {
                row.replace("name", Value::Text("(all)".to_owned()));
            }
            Ok(row)
        })
        .await
}
