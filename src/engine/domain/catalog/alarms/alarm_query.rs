//! Lists and counts alarms, and finds those whose timers are due. The alarms of deleted rules are left out.

use std::cmp::Reverse;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use smol_str::SmolStr;

use super::rule_alarms::{AlarmCounts, AlarmPhase, AlarmRank, RuleAlarms};
use crate::domain::alarm::{
    ALARM_BYTES, Alarm, AlarmId, AlarmKey, AlarmSeverity, AlarmState, latest_present,
};
use crate::domain::catalog::entity::Device;
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::queries::merge::merge_by_key;
use crate::domain::catalog::queries::page::{PAGE_SIZE_MAX, PageError, PageRequest};
use crate::domain::catalog::state::Catalog;
use crate::domain::fairness::{SharedResource, UsageLedger};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::output::Output;
use crate::domain::principal::SpaceId;
use crate::domain::timestamp::Timestamp;

/// [`ALARM_BYTES`] before [`Gate::ALARM_KEYS`].
const KEYLESS_ALARM_BYTES: u64 = 300;

/// Selects alarms. `None` selects any value.
#[derive(Debug, Clone, Default)]
pub struct AlarmFilter {
    pub registry: Option<RegistryId>,
    pub device: Option<DeviceId>,
    /// The name of the rule.
    pub name: Option<SmolStr>,
    pub includes_pending: bool,
    pub severity: Option<AlarmSeverity>,
    /// `None` selects the active alarms, and the pending ones if `includes_pending`.
    pub state: Option<AlarmState>,
    /// A part of the device's name or ID, of the key, or of a label's value. Case is ignored.
    pub search: String,
}

impl AlarmFilter {
    fn phases(&self) -> Vec<AlarmPhase> {
        match self.state {
            Some(state) => vec![AlarmPhase::of(state)],
            None if self.includes_pending => vec![AlarmPhase::Active, AlarmPhase::Pending],
            None => vec![AlarmPhase::Active],
        }
    }

    /// Tests what the choice of rules, phases and devices leaves open.
    fn matcher(&self) -> impl Fn(&ListedAlarm<'_>) -> bool + use<> {
        let (severity, state, search) = (self.severity, self.state, self.search.to_lowercase());
        move |it: &ListedAlarm<'_>| {
            let own = [it.device.name.as_str(), it.device.id.as_str(), it.key.as_str()];
            let mut texts = own.into_iter().chain(it.alarm.labels.iter().map(|(_, value)| value));
            severity.is_none_or(|only| only == it.severity)
                && state.is_none_or(|only| only == it.alarm.state())
                && (search.is_empty() || texts.any(|text| text.to_lowercase().contains(&search)))
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub struct ListedAlarm<'a> {
    pub device: &'a Arc<Device>,
    /// The name of the rule.
    pub name: &'a str,
    pub key: &'a AlarmKey,
    /// The rule's present severity while the alarm is pending.
    pub severity: AlarmSeverity,
    pub alarm: &'a Alarm,
}

impl<'a> ListedAlarm<'a> {
    pub fn id(&self) -> AlarmId {
        AlarmId::of(self.name, &self.device.id, self.key, self.alarm)
    }

    fn order(&self) -> (AlarmRank, &'a str) {
        (AlarmRank::of(&self.device.id, self.key, self.alarm, self.severity), self.name)
    }
}

#[derive(Debug, Default)]
pub struct AlarmPage<'a> {
    pub alarms: Vec<ListedAlarm<'a>>,
    /// Empty on the last page.
    pub next_page_token: String,
}

/// The first alarm of a page.
struct AlarmCursor {
    rank: AlarmRank,
    name: SmolStr,
}

impl AlarmCursor {
    fn first() -> Self {
        Self { rank: AlarmRank::first(), name: SmolStr::default() }
    }

    fn token_of(first: &ListedAlarm<'_>) -> String {
        let (AlarmRank { severity, time, device, key }, name) = first.order();
        URL_SAFE_NO_PAD.encode(format!(
            "{}/{}/{device}/{name}/{key}",
            severity.0.as_str(),
            time.0.nanoseconds
        ))
    }

