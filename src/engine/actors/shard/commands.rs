//! Delivers device commands to this shard's connections, and reports their status through the Raft log.
//!
//! A command waits outside the outbox until it has a packet ID and room in the output. In the outbox's queue, it could
//! overflow the queue and close a slow session. The [`super::command_gate`] checks its deadline again at the socket.
//!
//! In a persistent session, a command's packet ID derives from its own ID, so that any node resends it with the same
//! one (MQTT-4.4.0-1). Some libraries keep a record for a packet ID until it is resent.

use std::sync::Arc;

use super::acknowledgement::DUP_FLAG;
use super::frame::{encode_acknowledged, encode_plain};
use super::inbox::Control;
use super::link::BacklogState;
use super::outbox::{TakenFrom, TakenMessage};
use super::pending_command::PendingCommand;
use super::state::ShardState;
use super::wheel::TICK_MS;
use crate::actors::address::slot::{LocalSlot, OutboxSlot};
use crate::actors::close::CloseReason;
use crate::actors::message::OutgoingMessage;
use crate::actors::message::route::PacketOptions;
use crate::clock;
use crate::domain::catalog::{Catalog, MailboxChange, MailboxStep};
use crate::domain::device_command::{Handover, MailboxCommand};
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;
use crate::mqtt::reason::Reason;
use crate::store::Urgency;

/// How long a command waits for its packet ID while another message has it: 30 s.
const IDENTIFIER_WAIT_TICKS: u32 = (30_000 / TICK_MS) as u32;
/// Commands may take this much of an outbox that messages have filled, so that a stream cannot keep them out.
const RESERVED_BYTES: usize = 64 * 1024;
/// The maximum number of unwritten commands in one outbox. Further ones wait outside.
const BUFFERED_COMMANDS_MAX: usize = 256;

pub(super) fn target_of(handover: &Handover) -> LocalSlot {
    OutboxSlot::from(handover.carrier.connection).into()
}

impl ShardState {
    /// Accepts a command that the catalog has assigned to a connection.
    pub(super) fn take_command(&mut self, handover: Arc<Handover>) {
        let target = target_of(&handover);
        let link = self.get(target).and_then(|outbox| outbox.link.clone());
        let Some(link) = link.filter(|link| link.epoch.get() == handover.epoch) else {
            return self.skip_command_of_closed_connection(&handover);
        };
        if handover.is_for_view {
            self.write_command(&handover);
            return;
        }
        let pending = PendingCommand::new(handover, &self.shards[usize::from(self.number)]);
        // Drop expired commands, so that the quota of open commands bounds this list even if the client reads nothing.
        let (waiting, now) = (self.commands.entry(target).or_default(), clock::now());
        waiting.retain(|earlier| now < earlier.handover.command.expires_at);
        waiting.push_back(pending);
        link.backlog.set(BacklogState::Due);
        link.wake();
    }

    /// The entry that ends a session takes its commands back, but counts them as sent. If that close is still parked,
    /// reports first that this command was never written, so that the device's next connection gets it.
    fn skip_command_of_closed_connection(&self, handover: &Handover) {
        // A connection of an earlier epoch may have written the command before the node restarted.
        let is_current = self.lease.as_ref().is_some_and(|lease| lease.epoch() == Some(handover.epoch));
        if let Some(context) = &self.groups.context
            && is_current
            && !handover.is_for_view
        {
            context.catalog.report_before_parked_closes(MailboxChange {
                device: handover.device.clone(),
                id: handover.command.id,
                at: clock::now(),
                step: MailboxStep::Skipped(handover.carrier.connection),
            });
        }
    }

