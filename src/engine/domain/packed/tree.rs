//! A copy-on-write B+ tree from byte strings to byte strings, whose leaves are [pages](super::page).

use std::fmt;
use std::ops::Bound;
use std::sync::Arc;

use rookery_thresholds::Threshold;

use super::page::{PackedRow, PageView, RowPage};

/// A leaf that grows beyond this size splits, unless it has only one row. Every change copies a leaf.
pub(super) const LEAF_BYTES_MAX: Threshold = Threshold::new(2048, 96);
const CHILDREN_MAX: Threshold = Threshold::new(64, 8);
/// A node that shrinks below its maximum divided by this merges with a neighbour, if both fit into one node.
const SMALL_DIVISOR: usize = 4;

/// A sorted map of byte strings.
#[derive(Clone, Default)]
pub(crate) struct PageTree {
    root: Option<TreeNode>,
    len: usize,
}

/// No node is empty, and all leaves have the same depth.
#[derive(Clone)]
enum TreeNode {
    Leaf(RowPage),
    Branch(Arc<Branch>),
}

#[derive(Clone)]
struct Branch {
    /// One key between each two children. The key is above all keys on its left, and at most the first on its right.
    separators: RowPage,
    children: Vec<TreeNode>,
}

/// The right half of a node that has split, after its separator.
type Split = (Vec<u8>, TreeNode);

impl PageTree {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&[u8]> {
        let mut node = self.root.as_ref()?;
        loop {
            match node {
                TreeNode::Branch(branch) => node = &branch.children[branch.child_for(key)],
                TreeNode::Leaf(page) => {
                    let view = page.view();
                    return Some(view.row(view.search(key).ok()?).value);
                }
            }
        }
    }

    /// Adds a row or replaces its value. Returns whether the key is new. Ascending keys fill their leaves.
    pub(crate) fn insert(&mut self, key: &[u8], value: &[u8]) -> bool {
        let root = self.root.get_or_insert_with(|| TreeNode::Leaf(RowPage::new(&[])));
        let (is_new, split) = root.insert(key, value, true);
        root.grow_by(split);
        self.len += usize::from(is_new);
        is_new
    }

    /// Adds a leaf with one or more rows. Their keys must ascend, and be above all keys of the tree.
    pub(super) fn append(&mut self, rows: &[PackedRow<'_>]) {
        let leaf = TreeNode::Leaf(RowPage::new(rows));
        match &mut self.root {
            None => self.root = Some(leaf),
            Some(root) => {
                let split = root.append((rows[0].key(), leaf));
                root.grow_by(split);
            }
        }
        self.len += rows.len();
    }

    /// Returns whether the key was present.
    pub(crate) fn remove(&mut self, key: &[u8]) -> bool {
        // An absent key must not copy the branches that a clone shares.
        if self.get(key).is_none() {
            return false;
        }
        self.len -= 1;
        self.root.take_if(|_| self.len == 0);
        if let Some(root) = &mut self.root {
            root.remove(key);
            while let TreeNode::Branch(branch) = root
                && let [only] = &branch.children[..]
            {
                *root = only.clone();
            }
        }
        true
    }

    /// The rows from `start` on, in the order of their keys.
    pub(crate) fn rows_from(&self, start: Bound<&[u8]>) -> TreeRows<'_> {
        let mut rows = TreeRows { tree: self, leaf: PageView::default(), position: 0, next_separator: None };
        rows.seek(start);
        rows
    }

    /// The size of each leaf.
    #[cfg(test)]
    pub(super) fn leaf_bytes(&self) -> Vec<usize> {
        fn of(node: &TreeNode) -> Vec<usize> {
            match node {
                TreeNode::Leaf(page) => vec![page.bytes()],
                TreeNode::Branch(branch) => branch.children.iter().flat_map(of).collect(),
            }
        }
        self.root.iter().flat_map(of).collect()
    }

