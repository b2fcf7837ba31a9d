//! The commands of all devices, and what is derived from them.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::domain::device_command::{CommandId, MailboxCommand};
use crate::domain::id::DeviceId;
use crate::domain::timestamp::Timestamp;

/// Commands by a time, and the bytes that they count for.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Agenda {
    pub(super) by_time: OrdSet<(Timestamp, DeviceId, CommandId)>,
    pub(super) bytes: u64,
}

/// A device has few commands, so they are a list in the order of their acceptance.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Mailboxes {
    by_device: OrdMap<DeviceId, Arc<Vec<Arc<MailboxCommand>>>>,
    /// Those that are not done, by their deadlines.
    pub(super) open: Agenda,
    /// The others, by when they were done.
    pub(super) done: Agenda,
}

impl Mailboxes {
    pub(super) fn of(&self, device: &DeviceId) -> &[Arc<MailboxCommand>] {
        self.by_device.get(device).map_or(&[], |commands| commands.as_slice())
    }

    pub(super) fn get(&self, device: &DeviceId, id: CommandId) -> Option<&Arc<MailboxCommand>> {
        self.of(device).iter().find(|command| command.id == id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&DeviceId, &Arc<MailboxCommand>)> {
        self.by_device.iter().flat_map(|(device, commands)| commands.iter().map(move |it| (device, it)))
    }

    /// Adds a command as the newest of its device, or replaces the one with its id.
    pub(super) fn put(&mut self, device: &DeviceId, command: &Arc<MailboxCommand>) {
        let commands = Arc::make_mut(self.by_device.entry(device.clone()).or_default());
        let before = match commands.iter_mut().find(|known| known.id == command.id) {
            Some(known) => Some(std::mem::replace(known, Arc::clone(command))),
            None => {
                commands.reserve_exact(1);
                commands.push(Arc::clone(command));
                None
            }
        };
        if let Some(before) = before {
            self.release(device, &before);
        }
        let (agenda, at) = self.agenda_of(command);
        agenda.by_time.insert((at, device.clone(), command.id));
        agenda.bytes += command.counted_bytes();
    }

    pub(super) fn remove(&mut self, device: &DeviceId, id: CommandId) {
        let Some(commands) = self.by_device.get_mut(device) else { return };
        let Some(position) = commands.iter().position(|command| command.id == id) else { return };
        let command = Arc::make_mut(commands).remove(position);
        if commands.is_empty() {
            self.by_device.remove(device);
        }
        self.release(device, &command);
    }

    pub(super) fn remove_device(&mut self, device: &DeviceId) {
        for command in self.by_device.remove(device).unwrap_or_default().iter() {
            self.release(device, command);
        }
    }

    /// The same after all connections have ended.
    pub(super) fn without_carriers(&self) -> Self {
        let mut mailboxes = self.clone();
        for (device, command) in self.iter().filter(|(_, command)| command.carrier.is_some()) {
            let mut command = MailboxCommand::clone(command);
            command.leave_carrier(None);
            mailboxes.put(device, &Arc::new(command));
        }
        mailboxes
    }

    fn release(&mut self, device: &DeviceId, command: &MailboxCommand) {
        let (agenda, at) = self.agenda_of(command);
        agenda.by_time.remove(&(at, device.clone(), command.id));
        agenda.bytes -= command.counted_bytes();
    }

    fn agenda_of(&mut self, command: &MailboxCommand) -> (&mut Agenda, Timestamp) {
        match command.done_at {
            Some(at) => (&mut self.done, at),
            None => (&mut self.open, command.expires_at),
        }
    }
}
