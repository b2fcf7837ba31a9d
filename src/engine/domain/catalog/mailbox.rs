//! Commands: how they are accepted, and how their status follows what connections report.
//!
//! The status is true because it changes only here. A connection gets a command from the entry that marks it as sent,
//! and the end of a connection is an entry too, even if its node is lost.

use std::sync::Arc;

use bytes::Bytes;

use super::entity::Resource;
use super::event::{Event, Outcome};
use super::mailbox_change::{MailboxChange, MailboxStep};
use super::registries::check_count;
use super::rejection::{Limit, Rejection};
use super::spool_table::SpoolItem;
use super::state::{Catalog, not_found};
use crate::domain::address::{CanonicalTopic, TopicClass};
use crate::domain::device_command::{CommandEnding, CommandId, CommandStatus, MailboxCommand, MailboxUse};
use crate::domain::fairness::SharedResource;
use crate::domain::id::DeviceId;
use crate::domain::kind::Kind;
use crate::domain::principal::SpaceId;
use crate::domain::session::{Session, SessionId};
use crate::domain::timestamp::Timestamp;
use crate::mqtt::qos::QoS;

/// Finished commands of one device that are kept, however low its quota is.
const DONE_PER_DEVICE_MIN: u64 = 20;
/// For how long, in seconds.
const DONE_KEPT_S: u64 = 7 * 24 * 60 * 60;

impl Catalog {
    /// The commands of a device, in the order of their acceptance.
    pub fn commands_of(&self, device: &DeviceId) -> &[Arc<MailboxCommand>] {
        self.mailboxes.of(device)
    }

    /// One of them.
    ///
    /// # Errors
    /// [`Rejection::NotFound`].
    pub fn require_command(
        &self,
        device: &DeviceId,
        id: CommandId,
    ) -> Result<&Arc<MailboxCommand>, Rejection> {
        self.existing_device(device)?;
        self.mailboxes.get(device, id).ok_or_else(|| not_found(Resource::Command, &id.to_string()))
    }

    /// How many commands are not done, and the bytes that all count for.
    pub fn command_totals(&self) -> (u64, u64) {
        let (open, done) = (&self.mailboxes.open, &self.mailboxes.done);
        (open.count, open.bytes + done.bytes)
    }

    /// Whether a connection has commands that it has not reported on.
    pub fn carries_commands(&self, session: &Session) -> bool {
        session.principal.device().is_some_and(|device| self.carried(device, session.id).next().is_some())
    }

    /// What a publish to a topic means for commands.
    #[inline]
    pub fn mailbox_use(&self, space: &SpaceId, topic: &CanonicalTopic) -> Option<MailboxUse> {
        match topic.class() {
            TopicClass::Device { kind: Kind::Commands, .. } => {
                Some(self.session_settings(space)?.mailbox_s).filter(|it| *it > 0).map(MailboxUse::Command)
            }
            TopicClass::Device { kind: Kind::Events, .. } => {
                CommandId::of_reply(topic.suffix()).map(|(id, has_failed)| MailboxUse::Reply(id, has_failed))
            }
            _ => None,
        }
    }

    pub(super) fn change_mailbox(
        &mut self,
        MailboxChange { device, id, at, step }: MailboxChange,
        events: &mut Vec<Event>,
    ) -> Result<Outcome, Rejection> {
        match step {
            MailboxStep::Send(command) => {
                self.accept_command(&device, &command, events).map(Outcome::Command)
            }
            MailboxStep::Cancel => {
                let status = self.require_command(&device, id)?.status;
                let cancel = |command: &mut MailboxCommand| command.finish(CommandStatus::Canceled, Some(at));
                let may_cancel =
                    status == CommandStatus::Waiting || status == CommandStatus::Sent && self.has_format_4();
                let canceled = may_cancel.then(|| self.change_command(&device, id, cancel, events)).flatten();
                canceled.map(Outcome::Command).ok_or(Rejection::NotWaiting { id, status })
            }
            report => {
                self.change_command(&device, id, |command| take_report(command, report, at), events);
                Ok(Outcome::Done)
            }
        }
    }

