//! Applies observations to alarms, removes alarms with their device or rule, and emits their events.

use std::sync::Arc;

use rookery_thresholds::Threshold;

use super::alarm_change::{AlarmBatch, AlarmChange, AlarmMark};
use super::alarm_table::AlarmItem;
use super::rule_alarms::{AlarmRuleHead, RuleAlarms};
use crate::domain::alarm::event::{AlarmClearReason, AlarmDetails, AlarmEventKind, AlarmNotice};
use crate::domain::alarm::{
    ALARM_BYTES, Alarm, AlarmContext, AlarmEffect, AlarmKey, AlarmObservation, AlarmSeries, AlarmStep,
    AlarmStepKind, AlarmVerdict, latest_present,
};
use crate::domain::catalog::entity::{Device, Resource};
use crate::domain::catalog::event::{Event, Outcome};
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::outgoing::lifecycle::LifecycleSource;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::state::{Catalog, not_found};
use crate::domain::id::{DeviceId, FolderId};
use crate::domain::lifecycle::LifecycleKind;
use crate::domain::output::Output;
use crate::domain::principal::SpaceId;
use crate::domain::queue::QueueId;
use crate::domain::timestamp::Timestamp;

/// How many keys of deleted rules, and how many ended mutes, one tick removes. At most 50 ticks run in a second.
const CLEARED_AT_ONCE: Threshold = Threshold::new(100, 2);

/// What subscribers learn about a changed key.
pub(super) enum SeriesChange {
    Silent,
    Event(AlarmEventKind, Alarm),
}

impl SeriesChange {
    /// Only an active alarm has an event.
    pub(super) fn clearing(before: Option<Alarm>, reason: AlarmClearReason) -> Self {
        let active = before.filter(|alarm| alarm.state().is_active());
        active.map_or(Self::Silent, |alarm| Self::Event(AlarmEventKind::Cleared(reason, None), alarm))
    }
}

impl Device {
    /// Why alarm rules skip the device's message of this time, if so.
    pub fn alarm_obstacle(&self, at: Timestamp, now: Timestamp) -> Option<&'static str> {
        if self.device_type.is_application() {
            Some("applications have no alarms")
        } else if self.is_disabled {
            Some("its device is disabled")
        } else if at < self.created_at && self.created_at <= latest_present(now) {
            Some("it is older than its device")
        } else {
            None
        }
    }
}

impl Catalog {
    pub(in crate::domain::catalog) fn change_alarms(
        &mut self,
        change: AlarmChange,
        events: &mut Vec<Event>,
    ) -> Result<Outcome, Rejection> {
        match change {
            AlarmChange::Observe(batch) => self.observe_batch(&batch, events).map(|()| Outcome::Done),
            AlarmChange::Manual(change) => self.change_by_hand(&change, events).map(Outcome::AlarmsChanged),
            AlarmChange::Mute(change) => self.change_mutes(&change, events).map(Outcome::AlarmsChanged),
        }
    }

