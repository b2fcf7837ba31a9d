//! The table of device commands, with its indices and totals.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::domain::device_command::{CommandId, MailboxCommand};
use crate::domain::id::DeviceId;
use crate::domain::timestamp::Timestamp;
use crate::domain::visits;

/// A time-ordered index of commands, with their count and quota bytes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct CommandSchedule {
    /// Only the earliest command of each device is indexed. Indexing all would add a third to each command's memory.
    earliest: OrdSet<(Timestamp, DeviceId, CommandId)>,
    pub(in crate::domain::catalog) count: u64,
    pub(in crate::domain::catalog) bytes: u64,
}

/// One device's contribution to a [`CommandSchedule`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct ScheduleShare {
    earliest: Option<(Timestamp, CommandId)>,
    count: u64,
    bytes: u64,
}

impl CommandSchedule {
    /// The earliest command of any device.
    pub(in crate::domain::catalog) fn first(&self) -> Option<&(Timestamp, DeviceId, CommandId)> {
        self.earliest.get_min()
    }

    fn replace(&mut self, device: &DeviceId, before: &ScheduleShare, after: &ScheduleShare) {
        self.count = self.count - before.count + after.count;
        self.bytes = self.bytes - before.bytes + after.bytes;
        if before.earliest != after.earliest {
            if let Some((at, id)) = before.earliest {
                self.earliest.remove(&(at, device.clone(), id));
            }
            self.earliest.extend(after.earliest.map(|(at, id)| (at, device.clone(), id)));
        }
    }
}

impl ScheduleShare {
    fn add(&mut self, command: &MailboxCommand) {
        let entry = (command.done_at.unwrap_or(command.expires_at), command.id);
        self.earliest = Some(self.earliest.map_or(entry, |known| known.min(entry)));
        self.count += 1;
        self.bytes += command.counted_bytes();
    }
}

/// The commands of one device. Most are usually finished, so the derived fields let a change skip that history.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct DeviceMailbox {
    /// In the order of their acceptance, except that no pending command precedes one with a lower `order_index`.
    commands: Vec<Arc<MailboxCommand>>,
    /// How many finished commands precede the first pending one.
    finished_prefix: usize,
    finished: ScheduleShare,
}

impl DeviceMailbox {
    fn pending(&self) -> impl Iterator<Item = &Arc<MailboxCommand>> + Clone {
        self.commands[self.finished_prefix..].iter().filter(|command| !command.is_done())
    }

    fn pending_share(&self) -> ScheduleShare {
        let mut share = ScheduleShare::default();
        self.pending().for_each(|command| share.add(command));
        share
    }

    fn put(&mut self, command: &Arc<MailboxCommand>) {
        match self.commands[self.finished_prefix..].iter_mut().find(|known| known.id == command.id) {
            Some(known) => *known = Arc::clone(command),
            None => {
                self.commands.reserve_exact(1);
                let is_newer =
                    |it: &Arc<MailboxCommand>| it.order_index > command.order_index && !it.is_done();
                let newer = self.commands[self.finished_prefix..].iter().position(is_newer);
                let position = newer.map_or(self.commands.len(), |it| self.finished_prefix + it);
                self.commands.insert(position, Arc::clone(command));
            }
        }
        if command.is_done() {
            self.finished.add(command);
            let rest = self.commands[self.finished_prefix..].iter();
            self.finished_prefix += rest.take_while(|it| it.is_done()).count();
        }
    }

    fn remove_finished(&mut self, id: CommandId) {
        let Some(position) = self.commands.iter().position(|it| it.id == id && it.is_done()) else { return };
        let removed = self.commands.remove(position);
        self.finished_prefix -= usize::from(position < self.finished_prefix);
        self.finished.count -= 1;
        self.finished.bytes -= removed.counted_bytes();
        self.finished.earliest = self.commands.iter().filter_map(|it| Some((it.done_at?, it.id))).min();
    }
}

