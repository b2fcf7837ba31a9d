//! The side effects that partitions need: files, threads, the network, the wall clock and randomness.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use rookery_proto::rookery::cluster::v1::PartitionFrame;

use crate::interface::disk_space::{DiskReserve, DiskSpace};
pub use crate::storage::segments::SegmentFiles;

/// The environment of one node, real or simulated.
pub trait PartitionEnvironment: Send + Sync + 'static {
    /// Opens the log segments and the tree, creating them if necessary. Blocks.
    ///
    /// # Errors
    /// If disk I/O fails.
    fn open(&self) -> io::Result<(Arc<dyn SegmentFiles>, Arc<dyn Tree>)>;

    /// Whether [`Self::open`] would find files.
    fn has_files(&self) -> bool;

    /// Moves damaged files aside, so that [`Self::open`] creates empty storage. Blocks.
    ///
    /// # Errors
    /// If disk I/O fails.
    fn set_aside(&self) -> io::Result<()>;

    /// Copies the readable part of the tree and lets `rebuild` complete the copy. Then moves the damaged files aside,
    /// so that [`Self::open`] finds the copy and an empty log. Blocks.
    ///
    /// # Errors
    /// If disk I/O or `rebuild` fails. The damaged files then stay in place.
    fn salvage(&self, _rebuild: &dyn Fn(&SalvageSource<'_>) -> io::Result<()>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Free and total disk space, if available.
    fn space(&self) -> Option<QueueSpace>;

    /// The part of `space` that must stay free.
    fn reserve(&self, space: DiskSpace) -> DiskReserve {
        DiskReserve::new(space.total_bytes, None, None, 0)
    }

    /// Runs a blocking job in the background.
    fn run(&self, job: Box<dyn FnOnce() + Send>);

    /// Sends a frame to a node. Frames can be lost, but not reordered.
    fn send(&self, node_id: u64, frame: PartitionFrame);

    /// Bytes queued for sending to a node.
    fn backlog_bytes(&self, node_id: u64) -> usize;

    /// Milliseconds since 1970.
    fn time_ms(&self) -> u64;

    /// A random number.
    fn random(&self) -> u64;
}

/// The disk space of the queues.
#[derive(Debug, Clone, Copy)]
pub struct QueueSpace {
    /// The file system. The output of a running compaction counts as free.
    pub disk: DiskSpace,
    /// The space that the tree's next compaction needs, which can be more than is free.
    pub compaction_bytes: u64,
}

impl QueueSpace {
    /// The space for new messages. It shrinks while compaction lags, so that the next compaction still fits.
    pub(super) fn for_messages(self) -> DiskSpace {
        DiskSpace { free_bytes: self.disk.free_bytes.saturating_sub(self.compaction_bytes), ..self.disk }
    }
}

/// The input of a salvage.
pub struct SalvageSource<'a> {
    /// The possibly damaged log, which must not be changed.
    pub log: &'a dyn SegmentFiles,
    /// A new tree with the newest readable value of each key.
    pub tree: Arc<dyn Tree>,
    /// Whether the original tree was undamaged.
    pub is_tree_intact: bool,
}

/// Keys with their values in order, as they were when the scan began.
pub type Scan = Box<dyn Iterator<Item = io::Result<(Bytes, Bytes)>> + Send>;

/// Scans key ranges `from..to` as they were when the snapshot was taken.
pub type TreeSnapshot = Box<dyn Fn(&[u8], &[u8]) -> Scan + Send>;

/// A key with its new value, or `None` to remove it.
pub type TreeWrite = (Vec<u8>, Option<Bytes>);

/// An ordered map on disk, without a journal: a crash loses what was written after the last flush.
pub trait Tree: Send + Sync {
    /// The value of a key.
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>>;
    /// Scans the key range `from..to`.
    fn scan(&self, from: &[u8], to: &[u8]) -> Scan;
    /// Takes a snapshot. Like a scan, it keeps replaced files on disk until it is dropped.
    fn snapshot(&self) -> TreeSnapshot;
    /// Writes to the memtable. The writes of one call are flushed atomically.
    fn write(&self, writes: Vec<TreeWrite>);
    /// Makes all earlier writes durable.
    fn flush(&self) -> io::Result<()>;
    /// Compacts the tables, and reclaims space if much of it is garbage. `removed_bytes` counts the deletions since the
    /// last call. Damage is not an error here, and is reported by [`Self::check`]. Blocks.
    fn compact(&self, removed_bytes: u64) -> io::Result<()>;
    /// The disk space that the tree takes.
    fn disk_bytes(&self) -> u64;
    /// The part of [`Self::disk_bytes`] that the key range `from..to` takes, including garbage.
    fn range_disk_bytes(&self, from: &[u8], to: &[u8]) -> io::Result<u64>;
    /// How many flushes are waiting to be compacted. This and the following defaults suit a tree without files.
    fn uncompacted_runs(&self) -> usize {
        0
    }
    /// The memory of the block cache.
    fn cached_bytes(&self) -> u64 {
        0
    }
    /// The numbers of the table files.
    fn tables(&self) -> Vec<u64> {
        Vec::new()
    }
    /// Verifies a table file if it is still in use, and returns the bytes read. Blocks.
    fn verify_table(&self, _table: u64) -> io::Result<u64> {
        Ok(0)
    }
    /// Verifies the list of table files. Blocks.
    fn verify_manifest(&self) -> io::Result<()> {
        Ok(())
    }
    /// Fails if any earlier read or compaction has found damage.
    fn check(&self) -> io::Result<()> {
        Ok(())
    }
}

/// The error for corrupt data.
pub(super) fn damaged(what: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_string())
}

/// For housekeeping that no replica depends on: damage gives the default value. [`Tree::check`] reports that damage.
pub(super) fn skip_damage<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(T::default()),
        other => other,
    }
}