    fn parse(token: &str) -> Option<Self> {
        let text = String::from_utf8(URL_SAFE_NO_PAD.decode(token).ok()?).ok()?;
        let [severity, time, device, name, key] = text.splitn(5, '/').collect::<Vec<_>>()[..] else {
            return None;
        };
        let rank = AlarmRank {
            severity: Reverse(AlarmSeverity::parse(severity)?),
            time: Reverse(Timestamp::from_nanoseconds(time.parse().ok()?)),
            device: DeviceId::new(device),
            key: AlarmKey::new(key),
        };
        Some(Self { rank, name: name.into() })
    }
}

type AlarmList<'a> = Box<dyn Iterator<Item = ListedAlarm<'a>> + Send + 'a>;

impl Catalog {
    /// The alarms and marks of an output; `None` until its first batch or review.
    pub fn alarms_of_rule(&self, output: &Output) -> Option<&RuleAlarms> {
        self.alarms.rule(output.id)
    }

    pub fn alarm_counts(&self, rule: &Output) -> AlarmCounts {
        self.alarms_of_rule(rule).map(|alarms| alarms.counts).unwrap_or_default()
    }

    /// The number of a rule's active alarms.
    pub fn active_alarms(&self, output: &Output) -> usize {
        self.alarm_counts(output).active() as usize
    }

    /// A device's active alarms, by name and key.
    pub fn active_alarms_of<'a>(&'a self, device: &'a Device) -> impl Iterator<Item = ListedAlarm<'a>> {
        let first = (SpaceId::Registry(device.registry_id.clone()), SmolStr::default());
        let outputs = self.outputs.by_name.range(first..).map(|(_, output)| output);
        let own = outputs.take_while(move |output| output.space.as_str() == device.registry_id.as_str());
        own.flat_map(move |rule| self.alarms_of_device(rule, &device.id))
            .filter(|it| it.alarm.state().is_active())
    }

    /// The rules that a filter selects in the registries that `is_visible` accepts. A device selects its registry's.
    pub fn alarm_rules(
        &self,
        filter: &AlarmFilter,
        is_visible: impl Fn(&RegistryId) -> bool,
    ) -> Vec<&Arc<Output>> {
        let of_device = filter.device.as_ref().map(|id| self.devices.get(id).map(|it| &it.registry_id));
        let is_selected = |rule: &Output| {
            let (Some(_), SpaceId::Registry(registry)) = (rule.alarm, &rule.space) else { return false };
            filter.registry.as_ref().is_none_or(|only| only == registry)
                && of_device.is_none_or(|only| only == Some(registry))
                && filter.name.as_ref().is_none_or(|only| *only == rule.name)
                && is_visible(registry)
        };
        self.outputs().filter(|rule| is_selected(rule)).collect()
    }

    /// Counts the alarms of the filter's registry, device and name. The cost does not depend on their number.
    pub fn count_alarms(
        &self,
        filter: &AlarmFilter,
        is_visible: impl Fn(&RegistryId) -> bool,
    ) -> AlarmCounts {
        let mut counts = AlarmCounts::default();
        for rule in self.alarm_rules(filter, is_visible) {
            match &filter.device {
                Some(id) => self.alarms_of_device(rule, id).for_each(|it| *counts.counter_of(it.alarm) += 1),
                None => counts = counts.plus(self.alarm_counts(rule)),
            }
        }
        counts
    }

