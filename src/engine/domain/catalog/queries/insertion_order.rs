//! The order in which to insert many sorted entries into an `imbl` tree.

use std::iter::Sum;
use std::ops::Add;

use imbl::OrdMap;

/// Every second entry of a sorted list, and then the others.
///
/// A full leaf splits in the middle, so ascending inserts leave every leaf half empty. The second pass fills the
/// leaves, which halves the tree's memory. `imbl` has no constructor that builds a tree from a sorted list.
pub(in crate::domain::catalog) fn leaf_filling<T>(sorted: &[T]) -> impl Iterator<Item = &T> {
    sorted.iter().step_by(2).chain(sorted.iter().skip(1).step_by(2))
}

/// Raises the count of each key by the number of its occurrences.
pub(in crate::domain::catalog) fn add_counts<K, N>(counts: &mut OrdMap<K, N>, keys: impl Iterator<Item = K>)
where
    K: Ord + Copy,
    N: Copy + From<u8> + Add<Output = N> + Sum,
{
    let mut keys: Vec<K> = keys.collect();
    keys.sort_unstable();
    let groups: Vec<&[K]> = keys.chunk_by(K::eq).collect();
    for group in leaf_filling(&groups) {
        let added = group.iter().map(|_| N::from(1)).sum();
        if let Some(earlier) = counts.insert(group[0], added) {
            counts.insert(group[0], earlier + added);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_added_to_earlier_ones() {
        let mut counts = OrdMap::unit('b', 5_u32);
        add_counts(&mut counts, "cbacbc".chars());
        assert_eq!(Vec::from_iter(counts), [('a', 1), ('b', 7), ('c', 3)]);
    }

    #[test]
    fn every_entry_comes_once() {
        let order = |sorted: &[u8]| leaf_filling(sorted).copied().collect::<Vec<_>>();
        assert_eq!(order(&[1, 2, 3, 4, 5]), [1, 3, 5, 2, 4]);
        assert_eq!(order(&[1]), [1]);
        assert!(order(&[]).is_empty());
    }
}
