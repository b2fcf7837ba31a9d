//! Collects the stored messages of a granted SUBSCRIBE, and answers the connection.
//!
//! The connection sends a short list directly after the SUBACK. So while the node has no credit for it, the SUBACK
//! waits too. The list is then dropped and collected again later, because a fleet's lists can fill the memory. A longer
//! selection is not listed: the connection reads it at the client's pace (`connection::retained`).

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::{AsyncContext, Context, Handler, Message};
use rookery_thresholds::Threshold;

use super::SpaceActor;
use super::messages::{StoredDelivery, Subscribe, Subscribed};
use crate::actors::address::post::post_always;
use crate::actors::shard;
use crate::actors::space::SnapshotOfChange;
use crate::actors::space::traffic::TenantKey;
use crate::budget::MemoryPromise;
use crate::domain::catalog::BackfillSettings;
use crate::domain::connection_event::SubscriptionFault;
use crate::domain::credential::CredentialReference;
use crate::domain::memory::SMALL_WORK_BYTES;
use crate::domain::session::Session;
use crate::mqtt::qos::QoS;
use crate::store::ChangedSubscriptions;

/// How long a SUBACK waits for the session's partition, which may be stopped.
const SPOOL_WAIT_MAX: Duration = Duration::from_secs(5);

/// From this many stored messages for one packet on, the connection reads them itself.
const LISTED_MESSAGES_MAX: Threshold = Threshold::new(256, 4);

/// A live view shows only its first stored messages, and the rest would delay its live ones.
const LIVE_VIEW_MESSAGES_MAX: usize = 10_000;

/// The stored messages of one packet, while they are collected.
pub(super) struct StoredList {
    pub messages: Vec<StoredDelivery>,
    /// How many more topics may be read. Those that yield no message count too.
    pub room: usize,
}

/// A [`Subscribe`] that has been applied.
pub(super) struct DecidedSubscribe {
    /// The subscribing session, before the change.
    pub session: Arc<Session>,
    pub request: Subscribe,
    pub decisions: Vec<Result<QoS, SubscriptionFault>>,
    /// The catalog at the time of the change, if a filter can match stored messages.
    pub snapshot: Option<SnapshotOfChange>,
    pub changed: ChangedSubscriptions,
    /// The credit for the stored messages, once the request has waited for it.
    pub promise: Option<MemoryPromise>,
}

impl Message for DecidedSubscribe {
    type Result = ();
}

impl Handler<DecidedSubscribe> for SpaceActor {
    type Result = ();

    fn handle(&mut self, decided: DecidedSubscribe, context: &mut Self::Context) {
        self.answer_subscribe(decided, context);
    }
}

impl SpaceActor {
    pub(super) fn answer_subscribe(&mut self, mut decided: DecidedSubscribe, context: &Context<Self>) {
        let DecidedSubscribe { session, request, decisions, snapshot, changed, .. } = &decided;
        let at_change = snapshot.as_ref().and_then(|snapshot| snapshot.get()?.as_deref());
        let bypasses_queue = !changed.is_logged && at_change.is_some();
        let uses_queue = session.id != request.session_lease.id && !bypasses_queue;
        let settings = &self.services.settings;
        let is_live_view = matches!(session.credential, CredentialReference::Token(_));
        let limit =
            settings.stored_messages_per_subscribe_max.or(is_live_view.then_some(LIVE_VIEW_MESSAGES_MAX));
        let pacing = (limit.is_none() && !bypasses_queue).then_some(BackfillSettings {
            topics: settings.topics,
            retain_flag_on_stored: settings.retain_flag_on_stored,
        });
        let room = limit.unwrap_or(LISTED_MESSAGES_MAX.get());
        let stored = request.packets.iter().map(|packet| {
            let Range { start, end } = packet.filters;
            let granted = request.requests[start..end].iter().zip(&decisions[start..end]);
            let list = self.stored_for(session, granted, uses_queue, at_change, room);
            (list.room > 0 || pacing.is_none()).then_some(list.messages)
        });
        let stored: Vec<_> = stored.collect();
        let bytes: usize = stored.iter().flatten().flatten().map(StoredDelivery::bytes).sum();
        if bytes > SMALL_WORK_BYTES && decided.promise.is_none() {
            decided.promise = shard::current().borrow_mut().promise_now(bytes);
            if decided.promise.is_none() {
                return self.await_credit(decided, bytes, context);
            }
        }
        let DecidedSubscribe { request, decisions, changed, promise, .. } = decided;
        let Subscribe { packets, requests, at, span, reply, .. } = request;
        let position = changed.position;
        let subscribed = Subscribed {
            packets,
            requests,
            decisions,
            position,
            stored,
            pacing,
            bypasses_queue,
            promise,
            at,
            span,
        };
        self.when_in_effect(&changed, move || reply.send(subscribed));
    }

    fn await_credit(&self, decided: DecidedSubscribe, bytes: usize, context: &Context<Self>) {
        decided.request.reply.note_awaits_memory();
        let actor = context.address();
        let resume =
            move |promise| post_always(&actor, DecidedSubscribe { promise: Some(promise), ..decided });
        shard::current().borrow_mut().promise_later(TenantKey::of(&self.space.traffic), bytes, resume);
    }

    /// Calls `answer` once all serving nodes, and the partition of a persistent session, have the change.
    fn when_in_effect(&self, changed: &ChangedSubscriptions, answer: impl FnOnce() + Send + 'static) {
        if !changed.is_logged {
            return answer();
        }
        let index = changed.position.index;
        let Some(stamp) = changed.spooled else { return self.services.barrier.wait(index, answer) };
        let services = Arc::clone(&self.services);
        actix_rt::spawn(async move {
            let taken = services.catalog.until_spool_taken(stamp, &*services.dispatcher.spaces);
            let _is_late = tokio::time::timeout(SPOOL_WAIT_MAX, taken).await;
            services.barrier.wait(index, answer);
        });
    }
}
