//! Records what ends a rollout's command for one device, in the log entry that ends it.
//!
//! The leader could not do this reliably afterwards: a finished command can be evicted, and a device's ID can be used
//! again, before the leader has looked.

use std::sync::Arc;

use smol_str::SmolStr;

use crate::domain::catalog::entity::Device;
use crate::domain::catalog::state::Catalog;
use crate::domain::device_command::{CommandStatus, MailboxCommand};
use crate::domain::id::DeviceId;
use crate::domain::rollout::decision::CommandProgress;
use crate::domain::rollout::progress::Rollout;
use crate::domain::rollout::record::{RolloutRecord, RolloutStatus};
use crate::domain::timestamp::Timestamp;

impl Catalog {
    /// Updates the record of a finished command, if it is a copy of a bulk command. Expiry changes no record, because
    /// it ends the whole bulk change.
    pub(in crate::domain::catalog) fn settle_bulk_command(
        &mut self,
        device: &DeviceId,
        command: &MailboxCommand,
    ) {
        let owner = self.tracks_rollout_commands().then(|| self.devices.get(device)).flatten();
        let Some((owner, at)) = owner.zip(command.done_at) else { return };
        let status = match CommandProgress::of(command) {
            CommandProgress::Unfinished => return,
            CommandProgress::Succeeded => RolloutStatus::Succeeded,
            CommandProgress::Rejected => RolloutStatus::Reported,
            CommandProgress::Replaced => RolloutStatus::Replaced,
            CommandProgress::Abandoned if command.status == CommandStatus::Canceled => {
                RolloutStatus::Canceled
            }
            CommandProgress::Abandoned => RolloutStatus::Error,
        };
        // Each copy has the time of its bulk change, which saves a lookup in all the others.
        let origins =
            self.open_bulk_commands(&owner.registry_id).filter(|it| it.created_at == command.created_at);
        let found = origins
            .filter_map(|rollout| Some((Arc::clone(rollout), *rollout.records.get(device)?)))
            .find(|(_, record)| record.command == command.id && record.status.is_active());
        if let Some((rollout, record)) = found {
            self.change_stored_rollout(&rollout, |it| {
                it.put_record(device, RolloutRecord { status, at, ..record })
            });
        }
    }

    /// Ends the bulk commands of a device that is being deleted.
    pub(in crate::domain::catalog) fn end_bulk_commands_of(&mut self, device: &Device, at: Timestamp) {
        let open = self.open_bulk_commands(&device.registry_id).filter_map(|rollout| {
            let record = *rollout.records.stored(&device.id)?;
            (record.status.is_active() || record.status.is_unstarted()).then(|| (Arc::clone(rollout), record))
        });
        for (rollout, record) in open.collect::<Vec<_>>() {
            let record = RolloutRecord { status: RolloutStatus::Removed, at, ..record };
            self.change_stored_rollout(&rollout, |it| it.put_record(&device.id, record));
        }
    }

    /// Keeps older rollouts with the same key from sending their command to a device after a new one. `origin` is the
    /// rollout that sends the new command.
    pub(in crate::domain::catalog) fn override_older_rollouts(
        &mut self,
        device: &Device,
        key: &str,
        origin: Option<&Rollout>,
        at: Timestamp,
    ) {
        if key.is_empty() || !self.tracks_rollout_commands() {
            return;
        }
        let name = origin.map_or("", |it| it.name.as_str());
        let older = self.rollouts.of(&device.registry_id).iter().take_while(|it| it.name != name);
        let changed = older.filter(|it| !it.state.is_finished() && it.has_key(key)).filter_map(|rollout| {
            let record = match rollout.records.stored(&device.id).copied() {
                None if !rollout.spec.bulk => {
                    RolloutRecord::new(RolloutStatus::Superseded, rollout.wave, at, self.stamp.index)
                }
                Some(record) if record.status == RolloutStatus::Deferred => {
                    RolloutRecord { status: RolloutStatus::Replaced, at, ..record }
                }
                // The mailbox decides whether this command is still replaced, so only the name is noted.
                Some(record) if record.status == RolloutStatus::Started && record.overridden_by == 0 => {
                    record
                }
                _ => return None,
            };
            Some((Arc::clone(rollout), record))
        });
        for (rollout, record) in changed.collect::<Vec<_>>() {
            self.change_stored_rollout(&rollout, |it| {
                let overridden_by = it.overrides.number_of(name);
                it.put_record(&device.id, RolloutRecord { overridden_by, ..record });
            });
        }
    }

    /// The newer change with the same key that has reached a device before the pass of a bulk command did. The name is
    /// empty for a single command.
    pub(super) fn newer_change_with_key(
        &self,
        rollout: &Rollout,
        device: &DeviceId,
        key: &str,
    ) -> Option<SmolStr> {
        if key.is_empty() {
            return None;
        }
        let mut newer =
            self.rollouts.of(&rollout.registry).iter().rev().take_while(|it| it.name != rollout.name);
        let named = newer.find(|it| it.has_key(key) && it.records.stored(device).is_some());
        let is_newer = |it: &Arc<MailboxCommand>| *it.key == *key && it.order_index > rollout.created_index;
        let single = || self.commands_of(device).iter().any(is_newer).then(SmolStr::default);
        named.map(|it| it.name.clone()).or_else(single)
    }
}
