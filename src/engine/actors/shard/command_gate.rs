//! Checks a device command when its first byte is about to go to the socket.
//!
//! The flusher stops before a command until everything earlier is written and the socket has room. If the command has
//! expired or was canceled by then, its packet is withdrawn from the outbox, and it is reported as not written.
//!
//! A command keeps its place in the outbox, so later messages do not delay it. A call that waits there also overtakes
//! messages, but no command. It leaves at least its own size of output ahead, so that calls cannot starve messages.

use std::collections::VecDeque;
use std::sync::Arc;

use super::commands::target_of;
use super::inbox::Control;
use super::link::WriteMode;
use super::outbox::{TakenFrom, TakenMessage};
use super::pending_command::{BufferedCommand, PendingCommand};
use super::state::ShardState;
use crate::actors::address::slot::LocalSlot;
use crate::clock;
use crate::domain::catalog::MailboxStep;
use crate::domain::device_command::Handover;
use crate::domain::window::Answer;
use crate::mqtt::qos::QoS;

/// The commands that start within this many bytes pass the gate together, and share a write with the packets between
/// them. A socket that has room accepts this much at once.
const GATE_BYTES: usize = 4096;

impl ShardState {
    /// Registers the packet that was just appended to an outbox at `offset`.
    pub(super) fn gate_command(&mut self, target: LocalSlot, pending: PendingCommand, offset: u64) {
        let Some(outbox) = self.get(target) else { return };
        let bytes = (outbox.output_end() - offset) as usize;
        if let Some(link) = outbox.link.as_ref().filter(|link| !link.is_unwritable()) {
            link.write_mode.set(WriteMode::Gated);
        }
        self.buffered_commands.entry(target).or_default().push_back(BufferedCommand {
            pending,
            offset,
            bytes,
        });
    }

    /// How much of the output must be written before [`Self::open_gate`]. `None` if the output has no commands.
    pub(super) fn bytes_before_gate(&mut self, target: LocalSlot) -> Option<usize> {
        let sent_bytes = self.get(target)?.meters.sent.bytes;
        let ahead = self.buffered_commands.get(&target)?.front()?.place(sent_bytes).start;
        Some(if ahead <= GATE_BYTES { 0 } else { ahead })
    }

    /// Passes or withdraws the commands at the start of the output, which the caller writes next.
    pub(super) fn open_gate(&mut self, target: LocalSlot) {
        let now = clock::now();
        while self.bytes_before_gate(target) == Some(0)
            && let Some(command) = self.unbuffer(target, 0)
        {
            let handover = &command.pending.handover;
            if now >= handover.command.expires_at || !self.is_wanted(handover) {
                self.withdraw(target, &command);
                continue;
            }
            let outbox = self.outbox_at(target.index);
            let place = command.place(outbox.meters.sent.bytes);
            // The messages that a call has overtaken are already recorded.
            if let Some(link) = outbox.link.clone().filter(|link| link.recorded_offset.get() > command.offset)
            {
                self.record_range(target.index, &link, place);
            }
            let outbox = self.outbox_at(target.index);
            if let Some(link) = outbox.link.as_ref().filter(|link| link.is_traced()) {
                // The trace has already recorded the messages that a call has overtaken, and moved past it.
                link.with_tap(|tap| {
                    if tap.output_offset > command.offset {
                        let packet = outbox.output.unwritten_in(command.place(outbox.meters.sent.bytes));
                        tap.record_output(packet, link.version.get());
                    }
                });
            }
            if handover.carrier.qos == QoS::AtMostOnce {
                self.report_command(handover, MailboxStep::Written(handover.carrier.connection));
            }
        }
    }