    fn content(&self) -> impl Iterator<Item = (Vec<u8>, &[u8])> {
        self.rows_from(Bound::Unbounded).map(|row| (row.key(), row.value))
    }
}

impl PartialEq for PageTree {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.content().eq(other.content())
    }
}

impl Eq for PageTree {}

impl fmt::Debug for PageTree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.content()).finish()
    }
}

impl TreeNode {
    fn branch(separators: &[PackedRow<'_>], children: Vec<Self>) -> Self {
        Self::Branch(Arc::new(Branch { separators: RowPage::new(separators), children }))
    }

    /// Puts a new root above this one, if this one has split.
    fn grow_by(&mut self, split: Option<Split>) {
        if let Some((separator, right)) = split {
            *self = Self::branch(&[PackedRow::new(&separator, &[])], vec![self.clone(), right]);
        }
    }

    /// Adds a leaf after the last one.
    fn append(&mut self, leaf: Split) -> Option<Split> {
        let Self::Branch(branch) = self else { return Some(leaf) };
        let branch = Arc::make_mut(branch);
        let last = branch.children.len() - 1;
        let split = branch.children[last].append(leaf)?;
        branch.add_child_after(last, split)
    }

    /// Returns whether the key is new. `is_last` says that the node has the tree's greatest key.
    fn insert(&mut self, key: &[u8], value: &[u8], is_last: bool) -> (bool, Option<Split>) {
        match self {
            Self::Leaf(page) => {
                let (found, count) = (page.view().search(key), page.view().len());
                page.splice(found.map_or_else(|at| at..at, |at| at..at + 1), Some((key, value)));
                (found.is_err(), split_leaf(page, is_last && found == Err(count)))
            }
            Self::Branch(branch) => {
                let branch = Arc::make_mut(branch);
                let at = branch.child_for(key);
                let is_last = is_last && at + 1 == branch.children.len();
                let (is_new, split) = branch.children[at].insert(key, value, is_last);
                (is_new, split.and_then(|split| branch.add_child_after(at, split)))
            }
        }
    }

    /// May leave this node empty.
    fn remove(&mut self, key: &[u8]) {
        match self {
            Self::Leaf(page) => {
                if let Ok(at) = page.view().search(key) {
                    page.splice(at..at + 1, None);
                }
            }
            Self::Branch(branch) => {
                let branch = Arc::make_mut(branch);
                let at = branch.child_for(key);
                branch.children[at].remove(key);
                branch.tidy_child(at);
            }
        }
    }

    fn is_empty(&self) -> bool {
        match self {
            Self::Leaf(page) => page.view().len() == 0,
            Self::Branch(branch) => branch.children.is_empty(),
        }
    }

    fn is_small(&self) -> bool {
        match self {
            Self::Leaf(page) => page.bytes() < LEAF_BYTES_MAX.get() / SMALL_DIVISOR,
            Self::Branch(branch) => branch.children.len() < CHILDREN_MAX.get() / SMALL_DIVISOR,
        }
    }

    /// One node with the content of two neighbours, if the content fits.
    fn merged(&self, separator: PackedRow<'_>, right: &Self) -> Option<Self> {
        match (self, right) {
            (Self::Leaf(left), Self::Leaf(right)) if left.bytes() + right.bytes() <= LEAF_BYTES_MAX.get() => {
                // The common prefix may become shorter, and every row longer.
                let page = RowPage::new(&[left.view().rows(), right.view().rows()].concat());
                (page.bytes() <= LEAF_BYTES_MAX.get()).then_some(Self::Leaf(page))
            }
            (Self::Branch(left), Self::Branch(right))
                if left.children.len() + right.children.len() <= CHILDREN_MAX.get() =>
            {
                let separators =
                    [left.separators.view().rows(), vec![separator], right.separators.view().rows()];
                Some(Self::branch(&separators.concat(), [&left.children[..], &right.children].concat()))
            }
            _ => None,
        }
    }
}

/// Splits an oversized leaf in the middle, or before a row that was appended to the tree.
fn split_leaf(page: &mut RowPage, is_appended: bool) -> Option<Split> {
    if page.bytes() <= LEAF_BYTES_MAX.get() || page.view().len() == 1 {
        return None;
    }
    let rows = page.view().rows();
    let (mut left_bytes, half) = (0, rows.iter().map(PackedRow::bytes).sum::<usize>() / 2);
    let left_rows = rows.iter().take_while(|row| {
        left_bytes += row.bytes();
        is_appended || left_bytes <= half
    });
    let middle = left_rows.count().clamp(1, rows.len() - 1);
    let mut separator = rows[middle].key();
    separator.truncate(rows[middle].common_bytes(&rows[middle - 1]) + 1);
    let right = RowPage::new(&rows[middle..]);
    *page = RowPage::new(&rows[..middle]);
    Some((separator, TreeNode::Leaf(right)))
}

impl Branch {
    fn child_for(&self, key: &[u8]) -> usize {
        self.separators.view().position_after(key)
    }