    /// What an observation of a device is applied with.
    pub fn alarm_context(&self, rule: &Output, device: &DeviceId, now: Timestamp) -> AlarmContext<'_> {
        let muted_until = match &rule.space {
            SpaceId::Registry(registry) => self.alarms.mutes.end_for(registry, device, &rule.name, now),
            SpaceId::Broker(_) => None,
        };
        AlarmContext {
            now,
            running_time: &self.running_time,
            muted_until,
            has_keys: self.has(Gate::ALARM_KEYS),
            has_room: self.has_room_for_alarms(&rule.space, ALARM_BYTES),
        }
    }

    /// Adds the rule to the table, if necessary.
    pub(super) fn alarms_to_change(&mut self, rule: &Output) -> Option<&mut RuleAlarms> {
        let SpaceId::Registry(registry) = &rule.space else { return None };
        if self.alarms.rule(rule.id).is_none() {
            let head = AlarmRuleHead {
                id: rule.id,
                registry: registry.clone(),
                name: rule.name.clone(),
                is_deleted: false,
                marks: Arc::new(vec![AlarmMark::default(); self.partition_count().into()]),
                last_request: 0,
            };
            self.insert_alarm_item(AlarmItem::Rule(head)).ok()?;
        }
        self.alarms.rule_mut(rule.id)
    }

    fn observe_batch(&mut self, batch: &AlarmBatch, events: &mut Vec<Event>) -> Result<(), Rejection> {
        let unknown = || not_found(Resource::AlarmRule, &batch.output.to_string());
        let rule = self.outputs.by_id.get(&batch.output).filter(|it| it.alarm.is_some());
        let rule = Arc::clone(rule.ok_or_else(unknown)?);
        let is_next = |(partition, mark): &(u16, AlarmMark)| {
            let version = self.alarms.rule(rule.id).map_or(0, |alarms| alarms.mark(*partition).version);
            mark.version == version + 1
        };
        if rule.revision != batch.revision || rule.is_paused || !batch.marks.iter().all(is_next) {
            let name = rule.name.clone();
            return Err(Rejection::ChangedConcurrently { resource: Resource::AlarmRule, name });
        }
        let alarms = self.alarms_to_change(&rule).ok_or_else(unknown)?;
        if let Some((partition, last_request)) = batch.reviewed {
            alarms.finish_review(partition, last_request);
        }
        if batch.refused_partitions != 0 {
            alarms.request_reviews(batch.refused_partitions);
        }
        let head = alarms.head.clone();
        for (partition, mark) in &batch.marks {
            self.alarms.set_mark(head.id, *partition, *mark);
        }
        for (device, seen) in &batch.observations {
            self.observe_device((&head, &rule), device, seen, batch.at, events);
        }
        Ok(())
    }

    fn observe_device(
        &mut self,
        (head, rule): (&AlarmRuleHead, &Output),
        device: &DeviceId,
        seen: &AlarmObservation,
        now: Timestamp,
        events: &mut Vec<Event>,
    ) {
        let before = self.alarms.rule(head.id).and_then(|it| it.get(device)).cloned().unwrap_or_default();
        let owner = self.device_of_registry(&head.registry, device.as_str());
        if before.alarm(&seen.key).is_none()
            && owner.is_none_or(|owner| owner.alarm_obstacle(seen.at, now).is_some())
        {
            return;
        }
        let effect =
            before.observe(rule.alarm.unwrap_or_default(), seen, &self.alarm_context(rule, device, now));
        // The proposer has found and reported a refused key itself.
        let Ok(Some(AlarmEffect { alarms, steps })) = effect else { return };
        self.alarms.replace(head.id, device, &alarms);
        for AlarmStep { key, kind, at, mut alarm } in steps {
            let kind = match kind {
                AlarmStepKind::Raised => {
                    self.clear_namesakes(head, device, now, events);
                    AlarmEventKind::Raised
                }
                AlarmStepKind::Cleared if seen.verdict == AlarmVerdict::Exclude => {
                    AlarmEventKind::Cleared(AlarmClearReason::Excluded, None)
                }
                AlarmStepKind::Cleared => {
                    alarm.fields = seen.fields.clone();
                    AlarmEventKind::Cleared(AlarmClearReason::Condition, Some(at))
                }
                AlarmStepKind::Started
                | AlarmStepKind::Restarted
                | AlarmStepKind::Ended
                | AlarmStepKind::Muted => continue,
            };
            self.note_alarm(head, (device, key), (kind, alarm), Some(now), events);
        }
    }

    /// Subscribers know a rule by its name, so a deleted rule's `cleared` must not follow its successor's `raised`.
    fn clear_namesakes(
        &mut self,
        head: &AlarmRuleHead,
        device: &DeviceId,
        now: Timestamp,
        events: &mut Vec<Event>,
    ) {
        let namesakes = self.alarms.deleted_of(&head.registry).filter(|it| it.head.name == head.name);
        for id in namesakes.map(|it| it.head.id).collect::<Vec<_>>() {
            self.change_series(id, device, Some(now), events, |series| {
                Some(SeriesChange::clearing(series.remove(), AlarmClearReason::RuleDeleted))
            });
        }
    }

    /// Ends all alarms of a device, which must still be in the catalog. A disabled one keeps the times of its readings,
    /// because it may repeat them later.
    pub(in crate::domain::catalog) fn clear_alarms_of(
        &mut self,
        device: &Device,
        reason: AlarmClearReason,
        events: &mut Vec<Event>,
    ) {
        if !self.alarms.has_keys() {
            return;
        }
        let space = SpaceId::Registry(device.registry_id.clone());
        let deleted = self.alarms.deleted_of(&device.registry_id).map(|it| it.head.id);
        for id in deleted.chain(self.outputs_of(&space).map(|it| it.id)).collect::<Vec<_>>() {
            self.change_series(id, &device.id, None, events, |series| {
                series.is_cleared_by_hand = false;
                let alarm = if reason == AlarmClearReason::DeviceDisabled {
                    series.take_alarm()
                } else {
                    series.remove()
                };
                Some(SeriesChange::clearing(alarm, reason))
            });
        }
    }

    /// When [`Self::tidy_alarms`] has work.
    pub(in crate::domain::catalog) fn next_alarm_tick(&self) -> Option<Timestamp> {
        let deleted = self.alarms.first_deleted().map(|_| Timestamp::default());
        deleted.or_else(|| self.alarms.mutes.first_to_end().map(|(end, _)| *end))
    }

    /// Removes the next few alarms of deleted rules, and mutes that have ended.
    pub(in crate::domain::catalog) fn tidy_alarms(&mut self, now: Timestamp, events: &mut Vec<Event>) {
        let mut left = CLEARED_AT_ONCE.get();
        while let Some(rule) = self.alarms.first_deleted().filter(|_| left > 0) {
            let id = rule.head.id;
            let owned = |(device, series): (&DeviceId, &AlarmSeries)| (device.clone(), series.key.clone());
            let next: Vec<_> = match self.has(Gate::ALARM_KEYS) {
                true => rule.all_series().take(left).map(owned).collect(),
                false => rule.raised_series_first().take(left).map(owned).collect(),
            };
            left -= next.len().max(1);
            for (device, key) in next {
                self.change_series(id, &device, Some(now), events, |series| {
                    (series.key == key)
                        .then(|| SeriesChange::clearing(series.remove(), AlarmClearReason::RuleDeleted))
                });
            }
            self.alarms.delete_rule(id);
        }
        for _ in 0..CLEARED_AT_ONCE.get() {
            let Some((_, scope)) = self.alarms.mutes.first_to_end().filter(|(end, _)| *end <= now).cloned()
            else {
                return;
            };
            self.replace_mute(&scope, None);
        }
    }

    /// Runs `change` on each key of a device under the rule `id`. Returns the keys for which it gave a result.
    pub(super) fn change_series(
        &mut self,
        id: QueueId,
        device: &DeviceId,
        at: Option<Timestamp>,
        events: &mut Vec<Event>,
        mut change: impl FnMut(&mut AlarmSeries) -> Option<SeriesChange>,
    ) -> Vec<AlarmKey> {
        let known =
            self.alarms.rule(id).and_then(|it| Some((it.get(device)?.series().to_vec(), it.head.clone())));
        let Some((mut all, head)) = known else { return Vec::new() };
        let changes: Vec<_> =
            all.iter_mut().filter_map(|series| Some((change(series)?, series.key.clone()))).collect();
        if !changes.is_empty() {
            self.alarms.replace(id, device, &all.into_iter().collect());
        }
        let mut keys = Vec::with_capacity(changes.len());
        for (change, key) in changes {
            if let SeriesChange::Event(kind, alarm) = change {
                self.note_alarm(&head, (device, key.clone()), (kind, alarm), at, events);
            }
            keys.push(key);
        }
        keys
    }

    fn note_alarm(
        &mut self,
        head: &AlarmRuleHead,
        (device, key): (&DeviceId, AlarmKey),
        (kind, alarm): (AlarmEventKind, Alarm),
        at: Option<Timestamp>,
        events: &mut Vec<Event>,
    ) {
        let folder = self.registries.get(&head.registry).map(|it| it.attributes.folder_id.clone());
        let notice = AlarmNotice {
            registry: head.registry.clone(),
            folder: folder.unwrap_or_else(|| FolderId::new("")),
            device: device.clone(),
            device_name: self.devices.get(device).map(|it| it.name.clone()).unwrap_or_default(),
            name: head.name.clone(),
            key,
            kind,
            alarm,
        };
        let details = AlarmDetails::of(&notice);
        let source = Some(LifecycleSource::Alarm(&details));
        self.note_lifecycle((&head.registry, device), LifecycleKind::Alarm, at, source, events);
        if self.has(Gate::ALARM_KEYS) {
            events.push(Event::Alarm(Arc::new(notice)));
        }
    }

    /// Restores an item from a snapshot.
    pub(in crate::domain::catalog) fn insert_alarm_item(&mut self, item: AlarmItem) -> Result<(), Rejection> {
        let unknown = |rule: QueueId| not_found(Resource::AlarmRule, &rule.to_string());
        match item {
            AlarmItem::Rule(head) => {
                let folder = self.existing_registry(&head.registry)?.attributes.folder_id.clone();
                self.alarms.add_rule(head, folder);
            }
            AlarmItem::Series { rule, device, series } => {
                self.existing_device(&device)?;
                self.alarms.rule(rule).ok_or_else(|| unknown(rule))?;
                self.alarms.put(rule, &device, *series);
            }
            AlarmItem::Review { rule, partition, due } => {
                self.alarms.rule_mut(rule).ok_or_else(|| unknown(rule))?.reviews.insert(partition, due);
            }
            AlarmItem::Mute(item) => {
                let (scope, mute) = *item;
                self.existing_registry(&scope.registry)?;
                self.replace_mute(&scope, Some(&mute));
            }
        }
        Ok(())
    }
}
