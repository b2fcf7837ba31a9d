//! Assigns records to segments, and collects the writes and deletions of one group commit. It does no I/O itself.

use std::collections::{BTreeMap, VecDeque};
use std::io;

use prost::Message;

use super::files::SegmentFiles;
use super::format::{HEADER_BYTES, RecordPlace, SegmentWrite};
use super::mark::SegmentMark;

/// An fsync takes half the time if the file has not grown. So after a series of small writes, the file is padded with
/// zeros that later writes overwrite. Among large writes, padding would cost more than it saves.
const SMALL_WRITE_BYTES: usize = 16 * 1024;
pub(crate) const SMALL_WRITES_MIN: u64 = 32;
const PADDING_BYTES: u64 = 128 * 1024;

/// The write side of a log. The user must begin a segment after opening, and whenever [`Self::is_full`].
pub(crate) struct SegmentAppender {
    segment_bytes: u64,
    /// The segments with their lengths, oldest first. The lengths include pending records.
    segments: VecDeque<(u64, u64)>,
    /// The end of the padding in the last segment.
    padded_to: u64,
    /// The number of consecutive small writes.
    pub(crate) small_writes: u64,
    pending: Vec<SegmentWrite>,
    unneeded: Vec<u64>,
}

/// One group commit, and the segments to delete after it.
pub(crate) struct SegmentWork {
    writes: Vec<SegmentWrite>,
    /// Set if the work creates or deletes segments.
    pub(crate) mark: Option<SegmentMark>,
    unneeded: Vec<u64>,
}

impl SegmentWork {
    /// Blocks. After an error the log must be opened again.
    pub(crate) fn perform(&self, files: &dyn SegmentFiles) -> io::Result<()> {
        self.writes.iter().try_for_each(|write| write.perform(files))?;
        if let Some(mark) = self.mark {
            files.write_mark(&mark.encode(), !self.unneeded.is_empty())?;
        }
        // Segments are deleted after the writes, which may hold the only other copy of a vote.
        self.unneeded.iter().try_for_each(|segment| files.remove(*segment))
    }
}

impl SegmentAppender {
    /// Continues a log whose segments have these lengths.
    pub(crate) fn new(lengths: BTreeMap<u64, u64>, segment_bytes: u64) -> SegmentAppender {
        SegmentAppender {
            segment_bytes,
            segments: lengths.into_iter().collect(),
            padded_to: 0,
            small_writes: 0,
            pending: Vec::new(),
            unneeded: Vec::new(),
        }
    }

    /// The numbers and lengths of all segments, oldest first.
    pub(crate) fn segments(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.segments.iter().copied()
    }

    /// The segment and offset at which the records end, including pending ones.
    pub(crate) fn end(&self) -> (u64, u64) {
        self.segments.back().copied().unwrap_or_default()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.end().1 >= self.segment_bytes
    }

    /// Whether the active segment ends in padding, which must be overwritten before another segment begins.
    pub(crate) fn has_padding(&self) -> bool {
        self.end().1 < self.padded_to
    }

    pub(crate) fn has_pending_writes(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Starts a segment with the records that must outlive the earlier segments. There must be at least one, or the
    /// next write would create the file again.
    pub(crate) fn begin_segment<M: Message>(&mut self, records: impl IntoIterator<Item = M>) {
        debug_assert!(!self.has_padding(), "no padding is left");
        let segment = self.end().0 + 1;
        let mut write = SegmentWrite::new(segment, HEADER_BYTES);
        self.padded_to = 0;
        for record in records {
            write.push(&record);
        }
        debug_assert!(write.end() > HEADER_BYTES, "a segment begins with a record");
        self.segments.push_back((segment, write.end()));
        self.pending.push(write);
    }

    pub(crate) fn push(&mut self, record: &impl Message) -> RecordPlace {
        let (segment, end) = self.segments.back_mut().expect("a segment was begun");
        if self.pending.is_empty() {
            self.pending.push(SegmentWrite::new(*segment, *end));
        }
        let write = self.pending.last_mut().expect("a write was begun");
        debug_assert_eq!((write.segment, write.end()), (*segment, *end), "records are appended without gaps");
        let place = write.push(record);
        *end = write.end();
        place
    }

    /// Encodes a record for the end of the log without advancing that end, so the next write overwrites the record.
    /// Returns `None` if the record could outlast the active segment, which must end with its last real record.
    pub(crate) fn provisional(&self, record: &impl Message) -> Option<SegmentWrite> {
        let (segment, end) = self.end();
        let mut write = SegmentWrite::new(segment, end);
        write.push(record);
        (self.pending.is_empty() && write.end() <= self.segment_bytes).then_some(write)
    }

    /// Schedules the deletion of the segments before `needed`. The active segment always stays.
    pub(crate) fn drop_before(&mut self, needed: u64) {
        while self.segments.len() > 1
            && let Some((segment, _)) = self.segments.pop_front_if(|(segment, _)| *segment < needed)
        {
            self.unneeded.push(segment);
        }
    }

    /// The content of the mark file for the current segments.
    pub(crate) fn encoded_mark(&self) -> Vec<u8> {
        self.mark().encode()
    }

    /// Takes the pending writes and deletions. The previous work must be complete.
    pub(crate) fn take_work(&mut self) -> Option<SegmentWork> {
        if self.pending.is_empty() && self.unneeded.is_empty() {
            return None;
        }
        self.pad();
        let creates_segment = self.pending.iter().any(|write| write.offset == HEADER_BYTES);
        Some(SegmentWork {
            writes: std::mem::take(&mut self.pending),
            mark: (creates_segment || !self.unneeded.is_empty()).then(|| self.mark()),
            unneeded: std::mem::take(&mut self.unneeded),
        })
    }

    fn mark(&self) -> SegmentMark {
        let (first, _) = *self.segments.front().expect("the log has a segment");
        SegmentMark { first, last: self.end().0 }
    }

    /// Pads at most to the segment size, so that a full segment contains no padding.
    fn pad(&mut self) {
        let Some(write) = self.pending.last_mut() else { return };
        self.small_writes = if write.bytes.len() < SMALL_WRITE_BYTES { self.small_writes + 1 } else { 0 };
        if self.small_writes >= SMALL_WRITES_MIN && write.end() > self.padded_to {
            write.padding_bytes = PADDING_BYTES.min(self.segment_bytes.saturating_sub(write.end()));
            self.padded_to = write.end() + write.padding_bytes;
        }
    }
}
