//! Measures the disk space of a key range from the tables' block indexes, without reading any data block.

use std::fs::File;

use lsm_tree::Table;
use lsm_tree::table::block::decoder::ParsedItem as _;
use lsm_tree::table::{Block, BlockHandle, IndexBlock};

/// The compressed bytes that a table holds in `from..to`, to the nearest block.
pub(super) fn range_bytes(table: &Table, from: &[u8], to: &[u8]) -> lsm_tree::Result<u64> {
    Ok(bytes_before(table, to)?.saturating_sub(bytes_before(table, from)?))
}

fn bytes_before(table: &Table, key: &[u8]) -> lsm_tree::Result<u64> {
    let metadata = &table.metadata;
    if key <= &metadata.key_range.min()[..] {
        return Ok(0);
    }
    if key > &metadata.key_range.max()[..] {
        return Ok(metadata.file_size);
    }
    let file = File::open(&*table.path)?;
    let look_up = |index: BlockHandle| -> lsm_tree::Result<Option<BlockHandle>> {
        let block = IndexBlock::new(Block::from_file(&file, index, metadata.index_block_compression)?);
        let found = block.iter().find(|item| item.compare_key(key, block.as_slice()).is_ge());
        Ok(found.map(|item| BlockHandle::new(item.offset, item.size)))
    };
    let data_block = match look_up(table.regions.tli)? {
        // A partitioned index has a second level.
        Some(index) if table.regions.index.is_some() => look_up(index)?,
        found => found,
    };
    Ok(data_block.map_or(metadata.file_size, |block| *block.offset()))
}
