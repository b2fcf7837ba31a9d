//! The routes of messages that every node takes from the catalog's log, and delivers to its own connections.

use std::sync::Arc;

use crate::actors::message::route::Route;
use crate::actors::message::route_cache::{Cacheable, RouteCache};
use crate::actors::routing::lookup;
use crate::actors::space::Space;
use crate::actors::space::changes::RouteValidity;
use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::Catalog;
use crate::domain::principal::SpaceId;

/// Each of the cache's two limits. Only topics that are stored many times a second need to stay.
const CACHED_BYTES_MAX: usize = 1 << 20;

/// The result of [`lookup::matching_here`].
pub struct LogRoute {
    /// `None` if no subscriber can be on this node.
    pub connections: Option<Box<Route>>,
    /// The number of subscribers that get the message through a queue.
    pub queue_count: usize,
    space: SpaceId,
    topic: Arc<str>,
    validity: RouteValidity,
}

impl LogRoute {
    /// The caller holds the catalog's lock.
    pub fn new(space: &Space, topic: &CanonicalTopic, is_queued: bool, catalog: &Catalog) -> Self {
        let (route, queue_count, validity) = lookup::matching_here(space, topic, is_queued, catalog);
        Self {
            connections: route.map(Box::new),
            queue_count,
            space: space.id.clone(),
            topic: topic.shared(),
            validity,
        }
    }
}

impl Cacheable for LogRoute {
    fn bytes(&self) -> usize {
        self.topic.len() + self.connections.as_ref().map_or(0, |route| route.bytes())
    }

    fn is_valid_in(&self, space: &Space) -> bool {
        self.validity.is_current(space, || &*self.topic)
    }
}

/// The routes of the topics that clients have stored last.
pub struct StoredRoutes(RouteCache<LogRoute>);

impl Default for StoredRoutes {
    fn default() -> Self {
        Self(RouteCache::with_limit(CACHED_BYTES_MAX))
    }
}

impl StoredRoutes {
    /// Calls `follow` with the route of a stored message. The space's epochs must reflect `catalog`, which they do not
    /// while the observer has yet to see an event of the current command. Returns whether the route was cached.
    pub fn with_route(
        &mut self,
        space: &Arc<Space>,
        topic: &CanonicalTopic,
        catalog: &Catalog,
        follow: impl FnOnce(&LogRoute),
    ) -> bool {
        let key = self.0.key((&space.id, topic.as_str()));
        if let Some(known) = self.0.get(key)
            && (&known.space, &*known.topic) == (&space.id, topic.as_str())
            && known.is_valid_in(space)
        {
            follow(known);
            return true;
        }
        let route = LogRoute::new(space, topic, true, catalog);
        follow(&route);
        self.0.insert(key, route, space);
        false
    }
}
