//! Measures the free space of a file system.

use std::path::Path;

const FULL_THRESHOLD_BYTES_MAX: u64 = 4 << 30;
const FULL_THRESHOLD_PERCENT: u64 = 15;

/// The size of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// Bytes an unprivileged process may still write.
    pub free_bytes: u64,
    /// The capacity of the file system.
    pub total_bytes: u64,
}

impl DiskSpace {
    /// A node refuses new messages below this much free space. The rest is for acknowledgements, compaction and the
    /// catalog.
    pub(crate) fn full_threshold_bytes(self) -> u64 {
        FULL_THRESHOLD_BYTES_MAX.min(self.total_bytes / 100 * FULL_THRESHOLD_PERCENT)
    }
}

/// Measures free space; replaced in tests.
pub trait DiskProbe: Send + Sync + 'static {
    /// The space on the file system that holds `path`.
    ///
    /// # Errors
    /// If the system call fails.
    fn measure(&self, path: &Path) -> std::io::Result<DiskSpace>;
}

/// Measures with `statvfs`.
#[derive(Debug, Clone, Copy)]
pub struct StatvfsProbe;

impl DiskProbe for StatvfsProbe {
    fn measure(&self, path: &Path) -> std::io::Result<DiskSpace> {
        let stat = rustix::fs::statvfs(path)?;
        Ok(DiskSpace {
            free_bytes: stat.f_bavail.saturating_mul(stat.f_frsize),
            total_bytes: stat.f_blocks.saturating_mul(stat.f_frsize),
        })
    }
}
