//! Closes a connection exactly once, whatever the cause, and even if its actor panics.

use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::{ActorContext, Context};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{ConnectionActor, LiveSession, Phase};
use crate::actors::address::post::post_always;
use crate::actors::close::CloseReason;
use crate::actors::refusal::sendable;
use crate::actors::session::event_log;
use crate::actors::session::lease::{DisconnectDetails, SessionLease};
use crate::actors::shard::buffer::{BufferPool, OutputBuffer, UnsentData};
use crate::actors::shard::link::ConnectionState;
use crate::actors::shard::{self, ShardState, flusher};
use crate::actors::space_actor::messages::DeviceDisconnected;
use crate::domain::catalog::{Catalog, WillStage};
use crate::domain::shedding::BacklogLimit;
use crate::mqtt::packet::control::{DisconnectRef, encode_disconnect};
use crate::mqtt::reason::Reason;
use crate::mqtt::violation::Violation;

const LOG_TARGET: &str = "rookery::actors::connection::close";

/// How long the graceful shutdown of a closed connection may take.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// How many bytes the client may still send after the close; they are read and dropped, because closing a socket with
/// unread bytes would reset it and could destroy the CONNACK that says why.
const DISCARDED_BYTES_MAX: u64 = 64 * 1024;

impl ConnectionActor {
    pub(super) fn close(&mut self, reason: &CloseReason, context: &mut Context<Self>) {
        if self.outlives(reason) {
            return shard::current().borrow_mut().keep_for_remainder(self.slot.into());
        }
        self.link.is_closed.set(true);
        let found = self.handle_remainder(reason, context);
        self.end(found.as_ref().unwrap_or(reason));
        context.stop();
    }

    fn end(&mut self, reason: &CloseReason) {
        let shard = shard::current();
        let mut shard = shard.borrow_mut();
        self.link.ahead.take();
        if self.link.is_ended.get() {
            // The successor of this connection can start on another thread as soon as the slot is freed.
            flusher::hand_over_early(&mut shard);
        }
        shard.release_responses(self.slot.into());
        shard.return_commands(self.slot.into());
        self.trace_rejection(None, reason);
        let mut after_will = None;
        match std::mem::replace(&mut self.phase, Phase::Closed) {
            Phase::Closed => return,
            Phase::Live(session) => {
                self.environment.event_log.disconnected(&session.identity, reason);
                if let Some(limit) = reason.limit() {
                    self.environment.event_log.limit_reached(session.session_lease.id, limit);
                }
                let publishes_will = reason.leaves_will() && self.has_will_in_log(&session.session_lease);
                let details = DisconnectDetails {
                    publishes_will,
                    expiry_s: session.disconnect_expiry_s,
                    reason: Some(reason.end().0),
                };
                let earlier = || shard.await_earlier_messages(self.slot, &self.environment.forwarding);
                match publishes_will.then(earlier).flatten() {
                    Some(sent) => {
                        after_will = Some((sent, self.leave_later(&session.session_lease, details)))
                    }
                    None => self.leave(&session.session_lease, details),
                }
                session.space.forget_snapshot(session.session_lease.id);
                if let Some(device) = session.identity.device().cloned() {
                    post_always(&session.space_actor, DeviceDisconnected { device });
                }
            }
            Phase::Connecting(connecting) => {
                if let Some(session_lease) = &connecting.session_lease {
                    self.leave(session_lease, DisconnectDetails::default());
                }
                event_log::ended_before_connect(self.peer, reason);
                if reason.reports_unavailable() {
                    connecting.send_unavailable(&mut shard, self.slot);
                }
            }
            Phase::Opened => event_log::ended_before_connect(self.peer, reason),
        }
        if self.link.is_live.get() {
            self.encode_reason(&mut shard, reason);
        }
        flusher::write_now(&mut shard, self.slot);
        let is_blocked = self.link.write_blocked.get();
        let is_reset = is_blocked
            && matches!(reason, CloseReason::SlowSubscriber(BacklogLimit::Memory | BacklogLimit::OwnBurst));
        let is_graceful = !is_reset && *reason != CloseReason::ConnectionLost && !self.link.is_unwritable();
        let unwritten = (is_blocked && is_graceful).then(|| flusher::take_unwritten(&mut shard, self.slot));
        self.trace_close(reason);
        match after_will {
            Some((sent, leave)) => shard.remove_after_will(self.slot, sent, leave),
            None => shard.remove(self.slot),
        }
        drop(shard);
        if is_reset {
            self.link.transport.borrow_mut().prepare_close(UnsentData::Discard);
        } else if is_graceful {
            send_disconnect(&self.link, unwritten.flatten());
        }
    }

