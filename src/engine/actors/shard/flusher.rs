//! A shard's flusher task. Once per turn of the event loop, it drains the inbox, sends batches to other shards, nodes
//! and partitions, and writes once to each connection with pending output.

use std::cell::RefCell;
use std::future::Future;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rookery_background::task;
use tokio::task::JoinHandle;

use super::backpressure::waiters::ConnectionWork;
use super::buffer::OutputBuffer;
use super::inbox::Control;
use super::link::{ConnectionState, WriteMode};
use super::pause::PauseReason;
use super::state::ShardState;
use super::wheel::TICK_MS;
use crate::actors::address::slot::{LocalSlot, OutboxSlot};
use crate::actors::close::CloseReason;
use crate::domain::memory::{SMALL_WORK_BYTES, SOCKET_BUFFER_BYTES, UNSENT_BYTES_MAX};

/// How long the packets of a client that has left may take, in ticks (10 s). Its last will waits meanwhile.
const DEPARTED_TICKS_MAX: u32 = 20;

/// Starts the flusher and the clock of the shard on the current thread. The clock calls `on_tick` at each tick.
pub fn start(state: &Rc<RefCell<ShardState>>, on_tick: fn()) {
    // Tokio's cooperative budget allows 128 writes per poll. Further connections would look blocked, and be woken and
    // retried on each turn, which is quadratic in the number of waiting connections.
    let flusher = tokio::task::unconstrained(Flusher { state: Rc::clone(state), polling: None });
    actix_rt::spawn(task::essential("flusher", flusher));
    actix_rt::spawn(task::essential("timers", run_clock(Rc::clone(state), on_tick)));
}

async fn run_clock(state: Rc<RefCell<ShardState>>, on_tick: fn()) {
    let mut interval = tokio::time::interval(Duration::from_millis(TICK_MS));
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        tick(&state);
        on_tick();
    }
}

fn tick(state: &Rc<RefCell<ShardState>>) {
    let mut shard = state.borrow_mut();
    shard.check_lease();
    for (index, generation) in shard.wheel.advance() {
        shard.check_deadlines(LocalSlot { index, generation });
    }
    shard.time_out_wills();
    shard.resume_publishers();
    shard.resume_slowed();
    shard.serve_next();
    shard.tick_receive_buffers();
    shard.tick_queueing();
    shard.persistent_shared_subscriptions().tick();
    shard.refresh_nodes();
    shard.publish_gauges();
    shard.handle().counters.heartbeat_s.set(crate::clock::uptime_s());
}

struct Flusher {
    state: Rc<RefCell<ShardState>>,
    /// Ends when the thread has polled its sockets. Tokio does that only after 61 tasks, which can be 30 long turns. A
    /// task that yields is woken afterwards, but the flusher itself would be woken earlier by new output.
    polling: Option<JoinHandle<()>>,
}

impl Future for Flusher {
    type Output = ();

