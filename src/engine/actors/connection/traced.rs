//! Traces what a connection receives, and the outcome of each publish.
//!
//! A traced connection passes its packets to the ordinary code one at a time, and derives each outcome from the route,
//! the shard's counters and the [`PacketNotes`]. So the ordinary per-packet loop contains no tracing code.

use std::collections::HashSet;
use std::fmt::Display;
use std::rc::Rc;
use std::sync::Arc;

use actix::prelude::Context;

use super::connect::Connecting;
use super::{ConnectionActor, LiveSession, Phase};
use crate::actors::client_trace::event::{
    TracedClient, TracedKind, TracedOutcome, TracedPacket, TracedRecipients, truncated,
};
use crate::actors::client_trace::packet;
use crate::actors::client_trace::tap::{ConnectionTap, PacketNotes};
use crate::actors::close::CloseReason;
use crate::actors::message::route::Route;
use crate::actors::routing::lookup;
use crate::actors::shard::ShardState;
use crate::domain::catalog::Catalog;
use crate::domain::device_command::MailboxUse;
use crate::domain::principal::Principal;
use crate::domain::queue::QueueId;
use crate::domain::queue::copies::is_queued;
use crate::mqtt::frame::{Frame, FrameLimits, next_frame};
use crate::mqtt::packet::publish::PublishRef;
use crate::mqtt::packet::{ClientPacket, decode_client_packet};
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::qos::QoS;

/// The shard's counters that reveal the outcome of a publish.
#[derive(Clone, Copy)]
struct PublishCounters {
    received: u64,
    over_rate: u64,
    link_full: u64,
}

impl PublishCounters {
    fn of(shard: &ShardState) -> Self {
        let counters = &shard.handle().counters;
        Self {
            received: counters.messages_received.get(),
            over_rate: counters.messages_dropped_over_rate.get(),
            link_full: counters.messages_dropped_link_full.get(),
        }
    }
}

impl ConnectionActor {
    /// Gives the connection a tap if any trace selects it. Live views are never traced.
    fn attach_traces(&self, client_id: &str, identify: impl FnOnce(&Catalog) -> Option<Principal>) {
        let mut traces = self.environment.client_traces.running();
        if traces.is_empty() || self.token.is_some() {
            return;
        }
        let client = self.environment.catalog.read(|catalog| {
            TracedClient::new(catalog, identify(catalog).as_ref(), client_id, Some(self.peer.ip()))
        });
        traces.retain(|trace| trace.selector.matches(&client));
        let mut tap = ConnectionTap::new(Arc::new(client), 0);
        traces.into_iter().for_each(|trace| tap.join(trace));
        *self.link.tap.borrow_mut() = Some(Box::new(tap));
    }

    /// Starts tracing an accepted connection, before its CONNACK is written.
    pub(super) fn trace_connect(&self, connecting: &Connecting, principal: &Principal, client_id: &str) {
        self.attach_traces(client_id, |_| Some(principal.clone()));
        self.link.with_tap(|tap| tap.record(self.describe_connect(connecting)));
    }

    /// Starts tracing a connection that ends without a session. Does nothing for any other connection.
    pub(super) fn trace_rejection(&self, entity_id: Option<&str>, reason: &dyn Display) {
        match &self.phase {
            Phase::Opened => self.attach_traces("", |_| None),
            Phase::Connecting(connecting) if !connecting.is_rejection_traced.replace(true) => {
                self.attach_traces(&connecting.client_id, |catalog| match &connecting.identity {
                    Some(identity) => Some(identity.principal.clone()),
                    None => catalog.principal(entity_id.unwrap_or(&connecting.login)),
                });
                self.link.with_tap(|tap| {
                    let outcome = Some(TracedOutcome::Rejected(reason.to_string()));
                    tap.record(TracedPacket { outcome, ..self.describe_connect(connecting) });
                });
            }
            Phase::Connecting(_) | Phase::Live(_) | Phase::Closed => {}
        }
    }

    pub(super) fn trace_close(&self, reason: &CloseReason) {
        self.link.with_tap(|tap| tap.record(TracedPacket::new(TracedKind::Closed, &reason.to_string())));
    }

    /// Omits the username as well as the password, because some clients send a token in it.
    fn describe_connect(&self, connecting: &Connecting) -> TracedPacket {
        let version = self.link.version.get();
        let mut details =
            vec![format!("MQTT {version}"), format!("keep-alive {} s", connecting.keep_alive_s)];
        details.push(if connecting.clean_start { "clean start" } else { "resume session" }.to_owned());
        details.extend(
            version.has_properties().then(|| format!("session expiry {} s", connecting.session_expiry_s)),
        );
        details.extend(connecting.will.as_ref().map(|will| format!("last will on {}", will.topic)));
        TracedPacket::new(TracedKind::Received(PacketType::Connect), &details.join(", "))
    }

