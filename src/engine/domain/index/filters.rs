//! The filters of one scope, such as one device's topics, the registry's topics, aliases or custom topics.

use std::collections::BTreeMap;

use rookery_thresholds::Threshold;
use smol_str::SmolStr;

use super::subscribers::{Subscriber, SubscriberSet};
use super::trie::Trie;
use crate::domain::subscription::Grant;
use crate::mqtt::topic::{has_wildcard, levels_match};

/// Up to this many filters are kept in a list. A device typically has one to four, so a linear scan is fastest.
const FEW_MAX: Threshold = Threshold::new(8, 2);

/// Filters and their subscribers.
#[derive(Debug)]
pub(super) enum FilterIndex<K> {
    /// At most [`FEW_MAX`] filters.
    Few(Vec<(SmolStr, SubscriberSet<K>)>),
    Many(Box<ManyFilters<K>>),
}

/// Exact filters in a map, and wildcard filters in a trie.
#[derive(Debug)]
pub(super) struct ManyFilters<K> {
    exact: BTreeMap<SmolStr, SubscriberSet<K>>,
    wild: Trie<K>,
    /// The memory of the nodes in `wild`.
    level_bytes: usize,
}

impl<K> Default for FilterIndex<K> {
    fn default() -> Self {
        Self::Few(Vec::new())
    }
}

impl<K: Copy + Ord> FilterIndex<K> {
    /// Adds a subscriber to `filter`, or replaces its grant. Returns whether the subscriber is new.
    pub(super) fn insert(&mut self, filter: &SmolStr, own: Subscriber<K>, granted: Grant) -> bool {
        match self {
            Self::Few(few) => {
                if let Some((_, set)) = few.iter_mut().find(|(present, _)| present == filter) {
                    return set.insert(own, granted);
                }
                if few.len() < FEW_MAX.get() {
                    few.reserve_exact(1);
                    few.push((filter.clone(), SubscriberSet::one(own, granted)));
                    return true;
                }
                let mut many = ManyFilters { exact: BTreeMap::new(), wild: Trie::default(), level_bytes: 0 };
                for (filter, set) in few.drain(..) {
                    set.for_each(|subscriber, granted| {
                        many.insert(&filter, subscriber, granted);
                    });
                }
                let is_new = many.insert(filter, own, granted);
                *self = Self::Many(Box::new(many));
                is_new
            }
            Self::Many(many) => many.insert(filter, own, granted),
        }
    }

    /// Removes a subscriber from `filter`. Returns whether it was present.
    pub(super) fn remove(&mut self, filter: &SmolStr, own: Subscriber<K>) -> bool {
        match self {
            Self::Few(few) => {
                let Some(at) = few.iter().position(|(present, _)| present == filter) else {
                    return false;
                };
                let found = few[at].1.remove(own);
                if few[at].1.is_empty() {
                    few.swap_remove(at);
                    few.shrink_to_fit();
                }
                found
            }
            Self::Many(many) => {
                let found = many.remove(filter, own);
                if many.is_empty() {
                    *self = Self::default();
                }
                found
            }
        }
    }

    /// Calls `visit` with the subscribers of each filter that matches `name`.
    pub(super) fn visit<'a>(&'a self, name: &str, visit: &mut impl FnMut(&'a SubscriberSet<K>)) {
        match self {
            Self::Few(few) => {
                for (filter, set) in few {
                    if levels_match(filter, name) {
                        visit(set);
                    }
                }
            }
            Self::Many(many) => {
                if let Some(set) = many.exact.get(name) {
                    visit(set);
                }
                many.wild.visit(name, visit);
            }
        }
    }

    /// The memory that the levels of wildcard filters take.
    pub(super) fn level_bytes(&self) -> usize {
        match self {
            Self::Few(_) => 0,
            Self::Many(many) => many.level_bytes,
        }
    }

    /// Applies a change, and keeps `total` equal to the sum of [`Self::level_bytes`] over many indices.
    pub(super) fn counted_in<T>(&mut self, total: &mut usize, change: impl FnOnce(&mut Self) -> T) -> T {
        *total -= self.level_bytes();
        let result = change(self);
        *total += self.level_bytes();
        result
    }

    pub(super) fn is_empty(&self) -> bool {
        match self {
            Self::Few(few) => few.is_empty(),
            Self::Many(many) => many.is_empty(),
        }
    }
}

impl<K: Copy + Ord> ManyFilters<K> {
    fn insert(&mut self, filter: &SmolStr, own: Subscriber<K>, granted: Grant) -> bool {
        if has_wildcard(filter) {
            self.wild.insert(filter, own, granted, &mut self.level_bytes)
        } else {
            self.exact.entry(filter.clone()).or_default().insert(own, granted)
        }
    }

    fn remove(&mut self, filter: &SmolStr, own: Subscriber<K>) -> bool {
        if has_wildcard(filter) {
            return self.wild.remove(filter, own, &mut self.level_bytes);
        }
        let Some(set) = self.exact.get_mut(filter) else {
            return false;
        };
        let found = set.remove(own);
        if set.is_empty() {
            self.exact.remove(filter);
        }
        found
    }

    fn is_empty(&self) -> bool {
        self.exact.is_empty() && self.wild.is_empty()
    }
}
