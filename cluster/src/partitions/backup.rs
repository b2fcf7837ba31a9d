//! The backup format of partitions (length-prefixed pieces), and restoring a node's files from a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, Read as _};
use std::path::Path;

use bytes::Bytes;
use prost::Message as _;
pub use rookery_proto::rookery::cluster::v1::BackupPiece;
use rookery_thresholds::Threshold;

use super::environment::damaged;
use super::records::{self, MachineRecords, REPLICA, RecordChanges};
use super::{survivor, system};

/// Upper bound for a piece, which can exceed its target size by one record.
const PIECE_BYTES_MAX: u64 = 64 << 20;
/// Bytes that a restore buffers in memory before flushing the tree.
const UNFLUSHED_BYTES_MAX: Threshold = Threshold::new(32 << 20, 16 * 1024);

/// Encodes a piece with its length prefix.
#[must_use]
pub fn encode(piece: &BackupPiece) -> Bytes {
    [&(piece.encoded_len() as u32).to_le_bytes()[..], &piece.encode_to_vec()].concat().into()
}

/// A lower bound of the disk space that a piece takes once it is restored. Compresses the values as the tree does.
#[must_use]
pub fn restored_bytes_min(piece: &BackupPiece) -> u64 {
    let (mut block, mut bytes) = (Vec::new(), 0);
    for (position, record) in (1..).zip(&piece.records) {
        block.extend_from_slice(&record.value);
        if block.len() >= system::BLOCK_BYTES as usize || position == piece.records.len() {
            bytes += lz4_flex::block::compress(&block).len() as u64;
            block.clear();
        }
    }
    // The tree's blocks end at other records, and may compress slightly better.
    bytes - bytes / 16
}

/// Calls `visit` for each piece of a backup. Returns the partitions that are complete.
///
/// # Errors
/// If `source` or `visit` fails, or a piece is damaged or out of order.
pub fn read(
    source: &mut dyn BufRead,
    mut visit: impl FnMut(BackupPiece) -> io::Result<()>,
) -> io::Result<BTreeSet<u32>> {
    let mut whole = BTreeSet::new();
    let mut expected = None;
    while !source.fill_buf()?.is_empty() {
        let mut length = [0; 4];
        let mut bytes = Vec::new();
        source.read_exact(&mut length)?;
        let length = u64::from(u32::from_le_bytes(length));
        if length > PIECE_BYTES_MAX || (source.take(length).read_to_end(&mut bytes)? as u64) < length {
            return Err(damaged("a piece of a partition is cut off, or too long"));
        }
        let piece = BackupPiece::decode(Bytes::from(bytes)).map_err(damaged)?;
        let partition = piece.partition;
        let number = piece.number;
        if whole.contains(&partition) || number > 0 && expected != Some((partition, number)) {
            return Err(damaged(format_args!("piece {number} of partition {partition} is out of order")));
        }
        expected = Some((partition, number + 1));
        whole.extend(piece.is_last.then_some(partition));
        visit(piece)?;
    }
    Ok(whole)
}

/// Restores the partitions listed in `replicas` into a storage directory, under the given replica IDs. The node then
/// treats them as survivors of a lost cluster. Only the records whose key `keeps` accepts are restored.
///
/// # Errors
/// If a write or [`read`] fails.
pub fn restore(
    storage: &Path,
    source: &mut dyn BufRead,
    replicas: &BTreeMap<u32, u64>,
    keeps: impl Fn(&[u8]) -> bool,
) -> io::Result<()> {
    let (_, tree) = system::open_files(storage)?;
    let mut prefix = 0;
    let mut is_open = false;
    let mut unflushed = 0;
    read(source, |piece| {
        let Some(&replica) = replicas.get(&piece.partition) else { return Ok(()) };
        let mut more = Vec::new();
        if piece.number == 0 {
            more.extend(is_open.then(|| records::discard(prefix)));
            prefix += 1;
        }
        is_open = !piece.is_last;
        let record = piece.is_last.then(|| survivor::first_record(replica, prefix));
        more.extend(record.map(|record| records::replica_record(REPLICA, replica, Some(&record))));
        unflushed += piece.encoded_len();
        let kept = piece.records.into_iter().filter(|it| keeps(&it.key));
        let writes = kept.map(|it| (it.key.to_vec(), Some(it.value))).collect();
        MachineRecords::new(tree.clone(), prefix).change(RecordChanges { writes, garbage: Vec::new() }, more);
        if unflushed >= UNFLUSHED_BYTES_MAX.get() {
            unflushed = 0;
            tree.flush().and_then(|()| tree.compact(0))?;
        }
        Ok(())
    })?;
    tree.flush()
}