    /// Sends a connection's waiting commands while the client has room for them.
    #[inline]
    pub fn send_commands(&mut self, target: LocalSlot) -> BacklogState {
        let Some(mut waiting) = self.commands.remove(&target) else { return BacklogState::Over };
        while let Some(pending) = waiting.pop_front_if(|next| self.has_room_for_command(&next.handover)) {
            let (handover, offset) = (&pending.handover, self.outbox_at(target.index).output_end());
            if self.is_wanted(handover) && self.write_command(handover) {
                self.gate_command(target, pending, offset);
            } else {
                self.report_command(handover, MailboxStep::Skipped(handover.carrier.connection));
            }
        }
        // Canceled commands no longer count for the quota, and would pile up for a client that reads nothing.
        if waiting.len() as u64 > 2 * self.read_catalog(|it| it.limits().commands_per_device_max).unwrap_or(0)
        {
            waiting.retain(|it| self.pending_command(&it.handover).is_some());
        }
        if waiting.is_empty() {
            return BacklogState::Over;
        }
        self.commands.insert(target, waiting);
        BacklogState::Waits
    }

    fn read_catalog<T>(&self, read: impl FnOnce(&Catalog) -> T) -> Option<T> {
        Some(self.groups.context.as_ref()?.catalog.read(read))
    }

    /// The current state of a command, unless it has finished.
    fn pending_command(&self, handover: &Handover) -> Option<Arc<MailboxCommand>> {
        let found =
            self.read_catalog(|it| it.require_command(&handover.device, handover.command.id).ok().cloned());
        found.flatten().filter(|command| !command.is_done())
    }

    /// Whether a command has been neither canceled nor replaced while it waited for room.
    pub(super) fn is_wanted(&self, handover: &Handover) -> bool {
        self.pending_command(handover).is_some_and(|command| command.successor().is_none())
    }

    /// Reports a PUBACK with an error code, if it answers a command.
    #[cold]
    pub fn reject_command(&mut self, target: LocalSlot, packet_identifier: u16, reason: Reason) {
        let Some(state) = self.get(target).and_then(|outbox| outbox.acknowledgements.as_mut()) else {
            return;
        };
        let is_answered = |it: &TakenMessage| {
            it.packet_identifier == packet_identifier && matches!(it.source, TakenFrom::Mailbox(_))
        };
        let taken =
            state.taken.iter().position(is_answered).and_then(|position| state.taken.remove(position));
        if let Some(TakenMessage { source: TakenFrom::Mailbox(handover), .. }) = taken {
            self.report_command(&handover, MailboxStep::Rejected(reason));
            self.persistent_shared_subscriptions().mark_member_ready(target);
        }
    }

    /// Reports a closing connection's unsent commands. Otherwise the catalog would consider the QoS 0 ones sent.
    pub fn return_commands(&mut self, target: LocalSlot) {
        self.withdraw_commands(target);
        for PendingCommand { handover, .. } in self.commands.remove(&target).unwrap_or_default() {
            self.report_command(&handover, MailboxStep::Skipped(handover.carrier.connection));
        }
    }

    /// Reports a call as not sent, unless it has reached the socket meanwhile.
    pub(super) fn give_up_call(&mut self, call: &Arc<Handover>) {
        let target = target_of(call);
        let waiting = self.commands.get_mut(&target);
        if waiting.and_then(|all| all.remove(all.iter().position(|it| it.is(call))?)).is_none() {
            return self.withdraw_command(target, call);
        }
        self.report_command(call, MailboxStep::Skipped(call.carrier.connection));
        if let Some(link) = self.get(target).and_then(|outbox| outbox.link.as_ref()) {
            link.note_room();
        }
    }

    /// Charges the command if it can be sent now.
    fn has_room_for_command(&mut self, handover: &Handover) -> bool {
        let (limits, tick) = (self.window_limits(), self.wheel.now());
        let fits = self.fits_into_output(target_of(handover), handover.command.payload.len());
        let Some(outbox) = self.get(target_of(handover)).filter(|_| fits) else { return false };
        let keyed_window = outbox.acknowledgements.as_ref().filter(|_| outbox.feed.is_some());
        let busy_ticks =
            keyed_window.and_then(|it| it.window.identifier_busy_ticks(handover.command.id.0, tick));
        let in_flight_max = usize::from(outbox.window_limits(limits).in_flight_messages_max);
        let (messages, bytes) = outbox.queued();
        let has_identifier = messages < in_flight_max.min(limits.messages_max)
            && bytes <= limits.bytes_max / 2
            && busy_ticks.is_none_or(|ticks| ticks >= IDENTIFIER_WAIT_TICKS);
        (if handover.carrier.qos == QoS::AtMostOnce { outbox.held.is_none() } else { has_identifier })
            && self.spend_on_backlog(target_of(handover), handover.command.payload.len())
    }

