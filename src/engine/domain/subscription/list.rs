//! The subscriptions of one session.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use rookery_thresholds::Threshold;
use smol_str::SmolStr;

use super::indexed::IndexedList;
use super::options::{SHARE_PREFIX, SubscriptionOptions, split_shared};
use super::packed;
use crate::mqtt::topic;

/// A longer list is indexed, which takes about 300 bytes more per subscription.
pub(super) const PACKED_MAX: Threshold = Threshold::new(128, 2);

/// Longer lists are never shared between sessions, because each change would have to compare them.
const SHARED_LIST_MAX: usize = 1000;

/// A session's distinct topic filters, as sent, with their options, in subscription order. Clones are cheap. Only
/// [`Self::iter`] and comparisons visit more than [`PACKED_MAX`] subscriptions that they do not return.
#[derive(Clone, Default)]
pub struct Subscriptions {
    /// `None` if there are no entries.
    list: Option<Arc<List>>,
}

enum List {
    Packed(Box<str>),
    Indexed(Box<IndexedList>),
}

/// A topic filter contains the character U+0000.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a topic filter must not contain the character U+0000")]
pub struct NulInFilter;

impl Subscriptions {
    /// The list must not contain duplicate filters.
    ///
    /// # Errors
    /// [`NulInFilter`].
    pub fn new<'a>(
        list: impl IntoIterator<Item = (&'a str, SubscriptionOptions)>,
    ) -> Result<Self, NulInFilter> {
        let list = Vec::from_iter(list);
        match list.iter().any(|(filter, _)| filter.contains(packed::END)) {
            true => Err(NulInFilter),
            false => Ok(Self::of_valid(&list)),
        }
    }

    fn of_valid(list: &[(&str, SubscriptionOptions)]) -> Self {
        if list.len() <= PACKED_MAX.get() {
            return Self { list: (!list.is_empty()).then(|| Arc::new(List::Packed(packed::pack(list)))) };
        }
        let mut indexed = IndexedList::default();
        list.iter().for_each(|(filter, options)| indexed.insert(SmolStr::new(filter), *options));
        Self::of_indexed(indexed)
    }

    fn of_indexed(indexed: IndexedList) -> Self {
        Self { list: Some(Arc::new(List::Indexed(Box::new(indexed)))) }
    }

    /// Empty if the list is indexed.
    pub(super) fn packed(&self) -> &str {
        match self.list.as_deref() {
            Some(List::Packed(packed)) => packed,
            _ => "",
        }
    }

    /// The list as one string, unless it [is long](Self::is_long).
    pub(in crate::domain) fn as_packed(&self) -> Option<&str> {
        (!self.is_long()).then(|| self.packed())
    }

    /// Restores the result of [`Self::as_packed`].
    pub(in crate::domain) fn from_packed(packed: &str) -> Self {
        Self { list: (!packed.is_empty()).then(|| Arc::new(List::Packed(packed.into()))) }
    }

    fn indexed(&self) -> Option<&IndexedList> {
        match self.list.as_deref() {
            Some(List::Indexed(indexed)) => Some(indexed),
            _ => None,
        }
    }

    fn scan(&self, passes: impl Fn(&str) -> bool) -> impl Iterator<Item = (&str, SubscriptionOptions)> {
        packed::select(self.packed(), passes).map(|(_, subscription)| subscription)
    }

    /// Whether the list is too long to be visited for a single message or change.
    pub fn is_long(&self) -> bool {
        self.indexed().is_some()
    }

    /// Whether it is worth looking for an equal list of another session, to share its memory.
    pub fn is_worth_sharing(&self) -> bool {
        self.indexed().is_none_or(|indexed| indexed.len() <= SHARED_LIST_MAX)
    }

