//! The table of alarms, by rule and device.

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use smol_str::SmolStr;

use super::alarm_change::AlarmMark;
use crate::domain::alarm::Alarm;
use crate::domain::fairness::UsageLedger;
use crate::domain::id::{DeviceId, FolderId, RegistryId};
use crate::domain::placement::home_of_message;
use crate::domain::principal::SpaceId;
use crate::domain::queue::QueueId;
use crate::domain::timestamp::Timestamp;

/// What the table knows of a rule. It outlasts the rule's output until the last alarm is cleared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlarmRuleHead {
    /// The ID of the output.
    pub id: QueueId,
    pub registry: RegistryId,
    pub name: SmolStr,
    pub is_deleted: bool,
    /// One for each partition.
    pub marks: Arc<Vec<AlarmMark>>,
}

/// One item of the table in a snapshot. A rule precedes its alarms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AlarmItem {
    Rule(AlarmRuleHead),
    Alarm { rule: QueueId, device: DeviceId, alarm: Alarm },
}

impl AlarmItem {
    /// Forgets the positions in the old cluster's queues, and restarts the timer.
    pub(in crate::domain::catalog) fn note_restore(&mut self) {
        match self {
            Self::Rule(head) => Arc::make_mut(&mut head.marks).fill(AlarmMark::default()),
            Self::Alarm { alarm, .. } => alarm.note_restore(),
        }
    }
}

/// The alarms of one rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleAlarms {
    pub(super) head: AlarmRuleHead,
    folder: FolderId,
    pub(super) active: OrdMap<DeviceId, Alarm>,
    pub(super) pending: OrdMap<DeviceId, Alarm>,
    /// The pending alarms by the partition of their device's messages, and by start.
    timers: OrdSet<(u16, Timestamp, DeviceId)>,
}

impl RuleAlarms {
    pub fn get(&self, device: &DeviceId) -> Option<&Alarm> {
        self.active.get(device).or_else(|| self.pending.get(device))
    }

    pub fn mark(&self, partition: u16) -> AlarmMark {
        self.head.marks.get(usize::from(partition)).copied().unwrap_or_default()
    }

    /// The starts and devices of a partition's pending alarms from a start on, oldest first.
    pub(super) fn timers_from(
        &self,
        partition: u16,
        start: Timestamp,
    ) -> impl Iterator<Item = (Timestamp, &DeviceId)> {
        let later = self.timers.range((partition, start, DeviceId::new(""))..);
        later.take_while(move |timer| timer.0 == partition).map(|(_, start, device)| (*start, device))
    }

