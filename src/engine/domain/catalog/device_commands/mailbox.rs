//! Accepts device commands, and updates their status from the reports of connections.
//!
//! The status stays accurate because it changes only through the log. The entry that assigns a command to a connection
//! also marks it as sent. Every disconnect is a log entry too, even if the node fails.

use std::sync::Arc;

use bytes::Bytes;

use super::mailbox_change::{MailboxChange, MailboxStep};
use crate::domain::address::{CanonicalTopic, TopicClass};
use crate::domain::catalog::entity::{Device, Resource};
use crate::domain::catalog::event::{Event, Outcome};
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::queues::spool_table::SpoolItem;
use crate::domain::catalog::rejection::{Limit, Rejection};
use crate::domain::catalog::resources::registries::check_count;
use crate::domain::catalog::state::{Catalog, not_found};
use crate::domain::device_command::{CommandEnding, CommandId, CommandStatus, MailboxCommand, MailboxUse};
use crate::domain::fairness::SharedResource;
use crate::domain::id::DeviceId;
use crate::domain::kind::Kind;
use crate::domain::not_sent::NotSentCause;
use crate::domain::principal::SpaceId;
use crate::domain::rollout::progress::Rollout;
use crate::domain::session::{Session, SessionId};
use crate::domain::timestamp::Timestamp;
use crate::mqtt::qos::QoS;

/// The number of finished commands kept per device, even if the command quota is lower.
const DONE_PER_DEVICE_MIN: u64 = 20;
/// How long finished commands are kept, in seconds.
const DONE_KEPT_S: u64 = 7 * 24 * 60 * 60;

impl Catalog {
    /// The commands of a device, in the order of their acceptance.
    pub fn commands_of(&self, device: &DeviceId) -> &[Arc<MailboxCommand>] {
        self.mailboxes.of(device)
    }

    /// Looks up one command of a device.
    ///
    /// # Errors
    /// [`Rejection::NotFound`].
    pub fn require_command(
        &self,
        device: &DeviceId,
        id: CommandId,
    ) -> Result<&Arc<MailboxCommand>, Rejection> {
        self.existing_device(device)?;
        let found = self.mailboxes.get(device, id).or_else(|| self.mailboxes.outcome(device, id));
        found.ok_or_else(|| not_found(Resource::Command, &id.to_string()))
    }

    /// The number of finished commands that are still kept, and their quota bytes.
    pub fn finished_command_totals(&self) -> (u64, u64) {
        (self.mailboxes.done.count, self.mailboxes.done.bytes)
    }

    /// The number of pending commands, and the quota bytes of all commands, including finished ones.
    pub fn command_totals(&self) -> (u64, u64) {
        let (open, done) = (&self.mailboxes.open, &self.mailboxes.done);
        (open.count, open.bytes + done.bytes)
    }

    /// Whether a connection has commands that it has not reported on.
    pub fn carries_commands(&self, session: &Session) -> bool {
        session.principal.device().is_some_and(|device| self.carried(device, session.id).next().is_some())
    }

    /// Whether a publish to this topic creates a command or replies to one.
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

    pub(in crate::domain::catalog) fn change_mailbox(
        &mut self,
        MailboxChange { device, id, at, step }: MailboxChange,
        events: &mut Vec<Event>,
    ) -> Result<Outcome, Rejection> {
        match step {
            MailboxStep::Send(mut command) => {
                if self.has(Gate::DEFERRED_COMMANDS) {
                    Arc::make_mut(&mut command).order_index = self.stamp.index;
                }
                let accepted = match command.is_call() {
                    true => self.accept_call(&device, &command, events),
                    false => self.accept_command(&device, &command, None, events),
                };
                accepted.map(Outcome::Command)
            }
            MailboxStep::OverQuota(command) => self.store_over_quota(&device, command, events),
            MailboxStep::Cancel => {
                let status = self.require_command(&device, id)?.status;
                let cancel = |command: &mut MailboxCommand| command.finish(CommandStatus::Canceled, Some(at));
                let may_cancel = status == CommandStatus::Waiting
                    || status == CommandStatus::Sent && self.has(Gate::WITHDRAWAL_OF_SENT_COMMANDS);
                let canceled = may_cancel.then(|| self.change_command(&device, id, cancel, events)).flatten();
                canceled.map(Outcome::Command).ok_or(Rejection::NotWaiting { id, status })
            }
            report => {
                // A skipped command must not be assigned again at once, because it would be skipped again.
                let may_free_room = !matches!(report, MailboxStep::Skipped(_));
                self.change_command(&device, id, |command| apply_report(command, report, at), events);
                if may_free_room && self.has_deferred_commands(&device) {
                    self.hand_over(&device, Some(at), events);
                }
                Ok(Outcome::Done)
            }
        }
    }