    /// The selected alarms: critical first, then newest first. A search can visit every alarm, so use a view.
    pub fn selected_alarms<'a>(
        &'a self,
        filter: &AlarmFilter,
        is_visible: impl Fn(&RegistryId) -> bool,
    ) -> AlarmList<'a> {
        self.alarms_from(filter, is_visible, AlarmCursor::first())
    }

    /// A page of [`Self::selected_alarms`].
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
        let first = match page_token {
            "" => AlarmCursor::first(),
            token => AlarmCursor::parse(token).ok_or(PageError::BadToken)?,
        };
        let mut selected = self.alarms_from(filter, is_visible, first);
        let alarms = selected.by_ref().take(size).collect();
        let next_page_token = selected.next().as_ref().map(AlarmCursor::token_of).unwrap_or_default();
        Ok(AlarmPage { alarms, next_page_token })
    }

    fn alarms_from<'a>(
        &'a self,
        filter: &AlarmFilter,
        is_visible: impl Fn(&RegistryId) -> bool,
        first: AlarmCursor,
    ) -> AlarmList<'a> {
        let (phases, mut lists) = (filter.phases(), Vec::<AlarmList<'a>>::new());
        for rule in self.alarm_rules(filter, is_visible) {
            let Some((settings, alarms)) = rule.alarm.zip(self.alarms_of_rule(rule)) else { continue };
            if let Some(device) = &filter.device {
                let own = self.alarms_of_device(rule, device);
                let mut own: Vec<_> =
                    own.filter(|it| phases.contains(&AlarmPhase::of(it.alarm.state()))).collect();
                own.sort_by_key(ListedAlarm::order);
                lists.push(Box::new(own.into_iter()));
                continue;
            }
            for phase in &phases {
                let ranked = alarms.ranked_from(*phase, first.rank.clone(), settings.severity);
                lists.push(Box::new(ranked.filter_map(move |it| self.listed(rule, it))));
            }
        }
        let is_earlier = move |it: &ListedAlarm<'a>| {
            let (rank, name) = it.order();
            (&rank, name) < (&first.rank, first.name.as_str())
        };
        let matches = filter.matcher();
        let merged = merge_by_key(lists.into_iter(), ListedAlarm::order).skip_while(is_earlier);
        Box::new(merged.filter(move |it| matches(it)))
    }

    /// The alarms of a device under one rule, in any state, by key.
    fn alarms_of_device<'a>(
        &'a self,
        rule: &'a Output,
        device: &DeviceId,
    ) -> impl Iterator<Item = ListedAlarm<'a>> + use<'a> {
        let found = self.alarms_of_rule(rule).and_then(|alarms| alarms.devices.get_key_value(device));
        let alarms =
            found.into_iter().flat_map(|(id, all)| all.alarms().map(move |(key, alarm)| (id, key, alarm)));
        alarms.filter_map(move |it| self.listed(rule, it))
    }

    fn listed<'a>(
        &'a self,
        rule: &'a Output,
        (device, key, alarm): (&DeviceId, &'a AlarmKey, &'a Alarm),
    ) -> Option<ListedAlarm<'a>> {
        let severity = alarm.activation.as_ref().map_or(rule.alarm?.severity, |it| it.severity);
        Some(ListedAlarm { device: self.devices.get(device)?, name: &rule.name, key, severity, alarm })
    }

    /// At most `max` alarms of a partition: pending ones that were due by `until` or start in the future, and muted
    /// ones whose mute had ended by then.
    pub fn due_alarms(
        &self,
        output: &Output,
        partition: u16,
        (until, now): (Timestamp, Timestamp),
        max: usize,
    ) -> Vec<(DeviceId, AlarmKey)> {
        let Some((rule, alarms)) = output.alarm.zip(self.alarms_of_rule(output)) else { return Vec::new() };
        let timers = |phase, from| alarms.timers_from(partition, phase, from);
        let pending = timers(AlarmPhase::Pending, Timestamp::default());
        let due = pending.take_while(|(start, ..)| rule.deadline(*start, &self.running_time) <= until);
        let unmuted = timers(AlarmPhase::Muted, Timestamp::default()).take_while(|(end, ..)| *end <= until);
        let future = Timestamp::from_nanoseconds(latest_present(now).nanoseconds.saturating_add(1));
        let all = due.chain(unmuted).chain(timers(AlarmPhase::Pending, future));
        all.take(max).map(|(_, device, key)| (device.clone(), key.clone())).collect()
    }

    /// What alarms and mutes count as stored bytes. `part` selects a space, a folder or the total.
    pub fn alarm_bytes(&self, part: impl Fn(&UsageLedger) -> u64) -> u64 {
        self.alarms.bytes(if self.has(Gate::ALARM_KEYS) { ALARM_BYTES } else { KEYLESS_ALARM_BYTES }, part)
    }

    /// Whether the quota of stored bytes and the folder's share allow alarms to take `bytes` more.
    pub fn has_room_for_alarms(&self, space: &SpaceId, bytes: u64) -> bool {
        self.messages.bytes + self.alarm_bytes(UsageLedger::total) + bytes <= self.limits.permanent_bytes_max
            && self.check_share(space, SharedResource::StoredBytes, bytes).is_ok()
    }
}
