//! The numbers of the first and last segment, stored outside the segments. Without this mark, a log that has lost a
//! whole file at either end would look complete.
//!
//! Layout: `RKQMARK1`, first, last, and the XXH3 of these 24 bytes; numbers are eight bytes, little-endian. The mark is
//! written after the first fsync of a new segment, and fsynced before a segment is deleted. A power loss can make the
//! mark detect less, but cannot make it reject an intact log.

use std::io;

use xxhash_rust::xxh3::xxh3_64;

use super::files::SegmentFiles;

const MAGIC: [u8; 8] = *b"RKQMARK1";

/// The segments that must exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SegmentMark {
    pub(super) first: u64,
    pub(super) last: u64,
}

impl SegmentMark {
    /// Returns `None` without a valid mark. The next write to the log creates one.
    pub(crate) fn read(files: &dyn SegmentFiles) -> io::Result<Option<SegmentMark>> {
        let bytes = files.read_mark()?;
        let [_, first, last, _] = bytes.as_chunks::<8>().0 else { return Ok(None) };
        let mark = SegmentMark { first: u64::from_le_bytes(*first), last: u64::from_le_bytes(*last) };
        Ok((mark.encode() == bytes).then_some(mark))
    }

    pub(super) fn encode(self) -> Vec<u8> {
        let mut bytes = [MAGIC, self.first.to_le_bytes(), self.last.to_le_bytes()].concat();
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        bytes
    }

    /// A segment that is missing before or after `segments`, which are sorted.
    pub(super) fn find_missing(self, segments: &[u64]) -> Option<u64> {
        match segments.last() {
            // The mark is stale. Release 0.3.0 deletes segments without updating it, but always adds a segment first.
            Some(last) if *last > self.last => None,
            Some(last) if *last == self.last => (segments[0] > self.first).then_some(self.first),
            _ => Some(self.last),
        }
    }
}
