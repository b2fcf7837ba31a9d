//! A connection's timers: the CONNECT timeout, keep-alive and redelivery.

use std::rc::Rc;

use super::state::ShardState;
use super::wheel::TICK_MS;
use crate::actors::address::slot::{LocalSlot, OutboxSlot};
use crate::actors::close::CloseReason;

/// Longest time between two checks of a connection, in ticks.
const CHECK_TICKS_MAX: u32 = 30;

impl ShardState {
    /// Starts the keep-alive timer: the connection ends after one and a half times the keep-alive without a packet, or
    /// never if that is 0 (MQTT-3.1.2-24).
    pub fn start_keep_alive(&mut self, slot: OutboxSlot, keep_alive_s: u16) {
        let (target, tick) = (LocalSlot::from(slot), self.wheel.now());
        let Some(outbox) = self.get(target) else { return };
        let ticks = (u64::from(keep_alive_s) * 1500).div_ceil(TICK_MS);
        // One tick more, because the first may be nearly over.
        let ticks = if keep_alive_s == 0 { 0 } else { u32::try_from(ticks + 1).unwrap_or(u32::MAX) };
        outbox.deadlines.handshake_ticks_max = 0;
        outbox.deadlines.last_read_tick = tick;
        outbox.deadlines.silence_ticks_max = ticks;
        outbox.meters.keep_alive_s = keep_alive_s;
        // The next check was scheduled for the CONNECT deadline.
        self.schedule_check(target, if ticks == 0 { CHECK_TICKS_MAX } else { ticks.min(CHECK_TICKS_MAX) });
    }

    /// Restarts the keep-alive timer when reading resumes, because the client's packets may be waiting in the socket.
    pub fn restart_keep_alive(&mut self, slot: OutboxSlot) {
        let tick = self.wheel.now();
        if let Some(outbox) = self.get(slot.into()) {
            outbox.deadlines.last_read_tick = tick;
        }
    }

    /// Schedules the connection's next check after `ticks`, replacing any earlier schedule.
    pub(super) fn schedule_check(&mut self, target: LocalSlot, ticks: u32) {
        let at = self.wheel.schedule((target.index, target.generation), ticks);
        if let Some(outbox) = self.get(target) {
            outbox.deadlines.check_tick = at;
        }
    }

    /// Checks one connection when its tick has come, and schedules the next check.
    pub(super) fn check_deadlines(&mut self, target: LocalSlot) {
        let (tick, congested, fenced) = (self.wheel.now(), self.is_inbox_full, self.fenced);
        let Some(outbox) = self.get(target) else { return };
        let Some(link) = outbox.link.clone() else { return };
        if outbox.deadlines.check_tick != tick {
            // The check has been rescheduled since.
            return;
        }
        if let Some(reason) = outbox.acknowledgements.as_mut().and_then(|state| state.closing.take()) {
            // The closing connection has waited too long for its pending PUBACKs.
            link.request_close(*reason);
            return;
        }
        if link.is_unwritable() && !link.should_read_ahead() {
            // The packets of a client that has left have taken too long.
            link.request_close(CloseReason::ConnectionLost);
            return;
        }
        // While a connection is not read, its keep-alive does not run.
        if congested || link.is_held_up() || fenced && link.is_live.get() {
            outbox.deadlines.last_read_tick = tick;
        }
        let deadlines = outbox.deadlines;
        let open = tick.wrapping_sub(deadlines.opened_tick);
        let silent = tick.wrapping_sub(deadlines.last_read_tick);
        if deadlines.handshake_ticks_max > 0 && open >= deadlines.handshake_ticks_max {
            link.request_close(CloseReason::ConnectTimeout);
            return;
        }
        if deadlines.silence_ticks_max > 0 && silent >= deadlines.silence_ticks_max {
            self.handle().counters.keep_alive_timeouts.add(1);
            link.request_close(CloseReason::KeepAliveTimeout);
            return;
        }
        let awaits_puback = outbox.acknowledgements.as_ref().is_some_and(|state| !state.pending.is_empty());
        if let Some(watcher) = link.publish_watcher.get()
            && (awaits_puback || link.is_paused_at_publish() || self.is_withheld(self.slot(target)))
        {
            Rc::clone(watcher).note_held_back(self.time());
        }
        // The partition has not sent a page in time.
        self.release_responses(target);
        self.drop_expired(target);
        self.redeliver(target);
        // Held messages and blocked queue deliveries have timeouts, so wake the connection to recheck them.
        link.note_room();
        let next = [
            deadlines.handshake_ticks_max.checked_sub(open),
            deadlines.silence_ticks_max.checked_sub(silent).filter(|_| deadlines.silence_ticks_max > 0),
            Some(CHECK_TICKS_MAX),
        ];
        let next = next.into_iter().flatten().filter(|ticks| *ticks > 0).min().unwrap_or(1);
        self.schedule_check(target, next);
    }
}
