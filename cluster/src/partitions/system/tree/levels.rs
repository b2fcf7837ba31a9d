//! The sizes of the tree's levels, and the disk space that the next leveled compaction needs.

use lsm_tree::compaction::Leveled;

/// This many flushed tables are merged into the first level, which is meant to hold as many.
const FIRST_LEVEL_TABLES: u8 = 4;
/// Each further level is this many times as large.
const LEVEL_RATIO: u8 = 10;

pub(super) fn strategy(table_bytes: u64) -> Leveled {
    Leveled::default()
        .with_table_target_size(table_bytes)
        .with_l0_threshold(FIRST_LEVEL_TABLES)
        .with_level_ratio_policy(vec![LEVEL_RATIO.into()])
}

/// The size of the flushed tables and of the level that they are merged into. `level_bytes` starts with level 0.
pub(super) fn next_compaction_bytes(level_bytes: &[u64], table_bytes: u64) -> u64 {
    let Some((&flushed_bytes, levels)) = level_bytes.split_first() else { return 0 };
    let empty_levels = levels.iter().take_while(|bytes| **bytes == 0).count();
    let used = &levels[empty_levels..];
    // The last level is the target only while it is small.
    let [target_bytes, _, ..] = used else { return flushed_bytes };

    // If every level in use is over its size, the library merges into a new, empty level above them.
    let size_at = |depth| table_bytes * u64::from(FIRST_LEVEL_TABLES) * u64::from(LEVEL_RATIO).pow(depth);
    let are_all_full = used.iter().zip(0..).all(|(&bytes, depth)| bytes == 0 || bytes > size_at(depth));
    if are_all_full && empty_levels > 0 { flushed_bytes } else { flushed_bytes + target_bytes }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flushed_tables_and_their_target_level_are_counted() {
        assert_eq!(next_compaction_bytes(&[6, 0, 0, 0, 0, 0, 30], 1), 6);
        assert_eq!(next_compaction_bytes(&[6, 0, 0, 0, 0, 20, 30], 1), 26);
        assert_eq!(next_compaction_bytes(&[6, 0, 0, 0, 3, 25, 50], 1), 9);
    }

    /// Emptying the first level made the much larger second level count, so that the disk suddenly seemed full.
    #[test]
    fn a_level_that_the_next_compaction_skips_is_not_counted() {
        assert_eq!(next_compaction_bytes(&[2, 0, 0, 0, 8, 25, 50], 1), 10);
        assert_eq!(next_compaction_bytes(&[2, 0, 0, 0, 0, 33, 50], 1), 2);
    }
}
