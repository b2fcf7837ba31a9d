//! `rookery alarm ack` and `rookery alarm clear`. Both list alarms and send their IDs, so that a retried request cannot
//! change an alarm that was raised meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use rookery_engine::domain::alarm::ALARM_DEVICES_MAX;
use rookery_proto::rookery::devices::v1 as pb;
use serde_json::{Value as Json, json};

use super::{ALARMS, AlarmLookup, DevicesByRegistry, alarm_pages};
use crate::arguments::alarm::SelectedAlarms;
use crate::client::Client;
use crate::commands::CommandContext;
use crate::error::CliError;
use crate::output::{counted, note};
use crate::resource::{Pages, typed};

/// A change that a person makes to alarms.
#[derive(Clone, Copy)]
pub(super) struct AlarmVerb {
    method: &'static str,
    word: &'static str,
    /// The state that an alarm needs for the change, if any.
    state: Option<&'static str>,
}

pub(super) const ACKNOWLEDGE: AlarmVerb =
    AlarmVerb { method: "Acknowledge", word: "acknowledge", state: Some("raised") };
pub(super) const CLEAR: AlarmVerb = AlarmVerb { method: "Clear", word: "clear", state: None };

impl AlarmVerb {
    /// Returns the number of changed alarms.
    pub(super) async fn run(
        self,
        context: &mut CommandContext,
        selected: &SelectedAlarms,
    ) -> Result<u64, CliError> {
        let mut lookup = AlarmLookup::new(context, &selected.registry).await?;
        let mut request = json!({});
        lookup.filter(&mut request, &selected.filters).await?;
        let change = AlarmSelector {
            verb: self,
            request,
            name: selected.name.as_deref(),
            key: selected.key.as_deref(),
        };
        if selected.all {
            change.change_all(&mut lookup).await
        } else {
            change.change_of_devices(&mut lookup, &selected.devices).await
        }
    }
}

/// Finds the alarms that a command means, and changes them.
struct AlarmSelector<'a> {
    verb: AlarmVerb,
    /// The filters that the server applies.
    request: Json,
    name: Option<&'a str>,
    key: Option<&'a str>,
}

