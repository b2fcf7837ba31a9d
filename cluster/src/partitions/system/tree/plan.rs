//! Decides whether the flushed tables are merged into the next level, or only with each other.
//!
//! Every flush spans the whole key range, so leveled compaction rewrites the whole next level however little was
//! flushed. Small flushes are therefore merged with each other first. Each of these merges is larger than the last, and
//! they end when together they have cost as much as one rewrite of the next level.

use lsm_tree::{AbstractTree as _, AnyTree};
use rookery_thresholds::Threshold;

/// Small flushes are merged when there are this many. Every scan reads one block of each.
const SMALL_RUNS_MAX: Threshold = Threshold::new(8, 3);
/// The size of the level that flushes are merged into, in tables. The library adds a level above a larger one.
const NEXT_LEVEL_TABLES: u64 = 4;

/// The tables that compactions may read. A compaction that has read a damaged block would fail again.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum CompactionScope {
    #[default]
    All,
    Flushed,
    Nothing,
}

impl CompactionScope {
    /// Called after a compaction has found damage.
    pub(super) fn narrow(&mut self) {
        *self = if *self == Self::All { Self::Flushed } else { Self::Nothing };
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NextCompaction {
    /// The library's strategy decides.
    Leveled,
    MergeFlushed,
    Wait,
}

pub(super) fn next_compaction(tree: &AnyTree, table_bytes: u64, scope: CompactionScope) -> NextCompaction {
    let version = tree.current_version();
    let runs: Vec<u64> =
        version.l0().iter().map(|run| run.iter().map(|table| table.metadata.file_size).sum()).collect();
    let next_level_bytes = version.iter_levels().skip(1).map(|level| level.size()).find(|bytes| *bytes > 0);
    choose(&runs, next_level_bytes.unwrap_or(0), table_bytes, scope)
}

/// `runs` has the sizes of the runs in level 0. The last is the oldest, and so the result of any earlier merge.
fn choose(runs: &[u64], next_level_bytes: u64, table_bytes: u64, scope: CompactionScope) -> NextCompaction {
    let flushed_bytes: u64 = runs.iter().sum();
    let new_bytes = flushed_bytes - runs.last().unwrap_or(&0);
    let level_bytes_max = NEXT_LEVEL_TABLES * table_bytes;
    let rewritten_bytes = next_level_bytes.min(level_bytes_max);
    // Growing to `flushed_bytes` in steps of `new_bytes` has cost `flushed_bytes² / (2 × new_bytes)`.
    let is_rewrite_due =
        flushed_bytes >= table_bytes || flushed_bytes.pow(2) >= 2 * new_bytes * rewritten_bytes;
    match scope {
        CompactionScope::All if is_rewrite_due => NextCompaction::Leveled,
        CompactionScope::All | CompactionScope::Flushed
            if runs.len() >= SMALL_RUNS_MAX.get() && flushed_bytes < level_bytes_max =>
        {
            NextCompaction::MergeFlushed
        }
        _ => NextCompaction::Wait,
    }
}

#[cfg(test)]
mod tests {
    use super::CompactionScope::{All, Flushed, Nothing};
    use super::NextCompaction::{Leveled, MergeFlushed, Wait};
    use super::*;

    #[test]
    fn the_next_level_is_rewritten_only_for_enough_new_data() {
        let merged_before = |bytes| [&[10; 7][..], &[bytes]].concat();
        for (runs, next_level_bytes, scope, expected) in [
            (vec![], 48_000, All, Leveled),
            (vec![10], 48_000, All, Leveled),
            (vec![10; 4], 0, All, Leveled),
            (vec![10; 4], 48_000, All, Wait),
            (merged_before(2000), 48_000, All, MergeFlushed),
            (merged_before(2600), 48_000, All, Leveled),
            (merged_before(3000), 9_000_000, All, Leveled),
            (vec![4000; 4], 48_000, All, Leveled),
            (vec![4000; 4], 48_000, Flushed, Wait),
            (vec![4000; 8], 48_000, Flushed, MergeFlushed),
            (vec![8000; 8], 48_000, Flushed, Wait),
            (vec![10; 8], 48_000, Nothing, Wait),
        ] {
            assert_eq!(choose(&runs, next_level_bytes, 16_000, scope), expected, "{runs:?} {scope:?}");
        }
    }
}
