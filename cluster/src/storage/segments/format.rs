//! The file format of a segment log.
//!
//! A segment starts with `RKQLOG1\0`, its *synced length* and the checksum of that length. Records follow: length (four
//! bytes), checksum and a protobuf message. Numbers are little-endian, and checksums are eight bytes of XXH3.
//!
//! The synced length is updated after each fsync. An invalid record within that length is damage. An invalid record
//! beyond it is a torn write that was never acknowledged, and is truncated together with any padding.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

use super::files::SegmentFiles;
use super::mark::SegmentMark;
use crate::storage::files::damaged_file;

const MAGIC: &[u8; 8] = b"RKQLOG1\0";
/// Where the first record begins.
pub(crate) const HEADER_BYTES: u64 = 24;
const LENGTH_BYTES: usize = 4;
const CHECKSUM_BYTES: usize = 8;
pub(crate) const RECORD_HEAD_BYTES: usize = LENGTH_BYTES + CHECKSUM_BYTES;

/// Where a record is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RecordPlace {
    pub(crate) segment: u64,
    pub(crate) offset: u32,
    pub(crate) bytes: u32,
}

/// Consecutive records for one segment. A write at the first offset creates the segment.
#[derive(Debug)]
pub(crate) struct SegmentWrite {
    pub(crate) segment: u64,
    pub(crate) offset: u64,
    pub(crate) bytes: Vec<u8>,
    /// The number of zeros to write after the records.
    pub(crate) padding_bytes: u64,
}

impl SegmentWrite {
    pub(crate) fn new(segment: u64, offset: u64) -> SegmentWrite {
        SegmentWrite { segment, offset, bytes: Vec::new(), padding_bytes: 0 }
    }

    pub(crate) fn end(&self) -> u64 {
        self.offset + self.bytes.len() as u64
    }

    pub(crate) fn push(&mut self, record: &impl Message) -> RecordPlace {
        let offset = self.end();
        let start = self.bytes.len();
        debug_assert!(u32::try_from(offset).is_ok(), "a segment is smaller than 4 GiB");
        self.bytes.extend_from_slice(&[0; RECORD_HEAD_BYTES]);
        record.encode(&mut self.bytes).expect("a vector grows as needed");
        let (head, body) = self.bytes[start..].split_at_mut(RECORD_HEAD_BYTES);
        head[..LENGTH_BYTES].copy_from_slice(&(body.len() as u32).to_le_bytes());
        head[LENGTH_BYTES..].copy_from_slice(&xxh3_64(body).to_le_bytes());
        RecordPlace {
            segment: self.segment,
            offset: offset as u32,
            bytes: (RECORD_HEAD_BYTES + body.len()) as u32,
        }
    }

    /// Writes and fsyncs the records.
    pub(crate) fn perform(&self, files: &dyn SegmentFiles) -> io::Result<()> {
        if self.offset == HEADER_BYTES {
            files.create(self.segment)?;
            files.write(self.segment, 0, &header(HEADER_BYTES))?;
        }
        files.write(self.segment, self.offset, &self.bytes)?;
        if self.padding_bytes > 0 {
            files.write(self.segment, self.end(), &vec![0; self.padding_bytes as usize])?;
        }
        files.sync(self.segment)?;
        // The header reaches the disk with the next fsync at the latest.
        files.write(self.segment, 0, &header(self.end()))
    }
}

fn header(synced_length: u64) -> Vec<u8> {
    let length = synced_length.to_le_bytes();
    [*MAGIC, length, xxh3_64(&length).to_le_bytes()].concat()
}

pub(crate) fn read_synced_length(content: &[u8]) -> Option<usize> {
    let length = u64::from_le_bytes(*content.strip_prefix(MAGIC)?.first_chunk()?);
    usize::try_from(length).ok().filter(|_| content.starts_with(&header(length)))
}

/// The record at `offset` and its length, if a valid record starts there.
pub(crate) fn decode<M: Message + Default>(content: &Bytes, offset: usize) -> Option<(M, usize)> {
    let body = checked_body(content, offset)?;
    Some((M::decode(content.slice_ref(body)).ok()?, RECORD_HEAD_BYTES + body.len()))
}

