//! The routes of messages that other nodes have forwarded, and the caches of the links that they arrive on.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::actors::message::route::{NameTargets, Route};
use crate::actors::message::route_cache::{Cacheable, RouteCache};
use crate::actors::space::Space;
use crate::actors::space::changes::RouteValidity;
use crate::actors::space::traffic::TenantKey;
use crate::domain::address::CanonicalTopic;
use crate::domain::principal::SpaceId;
use crate::mqtt::qos::QoS;

/// The part of a [`Route`] that leads to this node's connections. The publisher's node serves all other destinations.
pub struct LocalRoute {
    pub space: SpaceId,
    pub tenant: TenantKey,
    pub topic: CanonicalTopic,
    /// As in [`Route`].
    pub last_attached: u64,
    validity: RouteValidity,
    names: Vec<NameTargets>,
    /// Replaces `names` for QoS 1 and 2 if the topic has queues.
    without_queues: Option<Vec<NameTargets>>,
}

impl From<Route> for LocalRoute {
    fn from(Route { space, tenant, topic, last_attached, validity, names, queued, .. }: Route) -> Self {
        Self {
            space,
            tenant,
            topic,
            last_attached,
            validity,
            names,
            without_queues: queued.map(|it| it.direct.names),
        }
    }
}

impl LocalRoute {
    /// The connections that get a message with this QoS without a queue.
    #[inline]
    pub(crate) fn direct(&self, qos: QoS) -> &[NameTargets] {
        self.without_queues.as_ref().filter(|_| qos != QoS::AtMostOnce).unwrap_or(&self.names)
    }
}

impl Cacheable for Arc<LocalRoute> {
    fn bytes(&self) -> usize {
        let names = self.names.iter().chain(self.without_queues.iter().flatten());
        size_of::<LocalRoute>() + self.topic.as_str().len() + names.map(NameTargets::bytes).sum::<usize>()
    }

    #[inline]
    fn is_valid_in(&self, space: &Space) -> bool {
        self.validity.is_current(space, || self.topic.as_str())
    }
}

/// The cache of one link.
pub type LinkCache = Mutex<RouteCache<Arc<LocalRoute>>>;

/// Knows the caches of all links, so that an idle link gives its memory back too.
#[derive(Default)]
pub struct LinkCaches(Mutex<Vec<Weak<LinkCache>>>);

impl LinkCaches {
    /// A cache for a new link.
    pub fn add(&self) -> Arc<LinkCache> {
        let cache = Arc::default();
        self.0.lock().push(Arc::downgrade(&cache));
        cache
    }

    /// The caches of the links that still exist.
    pub(super) fn all(&self) -> Vec<Arc<LinkCache>> {
        let mut caches = self.0.lock();
        caches.retain(|cache| cache.strong_count() > 0);
        caches.iter().filter_map(Weak::upgrade).collect()
    }
}
