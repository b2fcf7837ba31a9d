//! Selects the nodes to evict when the serving nodes no longer form a full mesh.

use std::collections::{BTreeMap, BTreeSet};

/// The pairs of nodes that cannot communicate, as (lower ID, higher ID), and the time at which each pair broke.
#[derive(Debug, Clone, Default)]
pub(crate) struct Cliques {
    broken: BTreeMap<(u64, u64), u64>,
}

impl Cliques {
    /// Records the reports of the serving nodes that are in contact with the leader. A pair is broken if either node
    /// reports the other as unreachable. A node without leader contact is in no pair: it is evicted when its lease
    /// expires, and its peers are not at fault.
    pub(crate) fn note(&mut self, unreachable_by_node: &BTreeMap<u64, &BTreeSet<u64>>, now: u64) {
        let mut broken = BTreeMap::new();
        for (reporter, unreachable) in unreachable_by_node {
            for other in unreachable.iter().filter(|other| unreachable_by_node.contains_key(other)) {
                if other != reporter {
                    let pair = (*reporter.min(other), *reporter.max(other));
                    broken.insert(pair, self.broken.get(&pair).copied().unwrap_or(now));
                }
            }
        }
        self.broken = broken;
    }

    /// The nodes to evict so that no pair remains that has been broken for `timeout_ns`. Picks the node with the most
    /// broken pairs first, as the likely cause, and the highest ID on a tie. Never picks the leader.
    pub(crate) fn victims(&self, leader_id: u64, timeout_ns: u64, now: u64) -> BTreeSet<u64> {
        let mut pairs: Vec<(u64, u64)> = self
            .broken
            .iter()
            .filter(|(_, since)| now.saturating_sub(**since) >= timeout_ns)
            .map(|(pair, _)| *pair)
            .collect();
        let mut victims = BTreeSet::new();
        while !pairs.is_empty() {
            let mut counts: BTreeMap<u64, usize> = BTreeMap::new();
            for node_id in pairs.iter().flat_map(|(a, b)| [*a, *b]).filter(|node_id| *node_id != leader_id) {
                *counts.entry(node_id).or_default() += 1;
            }
            let worst = counts.into_iter().max_by_key(|(node_id, count)| (*count, *node_id));
            let Some((victim, _)) = worst else { break };
            pairs.retain(|(a, b)| *a != victim && *b != victim);
            victims.insert(victim);
        }
        victims
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn victims(leader_id: u64, reports: &[(u64, &[u64])]) -> Vec<u64> {
        let sets: BTreeMap<u64, BTreeSet<u64>> =
            reports.iter().map(|(node_id, others)| (*node_id, others.iter().copied().collect())).collect();
        let reports = sets.iter().map(|(node_id, others)| (*node_id, others)).collect();
        let mut cliques = Cliques::default();
        cliques.note(&reports, 10);
        assert!(cliques.victims(leader_id, 5, 14).is_empty(), "not at once");
        cliques.note(&reports, 15);
        cliques.victims(leader_id, 5, 15).into_iter().collect()
    }

    #[test]
    fn the_higher_id_of_a_pair_is_evicted_but_never_the_leader() {
        assert_eq!(victims(1, &[(1, &[]), (2, &[3]), (3, &[2])]), [3]);
        assert_eq!(victims(3, &[(1, &[]), (2, &[3]), (3, &[2])]), [2]);
        assert_eq!(victims(3, &[(1, &[2]), (2, &[]), (3, &[])]), [2], "one direction is enough");
    }

    #[test]
    fn the_node_with_the_most_broken_links_is_evicted_first() {
        assert_eq!(victims(1, &[(1, &[]), (2, &[3, 4]), (3, &[]), (4, &[])]), [2]);
        assert_eq!(victims(1, &[(1, &[]), (2, &[3]), (3, &[]), (4, &[5]), (5, &[])]), [3, 5]);
    }

    #[test]
    fn links_to_a_node_without_leader_contact_are_ignored() {
        assert!(victims(1, &[(1, &[3]), (2, &[3])]).is_empty());
    }

    #[test]
    fn a_reconnect_resets_the_timeout_of_a_pair() {
        let (one, none) = (BTreeSet::from([3]), BTreeSet::new());
        let mut cliques = Cliques::default();
        cliques.note(&BTreeMap::from([(2, &one), (3, &none)]), 0);
        cliques.note(&BTreeMap::from([(2, &none), (3, &none)]), 4);
        cliques.note(&BTreeMap::from([(2, &one), (3, &none)]), 5);
        assert!(cliques.victims(1, 5, 9).is_empty());
        assert_eq!(cliques.victims(1, 5, 10), BTreeSet::from([3]));
    }
}