/// The body of the record at `offset`, if its checksum matches.
fn checked_body(content: &[u8], offset: usize) -> Option<&[u8]> {
    let (length, rest) = content.get(offset..)?.split_first_chunk::<LENGTH_BYTES>()?;
    let (checksum, rest) = rest.split_first_chunk::<CHECKSUM_BYTES>()?;
    let body = rest.get(..u32::from_le_bytes(*length) as usize)?;
    (xxh3_64(body).to_le_bytes() == *checksum).then_some(body)
}

/// Reads and verifies one record, and returns what `select` takes from it. A record without that part is damaged.
pub(crate) fn read_record<M: Message + Default, T>(
    files: &dyn SegmentFiles,
    place: RecordPlace,
    select: impl FnOnce(M) -> Option<T>,
) -> io::Result<T> {
    let bytes = files.read(place.segment, place.offset.into(), place.bytes as usize)?;
    let selected = decode(&bytes, 0).and_then(|(record, _)| select(record));
    selected.ok_or_else(|| invalid_at(files, place.segment, place.offset as usize))
}

fn invalid_at(files: &dyn SegmentFiles, segment: u64, offset: usize) -> io::Error {
    damaged_file(&files.path_of(segment), format_args!("truncated or invalid at byte {offset}"))
}

/// Verifies the first `length` bytes of a segment. The header of the active segment can change during the read, so only
/// its magic number is checked.
pub(crate) fn verify(
    files: &dyn SegmentFiles,
    segment: u64,
    length: usize,
    is_active: bool,
) -> io::Result<()> {
    let content = files.read_uncached(segment, length)?;
    if !content.starts_with(MAGIC) || !is_active && read_synced_length(&content).is_none() {
        return Err(invalid_at(files, segment, 0));
    }
    let mut offset = HEADER_BYTES as usize;
    while offset < length {
        let body = checked_body(&content, offset).ok_or_else(|| invalid_at(files, segment, offset))?;
        offset += RECORD_HEAD_BYTES + body.len();
    }
    Ok(())
}

pub(crate) fn check_none_missing(
    files: &dyn SegmentFiles,
    segments: &[u64],
    mark: Option<SegmentMark>,
) -> io::Result<()> {
    let gap = segments.windows(2).find(|pair| pair[0] + 1 != pair[1]).map(|pair| pair[0] + 1);
    let missing = gap.or_else(|| mark?.find_missing(segments));
    missing.map_or(Ok(()), |missing| Err(damaged_file(&files.path_of(missing), "missing")))
}

/// Reads all records in order, and truncates a torn write at the end. Returns the length of each segment.
pub(crate) fn recover<M: Message + Default>(
    files: &dyn SegmentFiles,
    mut visit: impl FnMut(M, RecordPlace) -> io::Result<()>,
) -> io::Result<BTreeMap<u64, u64>> {
    let segments = files.list()?;
    let mark = SegmentMark::read(files)?;
    check_none_missing(files, &segments, mark)?;
    let mut lengths = BTreeMap::new();
    for &segment in &segments {
        let content = files.read(segment, 0, usize::MAX)?;
        let is_last = Some(&segment) == segments.last();
        let Some(synced_length) = read_synced_length(&content) else {
            // A crash before the first fsync leaves a file that ends within its header, or zeros in place of it.
            let header = content.get(..HEADER_BYTES as usize);
            let has_no_header = header.is_none_or(|header| header.iter().all(|byte| *byte == 0));
            if is_last && has_no_header && mark.is_none_or(|mark| mark.last < segment) {
                tracing::warn!(path = %files.path_of(segment).display(), "removing a log segment that has no header");
                files.remove(segment)?;
                break;
            }
            return Err(invalid_at(files, segment, 0));
        };
        let mut end = HEADER_BYTES as usize;
        while let Some((record, bytes)) = decode(&content, end) {
            visit(record, RecordPlace { segment, offset: end as u32, bytes: bytes as u32 })?;
            end += bytes;
        }
        if end < synced_length || !is_last && end < content.len() {
            return Err(invalid_at(files, segment, end));
        }
        if is_last {
            // After a failed fsync, the page cache may hold data that the kernel will never write. Write it again.
            files.write(segment, synced_length as u64, &content[synced_length..end])?;
            files.truncate(segment, end as u64)?;
            files.sync(segment)?;
            files.write(segment, 0, &header(end as u64))?;
        }
        lengths.insert(segment, end as u64);
    }
    Ok(lengths)
}
