//! The methods of [`CatalogHandle`] that change alarms.

use super::catalog::{CatalogHandle, unexpected};
use super::error::StoreError;
use crate::domain::alarm::{AlarmFields, AlarmVerdict};
use crate::domain::catalog::{AlarmBatch, AlarmChange, Catalog, Command, ManualAlarmChange, Outcome};

impl CatalogHandle {
    /// Acknowledges or clears alarms for a caller, and returns how many have changed.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn change_alarms(&self, change: ManualAlarmChange) -> Result<u64, StoreError> {
        match self.propose_user_change(&Command::ChangeAlarms(AlarmChange::Manual(change))).await? {
            Outcome::AlarmsChanged(count) => Ok(count),
            outcome => Err(unexpected(&outcome)),
        }
    }

    /// Stores what an output has observed. Without room, new alarms lose their fields. They are never refused, because
    /// a device may not repeat its message.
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
            catalog.output_of_queue(output).is_some_and(|output| {
                catalog.has_room_for_alarm_fields(&output.space, bytes)
                    && self.memory.has_room_for_data(&output.space, catalog)
            })
        };
        if bytes > 0 && !self.read(has_room) {
            stored.into_iter().for_each(|fields| *fields = AlarmFields::default());
        }
        self.propose(Command::ChangeAlarms(AlarmChange::Observe(batch))).await.map(drop)
    }
}
