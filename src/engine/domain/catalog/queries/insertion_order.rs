//! The order in which to insert many sorted entries into an `imbl` tree.

/// Every second entry of a sorted list, and then the others.
///
/// A full leaf splits in the middle, so ascending inserts leave every leaf half empty. The second pass fills the
/// leaves, which halves the tree's memory. `imbl` has no constructor that builds a tree from a sorted list.
pub(in crate::domain::catalog) fn leaf_filling<T>(sorted: &[T]) -> impl Iterator<Item = &T> {
    sorted.iter().step_by(2).chain(sorted.iter().skip(1).step_by(2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_entry_comes_once() {
        let order = |sorted: &[u8]| leaf_filling(sorted).copied().collect::<Vec<_>>();
        assert_eq!(order(&[1, 2, 3, 4, 5]), [1, 3, 5, 2, 4]);
        assert_eq!(order(&[1]), [1]);
        assert!(order(&[]).is_empty());
    }
}
