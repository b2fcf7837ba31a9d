//! The sizes of the tree's levels.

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
