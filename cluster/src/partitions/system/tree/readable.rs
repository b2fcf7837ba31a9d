//! Copies what is readable of a damaged tree.
//!
//! A table starts with its data blocks. Each block has a magic number and checksums, and each item has a sequence
//! number. So the newest readable value of every key can be found without the manifest or any index.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use lsm_tree::InternalValue;
use lsm_tree::coding::Decode as _;
use lsm_tree::file::MAGIC_BYTES;
use lsm_tree::table::block::decoder::ParsedItem as _;
use lsm_tree::table::block::{BlockType, Header};
use lsm_tree::table::{Block, DataBlock};

use super::{COMPRESSION, LsmTree, live_items};
use crate::partitions::environment::Tree as _;
use crate::storage::files::file_error;
use crate::storage::lsm_files;

/// How much is searched at a time for the next block.
const SEARCH_BYTES: usize = 4096;

/// Copies the tree in `source` to `target`, and returns whether all files of the source were intact.
pub(in crate::partitions::system) fn copy_readable(source: &Path, target: &LsmTree) -> io::Result<bool> {
    let mut is_intact = true;
    let paths = match lsm_files::read_manifest(source) {
        Ok(tables) => {
            // A queue that is lost together with its own record leaves no other trace.
            for error in tables.iter().filter_map(|table| table.verify().err()) {
                tracing::error!(%error, "any messages in the unreadable part of a table are lost");
                is_intact = false;
            }
            tables.into_iter().map(|table| table.path).collect()
        }
        Err(error) => {
            tracing::warn!(%error, "salvaging all tables that exist, because their list is unreadable");
            is_intact = false;
            lsm_files::list_table_paths(source)?
        }
    };
    let tables = paths.into_iter().map(|path| ReadableItems { path, offset: 0, items: Vec::new() });
    let flush_bytes = target.budget.table_bytes();
    let mut unflushed_bytes = 0;
    for item in live_items::newest_of_each_key(tables.collect()) {
        let item = item.map_err(io::Error::other)?;
        if item.is_tombstone() {
            continue;
        }
        unflushed_bytes += (item.key.user_key.len() + item.value.len()) as u64;
        target.write(vec![(item.key.user_key.to_vec(), Some(Bytes::from_owner(item.value)))]);
        if unflushed_bytes >= flush_bytes {
            if target.budget.room_bytes() < unflushed_bytes {
                let problem = format!("recovery needs free disk space for a copy of {}", source.display());
                return Err(io::Error::new(io::ErrorKind::StorageFull, problem));
            }
            target.flush()?;
            target.compact(0)?;
            unflushed_bytes = 0;
        }
    }
    target.flush()?;
    Ok(is_intact)
}

/// The readable keys below `end`, without opening the tree, which would change its files.
pub(in crate::partitions::system) fn readable_keys(source: &Path, end: &[u8]) -> io::Result<Vec<Vec<u8>>> {
    let tables = lsm_files::read_manifest(source)?.into_iter();
    let tables = tables.map(|table| ReadableItems { path: table.path, offset: 0, items: Vec::new() });
    let mut keys = Vec::new();
    for item in live_items::newest_of_each_key(tables.collect()) {
        let item = item.map_err(io::Error::other)?;
        if *item.key.user_key >= *end {
            break;
        }
        if !item.is_tombstone() {
            keys.push(item.key.user_key.to_vec());
        }
    }
    Ok(keys)
}

/// The items in the valid data blocks of one table. The file is opened for each block, as a tree can have thousands.
struct ReadableItems {
    path: PathBuf,
    offset: u64,
    /// The rest of the current block, in reverse order.
    items: Vec<InternalValue>,
}

impl ReadableItems {
    fn next_block(&mut self) -> io::Result<Option<DataBlock>> {
        let file = match File::open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file.map_err(file_error(&self.path))?,
        };
        let file_bytes = file.metadata()?.len();
        while self.offset < file_bytes {
            let start = self.offset;
            // A bad sector leaves zeros, and is skipped like other damage.
            let mut window = [0; SEARCH_BYTES];
            let _unreadable = file.read_at(&mut window, start);
            let Ok(header) = Header::decode_from(&mut &window[..]) else {
                let next = window[1..].windows(MAGIC_BYTES.len()).position(|bytes| bytes == MAGIC_BYTES);
                self.offset += 1 + next.unwrap_or(SEARCH_BYTES - MAGIC_BYTES.len()) as u64;
                continue;
            };
            let block_bytes = Header::serialized_len() + header.data_length as usize;
            self.offset += block_bytes as u64;
            if header.block_type != BlockType::Data || self.offset > file_bytes {
                continue;
            }
            let mut bytes = vec![0; block_bytes];
            if file.read_exact_at(&mut bytes, start).is_ok()
                && let Ok(block) = Block::from_reader(&mut &bytes[..], COMPRESSION)
            {
                return Ok(Some(DataBlock::new(block)));
            }
        }
        Ok(None)
    }
}

impl Iterator for ReadableItems {
    type Item = lsm_tree::Result<InternalValue>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.items.is_empty() {
            match self.next_block().transpose()? {
                Ok(block) => self.items.extend(block.iter().map(|item| item.materialize(block.as_slice()))),
                Err(error) => return Some(Err(error.into())),
            }
            self.items.reverse();
        }
        self.items.pop().map(Ok)
    }
}
