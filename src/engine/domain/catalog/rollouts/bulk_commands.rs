//! Bulk commands, which enter the mailboxes of sleeping devices too, and must leave room for single commands.

use std::sync::Arc;

use rookery_thresholds::Threshold;

use crate::domain::catalog::entity::Device;
use crate::domain::catalog::event::Event;
use crate::domain::catalog::state::Catalog;
use crate::domain::device_command::{CommandStatus, MailboxCommand};
use crate::domain::fairness::SharedResource;
use crate::domain::id::DeviceId;
use crate::domain::principal::SpaceId;
use crate::domain::rollout::progress::{Rollout, RolloutState};
use crate::domain::rollout::record::{RolloutRecord, RolloutStatus};
use crate::domain::timestamp::Timestamp;

/// A command for a sleeping device must leave half of each byte quota free, and a quarter of the device's mailbox.
const FREE_DIVISOR_ASLEEP: u64 = 2;
const FREE_DIVISOR_OF_MAILBOX: u64 = 4;
/// A device that listens frees the bytes soon, so its command may use all but this part of each byte quota.
const FREE_DIVISOR_LISTENING: u64 = 16;
/// The most commands that one log entry withdraws.
const WITHDRAWALS_MAX: Threshold = Threshold::new(250, 2);

impl Catalog {
    /// Whether the quotas have room for a device's copy of a bulk command, after `earlier` copies that are proposed
    /// together with it.
    pub fn has_room_for_bulk_command(
        &self,
        device: &Device,
        command: &MailboxCommand,
        earlier: u64,
        is_listening: bool,
    ) -> bool {
        let pending = self.mailboxes.pending(&device.id);
        let replaces = !command.key.is_empty()
            && pending.clone().any(|it| it.status == CommandStatus::Waiting && it.key == command.key);
        let is_transient = is_listening || replaces;
        if !is_transient && pending.count() as u64 >= self.bulk_commands_per_device_max() {
            return false;
        }
        let (space, resource) = (SpaceId::Registry(device.registry_id.clone()), SharedResource::CommandBytes);
        let growth = command.counted_bytes() * (earlier + 1);
        let divisor = if is_transient { FREE_DIVISOR_LISTENING } else { FREE_DIVISOR_ASLEEP };
        let fits = |used: u64, max: u64| used + growth <= max - max / divisor;
        let fits_folder = self.folder_of_space(&space).is_none_or(|folder| {
            let quota = self.folder_quota(folder, resource);
            quota.is_none_or(|max| fits(self.holding(folder, &space, resource).folder, max))
        });
        fits(self.mailboxes.open.bytes, self.limits.command_bytes_max)
            && fits_folder
            && self.check_share(&space, resource, growth).is_ok()
    }

    fn bulk_commands_per_device_max(&self) -> u64 {
        let max = self.limits.commands_per_device_max;
        max - max / FREE_DIVISOR_OF_MAILBOX
    }

    /// Whether a bulk command can enter the mailbox of a device that listens. The last quarter of the mailbox is used
    /// only if no acknowledgement will free room: if no command is in flight, or `is_sending` says that one soon is.
    pub fn has_room_to_send(&self, device: &Device, command: &MailboxCommand, is_sending: bool) -> bool {
        let pending = self.mailboxes.pending(&device.id);
        let count_max = match is_sending || pending.clone().any(|it| it.carrier.is_some()) {
            true => self.bulk_commands_per_device_max(),
            false => self.limits.commands_per_device_max,
        };
        (pending.count() as u64) < count_max
            && self.has_room_for_bulk_command(device, command, 0, true)
            && self.check_room_for_outputs(&device.id, command).is_ok()
    }

    /// Gives a device its record in a bulk command, and puts the command into the mailbox if there is room. Either way,
    /// the command replaces older ones by key at once, as a single command would.
    pub(super) fn queue_bulk_command(
        &mut self,
        rollout: &mut Rollout,
        device: &Device,
        mut record: RolloutRecord,
        events: &mut Vec<Event>,
    ) {
        let Some(command) = rollout.command(record.command, record.at).map(Arc::new) else { return };
        record.status = if rollout.bulk.has_deferred {
            // Format 6 has deferred this device, and only the record was missing.
            RolloutStatus::Deferred
        } else if let Some(newer) = self.newer_change_with_key(rollout, &device.id, &command.key) {
            record.overridden_by = rollout.overrides.number_of(&newer);
            RolloutStatus::Replaced
        } else {
            self.override_older_rollouts(device, &command.key, Some(rollout), record.at);
            self.replace_by_key(&device.id, &command, events);
            if !rollout.holds_commands() && self.can_enter_mailbox(device, &command) {
                self.store_command(device, &command, events);
                RolloutStatus::Started
            } else {
                RolloutStatus::Deferred
            }
        };
        rollout.put_record(&device.id, record);
    }

    fn can_enter_mailbox(&self, device: &Device, command: &Arc<MailboxCommand>) -> bool {
        if self.has_deferred_commands(&device.id) {
            return false;
        }
        if self.has_recipient(device, command) {
            return self.has_room_to_send(device, command, false);
        }
        self.has_room_for_bulk_command(device, command, 0, false)
            && self.check_room_for_outputs(&device.id, command).is_ok()
    }

    /// Whether a device that format 6 has deferred has since been sent a command with the same key, which the bulk
    /// command must not undo.
    pub(super) fn is_bulk_command_outdated(&self, rollout: &Rollout, device: &DeviceId, key: &str) -> bool {
        let is_newer =
            |at: Timestamp| self.commands_of(device).iter().any(|it| *it.key == *key && it.created_at > at);
        rollout.created_index == 0 && !key.is_empty() && rollout.bulk.applied_at.is_some_and(is_newer)
    }

    /// Withdraws the next commands of a canceled bulk change, and ends the rollout after the last one. The records stay
    /// as they are, because the rollout's state says how they have ended.
    pub(super) fn continue_canceling(
        &mut self,
        rollout: &mut Rollout,
        at: Timestamp,
        events: &mut Vec<Event>,
    ) {
        let position = rollout.bulk.canceled_up_to.take().map(|device| (false, device));
        let piece: Vec<_> =
            rollout.records.active_after(position).take(WITHDRAWALS_MAX.get()).cloned().collect();
        for (_, device) in &piece {
            if let Some(record) = rollout.records.get(device) {
                self.withdraw_command(device, record.command, at, events);
            }
        }
        rollout.bulk.canceled_up_to = piece.get(WITHDRAWALS_MAX.get() - 1).map(|(_, device)| device.clone());
        (rollout.state, rollout.finished_at) = match rollout.bulk.canceled_up_to {
            Some(_) => (RolloutState::Canceling, None),
            None => (RolloutState::Canceled, Some(at)),
        };
    }
}
