//! The bytes of the shared log.
//!
//! A segment begins with `RKQLOG1\0`, a *mark* and its checksum. Records follow: length (four bytes), checksum
//! and a `SegmentRecord`. Numbers are little-endian, checksums eight bytes of XXH3. After each sync the mark is set to
//! the end of the records. So a bad record before the mark is damage, and one after it was never confirmed and is cut
//! off. So are the zeros that may follow the records of the last segment.

use std::io;

use bytes::Bytes;
use prost::Message as _;
use rookery_proto::rookery::cluster::v1::SegmentRecord;
use xxhash_rust::xxh3::xxh3_64;

use crate::partitions::environment::{SegmentFiles, damaged};

const MAGIC: &[u8; 8] = b"RKQLOG1\0";
/// Where the first record begins.
pub(super) const HEADER_BYTES: u64 = 24;
const RECORD_HEAD_BYTES: usize = 12;

/// Where a record is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RecordPlace {
    pub(super) segment: u64,
    pub(super) offset: u32,
    pub(super) bytes: u32,
}

/// Records that follow each other in one segment. At the first offset the segment is made.
#[derive(Debug)]
pub(super) struct SegmentWrite {
    pub(super) segment: u64,
    pub(super) offset: u64,
    pub(super) bytes: Vec<u8>,
    /// So many zeros are written behind them.
    pub(super) padding_bytes: u64,
}

impl SegmentWrite {
    pub(super) fn new(segment: u64, offset: u64) -> SegmentWrite {
        SegmentWrite { segment, offset, bytes: Vec::new(), padding_bytes: 0 }
    }

    pub(super) fn end(&self) -> u64 {
        self.offset + self.bytes.len() as u64
    }

    pub(super) fn push(&mut self, record: &SegmentRecord) -> RecordPlace {
        let (offset, start) = (self.end(), self.bytes.len());
        self.bytes.extend_from_slice(&[0; RECORD_HEAD_BYTES]);
        record.encode(&mut self.bytes).expect("a vector grows as needed");
        let (head, body) = self.bytes[start..].split_at_mut(RECORD_HEAD_BYTES);
        head[..4].copy_from_slice(&(body.len() as u32).to_le_bytes());
        head[4..].copy_from_slice(&xxh3_64(body).to_le_bytes());
        RecordPlace {
            segment: self.segment,
            offset: offset as u32,
            bytes: (RECORD_HEAD_BYTES + body.len()) as u32,
        }
    }

    /// On disk when this returns.
    pub(super) fn perform(&self, files: &dyn SegmentFiles) -> io::Result<()> {
        if self.offset == HEADER_BYTES {
            files.create(self.segment)?;
            files.write(self.segment, 0, &header(HEADER_BYTES))?;
        }
        files.write(self.segment, self.offset, &self.bytes)?;
        if self.padding_bytes > 0 {
            files.write(self.segment, self.end(), &vec![0; self.padding_bytes as usize])?;
        }
        files.sync(self.segment)?;
        // It reaches the disk with the next sync at the latest.
        files.write(self.segment, 0, &header(self.end()))
    }
}

fn header(mark: u64) -> Vec<u8> {
    let mark = mark.to_le_bytes();
    [*MAGIC, mark, xxh3_64(&mark).to_le_bytes()].concat()
}

fn read_mark(content: &[u8]) -> Option<usize> {
    let (mark, rest) = content.strip_prefix(MAGIC)?.split_first_chunk::<8>()?;
    let is_whole = rest.first_chunk() == Some(&xxh3_64(mark).to_le_bytes());
    is_whole.then(|| usize::try_from(u64::from_le_bytes(*mark)).ok()).flatten()
}

/// The record that `bytes` begin with, and its length.
fn decode(bytes: &Bytes) -> Option<(SegmentRecord, usize)> {
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    let (checksum, rest) = rest.split_first_chunk::<8>()?;
    let body = rest.get(..u32::from_le_bytes(*length) as usize)?;
    if xxh3_64(body).to_le_bytes() != *checksum {
        return None;
    }
    Some((SegmentRecord::decode(bytes.slice_ref(body)).ok()?, RECORD_HEAD_BYTES + body.len()))
}

pub(super) fn read(files: &dyn SegmentFiles, place: RecordPlace) -> io::Result<SegmentRecord> {
    let bytes = files.read(place.segment, place.offset.into(), place.bytes as usize)?;
    decode(&bytes).map(|(record, _)| record).ok_or_else(|| bad_record(place.segment, place.offset as usize))
}

fn bad_record(segment: u64, offset: usize) -> io::Error {
    damaged(format_args!("segment {segment} of the log is damaged at byte {offset}"))
}

/// Reads all records in their order, and mends the end of the last segment. Returns the segments with their lengths.
pub(super) fn recover(
    files: &dyn SegmentFiles,
    mut visit: impl FnMut(SegmentRecord, RecordPlace) -> io::Result<()>,
) -> io::Result<Vec<(u64, u64)>> {
    let (segments, mut lengths) = (files.list()?, Vec::new());
    if let Some(pair) = segments.windows(2).find(|pair| pair[0] + 1 != pair[1]) {
        return Err(damaged(format_args!("segment {} of the log is missing", pair[0] + 1)));
    }
    for &segment in &segments {
        let (content, is_last) = (files.read(segment, 0, usize::MAX)?, Some(&segment) == segments.last());
        let Some(mark) = read_mark(&content) else {
            // A header is written before the first sync, within one sector: it is whole, or there is none.
            let head = &content[..content.len().min(HEADER_BYTES as usize)];
            if is_last && head.iter().all(|byte| *byte == 0) {
                files.remove(segment)?;
                break;
            }
            return Err(bad_record(segment, 0));
        };
        let mut end = HEADER_BYTES as usize;
        while let Some((record, bytes)) = decode(&content.slice(end..)) {
            visit(record, RecordPlace { segment, offset: end as u32, bytes: bytes as u32 })?;
            end += bytes;
        }
        if end < mark || !is_last && end < content.len() {
            return Err(bad_record(segment, end));
        }
        if is_last {
            // After a failed sync the kernel may show what it will never write, so the rest is written again.
            files.write(segment, mark as u64, &content[mark..end])?;
            files.truncate(segment, end as u64)?;
            files.sync(segment)?;
            files.write(segment, 0, &header(end as u64))?;
        }
        lengths.push((segment, end as u64));
    }
    Ok(lengths)
}