    /// As [`Self::handle_each`]. Once the traces are full, the remaining packets are handled together and only counted.
    #[cold]
    #[inline(never)]
    pub(super) fn handle_traced(
        &mut self,
        shard: &mut ShardState,
        bytes: &[u8],
        context: &mut Context<Self>,
    ) -> usize {
        let limits = FrameLimits { packet_bytes_max: self.packet_bytes_max };
        let mut consumed = self.skip(bytes.len());
        while let Ok(Some(frame)) = next_frame(&bytes[consumed..], limits)
            && self.begin_notes()
        {
            let before = PublishCounters::of(shard);
            let taken = self.handle_each(shard, &bytes[consumed..][..frame.len], context);
            let notes = self.link.with_tap(|tap| tap.notes.take()).flatten().unwrap_or_default();
            if notes.needs_serials {
                self.number(shard, &bytes[consumed..], limits);
            }
            if taken == 0 {
                // The packet is handled, and traced, after a pause.
                return consumed;
            }
            self.link.with_tap(|tap| {
                self.trace_received(tap, &frame, &notes, [before, PublishCounters::of(shard)])
            });
            consumed += taken;
            if notes.close.is_some() {
                return bytes.len();
            }
            if self.link.is_paused() {
                return consumed;
            }
        }
        let taken = self.handle_each(shard, &bytes[consumed..], context);
        self.link.with_tap(|tap| tap.skip_packets(&bytes[consumed..][..taken]));
        consumed + taken
    }

    /// Prepares to trace the next packet. Returns false if no trace has room for it.
    fn begin_notes(&self) -> bool {
        let begin = |tap: &mut ConnectionTap| {
            tap.notes = tap.has_room().then(PacketNotes::default);
            tap.notes.is_some()
        };
        self.link.with_tap(begin) == Some(true)
    }

    fn trace_received(
        &self,
        tap: &mut ConnectionTap,
        frame: &Frame<'_>,
        notes: &PacketNotes,
        [before, after]: [PublishCounters; 2],
    ) {
        let version = self.link.version.get();
        let mut traced = packet::received(frame, version);
        let (Phase::Live(session), Ok(ClientPacket::Publish(publish))) =
            (&self.phase, decode_client_packet(frame, version))
        else {
            return tap.record(traced);
        };
        if let Some(reason) = notes.rejection.as_ref().or(notes.close.as_ref()) {
            traced.outcome = Some(TracedOutcome::Rejected(truncated(reason)));
        } else if after.over_rate != before.over_rate {
            traced.outcome = Some(TracedOutcome::Rejected("the publish rate limit is exceeded".to_owned()));
        } else if after.received == before.received {
            traced.outcome = Some(TracedOutcome::Duplicate);
        } else if let Some(route) = &session.last_route.get() {
            // The packet may have had only a topic alias.
            traced.topic = truncated(route.published_as());
            let loss = if notes.misses_outputs {
                Some("dropped for outputs, because their queue is congested or full")
            } else {
                (after.link_full != before.link_full)
                    .then_some("dropped for the sessions on an unreachable node")
            };
            traced.outcome = Some(match (route.mailbox, publish.qos) {
                (Some(MailboxUse::Command(_)), QoS::AtLeastOnce) => TracedOutcome::Command,
                _ => TracedOutcome::Routed(TracedRecipients {
                    loss,
                    ..self.recipients(tap, session, route, &publish)
                }),
            });
        }
        tap.record(traced);
    }

    fn recipients(
        &self,
        tap: &mut ConnectionTap,
        session: &LiveSession,
        route: &Rc<Route>,
        publish: &PublishRef<'_>,
    ) -> TracedRecipients {
        let is_stored = route.is_stored(publish.retain);
        let may_queue = is_stored || publish.qos != QoS::AtMostOnce;
        tap.last_recipients.take_if(|(known, queued, _)| !Rc::ptr_eq(known, route) || *queued != may_queue);
        let (.., recipients) = tap.last_recipients.get_or_insert_with(|| {
            let found =
                self.environment.catalog.read(|catalog| session.find_recipients(catalog, route, may_queue));
            (Rc::clone(route), may_queue, found)
        });
        TracedRecipients { is_stored, ..recipients.clone() }
    }
}

impl LiveSession {
    /// The sessions and outputs that get this client's messages. Offline sessions count only if `may_queue` is set.
    fn find_recipients(&self, catalog: &Catalog, route: &Route, may_queue: bool) -> TracedRecipients {
        let own = self.persistent.map_or(self.session_lease.id, |attachment| attachment.session);
        let mut sessions = HashSet::new();
        for group in &self.space.matches(&route.topic, catalog).groups {
            for &(id, granted) in &group.targets {
                let is_connected = if id.is_shared_subscription() {
                    self.space.groups.get(QueueId::of(id)).is_some_and(|it| !it.members.is_empty())
                } else {
                    id.node != 0 || catalog.connection_of(id).is_some()
                };
                let is_excluded = lookup::is_view(id, granted, catalog)
                    || id == own
                        && lookup::asked(catalog.session(id).as_deref(), &group.name)
                            .iter()
                            .all(|it| it.no_local);
                if !is_excluded && (is_connected || may_queue && is_queued(id, granted)) {
                    sessions.insert(id);
                }
            }
        }
        let queues = catalog.outputs_matching(&self.space.id, &route.topic);
        let outputs = queues.into_iter().filter_map(|id| Some(catalog.output_of_queue(id)?.name.clone()));
        TracedRecipients {
            sessions: sessions.len(),
            outputs: outputs.collect(),
            ..TracedRecipients::default()
        }
    }
}
