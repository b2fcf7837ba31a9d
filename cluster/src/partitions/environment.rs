//! All that partitions take from the world: files, threads, the network, the time of day and chance.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use rookery_proto::rookery::cluster::v1::PartitionFrame;

use crate::interface::disk_space::DiskSpace;

/// The world of one node.
pub trait PartitionEnvironment: Send + Sync + 'static {
    /// Opens the log's files and the tree, and makes them if there are none. Blocks.
    ///
    /// # Errors
    /// Those of the disk.
    fn open(&self) -> io::Result<(Arc<dyn SegmentFiles>, Arc<dyn Tree>)>;

    /// Whether [`Self::open`] would find files.
    fn has_files(&self) -> bool;

    /// Moves damaged files out of the way, so that [`Self::open`] begins anew. Blocks.
    ///
    /// # Errors
    /// Those of the disk.
    fn set_aside(&self) -> io::Result<()>;

    /// How much room the disk has, if that can be found out.
    fn space(&self) -> Option<DiskSpace>;

    /// Runs a job that blocks, beside the caller.
    fn run(&self, job: Box<dyn FnOnce() + Send>);

    /// Sends a frame to a node, or loses it. Frames that arrive do so in their order.
    fn send(&self, node_id: u64, frame: PartitionFrame);

    /// Bytes of the frames that wait to be sent to a node.
    fn backlog_bytes(&self, node_id: u64) -> usize;

    /// Milliseconds since 1970.
    fn time_ms(&self) -> u64;

    /// A random number.
    fn random(&self) -> u64;
}

/// The numbered files of the log. All calls block, and fail as the disk does.
pub trait SegmentFiles: Send + Sync {
    /// The numbers of all files, in order.
    fn list(&self) -> io::Result<Vec<u64>>;
    /// Makes an empty file, whose name is on disk when this returns.
    fn create(&self, segment: u64) -> io::Result<()>;
    /// Up to `bytes` from `offset` on; fewer only at the end of the file.
    fn read(&self, segment: u64, offset: u64, bytes: usize) -> io::Result<Bytes>;
    /// Writes at `offset`.
    fn write(&self, segment: u64, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Cuts off what lies beyond `length`.
    fn truncate(&self, segment: u64, length: u64) -> io::Result<()>;
    /// Waits until all that was written to the file is on disk.
    fn sync(&self, segment: u64) -> io::Result<()>;
    /// Deletes a file, for good when this returns.
    fn remove(&self, segment: u64) -> io::Result<()>;
}

/// Keys with their values in order, as they were when the scan began.
pub type Scan = Box<dyn Iterator<Item = io::Result<(Bytes, Bytes)>> + Send>;

/// A key with its new value, or `None` to remove it.
pub type TreeWrite = (Vec<u8>, Option<Bytes>);

/// An ordered map on disk, without a journal: a crash loses what was written after the last flush.
pub trait Tree: Send + Sync {
    /// The value of a key.
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>>;
    /// The keys from `from` up to but without `to`.
    fn scan(&self, from: &[u8], to: &[u8]) -> Scan;
    /// Writes to memory. A flush takes all of one call, or none.
    fn write(&self, writes: Vec<TreeWrite>);
    /// Waits until all that was written is on disk.
    fn flush(&self) -> io::Result<()>;
    /// Puts the files in order, and frees space if much of it is unused. `removed_bytes` were removed since the last
    /// call. Blocks.
    fn compact(&self, removed_bytes: u64) -> io::Result<()>;
}

/// The error for bytes that cannot have been written so.
pub(super) fn damaged(what: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_string())
}