    /// Moves a call ahead of the messages in its outbox.
    pub(super) fn advance_call(&mut self, call: &Arc<Handover>) {
        let target = target_of(call);
        let Some(buffered) = self.buffered_commands.get_mut(&target) else { return };
        let Some(position) = buffered.iter().position(|it| it.pending.is(call)) else { return };
        let outbox = &mut self.outboxes[target.index as usize];
        let sent_bytes = outbox.meters.sent.bytes;
        let previous_end =
            position.checked_sub(1).map_or(0, |previous| buffered[previous].place(sent_bytes).end);
        let command = &mut buffered[position];
        let start = outbox.output.advance_packet(
            command.place(sent_bytes),
            previous_end + command.bytes,
            &mut self.pool,
        );
        let overtaken = sent_bytes + start as u64 + 1..=command.offset;
        command.offset = sent_bytes + start as u64;
        if let Some(link) = &outbox.link {
            if overtaken.contains(&link.recorded_offset.get()) {
                link.recorded_offset.update(|offset| offset + command.bytes as u64);
            }
            link.with_tap(|tap| {
                if overtaken.contains(&tap.output_offset) {
                    tap.output_offset += command.bytes as u64;
                }
            });
        }
    }

    /// Withdraws a command, if it is in the outbox.
    pub(super) fn withdraw_command(&mut self, target: LocalSlot, handover: &Arc<Handover>) {
        let buffered = self.buffered_commands.get(&target);
        let position = buffered.and_then(|all| all.iter().position(|it| it.pending.is(handover)));
        if let Some(command) = position.and_then(|position| self.unbuffer(target, position)) {
            self.withdraw(target, &command);
        }
    }

    /// Withdraws all commands from the outbox of a connection that ends.
    pub(super) fn withdraw_commands(&mut self, target: LocalSlot) {
        while let Some(command) = self.unbuffer(target, 0) {
            self.withdraw(target, &command);
        }
    }

    /// Sends what has waited for the packet ID of a withdrawn command.
    pub(super) fn refill_window(&mut self, target: LocalSlot) {
        let Some(link) = self.get(target).and_then(|outbox| outbox.link.as_ref()) else { return };
        link.note_room();
        self.send_waiting(target);
        self.persistent_shared_subscriptions().mark_member_ready(target);
    }

    fn unbuffer(&mut self, target: LocalSlot, position: usize) -> Option<BufferedCommand> {
        let buffered = self.buffered_commands.get_mut(&target)?;
        let command = buffered.remove(position);
        if buffered.is_empty() {
            self.buffered_commands.remove(&target);
        }
        command
    }

    fn withdraw(&mut self, target: LocalSlot, command: &BufferedCommand) {
        let outbox = &mut self.outboxes[target.index as usize];
        let removed = outbox.output.remove_packet(command.place(outbox.meters.sent.bytes), &mut self.pool);
        let move_up = |offset: &mut u64| *offset -= if *offset > command.offset { removed as u64 } else { 0 };
        let others = self.buffered_commands.get_mut(&target).into_iter().flat_map(VecDeque::iter_mut);
        others.for_each(|other| move_up(&mut other.offset));
        if let Some(link) = &outbox.link {
            link.with_tap(|tap| move_up(&mut tap.output_offset));
            let mut recorded_offset = link.recorded_offset.get();
            move_up(&mut recorded_offset);
            link.recorded_offset.set(recorded_offset);
            link.note_room();
        }
        self.note_lost(removed);
        self.forget_sample(target);
        let handover = &command.pending.handover;
        if handover.carrier.qos == QoS::AtMostOnce || self.free_packet_identifier(target, handover) {
            self.report_command(handover, MailboxStep::Skipped(handover.carrier.connection));
        }
    }

    /// Returns false if the client has acknowledged the command already, because an earlier connection had sent it.
    fn free_packet_identifier(&mut self, target: LocalSlot, handover: &Arc<Handover>) -> bool {
        let state = self.outbox_at(target.index).acknowledgements();
        let is_meant =
            |it: &TakenMessage| matches!(&it.source, TakenFrom::Mailbox(it) if Arc::ptr_eq(it, handover));
        let position = state.taken.iter().position(is_meant);
        let Some(taken) = position.and_then(|position| state.taken.remove(position)) else { return false };
        let before = state.window.bytes();
        state
            .window
            .answered(taken.packet_identifier, Answer::Acknowledged)
            .expect("commands never have QoS 2");
        let freed = before - state.window.bytes();
        self.note_lost(freed);
        // This may run during a write, when new output would not wake the flusher.
        self.handle().control(Control::WindowFreed(target));
        true
    }
}
