//! Changes alarms, and emits their events.

use std::sync::Arc;

use rookery_thresholds::Threshold;

use super::alarm_change::{AlarmAction, AlarmBatch, AlarmChange, AlarmMark, ManualAlarmChange};
use super::alarm_table::{AlarmItem, AlarmRuleHead};
use crate::domain::alarm::event::{AlarmClearReason, AlarmDetails, AlarmEventKind};
use crate::domain::alarm::{
    AlarmAcknowledgement, AlarmObservation, AlarmRule, AlarmStepKind, latest_present,
};
use crate::domain::catalog::entity::{Device, Resource};
use crate::domain::catalog::event::{Event, Outcome};
use crate::domain::catalog::outgoing::lifecycle::LifecycleSource;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::state::{Catalog, not_found};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::lifecycle::LifecycleKind;
use crate::domain::principal::SpaceId;
use crate::domain::queue::QueueId;
use crate::domain::timestamp::Timestamp;

/// How many alarms of deleted rules one tick clears. At most 50 ticks run in a second.
const CLEARED_AT_ONCE: Threshold = Threshold::new(100, 2);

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
        }
    }

    fn observe_batch(&mut self, batch: &AlarmBatch, events: &mut Vec<Event>) -> Result<(), Rejection> {
        let unknown = || not_found(Resource::AlarmRule, &batch.output.to_string());
        let output = self.outputs.by_id.get(&batch.output).ok_or_else(unknown)?;
        let (Some(rule), SpaceId::Registry(registry)) = (output.alarm, &output.space) else {
            return Err(unknown());
        };
        let is_next = |(partition, mark): &(u16, AlarmMark)| {
            let version = self.alarms.rule(output.id).map_or(0, |alarms| alarms.mark(*partition).version);
            mark.version == version + 1
        };
        if output.revision != batch.revision || output.is_paused || !batch.marks.iter().all(is_next) {
            let name = output.name.clone();
            return Err(Rejection::ChangedConcurrently { resource: Resource::AlarmRule, name });
        }
        let head = AlarmRuleHead {
            id: output.id,
            registry: registry.clone(),
            name: output.name.clone(),
            is_deleted: false,
            marks: Arc::new(vec![AlarmMark::default(); self.partition_count().into()]),
        };
        self.insert_alarm_item(AlarmItem::Rule(head.clone()))?;
        for (partition, mark) in &batch.marks {
            self.alarms.set_mark(head.id, *partition, *mark);
        }
        for (device, seen) in &batch.observations {
            self.observe_device((&head, rule), device, seen, batch.at, events);
        }
        Ok(())
    }

    fn observe_device(
        &mut self,
        (head, rule): (&AlarmRuleHead, AlarmRule),
        device: &DeviceId,
        seen: &AlarmObservation,
        now: Timestamp,
        events: &mut Vec<Event>,
    ) {
        let mut alarm = self.alarms.rule(head.id).and_then(|alarms| alarms.get(device)).cloned();
        let owner = self.device_of_registry(&head.registry, device.as_str());
        if alarm.is_none() && owner.is_none_or(|owner| owner.alarm_obstacle(seen.at, now).is_some()) {
            return;
        }
        let steps = rule.advance(&mut alarm, seen, now, &self.running_time);
        self.alarms.replace(head.id, device, alarm);
        for mut step in steps {
            let kind = match step.kind {
                AlarmStepKind::Raised => {
                    self.clear_namesakes(head, device, now, events);
                    AlarmEventKind::Raised
                }
                AlarmStepKind::Cleared => {
                    step.alarm.fields = seen.fields.clone();
                    AlarmEventKind::Cleared(AlarmClearReason::Condition, Some(step.at))
                }
                AlarmStepKind::Started | AlarmStepKind::Restarted | AlarmStepKind::Ended => continue,
            };
            let details = AlarmDetails::of(&head.name, &step.alarm, kind);
            self.note_alarm((&head.registry, device), details.as_ref(), Some(now), events);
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
            self.clear_alarm(id, device, AlarmClearReason::RuleDeleted, Some(now), events);
        }
    }

    fn change_by_hand(
        &mut self,
        change: &ManualAlarmChange,
        events: &mut Vec<Event>,
    ) -> Result<u64, Rejection> {
        let ManualAlarmChange { registry, name, devices, action, at } = change;
        let output = self.require_output(&SpaceId::Registry(registry.clone()), name).ok();
        let id =
            output.filter(|it| it.alarm.is_some()).ok_or_else(|| not_found(Resource::AlarmRule, name))?.id;
        let mut changed = 0;
        for device in devices {
            let Some(mut alarm) = self.alarms.rule(id).and_then(|it| it.active.get(device)).cloned() else {
                continue;
            };
            match (action, &mut alarm.activation) {
                (AlarmAction::Clear, _) => {
                    self.clear_alarm(id, device, AlarmClearReason::Manual, Some(*at), events);
                }
                (AlarmAction::Acknowledge { by }, Some(activation))
                    if activation.acknowledgement.is_none() =>
                {
                    activation.acknowledgement =
                        Some(Arc::new(AlarmAcknowledgement { at: *at, by: by.clone() }));
                    let details = AlarmDetails::of(name, &alarm, AlarmEventKind::Acknowledged);
                    self.alarms.replace(id, device, Some(alarm));
                    self.note_alarm((registry, device), details.as_ref(), Some(*at), events);
                }
                (AlarmAction::Acknowledge { .. }, _) => continue,
            }
            changed += 1;
        }
        Ok(changed)
    }

    /// Removes all alarms of a device, which must still be in the catalog.
    pub(in crate::domain::catalog) fn clear_alarms_of(
        &mut self,
        device: &Device,
        reason: AlarmClearReason,
        events: &mut Vec<Event>,
    ) {
        if self.alarms.is_empty() {
            return;
        }
        let space = SpaceId::Registry(device.registry_id.clone());
        let deleted = self.alarms.deleted_of(&device.registry_id).map(|it| it.head.id);
        for id in deleted.chain(self.outputs_of(&space).map(|it| it.id)).collect::<Vec<_>>() {
            self.clear_alarm(id, &device.id, reason, None, events);
        }
    }

    /// Removes the next few alarms of deleted rules.
    pub(in crate::domain::catalog) fn clear_deleted_rules(
        &mut self,
        now: Timestamp,
        events: &mut Vec<Event>,
    ) {
        for _ in 0..CLEARED_AT_ONCE.get() {
            let Some(rule) = self.alarms.first_deleted() else { return };
            let id = rule.head.id;
            match rule.active.keys().chain(rule.pending.keys()).next().cloned() {
                Some(device) => {
                    self.clear_alarm(id, &device, AlarmClearReason::RuleDeleted, Some(now), events)
                }
                None => self.alarms.delete_rule(id),
            }
        }
    }

    /// Removes a device's alarm, if it has one. A pending alarm ends without an event.
    fn clear_alarm(
        &mut self,
        id: QueueId,
        device: &DeviceId,
        reason: AlarmClearReason,
        at: Option<Timestamp>,
        events: &mut Vec<Event>,
    ) {
        let Some((head, alarm)) = self.alarms.rule(id).and_then(|it| Some((&it.head, it.get(device)?)))
        else {
            return;
        };
        let details = AlarmDetails::of(&head.name, alarm, AlarmEventKind::Cleared(reason, None));
        let registry = head.registry.clone();
        self.alarms.replace(id, device, None);
        self.note_alarm((&registry, device), details.as_ref(), at, events);
    }

    fn note_alarm(
        &mut self,
        device: (&RegistryId, &DeviceId),
        details: Option<&AlarmDetails>,
        at: Option<Timestamp>,
        events: &mut Vec<Event>,
    ) {
        if let Some(details) = details {
            self.note_lifecycle(
                device,
                LifecycleKind::Alarm,
                at,
                Some(LifecycleSource::Alarm(details)),
                events,
            );
        }
    }

    /// Restores an item from a snapshot.
    pub(in crate::domain::catalog) fn insert_alarm_item(&mut self, item: AlarmItem) -> Result<(), Rejection> {
        match item {
            AlarmItem::Rule(head) => {
                let folder = self.existing_registry(&head.registry)?.attributes.folder_id.clone();
                self.alarms.add_rule(head, folder);
            }
            AlarmItem::Alarm { rule, device, alarm } => {
                self.existing_device(&device)?;
                self.alarms.rule(rule).ok_or_else(|| not_found(Resource::AlarmRule, &rule.to_string()))?;
                self.alarms.replace(rule, &device, Some(alarm));
            }
        }
        Ok(())
    }
}