/// The mailboxes of all devices that have commands.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct Mailboxes {
    by_device: OrdMap<DeviceId, Arc<DeviceMailbox>>,
    /// Pending commands, by deadline. Its bytes include `outcomes`, which cannot be evicted either.
    pub(in crate::domain::catalog) open: CommandSchedule,
    /// Finished commands, by finish time.
    pub(in crate::domain::catalog) done: CommandSchedule,
    /// The devices with more than one pending command, by that number. A whole fleet often has one command each, which
    /// is not worth the memory of an index.
    crowded: OrdSet<(u64, DeviceId)>,
    /// Recent calls that other commands have displaced, without their payloads and replies.
    outcomes: OrdMap<(DeviceId, CommandId), Arc<MailboxCommand>>,
    /// The same calls, by the time at which they are forgotten.
    outcome_order: OrdSet<(Timestamp, DeviceId, CommandId)>,
}

impl Mailboxes {
    pub(in crate::domain::catalog) fn of(&self, device: &DeviceId) -> &[Arc<MailboxCommand>] {
        self.by_device.get(device).map_or(&[], |mailbox| &mailbox.commands)
    }

    /// The commands of a device that are not done, in the order of their acceptance.
    pub(in crate::domain::catalog) fn pending(
        &self,
        device: &DeviceId,
    ) -> impl Iterator<Item = &Arc<MailboxCommand>> + Clone {
        self.by_device.get(device).into_iter().flat_map(|mailbox| mailbox.pending())
    }

    pub(super) fn finished_count(&self, device: &DeviceId) -> u64 {
        self.by_device.get(device).map_or(0, |mailbox| mailbox.finished.count)
    }

    pub(in crate::domain::catalog) fn oldest_finished(
        &self,
        device: &DeviceId,
    ) -> Option<(Timestamp, CommandId)> {
        self.by_device.get(device)?.finished.earliest
    }

    pub(in crate::domain::catalog) fn get(
        &self,
        device: &DeviceId,
        id: CommandId,
    ) -> Option<&Arc<MailboxCommand>> {
        self.of(device).iter().rfind(|command| command.id == id)
    }

    /// The devices that have pending commands, and at least `min`, with that number.
    pub(super) fn with_pending(&self, min: u64) -> impl Iterator<Item = (&DeviceId, usize)> {
        let crowded = self.crowded.range((min, DeviceId::new(""))..);
        let crowded = crowded.map(|(count, device)| (device, *count as usize));
        let all = (min <= 1).then_some(&self.by_device).into_iter().flatten().inspect(|_| visits::note());
        crowded
            .chain(all.filter(|(_, mailbox)| mailbox.pending().count() == 1).map(|(device, _)| (device, 1)))
    }

    pub(in crate::domain::catalog) fn iter(&self) -> impl Iterator<Item = (&DeviceId, &Arc<MailboxCommand>)> {
        self.by_device
            .iter()
            .inspect(|_| visits::note())
            .flat_map(|(device, mailbox)| mailbox.commands.iter().map(move |it| (device, it)))
    }

    /// Adds a command to its device's mailbox, or replaces the pending one with its ID.
    pub(in crate::domain::catalog) fn put(&mut self, device: &DeviceId, command: &Arc<MailboxCommand>) {
        debug_assert!(!self.get(device, command.id).is_some_and(|it| it.is_done()), "a final status changed");
        self.change(device, |mailbox| mailbox.put(command));
    }

    pub(in crate::domain::catalog) fn remove_finished(&mut self, device: &DeviceId, id: CommandId) {
        self.change(device, |mailbox| mailbox.remove_finished(id));
    }

    pub(in crate::domain::catalog) fn remove_device(&mut self, device: &DeviceId) {
        self.change(device, |mailbox| *mailbox = DeviceMailbox::default());
        let of_device =
            self.outcomes.range((device.clone(), CommandId(0))..=(device.clone(), CommandId(u64::MAX)));
        for id in of_device.map(|((_, id), _)| *id).collect::<Vec<_>>() {
            self.remove_outcome(device, id);
        }
    }

