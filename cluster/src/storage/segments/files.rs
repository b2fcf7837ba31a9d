//! The file operations of a segment log, which a simulation can replace.

use std::io;
use std::path::PathBuf;

use bytes::Bytes;

/// The numbered segment files of a log. All calls block and can return I/O errors.
pub trait SegmentFiles: Send + Sync {
    /// The numbers of all files, in order.
    fn list(&self) -> io::Result<Vec<u64>>;
    /// Creates an empty file and fsyncs its directory.
    fn create(&self, segment: u64) -> io::Result<()>;
    /// Reads `bytes` bytes at `offset`, or fewer at the end of the file.
    fn read(&self, segment: u64, offset: u64, bytes: usize) -> io::Result<Bytes>;
    /// Writes at `offset`.
    fn write(&self, segment: u64, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Truncates the file to `length`.
    fn truncate(&self, segment: u64, length: u64) -> io::Result<()>;
    /// Fsyncs the file.
    fn sync(&self, segment: u64) -> io::Result<()>;
    /// Deletes a file durably.
    fn remove(&self, segment: u64) -> io::Result<()>;
    /// The name of a file, for errors.
    fn path_of(&self, segment: u64) -> PathBuf {
        format!("{segment}.log").into()
    }
    /// Reads the start of a file from the device, bypassing caches.
    fn read_uncached(&self, segment: u64, bytes: usize) -> io::Result<Bytes> {
        self.read(segment, 0, bytes)
    }
    /// Reads the small file that records which segments exist. Returns nothing if that file is missing.
    fn read_mark(&self) -> io::Result<Vec<u8>>;
    /// Overwrites that file.
    fn write_mark(&self, bytes: &[u8], must_sync: bool) -> io::Result<()>;
}
