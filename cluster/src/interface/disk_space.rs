//! Measures the free space of a file system, and computes how much of it a node keeps free.

use std::path::Path;

/// The catalog's default reserve is this many bytes, or this share of a small disk.
const CATALOG_BYTES_MAX: u64 = 64 << 20;
const CATALOG_PERCENT_MAX: u64 = 5;
/// The limits of the queues' default reserve. They apply to a very small disk and to a very large catalog.
const QUEUE_BYTES_MAX: u64 = 4 << 30;
const QUEUE_PERCENT_MAX: u64 = 15;
/// A table is fsynced in one piece, and fsyncs of the log wait for the disk meanwhile.
pub(crate) const TABLE_BYTES_MAX: u64 = 16 << 20;
const TABLE_BYTES_MIN: u64 = 1 << 20;
/// Tables are smaller on a disk that would hold fewer than this many.
const TABLES_PER_DISK_MIN: u64 = 256;
pub(crate) const TABLES_PER_CHECKPOINT: u64 = 2;
/// The room that the queues need in order to drain: six tables for the log of three checkpoints, six for flushing that
/// log, and twelve for a compaction.
const RESERVED_TABLES: u64 = 24;

/// The size of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// Bytes an unprivileged process may still write.
    pub free_bytes: u64,
    /// The capacity of the file system.
    pub total_bytes: u64,
}

/// The disk space that a node keeps free.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskReserve {
    /// Below this much free space, the catalog refuses changes.
    pub catalog_bytes: u64,
    /// Below this much free space, the node has no room for queued messages. Includes `catalog_bytes`.
    pub queue_bytes: u64,
    /// The size of a table of the queues, chosen so that checkpoints and compactions fit into the reserve.
    pub(crate) table_bytes: u64,
}

impl DiskReserve {
    /// The reserve on a disk of `total_bytes`. `catalog_bytes` and `queue_bytes` are the configured values, if any.
    /// The default leaves room for the catalog's next snapshot, whose predecessor has `snapshot_bytes`.
    #[must_use]
    pub fn new(
        total_bytes: u64,
        catalog_bytes: Option<u64>,
        queue_bytes: Option<u64>,
        snapshot_bytes: u64,
    ) -> DiskReserve {
        let percent = |share: u64| total_bytes / 100 * share;
        let catalog_bytes = catalog_bytes.unwrap_or(CATALOG_BYTES_MAX.min(percent(CATALOG_PERCENT_MAX)));
        let fitting = queue_bytes.map_or(u64::MAX, |it| it.saturating_sub(catalog_bytes) / RESERVED_TABLES);
        let table_bytes =
            fitting.min(total_bytes / TABLES_PER_DISK_MIN).clamp(TABLE_BYTES_MIN, TABLE_BYTES_MAX);
        let needed = |more_bytes: u64| {
            let bytes = catalog_bytes.saturating_add(RESERVED_TABLES * table_bytes + more_bytes);
            bytes.min(QUEUE_BYTES_MAX).min(percent(QUEUE_PERCENT_MAX))
        };
        let queue_bytes = queue_bytes.map_or_else(|| needed(snapshot_bytes), |it| it.max(needed(0)));
        DiskReserve { catalog_bytes, queue_bytes, table_bytes }
    }

    /// Below this much free space, the node pauses its replicas. The distance from `queue_bytes` lets disks that fill
    /// together refuse messages before any replica falls behind.
    pub(crate) fn paused_below_bytes(self) -> u64 {
        let above_catalog = self.queue_bytes.saturating_sub(self.catalog_bytes);
        self.queue_bytes - above_catalog.min(RESERVED_TABLES * self.table_bytes) / 2
    }

    /// Below this much free space, the next checkpoint could take from the catalog's reserve.
    pub(crate) fn exhausted_below_bytes(self) -> u64 {
        let bytes = self.catalog_bytes.saturating_add(TABLES_PER_CHECKPOINT * self.table_bytes);
        bytes.min(self.paused_below_bytes())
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

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// The reserve was 15% of the disk, up to 4 GiB, so a node with gigabytes free refused every message.
    #[test]
    fn the_reserve_follows_the_needs_of_the_node_and_not_the_size_of_the_disk() {
        let reserve_mib = |disk_mib: u64, snapshot_mib: u64| {
            DiskReserve::new(disk_mib * MIB, None, None, snapshot_mib * MIB).queue_bytes / MIB
        };
        assert_eq!([4096, 32 * 1024, 1 << 24].map(|disk_mib| reserve_mib(disk_mib, 0)), [448; 3]);
        assert_eq!(reserve_mib(32 * 1024, 1000), 1448);
        assert_eq!([reserve_mib(256, 0), reserve_mib(256, 100), reserve_mib(100, 0)], [36, 38, 15]);
    }

    #[test]
    fn a_configured_reserve_holds_and_the_tables_shrink_to_fit_it() {
        for (configured, reserve, table) in [(10_000, 10_000, 16), (160, 160, 4), (1, 88, 1)] {
            let found = DiskReserve::new(100 << 30, None, Some(configured * MIB), 1000 * MIB);
            assert_eq!((found.queue_bytes, found.table_bytes), (reserve * MIB, table * MIB));
            assert!(found.queue_bytes - found.paused_below_bytes() <= 192 * MIB);
            assert!(found.exhausted_below_bytes() > found.catalog_bytes);
        }
    }
}