    /// `origin` is the rollout that sends the command.
    pub(in crate::domain::catalog) fn accept_command(
        &mut self,
        device: &DeviceId,
        command: &Arc<MailboxCommand>,
        origin: Option<&Rollout>,
        events: &mut Vec<Event>,
    ) -> Result<Arc<MailboxCommand>, Rejection> {
        let (id, at) = (command.id, command.created_at);
        let owner = Arc::clone(self.existing_device(device)?);
        owner.require_own_topics("commands")?;
        if let Some(first) = self.mailboxes.get(device, id) {
            return Ok(Arc::clone(first));
        }
        let replaced = self.check_room_for(device, command)?;
        self.check_room_for_outputs(device, command)?;

        self.override_older_rollouts(&owner, &command.key, origin, at);
        self.replace_commands(device, replaced, command, events);
        self.store_command(&owner, command, events);
        self.hand_over(device, Some(at), events);
        self.require_command(device, id).cloned()
    }

    /// Stores a command as failed. It replaces nothing, and no output or live view gets a copy.
    fn store_over_quota(
        &mut self,
        device: &DeviceId,
        mut command: Arc<MailboxCommand>,
        events: &mut Vec<Event>,
    ) -> Result<Outcome, Rejection> {
        self.existing_device(device)?;
        let (id, at) = (command.id, command.created_at);
        if self.mailboxes.get(device, id).is_none() {
            Arc::make_mut(&mut command).order_index = self.stamp.index;
            self.put_command(device, &command);
            let fail = |it: &mut MailboxCommand| {
                it.ending = Some(Box::new(CommandEnding::OverQuota));
                it.finish(CommandStatus::Failed, Some(at));
            };
            self.change_command(device, id, fail, events);
        }
        Ok(Outcome::Done)
    }

    /// Replaces the device's commands that have the key of `new`, which need not be in the mailbox.
    pub(in crate::domain::catalog) fn replace_by_key(
        &mut self,
        device: &DeviceId,
        new: &MailboxCommand,
        events: &mut Vec<Event>,
    ) {
        let waiting = self.mailboxes.pending(device).filter(|it| is_waiting_with_key_of(it, new));
        let replaced = waiting.map(|it| it.id).collect();
        self.replace_commands(device, replaced, new, events);
    }

    fn replace_commands(
        &mut self,
        device: &DeviceId,
        replaced: Vec<CommandId>,
        new: &MailboxCommand,
        events: &mut Vec<Event>,
    ) {
        for older in replaced {
            let replace = |older: &mut MailboxCommand| {
                older.ending = Some(Box::new(CommandEnding::ReplacedBy(new.id)));
                older.finish(CommandStatus::Canceled, Some(new.created_at));
            };
            self.change_command(device, older, replace, events);
        }
        self.mark_superseded(device, new, events);
    }

    /// Puts a new command into the mailbox, and shows it to outputs and live views. Checks no quota.
    pub(in crate::domain::catalog) fn store_command(
        &mut self,
        device: &Device,
        command: &Arc<MailboxCommand>,
        events: &mut Vec<Event>,
    ) {
        if let Some(item) = self.copy_for_outputs(&device.id, command) {
            self.add_to_spool(item, None, events);
        }
        self.show_command(device, command, events);
        self.put_command(&device.id, command);
        self.evict_finished_commands(command.created_at);
    }

    /// Checks that the spool has room for a copy of a new command, if an output needs one.
    pub(in crate::domain::catalog) fn check_room_for_outputs(
        &self,
        device: &DeviceId,
        command: &MailboxCommand,
    ) -> Result<(), Rejection> {
        self.copy_for_outputs(device, command).map_or(Ok(()), |item| self.spool.check_room(&item))
    }

    /// Checks the quotas for a new command. Returns the commands that it replaces, which do not count toward the
    /// quotas.
    fn check_room_for(&self, device: &DeviceId, new: &MailboxCommand) -> Result<Vec<CommandId>, Rejection> {
        let is_separate = self.has(Gate::SEPARATE_CALLS);
        let open = self.mailboxes.pending(device).filter(|it| !is_separate || it.is_call() == new.is_call());
        // Superseded commands on a dead connection must not keep the latest one out.
        let is_full = open.clone().count() as u64 >= self.limits.commands_per_device_max;
        let is_replaced = |it: &&Arc<MailboxCommand>| {
            is_waiting_with_key_of(it, new) || is_full && self.is_superseded(it, new)
        };
        let (replaced, kept): (Vec<_>, Vec<_>) = open.partition(is_replaced);
        check_count(kept.len(), Some(self.limits.commands_per_device_max), Limit::CommandsPerDevice)?;
        let freed: u64 = replaced.iter().map(|command| command.counted_bytes()).sum();
        self.check_command_bytes(device, new.counted_bytes(), freed)?;
        Ok(replaced.iter().map(|command| command.id).collect())
    }