    /// Iterates in subscription order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, SubscriptionOptions)> {
        self.scan(|_| true).chain(self.indexed().into_iter().flat_map(IndexedList::iter))
    }

    pub fn len(&self) -> usize {
        self.indexed().map_or_else(|| self.packed().matches(packed::END).count(), IndexedList::len)
    }

    pub fn is_empty(&self) -> bool {
        self.list.is_none()
    }

    /// The total length of the filters.
    pub fn filter_bytes(&self) -> usize {
        self.indexed().map_or_else(|| self.iter().map(|(filter, _)| filter.len()).sum(), |it| it.filter_bytes)
    }

    /// The options of the subscription with this filter.
    pub fn get(&self, filter: &str) -> Option<SubscriptionOptions> {
        match self.indexed() {
            Some(indexed) => indexed.get(filter),
            None => self.scan(|known| known == filter).next().map(|(_, options)| options),
        }
    }

    /// A faster [`Self::get`] for the filters of a packet, which can have tens of thousands.
    pub fn lookup(&self) -> impl Fn(&str) -> Option<SubscriptionOptions> {
        let mut sorted: Vec<_> = self.scan(|_| true).collect();
        sorted.sort_unstable();
        move |filter| match self.indexed() {
            Some(indexed) => indexed.get(filter),
            None => sorted.binary_search_by(|(known, _)| (*known).cmp(filter)).ok().map(|at| sorted[at].1),
        }
    }

    /// Whether any filter begins with `prefix`.
    pub fn has_prefix(&self, prefix: &str) -> bool {
        match self.indexed() {
            Some(indexed) => indexed.with_prefix(prefix).next().is_some(),
            None => self.scan(|filter| filter.starts_with(prefix)).next().is_some(),
        }
    }

    /// The subscriptions that match a topic name, in subscription order.
    pub fn matching(&self, name: &str) -> impl Iterator<Item = (&str, SubscriptionOptions)> {
        let indexed = self.indexed().map(|it| it.in_order(it.matching(name))).unwrap_or_default();
        self.scan(move |filter| topic::matches(filter, name)).chain(indexed)
    }

    /// The filters of the shared subscriptions, in subscription order.
    pub fn shared(&self) -> impl Iterator<Item = &str> {
        let filters = self.shared_or_matching(&[]).into_iter().map(|(filter, _)| filter);
        filters.filter(|filter| split_shared(filter).is_some())
    }

    /// The subscriptions that begin with `$share/` or match one of the names, in subscription order.
    pub fn shared_or_matching(&self, names: &[Arc<str>]) -> Vec<(&str, SubscriptionOptions)> {
        let Some(indexed) = self.indexed() else {
            let matches = |filter: &str| names.iter().any(|name| topic::matches(filter, name));
            return self.scan(|filter| filter.starts_with(SHARE_PREFIX) || matches(filter)).collect();
        };
        let matching = names.iter().flat_map(|name| indexed.matching(name));
        indexed.in_order(indexed.with_prefix(SHARE_PREFIX).chain(matching).collect())
    }

    /// The list without the `ended` filters, and then with the distinct `added` ones. A filter that is still there
    /// keeps its position.
    pub(super) fn changed(&self, ended: &BTreeSet<&str>, added: &[(SmolStr, SubscriptionOptions)]) -> Self {
        if let Some(mut indexed) = self.indexed().cloned() {
            ended.iter().for_each(|filter| indexed.remove(filter));
            added.iter().for_each(|(filter, options)| indexed.insert(filter.clone(), *options));
            if indexed.len() > PACKED_MAX.get() {
                return Self::of_indexed(indexed);
            }
            return Self::of_valid(&Vec::from_iter(indexed.iter()));
        }
        let mut list: Vec<_> = self.scan(|filter| !ended.contains(filter)).collect();
        let kept = list.len();
        for (filter, options) in added {
            match list[..kept].iter_mut().find(|(known, _)| *known == filter.as_str()) {
                Some((_, known)) => *known = *options,
                None => list.push((filter, *options)),
            }
        }
        Self::of_valid(&list)
    }
}

impl PartialEq for Subscriptions {
    fn eq(&self, other: &Self) -> bool {
        match (self.indexed(), other.indexed()) {
            (None, None) => self.packed() == other.packed(),
            (Some(own), Some(other)) if std::ptr::eq(own, other) => true,
            _ => self.len() == other.len() && self.iter().eq(other.iter()),
        }
    }
}

impl Eq for Subscriptions {}

impl fmt::Debug for Subscriptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

// Every session in the cluster pays for these sizes.
const _: () =
    assert!(size_of::<Subscriptions>() == size_of::<usize>() && size_of::<List>() == size_of::<Box<str>>());