    /// Sends an MQTT 5 client the reason why its connection ends.
    fn encode_reason(&self, shard: &mut ShardState, reason: &CloseReason) {
        let Some(code) = reason.reason().filter(|_| self.link.version.get().has_properties()) else { return };
        let text = sendable(&reason.to_string());
        let text = shard.get(self.slot.into()).and_then(|outbox| outbox.fitting_reason_string(&text));
        shard.send_control(self.slot, |out| encode_disconnect(out, code, text));
    }

    /// Whether the catalog has a will that waits for the end of this connection.
    fn has_will_in_log(&self, session_lease: &SessionLease) -> bool {
        let key = (session_lease.id, session_lease.epoch);
        let waits =
            |catalog: &Catalog| catalog.pending_will(key).is_some_and(|it| it.stage == WillStage::Connected);
        self.environment.catalog.read(waits)
    }

    /// Whether the disconnect needs a Raft entry. It does not if the catalog has already ended the session and holds no
    /// last will for it.
    fn has_to_report(&self, session_lease: &SessionLease) -> bool {
        !self.link.is_ended.get() || self.has_will_in_log(session_lease)
    }

    /// Proposes the end of the session to the Raft log, if necessary.
    fn leave(&self, session_lease: &SessionLease, details: DisconnectDetails) {
        if self.has_to_report(session_lease) {
            self.environment.session_leases.leave(session_lease, details);
        }
    }

    /// Like [`Self::leave`], but deferred until the returned function is called.
    fn leave_later(&self, session_lease: &SessionLease, details: DisconnectDetails) -> Box<dyn FnOnce()> {
        if !self.has_to_report(session_lease) {
            return Box::new(|| {});
        }
        Box::new(self.environment.session_leases.leave_later(session_lease, details))
    }
}

/// Records the session expiry of a client's DISCONNECT, and returns the close reason.
pub(super) fn by_client(packet: &DisconnectRef, session: &mut LiveSession) -> CloseReason {
    session.disconnect_expiry_s =
        packet.session_expiry_s.filter(|_| session.persistent.is_some() && session.wants_persistence);
    match packet.reason {
        _ if packet.session_expiry_s.is_some_and(|it| it > 0) && !session.wants_persistence => {
            CloseReason::Violation(Violation::SessionExpiryRaised)
        }
        Reason::Success => CloseReason::Disconnected,
        // Any other reason is not a normal end (MQTT5-3.1.2-10).
        _ => CloseReason::DisconnectedWithWill,
    }
}

/// Hands the `unwritten` output to the kernel and shuts the stream down gracefully, in the background.
fn send_disconnect(link: &Rc<ConnectionState>, unwritten: Option<OutputBuffer>) {
    let nothing = Box::new(tokio::io::join(tokio::io::empty(), tokio::io::sink()));
    let mut transport = link.transport.replace(nothing);
    actix_rt::spawn(async move {
        let graceful_shutdown = async {
            if let Some(mut output) = unwritten {
                transport.prepare_close(UnsentData::Deliver);
                let mut pool = BufferPool::default();
                // After an error, the shutdown fails too.
                let _ = poll_fn(|task| output.write(&mut *transport, &mut pool, task, &mut 0)).await;
            }
            if transport.shutdown().await.is_ok() {
                let mut rest = transport.take(DISCARDED_BYTES_MAX);
                let _ = tokio::io::copy(&mut rest, &mut tokio::io::sink()).await;
            }
        };
        // A peer that does not complete the shutdown in time is just dropped.
        let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, graceful_shutdown).await;
    });
}

impl Drop for ConnectionActor {
    /// A panic ends an actor silently. This frees its slot, ends its subscriptions and publishes its will.
    fn drop(&mut self) {
        if matches!(self.phase, Phase::Closed) || !std::thread::panicking() {
            return;
        }
        // Unwinding has ended every borrow of the shard; a second panic here would end the process.
        if let Ok(shard) = shard::current().try_borrow_mut() {
            shard.handle().counters.connection_panics.add(1);
        } else {
            return;
        }
        tracing::error!(target: LOG_TARGET, peer = %self.peer, "connection closed after a panic");
        self.end(&CloseReason::Internal);
    }
}
