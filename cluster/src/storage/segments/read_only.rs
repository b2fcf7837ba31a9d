//! A view of a segment log that discards all changes, so that the checks of a start can run beside a live node.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::directory::{SegmentDirectory, read_range};
use super::files::SegmentFiles;
use crate::storage::files::file_error;

pub(crate) struct ReadOnlySegments(SegmentDirectory);

impl ReadOnlySegments {
    pub(crate) fn new(path: &Path) -> ReadOnlySegments {
        ReadOnlySegments(SegmentDirectory::new(path.to_owned()))
    }
}

impl SegmentFiles for ReadOnlySegments {
    fn list(&self) -> io::Result<Vec<u64>> {
        self.0.list()
    }

    fn path_of(&self, segment: u64) -> PathBuf {
        self.0.path_of(segment)
    }

    fn read(&self, segment: u64, offset: u64, bytes: usize) -> io::Result<Bytes> {
        let path = self.path_of(segment);
        File::open(&path).and_then(|file| read_range(&file, offset, bytes)).map_err(file_error(&path))
    }

    fn read_mark(&self) -> io::Result<Vec<u8>> {
        self.0.read_mark()
    }

    fn create(&self, _segment: u64) -> io::Result<()> {
        Ok(())
    }

    fn write(&self, _segment: u64, _offset: u64, _bytes: &[u8]) -> io::Result<()> {
        Ok(())
    }

    fn truncate(&self, _segment: u64, _length: u64) -> io::Result<()> {
        Ok(())
    }

    fn sync(&self, _segment: u64) -> io::Result<()> {
        Ok(())
    }

    fn remove(&self, _segment: u64) -> io::Result<()> {
        Ok(())
    }

    fn write_mark(&self, _bytes: &[u8], _must_sync: bool) -> io::Result<()> {
        Ok(())
    }
}