    /// Checks the quota in bytes and the fair share, for a command that replaces `freed` bytes.
    pub(super) fn check_command_bytes(
        &self,
        device: &DeviceId,
        bytes: u64,
        freed: u64,
    ) -> Result<(), Rejection> {
        let max = self.limits.command_bytes_max;
        if self.mailboxes.open.bytes - freed + bytes > max {
            return Err(Rejection::TooMany { limit: Limit::CommandBytes, max });
        }
        let space = SpaceId::Registry(self.existing_device(device)?.registry_id.clone());
        self.check_share(&space, SharedResource::CommandBytes, bytes.saturating_sub(freed))
    }

    /// A copy of a command for outputs, which must keep receiving `commands` messages when the mailbox is enabled.
    fn copy_for_outputs(&self, device: &DeviceId, command: &MailboxCommand) -> Option<SpoolItem> {
        let registry = &self.devices.get(device).filter(|_| self.has_outputs())?.registry_id;
        let topic = CanonicalTopic::parse(&command.topic(device), registry).ok()?;
        let space = SpaceId::Registry(registry.clone());
        (!self.outputs_matching(&space, &topic).is_empty()).then(|| SpoolItem::Message {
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

    /// The number of finished commands to keep. A device that drains a full mailbox must not evict those commands'
    /// statuses.
    fn done_per_device_max(&self) -> u64 {
        let quota =
            if self.has(Gate::COMMAND_HISTORY_BY_QUOTA) { self.limits.commands_per_device_max } else { 0 };
        quota.max(DONE_PER_DEVICE_MIN)
    }

    /// The finished command or call that makes room for `newest`, if the device has too many. Calls use the room that
    /// commands leave, and at least [`DONE_PER_DEVICE_MIN`] places of their own.
    fn surplus_of_history(&self, device: &DeviceId, newest: CommandId) -> Option<CommandId> {
        let (count, max) = (self.mailboxes.finished_count(device), self.done_per_device_max());
        let finished = (count > max).then(|| self.mailboxes.of(device).iter().filter(|it| it.is_done()))?;
        let is_call = match finished.clone().filter(|it| it.is_call()).count() as u64 {
            _ if !self.has(Gate::SEPARATE_CALLS) => None,
            calls if count - calls > max => Some(false),
            calls if calls > DONE_PER_DEVICE_MIN => Some(true),
            _ => return None,
        };
        let others =
            finished.filter(|it| it.id != newest && is_call.is_none_or(|is_call| it.is_call() == is_call));
        others.min_by_key(|it| it.done_at).map(|it| it.id)
    }

    /// Whether a command is in flight, and must not be sent again once `new` is accepted.
    fn is_superseded(&self, older: &MailboxCommand, new: &MailboxCommand) -> bool {
        self.has(Gate::WITHDRAWAL_OF_SENT_COMMANDS)
            && older.carrier.is_some()
            && !new.key.is_empty()
            && older.key == new.key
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

    /// Updates a pending command, and returns the new version.
    pub(super) fn change_command(
        &mut self,
        device: &DeviceId,
        id: CommandId,
        change: impl FnOnce(&mut MailboxCommand),
        events: &mut Vec<Event>,
    ) -> Option<Arc<MailboxCommand>> {
        let mut command = MailboxCommand::clone(self.mailboxes.get(device, id).filter(|it| !it.is_done())?);
        let payload_bytes = command.payload.len();
        change(&mut command);
        if command.payload.len() < payload_bytes && self.has(Gate::PAYLOAD_SIZES) {
            command.original_payload_bytes = payload_bytes as u32;
        }
        let command = Arc::new(command);
        self.put_command(device, &command);
        if command.is_done() {
            self.note_command(device, &command, events);
            self.settle_bulk_command(device, &command);
            events.push(Event::CommandDone { device: device.clone(), command: Arc::clone(&command) });
            if let Some(oldest) = self.surplus_of_history(device, id) {
                self.displace_command(device, oldest, command.created_at);
            }
            self.evict_finished_commands(command.created_at);
        }
        Some(command)
    }

    /// `now` may be earlier than the real time.
    fn evict_finished_commands(&mut self, now: Timestamp) {
        while self.command_totals().1 > self.limits.command_bytes_max
            && let Some((device, id)) = self.command_to_evict()
        {
            let calls = self.mailboxes.of(&device).iter().filter(|it| it.is_call() && it.is_done());
            let call = self.has(Gate::SEPARATE_CALLS).then(|| calls.min_by_key(|it| it.done_at)).flatten();
            self.displace_command(&device, call.map_or(id, |call| call.id), now);
        }
    }

    fn carried(&self, device: &DeviceId, connection: SessionId) -> impl Iterator<Item = CommandId> {
        let pending = self.mailboxes.pending(device);
        pending.filter(move |it| it.carrier.is_some_and(|by| by.connection == connection)).map(|it| it.id)
    }

    /// Releases the unacknowledged commands of a closed connection, and reassigns them if another connection
    /// subscribes.
    pub(in crate::domain::catalog) fn take_back_commands(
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

    /// The next time at which a pending command expires or a finished command is deleted.
    pub(in crate::domain::catalog) fn next_command_due(&self) -> Option<Timestamp> {
        let expires = self.mailboxes.open.first().map(|(at, ..)| *at);
        let forgotten = self.mailboxes.done.first().map(|(at, ..)| at.plus_seconds(DONE_KEPT_S));
        let outcome = self.mailboxes.first_outcome().map(|(at, ..)| *at);
        expires.into_iter().chain(forgotten).chain(outcome).min()
    }

    /// Expires one pending command, or deletes one old finished command. Returns whether any was due.
    pub(in crate::domain::catalog) fn advance_commands(
        &mut self,
        now: Timestamp,
        events: &mut Vec<Event>,
    ) -> bool {
        let (open, done) = (self.mailboxes.open.first(), self.mailboxes.done.first());
        if let Some((at, device, id)) = open.filter(|(at, ..)| *at <= now).cloned() {
            self.change_command(&device, id, |it| it.finish(CommandStatus::Expired, Some(at)), events);
        } else if let Some((_, device, id)) = done.filter(|it| it.0.plus_seconds(DONE_KEPT_S) <= now).cloned()
        {
            self.remove_command(&device, id);
        } else if let Some((_, device, id)) = self.mailboxes.first_outcome().filter(|it| it.0 <= now).cloned()
        {
            self.change_commands_of(&device, |mailboxes| mailboxes.remove_outcome(&device, id));
        } else {
            return false;
        }
        true
    }

    /// Restores a command from a snapshot.
    pub(in crate::domain::catalog) fn insert_command(
        &mut self,
        device: &DeviceId,
        command: &Arc<MailboxCommand>,
    ) -> Result<(), Rejection> {
        self.check_command_is_new(device, command.id)?;
        self.put_command(device, command);
        Ok(())
    }

    pub(super) fn check_command_is_new(&self, device: &DeviceId, id: CommandId) -> Result<(), Rejection> {
        self.existing_device(device)?;
        if self.mailboxes.get(device, id).or_else(|| self.mailboxes.outcome(device, id)).is_some() {
            return Err(Rejection::IdTaken { resource: Resource::Command, id: id.to_string().into() });
        }
        Ok(())
    }
}

fn is_waiting_with_key_of(older: &MailboxCommand, new: &MailboxCommand) -> bool {
    older.status == CommandStatus::Waiting && !new.key.is_empty() && older.key == new.key
}

fn apply_report(command: &mut MailboxCommand, report: MailboxStep, at: Timestamp) {
    let carrier = command.carrier.map(|carrier| carrier.connection);
    match report {
        MailboxStep::Written(by) if carrier == Some(by) && command.is_call() && !command.expects_reply => {
            command.finish(CommandStatus::Sent, Some(at));
        }
        MailboxStep::Skipped(by) if carrier == Some(by) && command.is_call() => {
            command.finish_unsent(NotSentCause::NotWritten, at);
        }
        MailboxStep::Written(by) if carrier == Some(by) => command.leave_carrier(Some(at)),
        MailboxStep::Skipped(by) if carrier == Some(by) => {
            // A command that was never written has not used up one of its limited attempts.
            command.attempts = command.attempts.saturating_sub(u32::from(command.attempts_max > 0));
            command.requeue(Some(at));
        }
        // The deadline has passed, but the tick that expires the command has not run yet.
        MailboxStep::Acknowledged | MailboxStep::Rejected(_) | MailboxStep::Replied(..)
            if at >= command.expires_at =>
        {
            command.finish(CommandStatus::Expired, None);
        }
        // Accept the PUBACK even if the log has since ended its connection, because the device has the command.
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
            command.ending = reply.into_ending();
            command.delivered_at.get_or_insert(at);
            command
                .finish(if has_failed { CommandStatus::Failed } else { CommandStatus::Succeeded }, Some(at));
        }
        _ => {}
    }
}
