//! The actor of a topic space: one per registry (with its devices) or broker on this node.
//!
//! The actor proposes new sessions and subscription changes to the Raft log, responds to the requesting connections,
//! and publishes monitoring messages. It stores no sessions or subscriptions: the catalog owns them, and
//! [`crate::actors::observer`] updates the space's index. Clients' messages never pass through the actor.
//!
//! [`messages`] defines its requests and responses. `sessions` handles CONNECT, and `subscriptions` handles SUBSCRIBE
//! and UNSUBSCRIBE, with a shortcut for a `repeated_config`, up to the `suback`. `monitoring` tracks when devices were
//! last seen, from the reports of [`activity`]. `applications` get their first messages by their rules, and their
//! monitoring messages from `presence`. `running` starts and finds the actors.

pub mod activity;
mod applications;
pub mod messages;
mod monitoring;
mod presence;
mod repeated_config;
mod running;
mod sessions;
mod suback;
mod subscriptions;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::{Actor, AsyncContext, Context};

use crate::actors::address::slot::OutboxSlot;
use crate::actors::close::CloseReason;
use crate::actors::routing::dispatcher::Dispatcher;
use crate::actors::session::event_log::EventLog;
use crate::actors::session::lease::SessionLeases;
use crate::actors::shard::Control;
use crate::actors::space::Space;
use crate::domain::catalog::{PageRequest, SessionFilter};
use crate::domain::id::DeviceId;
use crate::domain::resolve::TopicOptions;
use crate::store::{Barrier, CatalogHandle};
use monitoring::MonitoringTable;
pub use running::SpaceActors;
pub use subscriptions::SubscriptionsApplied;

/// Maximum number of messages in the actor's mailbox; beyond it CONNECT is rejected with return code 3 and SUBSCRIBE
/// with 0x80.
const MAILBOX_MESSAGES_MAX: usize = 65_536;

/// How often monitoring data is scanned: at most one message per device and second (U-T23).
const TICK: Duration = Duration::from_secs(1);

/// The settings that apply to subscriptions.
#[derive(Debug, Clone)]
pub struct SubscriptionSettings {
    /// Maximum number of subscriptions of a device's session, and of shared subscriptions of any session.
    pub subscriptions_max: usize,
    /// Maximum number of subscriptions of a registry's or broker's session.
    pub backend_subscriptions_max: usize,
    /// Maximum number of stored messages sent for one SUBSCRIBE, if the operator has set one.
    pub stored_messages_per_subscribe_max: Option<usize>,
    /// Whether stored messages are sent with the RETAIN flag (U-T19).
    pub retain_flag_on_stored: bool,
    /// The options for resolving topics.
    pub topics: TopicOptions,
}

/// The services that all space actors of a node share.
pub struct SpaceServices {
    pub catalog: CatalogHandle,
    /// Sends monitoring messages.
    pub dispatcher: Arc<Dispatcher>,
    /// Opens sessions.
    pub session_leases: Arc<SessionLeases>,
    /// Waits until an entry is in effect on all nodes.
    pub barrier: Barrier,
    /// Logs filters that nothing can match.
    pub event_log: Arc<EventLog>,
    pub settings: SubscriptionSettings,
}

/// The actor of a topic space.
pub struct SpaceActor {
    space: Arc<Space>,
    services: Arc<SpaceServices>,
    monitoring: MonitoringTable,
    /// The devices of the current tick whose message to applications is not sent yet.
    unsent_presence: BTreeSet<DeviceId>,
}

impl SpaceActor {
    pub fn new(space: Arc<Space>, services: Arc<SpaceServices>) -> Self {
        Self { space, services, monitoring: MonitoringTable::default(), unsent_presence: BTreeSet::new() }
    }
}

impl Actor for SpaceActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Self::Context) {
        context.set_mailbox_capacity(MAILBOX_MESSAGES_MAX);
        context.run_interval(TICK, |actor, context| {
            actor.flush_monitoring();
            actor.flush_presence(context);
        });
    }
}

impl Drop for SpaceActor {
    /// Closes the space's connections on this node, because they hold this actor's address. When the clients reconnect,
    /// they get a new actor.
    fn drop(&mut self) {
        let Some(own_node) = self.space.own_node() else { return };
        let filter = SessionFilter {
            space: Some(self.space.id.clone()),
            node: Some(own_node),
            ..SessionFilter::default()
        };
        for session in self.services.catalog.sessions(&filter, &PageRequest::first(usize::MAX)).items {
            let slot = OutboxSlot::from(session.id);
            if let Some(shard) = self.services.dispatcher.shards.get(usize::from(slot.shard)) {
                shard.control(Control::Close(slot.into(), CloseReason::Internal));
            }
        }
    }
}
