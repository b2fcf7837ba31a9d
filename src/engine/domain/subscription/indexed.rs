//! A long list of subscriptions, in persistent maps. A changed copy shares nearly all its memory with the original.

use std::ops::Bound;

use imbl::OrdMap;
use smol_str::SmolStr;

use super::options::SubscriptionOptions;
use crate::domain::visits;
use crate::mqtt::topic::{has_wildcard, hides_dollar_topic};

/// Increases with each new subscription. Ranks differ between nodes, so only their order may be observable.
type Rank = usize;

#[derive(Clone, Default)]
pub(super) struct IndexedList {
    by_rank: OrdMap<Rank, (SmolStr, SubscriptionOptions)>,
    exact: OrdMap<SmolStr, Rank>,
    wildcards: OrdMap<SmolStr, Rank>,
    pub(super) filter_bytes: usize,
}

impl IndexedList {
    pub(super) fn len(&self) -> usize {
        self.by_rank.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, SubscriptionOptions)> {
        let entries = self.by_rank.values().inspect(|_| visits::note());
        entries.map(|(filter, options)| (filter.as_str(), *options))
    }

    /// Adds a subscription at the end, or changes its options.
    pub(super) fn insert(&mut self, filter: SmolStr, options: SubscriptionOptions) {
        let next = self.by_rank.get_max().map_or(0, |(last, _)| last + 1);
        let rank = *self.ranks_like(&filter).entry(filter.clone()).or_insert(next);
        if rank == next {
            self.filter_bytes += filter.len();
        }
        self.by_rank.insert(rank, (filter, options));
    }

    pub(super) fn remove(&mut self, filter: &str) {
        if let Some(rank) = self.ranks_like(filter).remove(filter) {
            self.by_rank.remove(&rank);
            self.filter_bytes -= filter.len();
        }
    }

    fn ranks_like(&mut self, filter: &str) -> &mut OrdMap<SmolStr, Rank> {
        if has_wildcard(filter) { &mut self.wildcards } else { &mut self.exact }
    }

    pub(super) fn get(&self, filter: &str) -> Option<SubscriptionOptions> {
        let ranks = if has_wildcard(filter) { &self.wildcards } else { &self.exact };
        ranks.get(filter).map(|rank| self.at(*rank).1)
    }

    fn at(&self, rank: Rank) -> (&str, SubscriptionOptions) {
        visits::note();
        let (filter, options) = &self.by_rank[&rank];
        (filter, *options)
    }

    /// The subscriptions with these ranks, once each and in subscription order.
    pub(super) fn in_order(&self, mut ranks: Vec<Rank>) -> Vec<(&str, SubscriptionOptions)> {
        ranks.sort_unstable();
        ranks.dedup();
        ranks.into_iter().map(|rank| self.at(rank)).collect()
    }

    /// The filters that begin with `prefix`.
    pub(super) fn with_prefix(&self, prefix: &str) -> impl Iterator<Item = Rank> {
        below(&self.exact, prefix).chain(below(&self.wildcards, prefix))
    }

    /// The filters that match a topic name.
    pub(super) fn matching(&self, name: &str) -> Vec<Rank> {
        let mut found = Vec::new();
        // The sorted filters serve as a trie. Each branch is the beginning of a filter, with the levels that are left.
        let mut branches = Vec::from_iter((!self.wildcards.is_empty()).then(|| (String::new(), Some(name))));
        while let Some((prefix, rest)) = branches.pop() {
            if rest.is_none() {
                found.extend(self.wildcards.get(&prefix[..prefix.len() - 1]));
            }
            if below(&self.wildcards, &prefix).next().is_none() {
                continue;
            }
            found.extend(self.wildcards.get([&prefix, "#"].concat().as_str()));
            let Some(rest) = rest else { continue };
            let (level, rest) =
                rest.split_once('/').map_or((rest, None), |(level, rest)| (level, Some(rest)));
            branches.extend([level, "+"].map(|level| ([&prefix, level, "/"].concat(), rest)));
        }
        found.retain(|rank| !hides_dollar_topic(self.at(*rank).0, name));
        found.extend(self.exact.get(name));
        found
    }
}

fn below(ranks: &OrdMap<SmolStr, Rank>, prefix: &str) -> impl Iterator<Item = Rank> {
    let later = ranks.range::<_, str>((Bound::Included(prefix), Bound::Unbounded));
    later.take_while(move |(filter, _)| filter.starts_with(prefix)).map(|(_, rank)| *rank)
}