    fn accept_command(
        &mut self,
        device: &DeviceId,
        command: &Arc<MailboxCommand>,
        events: &mut Vec<Event>,
    ) -> Result<Arc<MailboxCommand>, Rejection> {
        let (id, at) = (command.id, command.created_at);
        let owner = Arc::clone(self.existing_device(device)?);
        if let Some(first) = self.mailboxes.get(device, id) {
            return Ok(Arc::clone(first));
        }
        let replaced = self.check_room_for(device, command)?;
        let copy = self.copy_for_outputs(device, command);
        copy.as_ref().map_or(Ok(()), |item| self.spool.check_room(item))?;

        for older in replaced {
            let replace = |older: &mut MailboxCommand| {
                older.ending = Some(Box::new(CommandEnding::ReplacedBy(id)));
                older.finish(CommandStatus::Canceled, Some(at));
            };
            self.change_command(device, older, replace, events);
        }
        self.mark_superseded(device, command, events);
        if let Some(item) = copy {
            self.add_to_spool(item, None, events);
        }
        self.show_command(&owner, command, events);
        self.put_command(device, command);
        self.forget_beyond_quota();
        self.hand_over(device, Some(at), events);
        self.require_command(device, id).cloned()
    }

    /// Returns the commands that a new one replaces. They make room for it.
    fn check_room_for(&self, device: &DeviceId, new: &MailboxCommand) -> Result<Vec<CommandId>, Rejection> {
        let open = self.mailboxes.pending(device);
        // Superseded commands on a dead connection must not keep the latest one out.
        let is_full = open.clone().count() as u64 >= self.limits.commands_per_device_max;
        let is_replaced = |it: &&Arc<MailboxCommand>| {
            it.status == CommandStatus::Waiting && !new.key.is_empty() && it.key == new.key
                || is_full && self.is_superseded(it, new)
        };
        let (replaced, kept): (Vec<_>, Vec<_>) = open.partition(is_replaced);
        check_count(kept.len(), Some(self.limits.commands_per_device_max), Limit::CommandsPerDevice)?;
        let freed: u64 = replaced.iter().map(|command| command.counted_bytes()).sum();
        let max = self.limits.command_bytes_max;
        if self.mailboxes.open.bytes - freed + new.counted_bytes() > max {
            return Err(Rejection::TooMany { limit: Limit::CommandBytes, max });
        }
        let space = SpaceId::Registry(self.existing_device(device)?.registry_id.clone());
        self.check_share(&space, SharedResource::CommandBytes, new.counted_bytes().saturating_sub(freed))?;
        Ok(replaced.iter().map(|command| command.id).collect())
    }

    /// Outputs get what is published to `commands`, and turning the mailbox on must not end that.
    fn copy_for_outputs(&self, device: &DeviceId, command: &MailboxCommand) -> Option<SpoolItem> {
        let registry = &self.devices.get(device).filter(|_| self.has_outputs())?.registry_id;
        let topic = CanonicalTopic::parse(&command.topic(device), registry).ok()?;
        let space = SpaceId::Registry(registry.clone());
        (!self.outputs_taking(&space, &topic).is_empty()).then(|| SpoolItem::Message {
            client_id: "".into(),
            space,
            topic: topic.shared(),
            payload: command.payload.clone(),
            properties: Bytes::copy_from_slice(&command.properties),
            qos: QoS::AtLeastOnce,
            retain: false,
            is_stored: false,
            is_will: false,
            at: command.created_at,
            origin: None,
            publisher: None,
        })
    }

    /// A device that wakes up to a full mailbox must not push out the statuses of those very commands.
    fn done_per_device_max(&self) -> u64 {
        let quota = if self.has_format_4() { self.limits.commands_per_device_max } else { 0 };
        quota.max(DONE_PER_DEVICE_MIN)
    }

    /// Whether a command is in flight, and must not be sent again once `new` is accepted.
    fn is_superseded(&self, older: &MailboxCommand, new: &MailboxCommand) -> bool {
        self.has_format_4() && older.carrier.is_some() && !new.key.is_empty() && older.key == new.key
    }

    /// The device may still acknowledge the superseded commands, so they keep their status for now.
    fn mark_superseded(&mut self, device: &DeviceId, new: &MailboxCommand, events: &mut Vec<Event>) {
        let older = self.mailboxes.pending(device);
        let unmarked = older.filter(|it| self.is_superseded(it, new) && it.successor().is_none());
        for id in unmarked.map(|it| it.id).collect::<Vec<_>>() {
            let ending = Some(Box::new(CommandEnding::ReplacedBy(new.id)));
            self.change_command(device, id, |it| it.ending = ending, events);
        }
    }

    /// Changes a command that is not done, and returns it.
    pub(super) fn change_command(
        &mut self,
        device: &DeviceId,
        id: CommandId,
        change: impl FnOnce(&mut MailboxCommand),
        events: &mut Vec<Event>,
    ) -> Option<Arc<MailboxCommand>> {
        let mut command = MailboxCommand::clone(self.mailboxes.get(device, id).filter(|it| !it.is_done())?);
        change(&mut command);
        let command = Arc::new(command);
        self.put_command(device, &command);
        if command.is_done() {
            self.note_command(device, &command, events);
            events.push(Event::CommandDone { command: Arc::clone(&command) });
            let others = self.mailboxes.of(device).iter().filter(|it| it.is_done() && it.id != id);
            if self.mailboxes.finished_count(device) > self.done_per_device_max()
                && let Some(oldest) = others.min_by_key(|it| it.done_at).map(|it| it.id)
            {
                self.remove_command(device, oldest);
            }
            self.forget_beyond_quota();
        }
        Some(command)
    }

