//! The routes that are kept for a shard's own publishers: in the shard's cache, and by each connection.

use std::rc::{Rc, Weak};

use rookery_thresholds::Threshold;

use super::route::Route;
use super::route_cache::Cacheable;
use crate::actors::space::Space;
use crate::domain::label_source::LabelSource;
use crate::domain::principal::Principal;

/// A connection keeps a route up to this size even after the cache has dropped it.
const PINNED_BYTES_MAX: Threshold = Threshold::new(8192, 512);

/// A route with the publisher whose permissions were checked for it.
pub struct PublisherRoute {
    pub publisher: Principal,
    pub labels: LabelSource,
    pub route: Rc<Route>,
    /// The result of [`Route::bytes`].
    pub bytes: usize,
}

impl Cacheable for PublisherRoute {
    fn bytes(&self) -> usize {
        // The route may outlast the session whose topic list it holds.
        self.bytes + self.labels.topics().bytes()
    }

    fn is_valid_in(&self, space: &Space) -> bool {
        self.route.is_valid_in(space)
    }
}

/// The route of a connection's last publish. Most clients publish to one topic, and a fleet has more topics than the
/// cache holds. A large route lasts only while it is cached, or memory would grow with publishers times subscribers.
#[derive(Default)]
pub struct LastRoute {
    route: Weak<Route>,
    _pinned: Option<Rc<Route>>,
}

impl LastRoute {
    #[inline]
    pub fn new(cached: &PublisherRoute) -> Self {
        let is_small = cached.bytes <= PINNED_BYTES_MAX.get();
        Self { route: Rc::downgrade(&cached.route), _pinned: is_small.then(|| Rc::clone(&cached.route)) }
    }

    #[inline]
    pub fn get(&self) -> Option<Rc<Route>> {
        self.route.upgrade()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::id::BrokerId;

    #[test]
    fn only_a_small_route_outlasts_the_cache() {
        for (bytes, is_kept) in [(1000, true), (100_000, false)] {
            let publisher = Principal::Broker(BrokerId::new("b"));
            let route = Rc::new(Route::to_nodes(publisher.space(), "a", &[]));
            let cached = PublisherRoute { publisher, labels: LabelSource::Device, route, bytes };
            let last = LastRoute::new(&cached);
            assert!(last.get().is_some());
            drop(cached);
            assert_eq!(last.get().is_some(), is_kept);
        }
    }
}
