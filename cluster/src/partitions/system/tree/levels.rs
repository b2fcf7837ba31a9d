//! The sizes of the tree's levels.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use lsm_tree::compaction::Leveled;

use crate::storage::lsm_files;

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

/// The fixed reserve covers a regular compaction, but flushed tables pile up while compaction lags. Merging them takes
/// their size again, and at most as much for the next level, which the library otherwise compacts first.
pub(super) fn compaction_bytes(flushed_bytes: u64) -> u64 {
    2 * flushed_bytes
}

/// The [`compaction_bytes`] of a tree that another process may have open, less a running compaction's output.
pub(in crate::partitions::system) fn pending_compaction_bytes(directory: &Path) -> io::Result<u64> {
    // A compaction may delete a file at any time.
    let file_bytes = |path: &PathBuf| fs::metadata(path).map_or(0, |file| file.len());
    let levels = lsm_files::read_levels(directory)?;
    let flushed_bytes = levels.iter().take(1).flatten().map(|table| file_bytes(&table.path)).sum();
    let listed: HashSet<&PathBuf> = levels.iter().flatten().map(|table| &table.path).collect();
    let paths = lsm_files::list_table_paths(directory)?;
    let output_bytes = paths.iter().filter(|path| !listed.contains(path)).map(file_bytes).sum();
    Ok(compaction_bytes(flushed_bytes).saturating_sub(output_bytes))
}