    pub(super) fn outcome(&self, device: &DeviceId, id: CommandId) -> Option<&Arc<MailboxCommand>> {
        self.outcomes.get(&(device.clone(), id))
    }

    /// The outcome that is forgotten first.
    pub(super) fn first_outcome(&self) -> Option<&(Timestamp, DeviceId, CommandId)> {
        self.outcome_order.get_min()
    }

    pub(in crate::domain::catalog) fn outcomes(
        &self,
    ) -> impl Iterator<Item = (&DeviceId, &Arc<MailboxCommand>)> {
        self.outcomes.iter().map(|((device, _), outcome)| (device, outcome))
    }

    pub(super) fn put_outcome(&mut self, device: &DeviceId, outcome: Arc<MailboxCommand>) {
        self.open.bytes += outcome.counted_bytes();
        self.outcome_order.insert((outcome.outcome_kept_until(), device.clone(), outcome.id));
        self.outcomes.insert((device.clone(), outcome.id), outcome);
    }

    pub(super) fn remove_outcome(&mut self, device: &DeviceId, id: CommandId) {
        let Some(outcome) = self.outcomes.remove(&(device.clone(), id)) else { return };
        self.open.bytes -= outcome.counted_bytes();
        self.outcome_order.remove(&(outcome.outcome_kept_until(), device.clone(), id));
    }

    fn change(&mut self, device: &DeviceId, change: impl FnOnce(&mut DeviceMailbox)) {
        let mailbox = Arc::make_mut(self.by_device.entry(device.clone()).or_default());
        let pending_before = mailbox.pending_share();
        let finished_before = mailbox.finished;
        change(mailbox);
        let pending = mailbox.pending_share();
        if pending.count != pending_before.count {
            if pending_before.count > 1 {
                self.crowded.remove(&(pending_before.count, device.clone()));
            }
            self.crowded.extend((pending.count > 1).then(|| (pending.count, device.clone())));
        }
        self.open.replace(device, &pending_before, &pending);
        self.done.replace(device, &finished_before, &mailbox.finished);
        if mailbox.commands.is_empty() {
            self.by_device.remove(device);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::{Arc, CommandId, DeviceId, MailboxCommand, Mailboxes, Timestamp};
    use crate::domain::device_command::CommandStatus;

    #[test]
    fn derived_fields_match_the_commands_after_any_sequence_of_changes() {
        check_all_changes(&Mailboxes::default(), 5);
    }

    fn check_all_changes(before: &Mailboxes, depth: u64) {
        let device = DeviceId::new("d1");
        for (id, is_finished) in (0..3).map(CommandId).flat_map(|id| [(id, false), (id, true)]) {
            let mut mailboxes = before.clone();
            let at = Timestamp::default().plus_seconds(depth % 3);
            let mut command = MailboxCommand::new(id, Bytes::from_static(b"open"), at, 60);
            if is_finished {
                command.finish(CommandStatus::Delivered, Some(at));
            }
            if mailboxes.get(&device, id).is_some_and(|it| it.is_done()) {
                mailboxes.remove_finished(&device, id);
            } else {
                mailboxes.put(&device, &Arc::new(command));
            }

            let all = mailboxes.of(&device).iter();
            let finished = all.clone().filter_map(|it| Some((it.done_at?, it.id)));
            assert!(mailboxes.pending(&device).eq(all.clone().filter(|it| !it.is_done())));
            assert_eq!(mailboxes.finished_count(&device), finished.clone().count() as u64);
            assert_eq!(mailboxes.oldest_finished(&device), finished.min());
            let pending = mailboxes.pending(&device).count();
            for min in 1..4 {
                let expected = (pending as u64 >= min).then_some((&device, pending));
                assert!(mailboxes.with_pending(min).eq(expected));
            }
            let mut restored = Mailboxes::default();
            all.for_each(|command| restored.put(&device, command));
            assert_eq!(restored, mailboxes);
            if depth > 1 {
                check_all_changes(&mailboxes, depth - 1);
            }
        }
    }
}
