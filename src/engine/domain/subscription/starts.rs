//! When each subscription of a persistent session began. The stamps are kept apart from the list, which devices with
//! the same firmware share.

use std::sync::Arc;

use imbl::OrdMap;
use smol_str::SmolStr;

use super::edit::SubscriptionEdit;
use super::list::Subscriptions;
use super::options::SubscriptionOptions;
use super::packed;
use crate::domain::stamp::Stamp;
use crate::mqtt::topic;

/// One stamp for each subscription of a list. All methods take that list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubscriptionStarts(Stamps);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Stamps {
    /// For a packed list.
    InOrder(Box<[Stamp]>),
    /// For an indexed list.
    ByFilter(Arc<OrdMap<SmolStr, Stamp>>),
}

// Every persistent session pays for this size.
const _: () = assert!(size_of::<SubscriptionStarts>() == size_of::<Box<[Stamp]>>());

impl Default for SubscriptionStarts {
    fn default() -> Self {
        Self(Stamps::InOrder(Box::default()))
    }
}

impl SubscriptionStarts {
    /// `stamps` is in subscription order. Returns `None` unless it is as long as the list.
    pub fn new(list: &Subscriptions, stamps: &[Stamp]) -> Option<Self> {
        if list.len() != stamps.len() {
            return None;
        }
        if !list.is_long() {
            return Some(Self(Stamps::InOrder(stamps.into())));
        }
        let pairs = list.iter().zip(stamps).map(|((filter, _), stamp)| (SmolStr::new(filter), *stamp));
        Some(Self(Stamps::ByFilter(Arc::new(pairs.collect()))))
    }

    /// The stamps in subscription order, unless the list is long.
    pub(in crate::domain) fn as_packed(&self) -> Option<&[Stamp]> {
        match &self.0 {
            Stamps::InOrder(stamps) => Some(stamps),
            Stamps::ByFilter(_) => None,
        }
    }

    /// Restores the result of [`Self::as_packed`].
    pub(in crate::domain) fn from_packed(stamps: impl Iterator<Item = Stamp>) -> Self {
        Self(Stamps::InOrder(stamps.collect()))
    }

    /// As [`Self::matching`], for the result of [`Subscriptions::as_packed`]. `start_of` takes a position in the list.
    pub(in crate::domain) fn matching_packed(
        list: &str,
        start_of: impl Fn(usize) -> Stamp,
        name: &str,
        latest: Stamp,
    ) -> Vec<SubscriptionOptions> {
        packed::select(list, |filter| topic::matches(filter, name))
            .filter_map(|(position, (_, options))| (start_of(position) <= latest).then_some(options))
            .collect()
    }

    fn of(&self, position: usize, filter: &str) -> Stamp {
        match &self.0 {
            Stamps::InOrder(stamps) => stamps[position],
            Stamps::ByFilter(stamps) => stamps[filter],
        }
    }

    /// Each filter with its stamp, in subscription order.
    pub fn iter<'a>(&'a self, list: &'a Subscriptions) -> impl Iterator<Item = (&'a str, Stamp)> {
        list.iter().enumerate().map(|(position, (filter, _))| (filter, self.of(position, filter)))
    }

    /// The options of the subscriptions that match a topic name, and began no later than `latest`.
    pub fn matching(&self, list: &Subscriptions, name: &str, latest: Stamp) -> Vec<SubscriptionOptions> {
        match &self.0 {
            Stamps::InOrder(stamps) => {
                Self::matching_packed(list.packed(), |position| stamps[position], name, latest)
            }
            Stamps::ByFilter(stamps) => list
                .matching(name)
                .filter_map(|(filter, options)| (stamps[filter] <= latest).then_some(options))
                .collect(),
        }
    }

    /// Follows an edit whose result is `after`. New subscriptions begin `now`, and repeated ones keep their stamp.
    pub fn update(&mut self, edit: &SubscriptionEdit<'_>, after: &Subscriptions, now: Stamp) {
        if let (Stamps::ByFilter(stamps), true) = (&mut self.0, after.is_long()) {
            for filter in &edit.ended {
                Arc::make_mut(stamps).remove(*filter);
            }
            for (filter, _) in &edit.added {
                if !stamps.contains_key(filter) {
                    Arc::make_mut(stamps).insert(filter.clone(), now);
                }
            }
            return;
        }
        let kept = self.iter(edit.before).filter(|(filter, _)| !edit.ended.contains(filter));
        let mut stamps: Vec<Stamp> = kept.map(|(_, stamp)| stamp).collect();
        stamps.resize(after.len(), now);
        *self = Self::new(after, &stamps).expect("the lengths are equal");
    }
}
