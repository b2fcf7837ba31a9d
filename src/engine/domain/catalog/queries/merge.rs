//! Lazily merges sorted lists, so that an index for each registry also serves listings across registries.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// The items of all `lists`, in the order of `key`. Each list must be in that order.
pub(in crate::domain::catalog) fn merge_by_key<List: Iterator, Key: Ord>(
    lists: impl Iterator<Item = List>,
    key: impl Fn(&List::Item) -> Key,
) -> impl Iterator<Item = List::Item> {
    let mut lists: Vec<_> = lists.map(Iterator::peekable).collect();
    let numbered = lists.iter_mut().enumerate();
    let mut heads: BinaryHeap<_> =
        numbered.filter_map(|(number, list)| Some(Reverse((key(list.peek()?), number)))).collect();
    std::iter::from_fn(move || {
        let Reverse((_, number)) = heads.pop()?;
        let item = lists[number].next();
        heads.extend(lists[number].peek().map(|next| Reverse((key(next), number))));
        item
    })
}
