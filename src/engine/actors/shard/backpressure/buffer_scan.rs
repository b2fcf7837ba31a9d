//! Weighs the connections that have pending data, and applies the node's limits after a measurement.

use std::sync::Arc;

use super::buffered_connections::{BufferedConnection, ShardLimits, ShardScan};
use super::reading::check_reserved_bytes;
use super::waiters::ConnectionWork;
use crate::actors::address::slot::LocalSlot;
use crate::actors::close::CloseReason;
use crate::actors::read_ahead::ReadAhead;
use crate::actors::shard::buffer::BufferPool;
use crate::actors::shard::inbox::INBOX_BYTES_MAX;
use crate::actors::shard::link::{ConnectionState, LargePacket};
use crate::actors::shard::outbox::Outbox;
use crate::actors::shard::pause::PauseReason;
use crate::actors::shard::state::ShardState;
use crate::domain::memory::{CONNECTION_BYTES, COPIES_PER_READ, SMALL_UNFINISHED_BYTES, UNSENT_BYTES_MAX};
use crate::domain::shedding::{ConnectionMemory, PausedPublisher, SMALL_BACKLOG_BYTES};

/// A connection with a large backlog is overdue after this many ticks without progress.
pub(in crate::actors::shard) const BACKLOG_TICKS_MAX: u32 = 6;
/// The same for a small backlog, which may be on a slow link, and for completing a large packet.
pub(in crate::actors::shard) const PACKET_TICKS_MAX: u32 = 20;
/// Backlogs may still grow for this many ticks after the credit has run out, by the messages that were under way.
pub(in crate::actors::shard) const SETTLING_TICKS: u32 = 4;
/// The estimated data in a socket that is not writable. The kernel fills its last segment beyond the limit.
const BLOCKED_SOCKET_BYTES: usize = UNSENT_BYTES_MAX as usize * 3 / 2;

/// When a buffer scan takes place.
#[derive(Clone, Copy)]
struct ScanTime {
    tick: u32,
    /// For how long measurements have granted no credit, if the last one has not.
    ticks_without_credit: Option<u32>,
    is_short_of_memory: bool,
    /// Whether the connection's backlog may fail to shrink.
    is_refill_tolerated: bool,
}

/// Whether the client has kept a large packet incomplete for too long. The time restarts while the server is not
/// reading.
fn check_packet_overdue(link: &ConnectionState, tick: u32) -> bool {
    let mut packet = link.large_packet.get();
    let (LargePacket::Arriving { since_tick } | LargePacket::Admitted { since_tick, .. }) = &mut packet
    else {
        return false;
    };
    if link.is_held_up() {
        *since_tick = tick;
    }
    let is_overdue = tick.wrapping_sub(*since_tick) >= PACKET_TICKS_MAX;
    link.large_packet.set(packet);
    is_overdue
}

/// Whether the server is the reason why a connection's output does not advance. An unwritable socket rules that out.
fn is_output_held_up(link: &ConnectionState) -> bool {
    !link.write_blocked.get() && (link.is_held_up() || link.is_waiting_for(ConnectionWork::Write))
}

/// The state of a publisher that is paused for memory, if its acknowledgements may be on their way behind its messages.
fn paused_publisher(outbox: &Outbox, link: &ConnectionState, time: ScanTime) -> Option<PausedPublisher> {
    if !link.is_paused_for(PauseReason::Memory) || outbox.inspect(time.tick).in_flight_messages == 0 {
        return None;
    }
    let is_sending = time.tick.wrapping_sub(outbox.deadlines.last_read_tick) < BACKLOG_TICKS_MAX;
    link.with_ahead(|ahead| ahead.state(time.is_short_of_memory))?.filter(|it| it.is_full || is_sending)
}

/// Whether a backlog needs acknowledgements to shrink, and not only a client that reads.
fn awaits_acknowledgements(outbox: &Outbox, link: &ConnectionState) -> bool {
    !link.write_blocked.get()
        || outbox.acknowledgements.as_ref().is_some_and(|it| it.window.waiting_messages() > 0)
}

/// Frees the copies that a connection keeps for resending, if its acknowledgements may be behind its own messages.
/// Those may in turn wait for this very memory. Returns the freed bytes.
fn drop_resend_copies(outbox: &mut Outbox, link: &ConnectionState, time: ScanTime) -> usize {
    let is_unread = link.large_packet.get() == LargePacket::Waiting
        || paused_publisher(outbox, link, time).is_some_and(|it| it.is_full);
    // Once the node has handled all input, a missing acknowledgement was never sent, and the client needs the resend.
    let has_input = link.is_held_up() || link.tail.try_borrow().is_ok_and(|tail| !tail.is_empty());
    let is_sending = has_input && time.tick.wrapping_sub(outbox.deadlines.last_read_tick) <= 1;
    let Some(window) = outbox.acknowledgements.as_mut().map(|state| &mut state.window) else { return 0 };
    let is_late = is_sending && window.unanswered_ticks(time.tick) >= BACKLOG_TICKS_MAX;
    if window.bytes() as u64 <= CONNECTION_BYTES || !is_unread && !is_late {
        return 0;
    }
    // Another member of a shared subscription gets its message if the connection ends.
    window.drop_sent_frames(|frame| frame.assigned.is_some())
}

