//! Finds the readable entries of a damaged log, without changing its files.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use rookery_proto::rookery::cluster::v1::segment_record::Body;
use rookery_proto::rookery::cluster::v1::{PartitionEntry, SegmentRecord};

use super::read_entry;
use crate::partitions::environment::SegmentFiles;
use crate::storage::files::damaged_file;
use crate::storage::segments::SegmentMark;
use crate::storage::segments::format::{self, HEADER_BYTES, RecordPlace};

/// After a read error, a segment is read in pieces of this size.
const SECTOR_BYTES: usize = 4096;
/// After this many unreadable pieces, the disk is failing as a whole.
const BAD_SECTORS_MAX: usize = 256;

/// The entries of each replica by index. There may be gaps.
pub(in crate::partitions) struct ReadableLog<'a> {
    files: &'a dyn SegmentFiles,
    replicas: BTreeMap<u64, BTreeMap<u64, RecordPlace>>,
    /// The segments that are missing or partly unreadable.
    pub(in crate::partitions) damage: Vec<io::Error>,
}

impl<'a> ReadableLog<'a> {
    pub(in crate::partitions) fn scan(files: &'a dyn SegmentFiles) -> io::Result<Self> {
        let mut log = ReadableLog { files, replicas: BTreeMap::new(), damage: Vec::new() };
        let numbers = files.list()?;
        let mark = SegmentMark::read(files).ok().flatten();
        log.damage.extend(format::check_none_missing(files, &numbers, mark).err());
        for segment in numbers {
            let content =
                files.read(segment, 0, usize::MAX).or_else(|_| read_good_sectors(files, segment))?;
            log.scan_segment(segment, &content);
        }
        Ok(log)
    }

    fn scan_segment(&mut self, segment: u64, content: &Bytes) {
        let mut offset = HEADER_BYTES as usize;
        let mut readable_bytes = offset;
        while offset < content.len() {
            let Some((record, bytes)) = format::decode::<SegmentRecord>(content, offset) else {
                // The length field may be the damaged part, so every offset is tried.
                offset += 1;
                continue;
            };
            let entries = self.replicas.entry(record.replica).or_default();
            match record.body {
                Some(Body::Entry(PartitionEntry { id: Some(id), .. })) => {
                    // The record of an earlier truncation may be lost.
                    entries.split_off(&id.index);
                    entries.insert(
                        id.index,
                        RecordPlace { segment, offset: offset as u32, bytes: bytes as u32 },
                    );
                }
                Some(Body::TruncateFrom(index)) => drop(entries.split_off(&index)),
                _ => {}
            }
            offset += bytes;
            readable_bytes += bytes;
        }
        let problem = match format::read_synced_length(content) {
            Some(length) if length <= readable_bytes => return,
            Some(length) => format!("{} of {length} bytes are unreadable", length - readable_bytes),
            None => "the header is unreadable, so the original length is unknown".to_owned(),
        };
        self.damage.push(damaged_file(&self.files.path_of(segment), problem));
    }

    /// The replicas that have readable entries.
    pub(in crate::partitions) fn replicas(&self) -> impl Iterator<Item = u64> {
        self.replicas.iter().filter(|(_, entries)| !entries.is_empty()).map(|(replica, _)| *replica)
    }

    /// The indices of a replica's readable entries, in order.
    pub(in crate::partitions) fn indices(&self, replica: u64) -> Vec<u64> {
        self.replicas.get(&replica).into_iter().flat_map(BTreeMap::keys).copied().collect()
    }

    /// Reads an entry that [`Self::indices`] has named.
    pub(in crate::partitions) fn entry(&self, replica: u64, index: u64) -> io::Result<PartitionEntry> {
        read_entry(self.files, self.replicas[&replica][&index], index)
    }
}

/// Reads a segment, with zeros in place of bad sectors.
fn read_good_sectors(files: &dyn SegmentFiles, segment: u64) -> io::Result<Bytes> {
    let mut content = Vec::new();
    let mut bad_sectors = 0;
    loop {
        match files.read(segment, content.len() as u64, SECTOR_BYTES) {
            Ok(sector) if sector.is_empty() => return Ok(content.into()),
            Ok(sector) => content.extend_from_slice(&sector),
            Err(error) if bad_sectors == BAD_SECTORS_MAX => return Err(error),
            Err(_) => {
                bad_sectors += 1;
                content.resize(content.len() + SECTOR_BYTES, 0);
            }
        }
    }
}
