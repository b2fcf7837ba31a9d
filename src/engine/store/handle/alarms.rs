//! The methods of [`CatalogHandle`] that change and watch alarms.

use super::alarm_feed::AlarmWatch;
use super::catalog::{CatalogHandle, unexpected};
use crate::domain::alarm::{AlarmFields, AlarmId, AlarmVerdict};
use crate::domain::catalog::{
    AlarmBatch, AlarmChange, AlarmFilter, AlarmMuteChange, Catalog, ChangedAlarm, Command, ManualAlarmChange,
    Outcome,
};
use crate::domain::fairness::UsageLedger;
use crate::domain::principal::SpaceId;
use crate::store::error::StoreError;
use crate::store::features::Feature;

/// Whether the memory of the nodes allows new alarms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AlarmRoom {
    Free,
    /// Something else takes the memory, so new alarms wait for it.
    Short,
    /// Alarms take much of the memory. New ones are refused, so that the messages that clear others get their turn.
    Exhausted,
}

impl CatalogHandle {
    /// Acknowledges or clears alarms for a caller, and returns those that have changed.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn change_alarms(
        &self,
        mut change: ManualAlarmChange,
    ) -> Result<Vec<ChangedAlarm>, StoreError> {
        // In format 11 a device has one alarm per rule, so it can stand for an ID that is current.
        if !self.supports(Feature::ALARM_KEYS) {
            let (catalog, ids) = (self.view(), std::mem::take(&mut change.ids));
            let is_current = |id: &AlarmId| {
                let (device, name) = (Some(id.device.clone()), Some(change.name.clone()));
                let filter = AlarmFilter { device, name, ..AlarmFilter::default() };
                catalog.selected_alarms(&filter, |_| true).any(|alarm| alarm.id() == *id)
            };
            let current: Vec<_> = ids.into_iter().filter(is_current).map(|id| id.device).collect();
            change.devices.extend(current);
        }
        self.propose_alarm_change(AlarmChange::Manual(change)).await
    }

    /// Sets or ends mutes for a caller, and returns those that have changed.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn change_alarm_mutes(&self, change: AlarmMuteChange) -> Result<Vec<ChangedAlarm>, StoreError> {
        self.propose_alarm_change(AlarmChange::Mute(change)).await
    }

    async fn propose_alarm_change(&self, change: AlarmChange) -> Result<Vec<ChangedAlarm>, StoreError> {
        match self.propose_user_change(&Command::ChangeAlarms(change)).await? {
            Outcome::AlarmsChanged(changed) => Ok(changed),
            outcome => Err(unexpected(&outcome)),
        }
    }

    /// A view, and exactly the events that follow it.
    ///
    /// # Errors
    /// [`StoreError::OldFormat`].
    pub async fn watch_alarms(&self) -> Result<(Catalog, AlarmWatch), StoreError> {
        self.until_supported(Feature::ALARM_KEYS).await?;
        // Events are sent under the catalog's write lock.
        Ok(self.read(|catalog| (catalog.clone(), self.waits().alarms.subscribe())))
    }

    /// Whether a registry may get new alarms now.
    pub fn alarm_room(&self, space: &SpaceId, catalog: &Catalog) -> AlarmRoom {
        if self.memory.has_room_for_data(space, catalog) {
            AlarmRoom::Free
        } else if self.memory.latest().is_large_part(catalog.alarm_bytes(UsageLedger::total)) {
            AlarmRoom::Exhausted
        } else {
            AlarmRoom::Short
        }
    }

    /// Stores what an output has observed. Without room in the stored bytes, new alarms lose their fields.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn observe_alarms(&self, mut batch: AlarmBatch) -> Result<(), StoreError> {
        let seen = batch.observations.iter_mut().map(|(_, seen)| seen);
        let stored: Vec<_> =
            seen.filter(|it| it.verdict == AlarmVerdict::Raise).map(|it| &mut it.fields).collect();
        let bytes: u64 = stored.iter().map(|fields| fields.bytes()).sum();
        let output = batch.output;
        let has_room = |catalog: &Catalog| {
            catalog
                .output_of_queue(output)
                .is_some_and(|output| catalog.has_room_for_alarms(&output.space, bytes))
        };
        if bytes > 0 && !self.read(has_room) {
            stored.into_iter().for_each(|fields| *fields = AlarmFields::default());
        }
        self.propose(Command::ChangeAlarms(AlarmChange::Observe(batch))).await.map(drop)
    }
}