impl BufferedConnection {
    /// For how many ticks the client has neither read nor acknowledged.
    fn check_stalled_ticks(&mut self, outbox: &Outbox, link: &ConnectionState, tick: u32) -> u32 {
        let awaited = outbox.acknowledgements.as_ref().and_then(|state| state.window.first_in_flight());
        let queued = outbox.feed.as_ref().and_then(|fed| fed.feed.first_in_flight()).unwrap_or(0);
        let sent = outbox.meters.sent.bytes.wrapping_add(queued);
        let progress = awaited.filter(|_| !link.write_blocked.get()).map_or(sent, u64::from);
        self.output.check_unchanged_ticks(progress, is_output_held_up(link), tick)
    }

    /// Whether a large backlog fails to shrink although the node has no credit. Messages that do not wait refill such
    /// a backlog, so it would withhold the credit from all other clients permanently.
    fn check_falls_behind(
        &mut self,
        outbox: &Outbox,
        link: &ConnectionState,
        is_large: bool,
        time: ScanTime,
    ) -> bool {
        let has_settled = time.ticks_without_credit.is_some_and(|ticks| ticks >= SETTLING_TICKS);
        let is_excused = !has_settled || !is_large || time.is_refill_tolerated || is_output_held_up(link);
        let smallest =
            self.backlog.value.filter(|_| !is_excused).unwrap_or(u64::MAX).min(outbox.bytes() as u64);
        self.backlog.check_unchanged_ticks(smallest, is_excused, time.tick) >= BACKLOG_TICKS_MAX
    }

    /// Whether the client's publishes wait for something that has stopped, such as a partition, and cannot grow much
    /// meanwhile. Without credit, this stops reading such a client.
    fn check_input_stuck(&mut self, outbox: &Outbox, link: &ConnectionState, time: ScanTime) -> bool {
        let unfinished = outbox.acknowledgements.as_ref().filter(|state| state.unfinished_bytes > 0);
        let progress = unfinished.map_or(outbox.meters.received.bytes, |state| state.first_pending.into());
        let is_excused = unfinished.is_none() && !link.is_paused();
        if self.input.check_unchanged_ticks(progress, is_excused, time.tick) < BACKLOG_TICKS_MAX {
            return false;
        }
        let is_small = unfinished.is_none_or(|state| state.unfinished_bytes <= SMALL_UNFINISHED_BYTES);
        if !is_small && time.ticks_without_credit.is_some() {
            link.read_again_at.set(Some(0));
        }
        is_small || link.is_held_up()
    }
}

impl ShardScan {
    /// Returns false if the connection holds nothing.
    fn add(
        &mut self,
        connection: &mut BufferedConnection,
        outbox: &mut Outbox,
        link: &ConnectionState,
        time: ScanTime,
    ) -> bool {
        let tick = time.tick;
        let unfinished = outbox.acknowledgements.as_mut().map_or(0, |state| {
            state.window.shrink_if_large();
            state.unfinished_bytes
        });
        outbox.feed.iter_mut().for_each(|fed| fed.feed.shrink());
        let (sending, held) = (outbox.sending_weight(), outbox.held.as_ref().map_or(0, |held| held.weight()));
        let sending_and_socket = sending + if link.write_blocked.get() { BLOCKED_SOCKET_BYTES } else { 0 };
        let output_bytes = (sending_and_socket + held) as u64;
        let input_bytes = link.tail.try_borrow().map_or(0, |tail| tail.len()) as u64;

        let ticks_max = if output_bytes > SMALL_BACKLOG_BYTES { BACKLOG_TICKS_MAX } else { PACKET_TICKS_MAX };
        let falls_behind =
            connection.check_falls_behind(outbox, link, sending as u64 > SMALL_BACKLOG_BYTES, time);
        let stalled_ticks =
            if sending_and_socket > 0 { connection.check_stalled_ticks(outbox, link, tick) } else { 0 };
        let is_stalled = falls_behind || stalled_ticks >= ticks_max;
        let is_packet_overdue = check_packet_overdue(link, tick);
        let holding = ConnectionMemory {
            output_bytes,
            is_stalled,
            overdue_input_bytes: if is_packet_overdue { input_bytes } else { 0 },
            paused: paused_publisher(outbox, link, time).filter(|_| awaits_acknowledgements(outbox, link)),
        };
        self.holdings.extend(holding.may_be_shed().then_some((connection.target, outbox.tenant(), holding)));
        self.outbox_bytes += (sending + held) as u64;
        self.excess_bytes += outbox.excess_weight((sending + held) as u64);

        // What only more credit can free must not count, or it would keep that credit from ever coming.
        let (waits_to_read, waits_to_publish) =
            (link.large_packet.get() == LargePacket::Waiting, link.is_paused_for(PauseReason::Memory));
        let needs_credit = match waits_to_publish {
            // A full socket drains as the client reads, whatever the client itself waits for.
            _ if link.write_blocked.get() => false,
            true if holding.is_unread() => !holding.is_worth_reading(),
            true => connection.output.idle_ticks(tick) >= BACKLOG_TICKS_MAX,
            false => waits_to_read,
        };
        let is_draining = !falls_behind
            && stalled_ticks < BACKLOG_TICKS_MAX
            && !needs_credit
            && !link.is_waiting_for(ConnectionWork::Write);
        let mut draining_bytes = if is_draining { sending_and_socket as u64 } else { 0 };
        let silent_ticks = tick.wrapping_sub(outbox.deadlines.last_read_tick);
        let is_silent = silent_ticks >= BACKLOG_TICKS_MAX || is_packet_overdue;
        self.promised_bytes += check_reserved_bytes(link, is_silent) as u64;
        let is_receiving = link.is_paused() || silent_ticks <= 1;
        if !connection.check_input_stuck(outbox, link, time) {
            let is_advancing = is_receiving && !is_packet_overdue && !waits_to_read && !waits_to_publish;
            draining_bytes +=
                unfinished as u64 * COPIES_PER_READ + if is_advancing { input_bytes } else { 0 };
        }
        if draining_bytes > 0 {
            *self.draining_bytes.entry(outbox.tenant()).or_default() += draining_bytes;
        }
        output_bytes + input_bytes + unfinished as u64 > 0
    }
}

