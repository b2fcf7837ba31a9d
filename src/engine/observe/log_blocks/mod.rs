//! Reads the files of a [`RecordLog`](super::record_log::RecordLog) in blocks of whole lines, newest first.
//!
//! Files only grow, so a full block never changes. The first query that reaches a file summarizes its blocks, and later
//! queries skip the blocks that cannot have what they seek. Writing costs nothing more, and nothing more is stored. A
//! summary takes at most 1 KiB, so those of a full log take at most 512 KiB.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use memchr::memmem::Finder;
use memchr::{memchr, memchr_iter, memrchr};
use parking_lot::Mutex;
use rookery_thresholds::Threshold;

/// The size of a block, before it is cut at its last line break. A block fits into a processor's cache.
const BLOCK_BYTES: Threshold = Threshold::new(128 * 1024, 512);
/// The start of a file, which has the time of its first record.
const HEAD_BYTES: u64 = 64;

/// What is remembered about the lines of a block.
pub trait BlockSummary: Default {
    /// Adds a line, which a crash may have damaged.
    fn add(&mut self, line: &[u8]);
}

/// The full blocks of each file, by its serial number.
#[derive(Debug, Default)]
pub(super) struct BlockIndex<S>(Mutex<BTreeMap<u64, IndexedFile<S>>>);

#[derive(Debug, Default)]
struct IndexedFile<S> {
    /// The inode and the head, because an operator's rotation may replace a file, or empty it.
    identity: (u64, Vec<u8>),
    blocks: Vec<(Range<u64>, Arc<S>)>,
}

impl<S> IndexedFile<S> {
    fn end(&self) -> u64 {
        self.blocks.last().map_or(0, |(range, _)| range.end)
    }
}

/// The place of a block in its file. The rest after the last full block has no summary.
type Block<S> = (Range<u64>, Option<Arc<S>>);

impl<S: BlockSummary> BlockIndex<S> {
    /// `files` are all files of the log with their serial numbers, oldest first.
    pub fn reader(&self, files: Vec<(u64, PathBuf)>) -> BlockReader<'_, S> {
        self.0.lock().retain(|serial, _| files.iter().any(|(known, _)| known == serial));
        BlockReader { index: self, files, current: None, buffer: Vec::new() }
    }

    /// Summarizes the blocks that have filled since the last query, and returns all blocks of the file.
    fn blocks(&self, serial: u64, file: &File, buffer: &mut Vec<u8>) -> io::Result<Vec<Block<S>>> {
        let mut files = self.0.lock();
        let (known, metadata) = (files.entry(serial).or_default(), file.metadata()?);
        read(file, 0..HEAD_BYTES, buffer)?;
        let identity = (metadata.ino(), buffer.clone());
        if known.identity != identity || known.end() > metadata.len() {
            *known = IndexedFile { identity, blocks: Vec::new() };
        }
        let block_bytes = BLOCK_BYTES.get() as u64;
        while known.end() + block_bytes <= metadata.len() {
            let (start, mut summary, mut length) = (known.end(), S::default(), 0);
            read(file, start..start + block_bytes, buffer)?;
            for line_end in memchr_iter(b'\n', buffer) {
                summary.add(&buffer[length..line_end]);
                length = line_end + 1;
            }
            if length == 0 {
                break;
            }
            known.blocks.push((start..start + length as u64, Arc::new(summary)));
        }
        let full = known.blocks.iter().map(|(range, summary)| (range.clone(), Some(Arc::clone(summary))));
        Ok(full.chain([(known.end()..metadata.len(), None)]).collect())
    }
}

/// One pass over a log.
pub(super) struct BlockReader<'a, S> {
    index: &'a BlockIndex<S>,
    /// The files that have not been opened.
    files: Vec<(u64, PathBuf)>,
    /// The open file and its unread blocks.
    current: Option<(File, Vec<Block<S>>)>,
    buffer: Vec<u8>,
}

impl<S: BlockSummary> BlockReader<'_, S> {
    /// The next older block that `may_fit` does not rule out.
    pub fn previous(&mut self, may_fit: impl Fn(&S) -> bool) -> io::Result<Option<&[u8]>> {
        loop {
            if let Some((file, blocks)) = &mut self.current {
                while let Some((range, summary)) = blocks.pop() {
                    if summary.is_none_or(|summary| may_fit(&summary)) {
                        read(file, range, &mut self.buffer)?;
                        return Ok(Some(self.buffer.as_slice()));
                    }
                }
            }
            let Some((serial, path)) = self.files.pop() else { return Ok(None) };
            match File::open(path) {
                Ok(file) => {
                    let blocks = self.index.blocks(serial, &file, &mut self.buffer)?;
                    self.current = Some((file, blocks));
                }
                // Rotation has deleted the file.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// Reads less than `range` if the file ends before it.
fn read(mut file: &File, range: Range<u64>, buffer: &mut Vec<u8>) -> io::Result<()> {
    let length = range.end - range.start;
    buffer.clear();
    buffer.reserve(length as usize);
    file.seek(SeekFrom::Start(range.start))?;
    file.take(length).read_to_end(buffer).map(drop)
}

/// The positions of the lines that contain a text, in order.
pub(super) fn lines_with(block: &[u8], text: &Finder<'_>) -> Vec<Range<usize>> {
    let (mut lines, mut from) = (Vec::new(), 0);
    while let Some(found) = block.get(from..).and_then(|rest| text.find(rest)).map(|offset| from + offset) {
        let start = memrchr(b'\n', &block[from..found]).map_or(from, |offset| from + offset + 1);
        let end = memchr(b'\n', &block[found..]).map_or(block.len(), |offset| found + offset);
        lines.push(start..end);
        from = end + 1;
    }
    lines
}

#[cfg(test)]
mod tests;