    /// The alarms of the devices from `first` on, by device.
    pub(super) fn alarms_from(
        &self,
        first: &Bound<DeviceId>,
        includes_pending: bool,
    ) -> impl Iterator<Item = (&DeviceId, &Alarm)> + use<'_> {
        let range = || (first.clone(), Bound::<DeviceId>::Unbounded);
        let mut active = self.active.range(range()).peekable();
        let mut pending = self.pending.range(range()).take_while(move |_| includes_pending).peekable();
        std::iter::from_fn(move || {
            let next_active = active.peek().map(|(device, _)| *device);
            pending
                .next_if(|(device, _)| next_active.is_none_or(|next| *device < next))
                .or_else(|| active.next())
        })
    }

    fn len(&self) -> usize {
        self.active.len() + self.pending.len()
    }

    fn timer_key(&self, device: &DeviceId, alarm: &Alarm) -> (u16, Timestamp, DeviceId) {
        (home_of_message(Some(device), &[], self.head.marks.len() as u16), alarm.start, device.clone())
    }

    fn remove(&mut self, device: &DeviceId) -> Option<Alarm> {
        if !self.pending.contains_key(device) {
            return self.active.remove(device);
        }
        let alarm = self.pending.remove(device)?;
        self.timers.remove(&self.timer_key(device, &alarm));
        Some(alarm)
    }

    fn insert(&mut self, device: &DeviceId, alarm: Alarm) {
        if alarm.activation.is_some() {
            self.active.insert(device.clone(), alarm);
        } else {
            self.timers.insert(self.timer_key(device, &alarm));
            self.pending.insert(device.clone(), alarm);
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct AlarmTable {
    /// A rule is added by its first batch.
    rules: OrdMap<QueueId, RuleAlarms>,
    /// The deleted rules, each of which still has an alarm.
    deleted: OrdSet<(RegistryId, QueueId)>,
    usage: UsageLedger,
}

impl AlarmTable {
    pub(in crate::domain::catalog) fn rule(&self, id: QueueId) -> Option<&RuleAlarms> {
        self.rules.get(&id)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.usage.total() == 0
    }

    /// The number of alarms. Visits every rule.
    pub(in crate::domain::catalog) fn count(&self) -> usize {
        self.rules.values().map(RuleAlarms::len).sum()
    }

    /// What the alarms count as stored bytes.
    pub(in crate::domain::catalog) fn usage(&self) -> &UsageLedger {
        &self.usage
    }

    pub(in crate::domain::catalog) fn first_deleted(&self) -> Option<&RuleAlarms> {
        self.rule(self.deleted.get_min()?.1)
    }

    pub(super) fn deleted_of<'a>(&'a self, registry: &'a RegistryId) -> impl Iterator<Item = &'a RuleAlarms> {
        let later = self.deleted.range((registry.clone(), QueueId(0))..);
        later.take_while(move |(owner, _)| owner == registry).filter_map(|(_, id)| self.rule(*id))
    }

    /// Adds a rule without alarms, unless the table has it.
    pub(super) fn add_rule(&mut self, head: AlarmRuleHead, folder: FolderId) {
        if self.rules.contains_key(&head.id) {
            return;
        }
        self.deleted.extend(head.is_deleted.then(|| (head.registry.clone(), head.id)));
        let (active, pending, timers) = Default::default();
        self.rules.insert(head.id, RuleAlarms { head, folder, active, pending, timers });
    }

    /// Leaves the alarms of a deleted output to the ticks.
    pub(in crate::domain::catalog) fn delete_rule(&mut self, id: QueueId) {
        let Some(rule) = self.rules.get_mut(&id) else { return };
        rule.head.is_deleted = true;
        self.deleted.insert((rule.head.registry.clone(), id));
        self.forget_if_finished(id);
    }

    fn forget_if_finished(&mut self, id: QueueId) {
        if let Some(rule) = self.rules.get(&id).filter(|rule| rule.head.is_deleted && rule.len() == 0) {
            self.deleted.remove(&(rule.head.registry.clone(), id));
            self.rules.remove(&id);
        }
    }

    /// Sets or removes a device's alarm, and returns the previous one.
    pub(super) fn replace(&mut self, id: QueueId, device: &DeviceId, alarm: Option<Alarm>) -> Option<Alarm> {
        let rule = self.rules.get_mut(&id)?;
        let before = rule.remove(device);
        let bytes = |alarm: &Option<Alarm>| alarm.as_ref().map_or(0, Alarm::counted_bytes);
        let space = SpaceId::Registry(rule.head.registry.clone());
        self.usage.replace(&rule.folder, &space, bytes(&before), bytes(&alarm));
        match alarm {
            Some(alarm) => rule.insert(device, alarm),
            None => self.forget_if_finished(id),
        }
        before
    }

    pub(super) fn set_mark(&mut self, id: QueueId, partition: u16, mark: AlarmMark) {
        let marks = self.rules.get_mut(&id).map(|rule| Arc::make_mut(&mut rule.head.marks));
        if let Some(stored) = marks.and_then(|marks| marks.get_mut(usize::from(partition))) {
            *stored = mark;
        }
    }

    /// Makes the marks of a partition that starts empty cover nothing, and fences the batches from its old queues.
    pub(in crate::domain::catalog) fn reset_marks(&mut self, partition: u16) {
        let versions: Vec<_> =
            self.rules.iter().map(|(id, rule)| (*id, rule.mark(partition).version)).collect();
        for (id, version) in versions {
            self.set_mark(id, partition, AlarmMark { version: version + 1, ..AlarmMark::default() });
        }
    }

    pub(in crate::domain::catalog) fn items(&self) -> impl Iterator<Item = AlarmItem> {
        self.rules.values().flat_map(|rule| {
            let alarms = rule.active.iter().chain(&rule.pending).map(move |(device, alarm)| {
                AlarmItem::Alarm { rule: rule.head.id, device: device.clone(), alarm: alarm.clone() }
            });
            std::iter::once(AlarmItem::Rule(rule.head.clone())).chain(alarms)
        })
    }

    /// The table after [`AlarmItem::note_restore`] on each of its items.
    pub(in crate::domain::catalog) fn after_restore(&self) -> Self {
        let mut restored = self.clone();
        for mut item in self.items() {
            item.note_restore();
            match item {
                AlarmItem::Rule(head) => {
                    if let Some(rule) = restored.rules.get_mut(&head.id) {
                        rule.head = head;
                    }
                }
                AlarmItem::Alarm { rule, device, alarm } if alarm.activation.is_none() => {
                    restored.replace(rule, &device, Some(alarm));
                }
                AlarmItem::Alarm { .. } => {}
            }
        }
        restored
    }
}
