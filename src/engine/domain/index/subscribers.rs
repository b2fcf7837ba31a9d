//! The subscribers of one filter: usually none or one, sometimes a million.

use std::collections::BTreeMap;

use rookery_thresholds::Threshold;

use crate::domain::interest::Form;
use crate::domain::subscription::Grant;

/// One subscription to a pattern. `key` is the session, and `form` identifies the filter that produced the pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subscriber<K> {
    pub(super) key: K,
    pub(super) form: Form,
}

/// A longer chunk splits. Shifting so few members is no slower than updating a tree.
const CHUNK_MAX: Threshold = Threshold::new(64, 2);

/// A subscriber and its grant, flattened so that a set with one member needs no additional memory.
#[derive(Debug, Clone, Copy)]
pub(super) struct Member<K> {
    key: K,
    form: Form,
    granted: Grant,
}

impl<K: Copy> Member<K> {
    fn new(subscriber: Subscriber<K>, granted: Grant) -> Self {
        Self { key: subscriber.key, form: subscriber.form, granted }
    }

    fn subscriber(&self) -> Subscriber<K> {
        Subscriber { key: self.key, form: self.form }
    }
}

/// A set of subscribers with their grants, ordered by subscriber.
#[derive(Debug, Default)]
pub(super) enum SubscriberSet<K> {
    #[default]
    Empty,
    One(Member<K>),
    /// Boxed, because most sets have one member and must stay at two words.
    Many(Box<Chunks<K>>),
}

/// Two or more members in sorted vectors, none of which is empty or has spare capacity. They take half the memory of a
/// tree. Packed pages would take a little less, but a broadcast reads the whole set under the catalog's lock.
#[derive(Debug)]
pub(super) struct Chunks<K> {
    first: Vec<Member<K>>,
    /// Each key is above all members of the earlier chunks, and at most the first member of its own.
    later: BTreeMap<Subscriber<K>, Vec<Member<K>>>,
}

impl<K: Copy + Ord> Chunks<K> {
    /// The chunk that a subscriber belongs in, with its key unless it is the first.
    fn chunk_for(&mut self, own: Subscriber<K>) -> (Option<Subscriber<K>>, &mut Vec<Member<K>>) {
        match self.later.range_mut(..=own).next_back() {
            Some((key, chunk)) => (Some(*key), chunk),
            None => (None, &mut self.first),
        }
    }

    fn insert(&mut self, own: Subscriber<K>, granted: Grant) -> bool {
        let (_, chunk) = self.chunk_for(own);
        match chunk.binary_search_by_key(&own, Member::subscriber) {
            Ok(at) => {
                chunk[at].granted = granted;
                return false;
            }
            Err(at) => {
                chunk.reserve_exact(1);
                chunk.insert(at, Member::new(own, granted));
            }
        }
        if chunk.len() > CHUNK_MAX.get() {
            let upper = chunk.split_off(chunk.len() / 2);
            // A new allocation, because an allocator may leave a shrunk one as large as it was.
            *chunk = chunk.to_vec();
            self.later.insert(upper[0].subscriber(), upper);
        }
        true
    }

    fn remove(&mut self, own: Subscriber<K>) -> bool {
        let (key, chunk) = self.chunk_for(own);
        let Ok(at) = chunk.binary_search_by_key(&own, Member::subscriber) else { return false };
        chunk.remove(at);
        chunk.shrink_to_fit();
        if chunk.is_empty() {
            match key {
                Some(key) => drop(self.later.remove(&key)),
                None => self.first = self.later.pop_first().map(|(_, next)| next).unwrap_or_default(),
            }
        }
        true
    }
}

impl<K: Copy + Ord> SubscriberSet<K> {
    /// A set of one.
    pub(super) fn one(own: Subscriber<K>, granted: Grant) -> Self {
        Self::One(Member::new(own, granted))
    }

    pub(super) fn is_empty(&self) -> bool {
        matches!(self, Self::Empty)
    }

    /// Adds a subscriber, or replaces its grant. Returns whether the subscriber is new.
    pub(super) fn insert(&mut self, own: Subscriber<K>, granted: Grant) -> bool {
        match self {
            Self::Empty => {
                *self = Self::one(own, granted);
                true
            }
            Self::One(present) if present.subscriber() == own => {
                present.granted = granted;
                false
            }
            Self::One(present) => {
                let mut first = vec![*present, Member::new(own, granted)];
                first.sort_unstable_by_key(Member::subscriber);
                *self = Self::Many(Box::new(Chunks { first, later: BTreeMap::new() }));
                true
            }
            Self::Many(chunks) => chunks.insert(own, granted),
        }
    }

    /// Removes a subscriber. Returns whether it was present.
    pub(super) fn remove(&mut self, own: Subscriber<K>) -> bool {
        match self {
            Self::Empty => false,
            Self::One(present) => {
                let found = present.subscriber() == own;
                if found {
                    *self = Self::Empty;
                }
                found
            }
            Self::Many(chunks) => {
                let found = chunks.remove(own);
                if chunks.later.is_empty()
                    && let [last] = chunks.first[..]
                {
                    *self = Self::One(last);
                }
                found
            }
        }
    }

    /// Calls `visit` for each subscriber, in order.
    pub(super) fn for_each(&self, mut visit: impl FnMut(Subscriber<K>, Grant)) {
        match self {
            Self::Empty => {}
            Self::One(member) => visit(member.subscriber(), member.granted),
            Self::Many(chunks) => {
                let members = chunks.first.iter().chain(chunks.later.values().flatten());
                members.for_each(|member| visit(member.subscriber(), member.granted));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::mqtt::qos::QoS;

    fn subscriber(key: u64) -> Subscriber<u64> {
        Subscriber { key, form: Form::PLAIN }
    }

    fn keys(set: &SubscriberSet<u64>) -> Vec<u64> {
        let mut keys = Vec::new();
        set.for_each(|subscriber, _| keys.push(subscriber.key));
        keys
    }

    #[test]
    fn grows_and_shrinks_through_all_its_shapes() {
        // Multiplying by a prime visits all keys in a scattered order.
        let scattered = |factor: u64| (0..300).map(move |number| number * factor % 300);
        let (mut set, mut model) = (SubscriberSet::default(), Vec::from_iter(0..300));
        for key in scattered(7) {
            assert!(set.insert(subscriber(key), QoS::AtMostOnce.into()));
            assert!(!set.insert(subscriber(key), QoS::AtLeastOnce.into()), "same subscriber again");
        }
        assert_matches!(&set, SubscriberSet::Many(chunks) if chunks.later.len() > 3);
        set.for_each(|_, granted| assert_eq!(granted, QoS::AtLeastOnce.into()));
        for key in scattered(11) {
            assert_eq!(keys(&set), model);
            assert!(set.remove(subscriber(key)));
            assert!(!set.remove(subscriber(key)));
            model.retain(|kept| *kept != key);
        }
        assert!(set.is_empty());
    }

    #[test]
    fn a_lone_subscriber_costs_two_words() {
        assert_eq!(size_of::<SubscriberSet<u64>>(), 16);
    }
}