    fn forget_beyond_quota(&mut self) {
        while self.command_totals().1 > self.limits.command_bytes_max
            && let Some((device, id)) = self.command_to_evict()
        {
            self.remove_command(&device, id);
        }
    }

    fn carried(&self, device: &DeviceId, connection: SessionId) -> impl Iterator<Item = CommandId> {
        let pending = self.mailboxes.pending(device);
        pending.filter(move |it| it.carrier.is_some_and(|by| by.connection == connection)).map(|it| it.id)
    }

    /// A connection has ended: what it had not seen acknowledged waits again, or goes to another.
    pub(super) fn take_back_commands(
        &mut self,
        ended: &Session,
        at: Option<Timestamp>,
        events: &mut Vec<Event>,
    ) {
        let Some(device) = ended.principal.device() else { return };
        for id in self.carried(device, ended.id).collect::<Vec<_>>() {
            self.change_command(device, id, |command| command.leave_carrier(at), events);
        }
        self.hand_over(device, at, events);
    }

    /// When the next command expires, or is forgotten.
    pub(super) fn next_command_due(&self) -> Option<Timestamp> {
        let expires = self.mailboxes.open.first().map(|(at, ..)| *at);
        let forgotten = self.mailboxes.done.first().map(|(at, ..)| at.plus_seconds(DONE_KEPT_S));
        expires.into_iter().chain(forgotten).min()
    }

    /// Lets one command expire, or forgets one. Returns whether one was due.
    pub(super) fn advance_commands(&mut self, now: Timestamp, events: &mut Vec<Event>) -> bool {
        let (open, done) = (self.mailboxes.open.first(), self.mailboxes.done.first());
        if let Some((at, device, id)) = open.filter(|(at, ..)| *at <= now).cloned() {
            self.change_command(&device, id, |it| it.finish(CommandStatus::Expired, Some(at)), events);
        } else if let Some((_, device, id)) = done.filter(|it| it.0.plus_seconds(DONE_KEPT_S) <= now).cloned()
        {
            self.remove_command(&device, id);
        } else {
            return false;
        }
        true
    }

    /// Puts back a command of a snapshot.
    pub(super) fn insert_command(
        &mut self,
        device: &DeviceId,
        command: &Arc<MailboxCommand>,
    ) -> Result<(), Rejection> {
        self.existing_device(device)?;
        if self.mailboxes.get(device, command.id).is_some() {
            return Err(Rejection::IdTaken {
                resource: Resource::Command,
                id: command.id.to_string().into(),
            });
        }
        self.put_command(device, command);
        Ok(())
    }
}

fn take_report(command: &mut MailboxCommand, report: MailboxStep, at: Timestamp) {
    let carrier = command.carrier.map(|carrier| carrier.connection);
    match report {
        MailboxStep::Written(by) if carrier == Some(by) => command.leave_carrier(Some(at)),
        MailboxStep::Skipped(by) if carrier == Some(by) => {
            // A command that was never written has not used up one of its limited attempts.
            command.attempts = command.attempts.saturating_sub(u32::from(command.attempts_max > 0));
            command.requeue(Some(at));
        }
        // The tick that lets it expire may not have come yet.
        MailboxStep::Acknowledged | MailboxStep::Rejected(_) | MailboxStep::Replied(..)
            if at >= command.expires_at =>
        {
            command.finish(CommandStatus::Expired, None);
        }
        // Also from a connection that the log has ended meanwhile: the device has the command all the same.
        MailboxStep::Acknowledged if command.attempts > 0 => {
            (command.status, command.carrier) = (CommandStatus::Delivered, None);
            command.delivered_at.get_or_insert(at);
            if !command.expects_reply {
                command.finish(CommandStatus::Delivered, Some(at));
            }
        }
        MailboxStep::Rejected(reason) if command.attempts > 0 && command.delivered_at.is_none() => {
            command.ending = Some(Box::new(CommandEnding::Rejected(reason)));
            command.finish(CommandStatus::Failed, Some(at));
        }
        MailboxStep::Replied(reply, has_failed) if command.awaits_reply() => {
            command.ending = CommandEnding::of_reply(&reply);
            command.delivered_at.get_or_insert(at);
            command
                .finish(if has_failed { CommandStatus::Failed } else { CommandStatus::Succeeded }, Some(at));
        }
        _ => {}
    }
}