impl ShardState {
    /// Makes sure that the next buffer scan visits a connection.
    #[inline]
    pub fn list_for_scan(&mut self, index: u32) {
        let outbox = &mut self.outboxes[index as usize];
        if !std::mem::replace(&mut outbox.is_listed, true) {
            self.buffered.push(BufferedConnection::new(LocalSlot { index, generation: outbox.generation }));
        }
    }

    /// Weighs the listed connections, and forgets the ones that have become idle.
    #[cold]
    pub(in crate::actors::shard) fn scan_buffers(&mut self) -> ShardScan {
        let (mut scan, tick) = (ShardScan::default(), self.tick());
        let ticks_without_credit = self.credit.withheld_since_tick.map(|since| tick.wrapping_sub(since));
        let is_short_of_memory = self.is_short_of_memory();
        let tolerated = self.credit.tolerates_refills.then(|| Arc::clone(&self.credit.lagging_tenants));
        let plain_bytes_max = self.plain_limit();
        let (is_scarce, mut freed_bytes) = (self.credit.prefetch_bytes_max.is_some(), 0);
        let mut buffered = std::mem::take(&mut self.buffered);
        buffered.retain_mut(|connection| {
            let Some(outbox) = self.get(connection.target) else { return false };
            let link = outbox.link.clone().filter(|link| !link.is_closing());
            let is_refill_tolerated = tolerated.as_ref().is_some_and(|it| it.contains(&outbox.tenant()));
            let time = ScanTime { tick, ticks_without_credit, is_short_of_memory, is_refill_tolerated };
            if let Some(link) = link.as_deref().filter(|_| is_scarce) {
                freed_bytes += drop_resend_copies(outbox, link, time);
            }
            outbox.is_listed = link.is_some_and(|link| scan.add(connection, outbox, &link, time));
            if !outbox.is_listed {
                outbox.reset_send_limits(plain_bytes_max);
            }
            outbox.is_listed
        });
        self.buffered = buffered;
        self.bytes -= freed_bytes;
        scan.promised_bytes += self.paid_bytes() as u64;
        scan.waiters = self.credit.waiters.counts();
        self.handle().buffered_bytes.set(scan.outbox_bytes);
        scan
    }

    #[cold]
    pub(in crate::actors::shard) fn apply_limits(&mut self, limits: ShardLimits) {
        self.renew_credit(limits.is_credit_withheld);
        self.credit.lagging_tenants = limits.lagging_tenants;
        self.credit.tolerates_refills = limits.tolerates_refills;
        self.credit.heavy_tenants = limits.heavy_tenants;
        self.credit.spare_bytes = limits.spare_credit_bytes;
        self.credit.prefetch_bytes_max = limits.prefetch_bytes_max;
        self.cap_backlogs(limits.are_outboxes_full, limits.is_scarce);
        self.pending_deliveries.bytes_max = limits.undelivered_bytes_max.min(INBOX_BYTES_MAX);
        self.nodes.set_window(limits.link_window_bytes);
        self.fit_receive_buffers();
        if limits.is_scarce {
            self.pool = BufferPool::default();
        }
        for target in limits.read_ahead {
            if let Some(link) = self.get(target).and_then(|outbox| outbox.link.clone()) {
                link.with_ahead(ReadAhead::extend);
                link.wake();
            }
        }
        let mut spill_bytes = limits.spill_bytes;
        for (target, reason) in limits.shed {
            if let CloseReason::SlowSubscriber(limit) = reason {
                if !self.spill(target, &mut spill_bytes) {
                    self.close_at_limit(target, limit);
                }
            } else if let Some(link) = self.get(target).and_then(|outbox| outbox.link.as_ref()) {
                link.request_close(reason);
            }
        }
    }
}
