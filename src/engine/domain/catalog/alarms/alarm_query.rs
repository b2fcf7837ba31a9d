//! Lists and counts alarms, and finds those whose timers are due. The alarms of deleted rules are left out.

use std::ops::Bound;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use smol_str::SmolStr;

use super::alarm_table::RuleAlarms;
use crate::domain::alarm::{Alarm, AlarmRule, AlarmSeverity, latest_present};
use crate::domain::catalog::entity::Device;
use crate::domain::catalog::queries::page::{PAGE_SIZE_MAX, PageError, PageRequest};
use crate::domain::catalog::state::Catalog;
use crate::domain::fairness::SharedResource;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::output::Output;
use crate::domain::principal::SpaceId;
use crate::domain::timestamp::Timestamp;

/// Selects alarms. `None` selects any value.
#[derive(Debug, Clone, Default)]
pub struct AlarmFilter {
    pub registry: Option<RegistryId>,
    pub device: Option<DeviceId>,
    /// The name of the rule.
    pub name: Option<SmolStr>,
    pub includes_pending: bool,
}

#[derive(Debug, Clone, Copy)]
pub struct ListedAlarm<'a> {
    pub device: &'a Arc<Device>,
    /// The name of the rule.
    pub name: &'a str,
    /// The rule's present severity while the alarm is pending.
    pub severity: AlarmSeverity,
    pub alarm: &'a Alarm,
}

#[derive(Debug, Default)]
pub struct AlarmPage<'a> {
    pub alarms: Vec<ListedAlarm<'a>>,
    /// Empty on the last page.
    pub next_page_token: String,
}

/// The last alarm of a page.
struct AlarmCursor {
    rule: (RegistryId, SmolStr),
    device: DeviceId,
}

impl AlarmCursor {
    fn token_of(last: &ListedAlarm<'_>) -> String {
        URL_SAFE_NO_PAD.encode(format!("{}/{}/{}", last.device.registry_id, last.name, last.device.id))
    }

    fn parse(token: &str) -> Option<Self> {
        let text = String::from_utf8(URL_SAFE_NO_PAD.decode(token).ok()?).ok()?;
        let [registry, name, device] = text.split('/').collect::<Vec<_>>()[..] else { return None };
        Some(Self { rule: (RegistryId::new(registry), name.into()), device: DeviceId::new(device) })
    }
}

impl Catalog {
    /// The alarms and marks of an output; `None` until its first batch.
    pub fn alarms_of_rule(&self, output: &Output) -> Option<&RuleAlarms> {
        self.alarms.rule(output.id)
    }

    /// The number of a rule's active alarms.
    pub fn active_alarms(&self, output: &Output) -> usize {
        self.alarms_of_rule(output).map_or(0, |alarms| alarms.active.len())
    }

    /// A device's active alarms, by name.
    pub fn active_alarms_of<'a>(&'a self, device: &'a Device) -> impl Iterator<Item = ListedAlarm<'a>> {
        let first = (SpaceId::Registry(device.registry_id.clone()), SmolStr::default());
        let outputs = self.outputs.by_name.range(first..).map(|(_, output)| output);
        outputs.take_while(move |output| output.space.as_str() == device.registry_id.as_str()).filter_map(
            move |output| {
                let (rule, alarms) = (output.alarm?, self.alarms_of_rule(output)?);
                self.listed(rule, alarms, (&device.id, alarms.active.get(&device.id)?))
            },
        )
    }

    /// A page of the alarms in the registries that `is_visible` accepts, by registry, rule and device.
    ///
    /// # Errors
    /// [`PageError`].
    pub fn list_alarms(
        &self,
        filter: &AlarmFilter,
        is_visible: impl Fn(&RegistryId) -> bool,
        page_size: i64,
        page_token: &str,
    ) -> Result<AlarmPage<'_>, PageError> {
        let size = PageRequest::parse(page_size, PAGE_SIZE_MAX, "")?.size;
        let after = match page_token {
            "" => None,
            token => Some(AlarmCursor::parse(token).ok_or(PageError::BadToken)?),
        };
        let mut found = Vec::new();
        for (rule, alarms) in self.outputs().filter_map(|it| Some((it.alarm?, self.alarms_of_rule(it)?))) {
            let key = (alarms.head.registry.clone(), alarms.head.name.clone());
            let is_selected = filter.registry.as_ref().is_none_or(|registry| *registry == key.0)
                && filter.name.as_ref().is_none_or(|name| *name == key.1)
                && after.as_ref().is_none_or(|after| after.rule <= key);
            if !is_selected || !is_visible(&key.0) {
                continue;
            }
            let first = match (after.as_ref().filter(|after| after.rule == key), &filter.device) {
                (Some(after), _) => Bound::Excluded(after.device.clone()),
                (None, Some(device)) => Bound::Included(device.clone()),
                (None, None) => Bound::Unbounded,
            };
            let selected = alarms
                .alarms_from(&first, filter.includes_pending)
                .take_while(|(id, _)| filter.device.as_ref().is_none_or(|device| device == *id));
            let wanted = size + 1 - found.len();
            found.extend(selected.filter_map(|it| self.listed(rule, alarms, it)).take(wanted));
            if found.len() > size {
                found.truncate(size);
                let next_page_token = found.last().map(AlarmCursor::token_of).unwrap_or_default();
                return Ok(AlarmPage { alarms: found, next_page_token });
            }
        }
        Ok(AlarmPage { alarms: found, next_page_token: String::new() })
    }

    fn listed<'a>(
        &'a self,
        rule: AlarmRule,
        alarms: &'a RuleAlarms,
        (device, alarm): (&DeviceId, &'a Alarm),
    ) -> Option<ListedAlarm<'a>> {
        let severity = alarm.activation.as_ref().map_or(rule.severity, |it| it.severity);
        Some(ListedAlarm { device: self.devices.get(device)?, name: &alarms.head.name, severity, alarm })
    }

    /// At most `max` devices of a partition whose pending alarm was due by `until`, or starts in the future.
    pub fn due_alarms(
        &self,
        output: &Output,
        partition: u16,
        (until, now): (Timestamp, Timestamp),
        max: usize,
    ) -> Vec<DeviceId> {
        let Some((rule, alarms)) = output.alarm.zip(self.alarms_of_rule(output)) else { return Vec::new() };
        let oldest_first = alarms.timers_from(partition, Timestamp::default());
        let due = oldest_first.take_while(|(start, _)| rule.deadline(*start, &self.running_time) <= until);
        let future = Timestamp::from_nanoseconds(latest_present(now).nanoseconds.saturating_add(1));
        due.chain(alarms.timers_from(partition, future)).take(max).map(|(_, device)| device.clone()).collect()
    }

    /// Whether the quota of stored bytes and the folder's share allow alarms to take `bytes` more.
    pub fn has_room_for_alarm_fields(&self, space: &SpaceId, bytes: u64) -> bool {
        self.messages.bytes + self.alarms.usage().total() + bytes <= self.limits.permanent_bytes_max
            && self.check_share(space, SharedResource::StoredBytes, bytes).is_ok()
    }
}
