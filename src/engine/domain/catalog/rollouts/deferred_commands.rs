//! Bulk commands that a device has yet to be sent, because its mailbox had no room or the command is paused. From
//! format 7 on.
//!
//! A deferred command is only a record in its rollout. The command enters the mailbox when a connection subscribes to
//! it and there is room. If a newer command is about to be sent, the deferred one enters without room, ahead of that
//! command. A device therefore gets its commands in the order of an unlimited mailbox, and no command waits for a quota
//! on behalf of another. The excess is at most one command per unfinished bulk change, and is sent at once.

use std::sync::Arc;

use crate::domain::catalog::entity::Device;
use crate::domain::catalog::event::Event;
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::state::Catalog;
use crate::domain::device_command::{CommandId, MailboxCommand};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::rollout::progress::Rollout;
use crate::domain::rollout::record::{RolloutRecord, RolloutStatus};
use crate::domain::timestamp::Timestamp;

impl Catalog {
    /// Whether a change to a mailbox can concern a rollout. False in most clusters most of the time.
    pub(super) fn tracks_rollout_commands(&self) -> bool {
        self.has(Gate::DEFERRED_COMMANDS) && !self.rollouts.busy_registries.is_empty()
    }

    /// The unfinished bulk commands of a registry, oldest first. None before format 7.
    pub(super) fn open_bulk_commands(
        &self,
        registry: &RegistryId,
    ) -> impl Iterator<Item = &Arc<Rollout>> + use<'_> {
        let is_tracked = self.has(Gate::DEFERRED_COMMANDS) && self.has_unfinished_rollout(registry);
        let all = if is_tracked { self.rollouts.of(registry) } else { &[] };
        all.iter().filter(|it| !it.state.is_finished() && it.is_bulk_command())
    }

    /// The bulk commands that have deferred a device and are not paused, oldest first.
    fn deferred_commands<'a>(
        &'a self,
        device: &'a Device,
    ) -> impl Iterator<Item = (&'a Arc<Rollout>, RolloutRecord)> {
        let running = self.open_bulk_commands(&device.registry_id).filter(|it| !it.holds_commands());
        running.filter_map(|rollout| Some((rollout, *rollout.records.unstarted(&device.id)?)))
    }

    pub(in crate::domain::catalog) fn has_deferred_commands(&self, device: &DeviceId) -> bool {
        self.tracks_rollout_commands()
            && self.devices.get(device).is_some_and(|it| self.deferred_commands(it).next().is_some())
    }

    /// The commands of a device that must not be sent, because their bulk change is paused or being canceled.
    pub fn held_commands(&self, device: &Device) -> Vec<CommandId> {
        let holding = self.open_bulk_commands(&device.registry_id).filter(|it| it.holds_commands());
        holding.filter_map(|rollout| Some(rollout.records.get(&device.id)?.command)).collect()
    }

    /// Moves deferred commands into the mailbox of a connected device. `newest_due` is the highest `order_index` among
    /// the commands that are about to be sent, and `is_wanted` says whether a connection subscribes to a command.
    pub(in crate::domain::catalog) fn release_deferred_commands(
        &mut self,
        device: &Device,
        newest_due: Option<u64>,
        is_wanted: impl Fn(&Self, &Arc<MailboxCommand>) -> bool,
        at: Timestamp,
        events: &mut Vec<Event>,
    ) {
        let deferred = self.deferred_commands(device).filter(|(rollout, _)| at < rollout.expires_at());
        let deferred: Vec<_> = deferred.map(|(rollout, record)| (Arc::clone(rollout), record)).collect();
        let mut is_sending = newest_due.is_some();
        for (rollout, record) in deferred {
            let command = rollout.command(record.command, at).map(Arc::new);
            let Some(command) = command.filter(|it| is_wanted(self, it)) else { continue };
            let is_overtaken = newest_due > Some(command.order_index);
            let status = if self.is_bulk_command_outdated(&rollout, &device.id, &command.key) {
                RolloutStatus::Replaced
            } else if is_overtaken || self.has_room_to_send(device, &command, is_sending) {
                self.replace_by_key(&device.id, &command, events);
                self.store_command(device, &command, events);
                is_sending = true;
                RolloutStatus::Started
            } else {
                break;
            };
            let record = RolloutRecord { status, at: at.max(record.at), ..record };
            self.change_stored_rollout(&rollout, |it| it.put_record(&device.id, record));
        }
    }
}