impl AlarmSelector<'_> {
    /// What precedes the devices in a question.
    fn action(&self) -> String {
        let word = self.verb.word;
        self.name
            .map_or_else(|| format!("{word} the alarms of"), |name| format!("{word} the alarm {name:?} of"))
    }

    fn request_in(&self, registry: &str) -> Json {
        let mut request = self.request.clone();
        request["registry_id"] = json!(registry);
        request["name"] = json!(self.name);
        request
    }

    /// The selected alarms of the next page.
    async fn next(&self, pages: &mut Pages, client: &mut Client) -> Result<Option<Vec<pb::Alarm>>, CliError> {
        let Some(page) = pages.next(client, ALARM_DEVICES_MAX as u32).await? else { return Ok(None) };
        let mut alarms = page.iter().map(typed).collect::<Result<Vec<pb::Alarm>, _>>()?;
        alarms.retain(|alarm| {
            self.key.is_none_or(|key| alarm.key == key)
                && self.verb.state.is_none_or(|state| alarm.state == state)
        });
        Ok(Some(alarms))
    }

    /// Changes the alarms page by page, so that their number does not matter.
    async fn change_all(&self, lookup: &mut AlarmLookup<'_>) -> Result<u64, CliError> {
        let registry = lookup.only_registry(self.name).await?;
        if lookup.context.needs_approval() {
            let (mut pages, mut devices) = (alarm_pages(self.request_in(&registry)), BTreeSet::new());
            while let Some(alarms) = self.next(&mut pages, &mut lookup.context.client).await? {
                devices.extend(alarms.into_iter().map(|alarm| alarm.device_id));
            }
            lookup.approve(&self.action(), devices.len(), &registry).await?;
        }
        let (client, mut pages) = (&mut lookup.context.client, alarm_pages(self.request_in(&registry)));
        let mut changed = 0;
        while let Some(alarms) = self.next(&mut pages, client).await? {
            changed += self.send(client, &alarms).await?;
        }
        Ok(changed)
    }

    async fn change_of_devices(
        mut self,
        lookup: &mut AlarmLookup<'_>,
        texts: &[String],
    ) -> Result<u64, CliError> {
        let mut devices = self.take_name_as_device(lookup).await?;
        lookup.add_devices(texts, &mut devices).await?;
        if let Some(name) = self.name {
            if devices.is_empty() {
                return Err(CliError::NotDone(format!("{name:?} is an alarm rule: add devices, or --all")));
            }
            lookup.require_rule_in(name, &devices).await?;
        }
        let all: Vec<_> = devices.values().flatten().cloned().collect();
        lookup.context.approve_for_devices(&self.action(), &all).await?;
        let (client, mut alarms, mut without_alarm) = (&mut lookup.context.client, Vec::new(), 0);
        for (registry, ids) in &devices {
            for id in ids {
                let found = self.alarms_of(client, registry, id).await?;
                without_alarm += u64::from(found.is_empty());
                alarms.extend(found);
            }
        }
        let changed = self.send(client, &alarms).await?;
        if without_alarm > 0 {
            let state = self.verb.state.map(|state| format!("{state} ")).unwrap_or_default();
            let name = self.name.map(|name| format!(" {name:?}")).unwrap_or_default();
            note(&format!("note: {} had no {state}alarm{name}", counted(without_alarm, "device")));
        }
        Ok(changed)
    }

    /// The first argument is a device, unless a rule has that name.
    async fn take_name_as_device(
        &mut self,
        lookup: &mut AlarmLookup<'_>,
    ) -> Result<DevicesByRegistry, CliError> {
        let mut devices = DevicesByRegistry::new();
        if let Some(text) = self.name
            && lookup.rules(Some(text)).await?.is_empty()
        {
            lookup.add_devices(&[text.to_owned()], &mut devices).await.map_err(|error| match error {
                CliError::NotDone(_) => neither(text),
                CliError::NotFound { other_folders, .. } if other_folders.is_empty() => neither(text),
                error => error,
            })?;
            self.name = None;
        }
        Ok(devices)
    }

    async fn alarms_of(
        &self,
        client: &mut Client,
        registry: &str,
        id: &str,
    ) -> Result<Vec<pb::Alarm>, CliError> {
        let mut request = self.request_in(registry);
        request["device_id"] = json!(id);
        request["include_pending"] = json!(true);
        let mut alarms = Vec::new();
        for state in std::iter::once("").chain(self.verb.state.is_none().then_some("muted")) {
            request["state"] = json!(state);
            let mut pages = alarm_pages(request.clone());
            while let Some(page) = self.next(&mut pages, client).await? {
                alarms.extend(page);
            }
        }
        Ok(alarms)
    }

    async fn send(&self, client: &mut Client, alarms: &[pb::Alarm]) -> Result<u64, CliError> {
        let mut selections: BTreeMap<_, BTreeSet<&str>> = BTreeMap::new();
        for alarm in alarms {
            // A node of release 0.11.0 lists no IDs, but a device then has only one alarm for each rule.
            let (field, id) =
                if alarm.id.is_empty() { ("device_ids", &alarm.device_id) } else { ("ids", &alarm.id) };
            selections.entry((&alarm.registry_id, &alarm.name, field)).or_default().insert(id.as_str());
        }
        let mut changed = 0;
        for ((registry, name, field), ids) in selections {
            for ids in Vec::from_iter(ids).chunks(ALARM_DEVICES_MAX) {
                let mut request = json!({ "registry_id": registry, "name": name });
                request[field] = json!(ids);
                let answer = client.call(ALARMS, self.verb.method, request).await?;
                changed += typed::<pb::ChangeAlarmsResponse>(&answer)?.changed;
            }
        }
        Ok(changed)
    }
}

fn neither(text: &str) -> CliError {
    CliError::NotDone(format!("there is no alarm rule or device {text:?}; see `rookery output list`"))
}