    fn poll(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<()> {
        let Self { state, polling } = self.get_mut();
        if let Some(yielding) = polling {
            let _thread_is_stopping = ready!(Pin::new(yielding).poll(task));
            *polling = None;
        }
        let mut shard = state.borrow_mut();
        shard.set_waker(task.waker());
        shard.handle().register(task.waker());
        shard.woken = true;
        // The flusher serves all connections of the thread, so a panic in one turn must not end it.
        match catch_unwind(AssertUnwindSafe(|| turn(&mut shard))) {
            Ok(false) => {}
            // Acknowledgements and other clients are read before the next turn.
            Ok(true) => {
                *polling = Some(actix_rt::spawn(tokio::task::yield_now()));
                task.waker().wake_by_ref();
            }
            Err(_panic) => {
                shard.handle().counters.connection_panics.add(1);
                shard.collect_dirty();
                task.waker().wake_by_ref();
            }
        }
        shard.woken = false;
        Poll::Pending
    }
}

/// Delivers a turn's share of the messages, and applies the controls. Returns whether another turn must follow.
// Inlined, because a call costs 2 to 6 % of the instructions of a message.
#[inline(always)]
fn work_off_inbox(shard: &mut ShardState) -> bool {
    // A connection sends directly again only when its earlier messages are delivered, so they do not wait a turn.
    if !shard.outgoing[usize::from(shard.number)].is_empty() {
        hand_over_early(shard);
    }
    let received = shard.handle().take();
    shard.notify_refused(&received.refused_shards);
    shard.note_acknowledged(&received.settled);
    let turn_bytes = shard.receive(received.batches);
    if !shard.pending_deliveries.is_empty() {
        return work_off_pending(shard, received.controls, turn_bytes);
    }
    for control in received.controls {
        apply_guarded(shard, control);
    }
    false
}

#[cold]
fn work_off_pending(shard: &mut ShardState, controls: Vec<Control>, turn_bytes: usize) -> bool {
    for control in controls {
        if let Some(control) = shard.queue_behind_pending(control) {
            apply_guarded(shard, control);
        }
    }
    let mut due = Vec::new();
    let has_work = shard.deliver_pending(turn_bytes, &mut due);
    due.into_iter().for_each(|control| apply_guarded(shard, control));
    has_work
}

/// A panic in one control must not lose the others: some of them keep the whole cluster waiting until they are done.
#[inline]
fn apply_guarded(shard: &mut ShardState, control: Control) {
    if catch_unwind(AssertUnwindSafe(|| apply(shard, control))).is_err() {
        shard.handle().counters.connection_panics.add(1);
    }
}

/// Returns whether work is left for another turn.
pub(super) fn turn(shard: &mut ShardState) -> bool {
    let has_pending = work_off_inbox(shard);
    let was_inbox_full = shard.is_inbox_full();
    shard.hand_over();
    shard.ship();
    if shard.queueing.is_due {
        shard.finish_queueing();
    }
    shard.finish_wills();
    if was_inbox_full && !shard.is_inbox_full() {
        shard.wake_all();
        shard.resume_handovers();
    }
    write_dirty(shard);
    shard.end_turn() || has_pending
}

/// Sends the batches for other shards before the end of the turn.
pub fn hand_over_early(shard: &mut ShardState) {
    // Only the flusher may clear `is_inbox_full`, because it also wakes the connections.
    if !shard.is_inbox_full() {
        shard.hand_over();
    }
    shard.wake_flusher();
}

#[inline(always)]
fn write_dirty(shard: &mut ShardState) {
    // Check the lease after all packets are handled, and before any acknowledgement is written.
    shard.check_lease();
    shard.start_chunk();
    let mut dirty = std::mem::take(&mut shard.dirty);
    for index in dirty.drain(..) {
        if !shard.outbox_at(index).output.begins_with_broadcast() || spend_on_write(shard, index) {
            write(shard, index);
        }
    }
    // Reuse the allocation, unless connections became dirty during the writes.
    if shard.dirty.is_empty() {
        shard.dirty = dirty;
    }
}

/// Charges the kernel's copy of a broadcast. If there is no credit, the connection is written when there is.
#[inline(never)]
fn spend_on_write(shard: &mut ShardState, index: u32) -> bool {
    let outbox = shard.outbox_at(index);
    let target = LocalSlot { index, generation: outbox.generation };
    let bytes = outbox.output.pending_bytes().min(2 * UNSENT_BYTES_MAX as usize);
    // Refilling a socket that was full takes no additional memory.
    if outbox.link.as_ref().is_none_or(|link| link.write_blocked.get()) {
        return true;
    }
    if bytes <= SMALL_WORK_BYTES || shard.may_spend(target, ConnectionWork::Write, bytes) {
        shard.spend(target, ConnectionWork::Write, bytes);
        return true;
    }
    shard.outbox_at(index).dirty = false;
    shard.list_for_scan(index);
    false
}

fn apply(shard: &mut ShardState, control: Control) {
    match control {
        Control::Close(target, reason) => {
            if let Some(link) = shard.get(target).and_then(|outbox| outbox.link.clone()) {
                link.request_close(reason);
            }
        }
        Control::Stored { pending, result: Ok(()) } => shard.settle(pending),
        Control::Stored { pending, result: Err(why) } => close_for_not_stored(shard, pending.target, why),
        Control::RefusedAndClosed(pending, reason) => {
            shard.record_late_rejection(pending.target, &reason.to_string());
            shard.refuse_by_closing(pending, reason);
        }
        Control::Superseded(pending) => shard.omit_answer(pending),
        Control::Refused { pending, reason, text } => {
            shard.handle().counters.publishes_refused.add(1);
            shard.trace_not_stored(pending.target, &text);
            shard.record_late_rejection(pending.target, &text);
            shard.refuse(pending, reason, &text);
        }
        Control::CountWill(fate) => shard.count_will(&fate),
        Control::CloseAll(reason) => {
            for target in shard.targets() {
                apply(shard, Control::Close(target, reason.clone()));
            }
        }
        Control::End { target, epoch, reason, guard } => {
            shard.end_session(target, epoch, reason, &guard.into());
        }
        Control::EndSwept { catalog, node, guard } => shard.end_swept(&catalog, node, &guard),
        Control::EndEpochsBefore(epoch) => shard.end_epochs_before(epoch),
        Control::EndRevoked(table) => shard.scan_for_revoked(*table),
        Control::Keep { kept, guard } => shard.keep_sessions(&kept, &guard),
        Control::Queued(pending, recorded) => shard.queued(pending, recorded),
        Control::SharedSubscriptionChanged(id) => shard.persistent_shared_subscriptions().update_members(id),
        Control::Taken(page) => shard.persistent_shared_subscriptions().take_page(*page),
        Control::Fed(target, page) => shard.fed(target, page),
        Control::PageDropped(target, bytes) => shard.feeds().await_credit(target, bytes),
        Control::FetchAgain(target, promise) => shard.feeds().fetch_again(target, promise),
        Control::NoBacklog(target, consumed_through) => {
            shard.feeds().note_no_backlog(target, consumed_through)
        }
        Control::Command(handover) => shard.take_command(handover),
        Control::AdvanceCall(handover) => shard.advance_call(&handover),
        Control::GiveUpCall(handover) => shard.give_up_call(&handover),
        Control::WindowFreed(target) => shard.refill_window(target),
        Control::NextRound => shard.next_round(),
        Control::ReportProgress => shard.report_progress(),
        Control::Resume(target, reason) => {
            if let Some(link) = shard.get(target).and_then(|outbox| outbox.link.as_ref()) {
                link.resume(reason);
            }
        }
        Control::Marker(target, reached) => {
            if let (Ok(()), Some(link)) =
                (reached.send(()), shard.get(target).and_then(|it| it.link.as_ref()))
            {
                link.note_room();
            }
        }
        Control::DeliveryCredit(tenant, _promise) => shard.pending_deliveries.grant(tenant),
        Control::Inspect(target, reply) => {
            let tick = shard.tick();
            if let Some(outbox) = shard.get(target) {
                // The requester may have stopped waiting.
                let _ = reply.send(outbox.inspect(tick));
            }
        }
        Control::Meters(slots, reply) => {
            // The requester may have stopped waiting.
            let _ = reply.send(shard.meters(slots));
        }
        Control::Ping(reply) => {
            // The requester may have stopped waiting.
            let _ = reply.send(());
        }
        Control::Trace(target, trace, client) => shard.start_trace(target, trace, client),
        Control::CopyList(loan, reply) => drop(shard.copy_list(loan).map(|rings| reply.send(rings))),
        Control::ReturnLists(slots, reply) => reply.send(shard.return_lists(slots)).unwrap_or_default(),
        Control::ScanBuffers(reply) => {
            // The requester may have stopped waiting.
            let _ = reply.send(shard.scan_buffers());
        }
        Control::Memory(limits) => shard.apply_limits(limits),
        Control::ReleasePages(release) => release(),
        Control::AwaitsMemory(target) => {
            if let Some(link) = shard.get(target).and_then(|outbox| outbox.link.as_ref()) {
                link.awaits_memory.set(link.is_paused_for(PauseReason::Subscriptions));
                link.wake();
            }
        }
        Control::RouteLimits(limits) => {
            shard.routes.maintain(limits, crate::clock::uptime_s());
            shard.handle().route_bytes.set(shard.routes.bytes() as u64);
        }
        Control::Backlogs(count, reply) => {
            // The requester may have stopped waiting.
            let _ = reply.send(shard.largest_backlogs(count));
        }
        Control::LinkChanged => shard.refresh_nodes(),
        // These controls only wake the flusher, which then checks what can resume.
        Control::Uncongested | Control::Continue => {}
    }
}

#[cold]
fn close_for_not_stored(shard: &mut ShardState, target: LocalSlot, why: String) {
    let reason = CloseReason::NotStored(why);
    shard.record_late_rejection(target, &reason.to_string());
    apply(shard, Control::Close(target, reason));
}

/// Writes one connection's output, unless the connection is established and the node has no lease. A panic closes only
/// this connection and discards its output.
fn write(shard: &mut ShardState, index: u32) {
    if shard.is_fenced() && shard.outbox_at(index).is_live() {
        shard.dirty.push(index);
        return;
    }
    let pending_bytes = shard.outbox_at(index).output.pending_bytes();
    if catch_unwind(AssertUnwindSafe(|| write_output(shard, index))).is_err() {
        shard.handle().counters.connection_panics.add(1);
        shard.note_lost(pending_bytes);
        if let Some(link) = &shard.outbox_at(index).link {
            link.request_close(CloseReason::Internal);
        }
    }
}

fn write_output(shard: &mut ShardState, index: u32) {
    let outbox = shard.outbox_at(index);
    outbox.dirty = false;
    let Some(link) = outbox.link.clone() else { return };
    if link.write_mode.get() != WriteMode::Plain {
        return write_gated(shard, index, &link);
    }
    if link.is_traced() {
        outbox.trace_output(&link, outbox.output.pending_bytes());
    }
    shard.record_output(index, &link);
    let mut output = std::mem::take(&mut shard.outbox_at(index).output);
    let waker = link.waker();
    let mut task = Context::from_waker(&waker);
    let mut written = 0;
    let result = output.write(&mut **link.transport.borrow_mut(), &mut shard.pool, &mut task, &mut written);
    finish_write(shard, index, &link, output, written, &result);
    if result.is_pending() {
        link.recorded_offset.set(shard.outbox_at(index).output_end());
    }
}

/// Writes an output with device commands, and stops before each until the socket has room for it. Discards the output
/// of a client that has left.
#[cold]
#[inline(never)]
fn write_gated(shard: &mut ShardState, index: u32, link: &ConnectionState) {
    if link.is_unwritable() {
        return discard_output(shard, index);
    }
    let target = LocalSlot { index, generation: shard.outbox_at(index).generation };
    while let Some(bytes) = shard.bytes_before_gate(target) {
        shard.record_gated(index, link, bytes);
        let outbox = shard.outbox_at(index);
        if link.is_traced() {
            outbox.trace_output(link, bytes);
        }
        let (mut output, mut written) = (std::mem::take(&mut outbox.output), 0);
        let result = {
            let (waker, mut transport) = (link.waker(), link.transport.borrow_mut());
            let mut task = Context::from_waker(&waker);
            match output.write_first(bytes, &mut **transport, &mut shard.pool, &mut task, &mut written) {
                Poll::Ready(Ok(())) => transport.poll_writable(&mut task),
                unfinished => unfinished,
            }
        };
        finish_write(shard, index, link, output, written, &result);
        if !matches!(result, Poll::Ready(Ok(()))) {
            return;
        }
        shard.open_gate(target);
    }
    // The count of buffered messages includes withdrawn commands, so it must not be used to record the rest.
    let (tick, outbox) = (shard.tick(), shard.outbox_at(index));
    outbox.meters.sent.add(tick, std::mem::take(&mut outbox.meters.buffered_messages), 0);
    let bytes = outbox.output.pending_bytes();
    shard.record_gated(index, link, bytes);
    link.write_mode.set(WriteMode::Plain);
    write(shard, index);
}

/// Puts back the `output` that a write has taken from its outbox, and accounts for the result.
#[inline(always)]
fn finish_write(
    shard: &mut ShardState,
    index: u32,
    link: &ConnectionState,
    output: OutputBuffer,
    written: usize,
    result: &Poll<io::Result<()>>,
) {
    let tick = shard.tick();
    let outbox = shard.outbox_at(index);
    outbox.output = output;
    outbox.meters.sent.add(tick, std::mem::take(&mut outbox.meters.buffered_messages), written);
    if let Some(presence) = &outbox.presence {
        presence.sent(written);
    }
    if !outbox.is_listed && (outbox.acknowledgements.is_some() || result.is_pending()) {
        shard.list_for_scan(index);
    }
    shard.note_written(written);
    shard.sample_written(index, written);
    link.write_blocked.set(result.is_pending());
    // Waking a connection makes it write again, so a socket that has taken nothing would keep the thread busy.
    if written > 0 || result.is_ready() {
        link.note_room();
    }
    if let Poll::Ready(Err(_)) = result {
        write_failed(shard, index, link);
    }
}

/// An established connection reads on, because its client may have sent messages and a DISCONNECT before it left. The
/// kernel keeps those bytes even after a reset.
#[cold]
fn write_failed(shard: &mut ShardState, index: u32, link: &ConnectionState) {
    if !link.is_live.get() {
        link.request_close(CloseReason::ConnectionLost);
        return;
    }
    let target = LocalSlot { index, generation: shard.outbox_at(index).generation };
    link.write_mode.set(WriteMode::Unwritable);
    link.wake();
    shard.release_responses(target);
    shard.schedule_check(target, DEPARTED_TICKS_MAX);
    discard_output(shard, index);
}

#[cold]
fn discard_output(shard: &mut ShardState, index: u32) {
    let generation = shard.outbox_at(index).generation;
    shard.withdraw_commands(LocalSlot { index, generation });
    let output = std::mem::take(&mut shard.outbox_at(index).output);
    shard.note_lost(output.pending_bytes());
}

/// Writes as much output as the socket accepts without blocking. Used just before a connection closes.
pub fn write_now(shard: &mut ShardState, slot: OutboxSlot) {
    let may_serve = shard.check_lease();
    shard.start_chunk();
    if shard.get(LocalSlot::from(slot)).is_some_and(|outbox| may_serve || !outbox.is_live()) {
        write(shard, slot.index);
    }
}

/// Takes the output that the socket of a closing connection has not accepted, if the node has the memory to deliver it.
pub fn take_unwritten(shard: &mut ShardState, slot: OutboxSlot) -> Option<OutputBuffer> {
    if shard.is_fenced() || shard.is_short_of_memory() {
        return None;
    }
    let output = std::mem::take(&mut shard.get(slot.into())?.output);
    shard.note_lost(output.pending_bytes());
    shard.charge(output.pending_bytes().min(SOCKET_BUFFER_BYTES));
    Some(output)
}