    fn add_child_after(&mut self, at: usize, (separator, child): Split) -> Option<Split> {
        self.separators.splice(at..at, Some((&separator, &[])));
        self.children.reserve_exact(1);
        self.children.insert(at + 1, child);
        if self.children.len() <= CHILDREN_MAX.get() {
            return None;
        }
        let (separators, middle) = (self.separators.view().rows(), self.children.len() / 2);
        let right = TreeNode::branch(&separators[middle..], self.children.split_off(middle));
        let separator = separators[middle - 1].key();
        self.separators = RowPage::new(&separators[..middle - 1]);
        self.children.shrink_to_fit();
        Some((separator, right))
    }

    /// Removes the child if it is empty, or merges it with a neighbour if it is small.
    fn tidy_child(&mut self, at: usize) {
        if self.children[at].is_empty() {
            return self.remove_child(at);
        }
        if !self.children[at].is_small() {
            return;
        }
        for right in [at, at + 1] {
            if (1..self.children.len()).contains(&right)
                && let separator = self.separators.view().row(right - 1)
                && let Some(merged) = self.children[right - 1].merged(separator, &self.children[right])
            {
                self.children[right - 1] = merged;
                return self.remove_child(right);
            }
        }
    }

    fn remove_child(&mut self, at: usize) {
        self.children.remove(at);
        if !self.children.is_empty() {
            let separator = at.saturating_sub(1);
            self.separators.splice(separator..separator + 1, None);
        }
    }
}

/// An iterator over the rows of a [`PageTree`].
pub(crate) struct TreeRows<'a> {
    tree: &'a PageTree,
    leaf: PageView<'a>,
    position: usize,
    /// Leads from the root to the next leaf; `None` in the last leaf.
    next_separator: Option<PackedRow<'a>>,
}

impl TreeRows<'_> {
    fn seek(&mut self, start: Bound<&[u8]>) {
        let key = match start {
            Bound::Included(key) | Bound::Excluded(key) => key,
            Bound::Unbounded => &[],
        };
        self.next_separator = None;
        let mut node = self.tree.root.as_ref();
        while let Some(TreeNode::Branch(branch)) = node {
            let (separators, at) = (branch.separators.view(), branch.child_for(key));
            if at < separators.len() {
                self.next_separator = Some(separators.row(at));
            }
            node = Some(&branch.children[at]);
        }
        if let Some(TreeNode::Leaf(page)) = node {
            self.leaf = page.view();
        }
        self.position = match self.leaf.search(key) {
            Ok(position) => position + usize::from(matches!(start, Bound::Excluded(_))),
            Err(position) => position,
        };
    }
}

impl<'a> Iterator for TreeRows<'a> {
    type Item = PackedRow<'a>;

    fn next(&mut self) -> Option<PackedRow<'a>> {
        while self.position == self.leaf.len() {
            let separator = self.next_separator?.key();
            self.seek(Bound::Included(&separator));
        }
        self.position += 1;
        Some(self.leaf.row(self.position - 1))
    }
}