    /// Commands fill at most half of the output, which leaves the rest to messages. Beyond that they have a reserve.
    fn fits_into_output(&mut self, target: LocalSlot, payload_bytes: usize) -> bool {
        let half_bytes = self.plain_limit() / 2;
        // The reserve must not close the connection of a slow client.
        let bytes_max = self.output_limit() - self.window_limits().bytes_max / 2;
        let Some(outbox) = self.get(target) else { return false };
        let (half_bytes, bytes) = (outbox.capped(half_bytes), outbox.output.pending_bytes() + payload_bytes);
        let Some(buffered) = self.buffered_commands.get(&target) else { return bytes <= bytes_max };
        let is_in_reserve =
            || payload_bytes + buffered.iter().map(|it| it.bytes).sum::<usize>() <= RESERVED_BYTES;
        buffered.len() < BUFFERED_COMMANDS_MAX
            && (bytes <= half_bytes || bytes <= bytes_max && is_in_reserve())
    }

    /// Writes a command to the outbox. Returns false if it has expired or exceeds the client's Maximum Packet Size.
    fn write_command(&mut self, handover: &Arc<Handover>) -> bool {
        let (target, qos) = (target_of(handover), handover.carrier.qos);
        let Some(properties) = handover.command.properties_at(&handover.device, clock::now()) else {
            return false;
        };
        let Some((version, is_persistent)) = self.get(target).map(|it| (it.version(), it.feed.is_some()))
        else {
            return false;
        };
        let options = PacketOptions::new(version, handover.identifiers.iter().copied());
        let message =
            OutgoingMessage::new(&handover.command.payload, Properties::from_checked(&properties), qos);
        let mut scratch = std::mem::take(&mut self.scratch);
        let is_written = if qos == QoS::AtMostOnce {
            let (shared, before) =
                (encode_plain(&mut scratch, &handover.name, &message, &options, false), self.bytes);
            match handover.is_for_view {
                true => self.deliver_plain(target, &scratch, &shared),
                false => self.deliver_plain_beyond_limit(target, &scratch, &shared),
            }
            self.bytes > before
        } else {
            let mut frame = encode_acknowledged(&mut scratch, &handover.name, &message, &options, false);
            frame.is_sent_once = true;
            let key = is_persistent.then_some(handover.command.id.0);
            let flags = if is_persistent && handover.command.attempts > 0 { DUP_FLAG } else { 0 };
            let packet_identifier =
                self.persistent_shared_subscriptions().start_exchange_as(target, &frame, key, flags);
            let source = TakenFrom::Mailbox(Arc::clone(handover));
            let taken = packet_identifier.map(|packet_identifier| TakenMessage { packet_identifier, source });
            self.outbox_at(target.index).acknowledgements().taken.extend(taken);
            packet_identifier.is_some()
        };
        self.scratch = scratch;
        is_written
    }

    /// Proposes a command's new status. If that fails, the connection is closed. Closing also writes an entry, so the
    /// command does not wrongly stay `sent`.
    pub(super) fn report_command(&self, handover: &Handover, step: MailboxStep) {
        let Some(context) = &self.groups.context else { return };
        let (handle, target) = (Arc::clone(&self.shards[usize::from(self.number)]), target_of(handover));
        let urgency = match step {
            _ if !handover.command.is_call() => Urgency::Background,
            // This report shares the log entry of the reply.
            MailboxStep::Written(_) if handover.command.expects_reply => Urgency::Piggyback,
            _ => Urgency::Immediate,
        };
        let change = MailboxChange {
            device: handover.device.clone(),
            id: handover.command.id,
            at: clock::now(),
            step,
        };
        context.catalog.change_mailbox_async(change, urgency, move |result| {
            if let Err(error) = result {
                handle.control(Control::Close(target, CloseReason::NotStored(error.to_string())));
            }
        });
    }
}
