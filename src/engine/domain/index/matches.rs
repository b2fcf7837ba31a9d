//! The result of a lookup in the subscription index.

use std::sync::Arc;

use super::subscribers::{Subscriber, SubscriberSet};
use crate::domain::interest::Rename;
use crate::domain::subscription::Grant;

/// The subscribers of one message, grouped by the topic name that they receive. Reusable across lookups.
#[derive(Debug)]
pub struct Matches<K> {
    /// One group per name; no two have the same name, none is empty.
    pub groups: Vec<NameGroup<K>>,
    /// Subscribers collected since the last [`Self::name_collected`], indexed by [`Rename`].
    collected: [Vec<(K, Grant)>; Rename::ALL.len()],
    /// Empty target lists, kept to reuse their allocations.
    spare: Vec<Vec<(K, Grant)>>,
}

/// The subscribers that receive a message under one name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameGroup<K> {
    /// The topic name to put on the wire.
    pub name: Arc<str>,
    /// The distinct subscribers in ascending order, each with its merged grant for this name (U-T7).
    pub targets: Vec<(K, Grant)>,
}

impl<K> Default for Matches<K> {
    fn default() -> Self {
        Self { groups: Vec::new(), collected: std::array::from_fn(|_| Vec::new()), spare: Vec::new() }
    }
}

impl<K: Copy + Ord> Matches<K> {
    pub fn new() -> Self {
        Self::default()
    }

    /// Whether the message has no receiver.
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Keeps only the receivers that pass a check.
    pub fn retain(&mut self, passes: impl Fn(K) -> bool) {
        self.groups.retain_mut(|group| {
            group.targets.retain(|(key, _)| passes(*key));
            !group.targets.is_empty()
        });
    }

    /// Removes all groups, but keeps their allocations.
    pub fn clear(&mut self) {
        for group in self.groups.drain(..) {
            let mut targets = group.targets;
            targets.clear();
            self.spare.push(targets);
        }
    }

    /// Adds the subscribers of a filter that matched; [`Self::name_collected`] must follow.
    pub(super) fn collect(&mut self, set: &SubscriberSet<K>) {
        set.for_each(|subscriber, granted| self.collect_one(subscriber, granted));
    }

    /// As [`Self::collect`], for one subscriber.
    #[inline]
    pub(super) fn collect_one(&mut self, subscriber: Subscriber<K>, granted: Grant) {
        self.collected[subscriber.form.rename() as usize].push((subscriber.key, granted));
    }

    /// Adds one subscriber that receives the canonical name; [`Self::name_collected`] must follow.
    pub(super) fn collect_canonical(&mut self, key: K, granted: Grant) {
        self.collected[Rename::Canonical as usize].push((key, granted));
    }

    /// Discards the collected subscribers of one rename rule, if there are any and `condition` holds.
    pub(super) fn discard_collected_if(&mut self, rename: Rename, condition: impl FnOnce() -> bool) {
        let collected = &mut self.collected[rename as usize];
        if !collected.is_empty() && condition() {
            collected.clear();
        }
    }

    /// Moves the collected subscribers into groups. `name` supplies the topic name for each rename rule.
    pub(super) fn name_collected(&mut self, name: impl Fn(Rename) -> Arc<str>) {
        for rename in Rename::ALL {
            let collected = &mut self.collected[rename as usize];
            if collected.is_empty() {
                continue;
            }
            let name = name(rename);
            match self.groups.iter_mut().find(|group| group.name == name) {
                Some(group) => {
                    group.targets.append(collected);
                    merge(&mut group.targets);
                }
                None => {
                    merge(collected);
                    let targets = std::mem::replace(collected, self.spare.pop().unwrap_or_default());
                    self.groups.push(NameGroup { name, targets });
                }
            }
        }
    }
}

/// Sorts by subscriber, and merges the grants of duplicates. The subscribers of a single filter are already sorted.
fn merge<K: Copy + Ord>(targets: &mut Vec<(K, Grant)>) {
    if targets.is_sorted_by(|(left, _), (right, _)| left < right) {
        return;
    }
    targets.sort_unstable_by_key(|(key, _)| *key);
    targets.dedup_by(|(later, granted), (key, all)| {
        let is_same = later == key;
        if is_same {
            *all = all.and(*granted);
        }
        is_same
    });
}
