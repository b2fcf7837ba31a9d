//! Closes the connections that would miss something, because a snapshot has replaced entries of the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Observer;
use crate::actors::address::slot::OutboxSlot;
use crate::actors::shard::Control;
use crate::domain::catalog::Catalog;
use crate::domain::resolve::{self, TopicOptions};
use crate::domain::session::Session;
use crate::domain::subscription::split_shared;

impl Observer {
    /// After a snapshot is installed, closes the connections whose session is not in it. Also closes sessions that
    /// receive messages through the Raft log: the skipped entries may have carried messages, and a connected session
    /// must not miss any.
    pub(super) fn close_what_has_ended(&self, catalog: &Catalog) {
        let Some(own_node) = self.own_node.get() else { return };
        // A will may go to any topic.
        let hides_will = catalog.last_will_index() > self.effects.effective();
        let is_kept = |session: &Session| {
            let misses_messages = !session.subscriptions.is_empty()
                && (hides_will || reads_through_log(catalog, session, self.topics));
            // Monitoring messages are not queued, so a persistent session would miss them too.
            !misses_messages
                && !catalog.subscriber_of(session.id).is_some_and(|it| watches_presence(it, self.topics))
        };
        let own = catalog
            .all_sessions()
            .filter(|session| session.id.node == own_node && !catalog.is_ending(session));
        let kept: BTreeMap<OutboxSlot, u64> = own
            .filter(|session| is_kept(session) && !catalog.carries_commands(session))
            .map(|session| (OutboxSlot::from(session.id), session.epoch))
            .collect();
        let kept = Arc::new(kept);
        // The snapshot covers every entry after the last one in effect here: none may take effect before this is done.
        let first = self.effects.effective() + 1;
        for shard in self.shards.iter() {
            let guard = self.effects.hold(first);
            shard.control(Control::Keep { kept: Arc::clone(&kept), guard: Arc::new(guard) });
        }
    }
}

/// Whether a session subscribes to topics whose messages are delivered through the Raft log.
pub(super) fn reads_through_log(catalog: &Catalog, session: &Session, topics: TopicOptions) -> bool {
    let retains = catalog.keeps_retained(&session.principal.space());
    let is_logged = |filter: &str| match session.device_type.is_application() {
        true => resolve::application_bound(&session.principal, filter, topics)
            .is_some_and(|it| it.covers_permanent()),
        false => resolve::granted(&session.principal, filter, topics).is_some_and(|it| it.covers_permanent()),
    };
    session.subscriptions.iter().any(|(filter, _)| {
        let filter = split_shared(filter).map_or(filter, |(_, filter)| filter);
        retains && !filter.starts_with('$') || is_logged(filter)
    })
}

/// Whether an application subscribes to monitoring messages, which report changes of the catalog.
pub(super) fn watches_presence(session: &Session, topics: TopicOptions) -> bool {
    session.device_type.is_application()
        && session.subscriptions.iter().any(|(filter, _)| {
            let filter = split_shared(filter).map_or(filter, |(_, filter)| filter);
            resolve::application_bound(&session.principal, filter, topics)
                .is_some_and(|it| it.is_monitoring())
        })
}
