//! Keeps the usage indices current. Every change to stored messages and commands goes through this file.

use std::sync::Arc;

use crate::domain::catalog::clients::message_table::Messages;
use crate::domain::catalog::device_commands::mailbox_table::Mailboxes;
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::state::Catalog;
use crate::domain::device_command::{CommandId, MailboxCommand};
use crate::domain::id::DeviceId;
use crate::domain::principal::SpaceId;
use crate::domain::timestamp::Timestamp;

impl Catalog {
    /// Changes the stored messages of one space, which must still exist.
    pub(in crate::domain::catalog) fn change_messages(
        &mut self,
        space: &SpaceId,
        change: impl FnOnce(&mut Messages),
    ) {
        let before = self.messages.bytes;
        change(&mut self.messages);
        if self.messages.bytes != before
            && let Some(folder) = self.folder_of_space(space).cloned()
        {
            self.usage.stored_bytes.replace(&folder, space, before, self.messages.bytes);
        }
    }

    /// Removes all stored messages of a space, which must still exist.
    pub(in crate::domain::catalog) fn remove_messages_of(&mut self, space: &SpaceId) {
        self.change_messages(space, |messages| messages.remove_space(space));
    }

    /// Adds a command to a device's mailbox, or replaces the command with the same ID.
    pub(in crate::domain::catalog) fn put_command(
        &mut self,
        device: &DeviceId,
        command: &Arc<MailboxCommand>,
    ) {
        self.change_commands_of(device, |mailboxes| mailboxes.put(device, command));
    }

    pub(in crate::domain::catalog) fn remove_command(&mut self, device: &DeviceId, id: CommandId) {
        self.change_commands_of(device, |mailboxes| mailboxes.remove_finished(device, id));
    }

    /// Changes the commands of one device, which must still exist.
    pub(in crate::domain::catalog) fn change_commands_of(
        &mut self,
        device: &DeviceId,
        change: impl FnOnce(&mut Mailboxes),
    ) {
        let pending_before = self.mailboxes.open.bytes;
        let finished_before = self.mailboxes.done.bytes;
        let oldest_before = self.mailboxes.oldest_finished(device);
        change(&mut self.mailboxes);
        let oldest = self.mailboxes.oldest_finished(device);

        let Some(space) = self.space_of_device(device) else { return };
        let Some(folder) = self.folder_of_space(&space).cloned() else { return };
        let usage = &mut self.usage;
        usage.pending_command_bytes.replace(&folder, &space, pending_before, self.mailboxes.open.bytes);
        usage.finished_command_bytes.replace(&folder, &space, finished_before, self.mailboxes.done.bytes);
        if oldest != oldest_before {
            if let Some((at, _)) = oldest_before {
                usage.oldest_finished.remove(&(folder.clone(), at, device.clone()));
            }
            usage.oldest_finished.extend(oldest.map(|(at, _)| (folder, at, device.clone())));
        }
    }

    /// The finished command to delete when all commands together exceed their quota: the oldest one of the folder that
    /// keeps the most bytes of finished commands. Format 3 deletes the oldest one of the cluster.
    pub(in crate::domain::catalog) fn command_to_evict(&self) -> Option<(DeviceId, CommandId)> {
        if !self.has(Gate::FAIR_SHARES) {
            return self.mailboxes.done.first().map(|(_, device, id)| (device.clone(), *id));
        }
        let (folder, _) = self.usage.finished_command_bytes.folders().max_by_key(|(_, bytes)| *bytes)?;
        let start = (folder.clone(), Timestamp::default(), DeviceId::new(""));
        let (_, _, device) = self.usage.oldest_finished.range(start..).next()?;
        self.mailboxes.oldest_finished(device).map(|(_, id)| (device.clone(), id))
    }

    /// A copy of the catalog in which all commands are released from their connections, as after a disconnect.
    pub(in crate::domain::catalog) fn without_carriers(&self) -> Self {
        let mut catalog = self.clone();
        for (device, command) in self.mailboxes.iter().filter(|(_, command)| command.carrier.is_some()) {
            let mut command = MailboxCommand::clone(command);
            command.leave_carrier(None);
            catalog.put_command(device, &Arc::new(command));
        }
        catalog
    }
}
