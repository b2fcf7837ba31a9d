//! The table of alarms, by rule.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::alarm_change::AlarmMark;
use super::mutes::{MuteScope, MuteTable};
use super::rule_alarms::{AlarmRuleHead, DueReview, RuleAlarms};
use crate::domain::alarm::{AlarmMute, AlarmSeries, DeviceAlarms};
use crate::domain::fairness::UsageLedger;
use crate::domain::id::{DeviceId, FolderId, RegistryId};
use crate::domain::principal::SpaceId;
use crate::domain::queue::QueueId;

/// One item of the table in a snapshot. A rule precedes its alarms and reviews.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AlarmItem {
    Rule(AlarmRuleHead),
    Series { rule: QueueId, device: DeviceId, series: Box<AlarmSeries> },
    Review { rule: QueueId, partition: u16, due: DueReview },
    Mute(Box<(MuteScope, AlarmMute)>),
}

impl AlarmItem {
    /// Forgets the positions in the old cluster's queues, and restarts the timer.
    pub(in crate::domain::catalog) fn note_restore(&mut self) {
        match self {
            Self::Rule(head) => Arc::make_mut(&mut head.marks).fill(AlarmMark::default()),
            Self::Series { series, .. } => series.alarm.iter_mut().for_each(|alarm| alarm.note_restore()),
            Self::Review { .. } | Self::Mute(_) => {}
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct AlarmTable {
    /// A rule is added by its first batch or review.
    rules: OrdMap<QueueId, RuleAlarms>,
    /// The deleted rules, each of which still has a key.
    deleted: OrdSet<(RegistryId, QueueId)>,
    pub(super) mutes: MuteTable,
    /// The number of keys. What one counts as stored bytes depends on the format.
    keys: UsageLedger,
    text_bytes: UsageLedger,
}

impl AlarmTable {
    pub(in crate::domain::catalog) fn rule(&self, id: QueueId) -> Option<&RuleAlarms> {
        self.rules.get(&id)
    }

    pub(super) fn rule_mut(&mut self, id: QueueId) -> Option<&mut RuleAlarms> {
        self.rules.get_mut(&id)
    }

    pub(super) fn has_keys(&self) -> bool {
        self.keys.total() > 0
    }

    /// The stored bytes of the `part` that is selected from each ledger, if a key counts `key_bytes`.
    pub(super) fn bytes(&self, key_bytes: u64, part: impl Fn(&UsageLedger) -> u64) -> u64 {
        key_bytes * part(&self.keys) + part(&self.text_bytes) + part(self.mutes.usage())
    }

    /// The number of keys and mutes.
    pub(in crate::domain::catalog) fn count(&self) -> usize {
        self.keys.total() as usize + self.mutes.count()
    }

    pub(super) fn first_deleted(&self) -> Option<&RuleAlarms> {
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
        self.rules.insert(head.id, RuleAlarms::new(head, folder));
    }

    /// Leaves the alarms of a deleted output to the ticks.
    pub(in crate::domain::catalog) fn delete_rule(&mut self, id: QueueId) {
        let Some(rule) = self.rules.get_mut(&id) else { return };
        rule.head.is_deleted = true;
        rule.reviews.clear();
        self.deleted.insert((rule.head.registry.clone(), id));
        self.forget_if_finished(id);
    }

    fn forget_if_finished(&mut self, id: QueueId) {
        if let Some(rule) = self.rules.get(&id).filter(|rule| rule.head.is_deleted && rule.devices.is_empty())
        {
            self.deleted.remove(&(rule.head.registry.clone(), id));
            self.rules.remove(&id);
        }
    }

    /// Replaces all keys of a device.
    pub(super) fn replace(&mut self, id: QueueId, device: &DeviceId, after: &DeviceAlarms) {
        let Some(rule) = self.rules.get_mut(&id) else { return };
        let before = rule.replace(device, after);
        let space = SpaceId::Registry(rule.head.registry.clone());
        let bytes = |alarms: &DeviceAlarms| alarms.series().iter().map(AlarmSeries::text_bytes).sum::<u64>();
        self.text_bytes.replace(&rule.folder, &space, bytes(&before), bytes(after));
        self.keys.replace(&rule.folder, &space, before.series().len() as u64, after.series().len() as u64);
        self.forget_if_finished(id);
    }

    /// Adds or replaces one key of a device.
    pub(super) fn put(&mut self, id: QueueId, device: &DeviceId, series: AlarmSeries) {
        let known = self.rule(id).and_then(|rule| rule.get(device)).cloned().unwrap_or_default();
        let key = series.key.clone();
        let others = known.series().iter().filter(|it| it.key != key).cloned();
        self.replace(id, device, &others.chain([series]).collect());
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
        let of_rules = self.rules.values().flat_map(|alarms| {
            let rule = alarms.head.id;
            let series = alarms.raised_series_first().map(move |(device, series)| AlarmItem::Series {
                rule,
                device: device.clone(),
                series: Box::new(series.clone()),
            });
            let reviews = alarms.reviews.iter();
            let reviews = reviews.map(move |(partition, due)| AlarmItem::Review {
                rule,
                partition: *partition,
                due: due.clone(),
            });
            std::iter::once(AlarmItem::Rule(alarms.head.clone())).chain(series).chain(reviews)
        });
        let mutes = self.mutes.starting(MuteScope::first());
        of_rules.chain(mutes.map(|(scope, mute)| AlarmItem::Mute(Box::new((scope.clone(), mute.clone())))))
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
                AlarmItem::Series { rule, device, series }
                    if series.alarm.as_ref().is_some_and(|it| it.activation.is_none()) =>
                {
                    restored.put(rule, &device, *series);
                }
                _ => {}
            }
        }
        restored
    }
}
