//! Records which clusters a restored or recovered cluster descends from, and reads that from a backup.
//!
//! The node table outlives a recovery, and keeps the request ID of every admission. A recovery therefore appends the
//! predecessor to the request ID with which it admits its own node. Every release stores these bytes unchanged, so the
//! lineage needs no data format. A joining node's request ID has no such suffix, because its length is fixed.
//! From release 0.12.0 on, the time of the recovery replaces some of the random bytes.

use std::io::{self, Read, Seek};

use crate::interface::system_clock::time_of_day_ms;
use crate::recovery::attachment;
use crate::storage::join_request::{REQUEST_ID_BYTES, new_request_id};
use crate::storage::snapshot::format::read_header;

/// Starts a request ID that continues with the time of its recovery, in four bytes of seconds since 1970.
const TIME_MARK: &[u8; 6] = b"RKTIME";

/// One moment in the history of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryPoint {
    /// The cluster's ID.
    pub cluster_id: String,
    /// The index of the last log entry until that moment.
    pub log_index: u64,
}

impl HistoryPoint {
    /// A new request ID for the first node of a cluster that continues from this point.
    pub(super) fn successor_request_id(&self) -> Vec<u8> {
        let seconds = u32::try_from(time_of_day_ms() / 1000).unwrap_or(u32::MAX);
        let time = [&TIME_MARK[..], &seconds.to_be_bytes()].concat();
        [&time, &new_request_id()[time.len()..], &self.log_index.to_be_bytes(), self.cluster_id.as_bytes()]
            .concat()
    }

    fn in_request_id(request_id: &[u8]) -> Option<Self> {
        let (log_index, cluster_id) = request_id.get(REQUEST_ID_BYTES..)?.split_first_chunk()?;
        let cluster_id = String::from_utf8(cluster_id.to_vec()).ok()?;
        Some(Self { cluster_id, log_index: u64::from_be_bytes(*log_index) })
    }
}

/// Where a backup comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupOrigin {
    /// When the backup was taken.
    pub taken_at: HistoryPoint,
    /// The points from which restores and recoveries have led to the backup's cluster.
    pub predecessors: Vec<HistoryPoint>,
    /// When the latest of them took place, in seconds since 1970. `None` before release 0.12.0.
    pub founded_at_s: Option<u32>,
    /// Whether the backup includes sessions and queues.
    pub has_queues: bool,
}

impl BackupOrigin {
    /// Reads only the header and the end of a backup, and so verifies no checksum.
    ///
    /// # Errors
    /// If reading fails, or the file has no valid header.
    pub fn read(backup: &mut (impl Read + Seek)) -> io::Result<Self> {
        backup.rewind()?;
        let header = read_header(backup).map_err(|error| io::Error::other(error.to_string()))?;
        let nodes = header.nodes.iter().flat_map(|table| &table.nodes);
        let time = |id: &[u8]| id.strip_prefix(TIME_MARK)?.first_chunk().copied().map(u32::from_be_bytes);
        let founded_at_s = nodes.clone().filter_map(|node| time(&node.request_id)).max();
        let predecessors = nodes.filter_map(|node| HistoryPoint::in_request_id(&node.request_id)).collect();
        let log_index = header.last_log_id.map_or(0, |id| id.index);
        let taken_at = HistoryPoint { cluster_id: header.cluster_id, log_index };
        Ok(Self { taken_at, predecessors, founded_at_s, has_queues: attachment::is_in(backup)? })
    }

    /// Whether `other` is a backup of the same cluster, or of a predecessor from before their histories parted. A
    /// predecessor that went on after a restore, as production does during a drill, is another cluster.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        let HistoryPoint { cluster_id, log_index } = &other.taken_at;
        self.taken_at.cluster_id == *cluster_id
            || self.predecessors.iter().any(|it| it.cluster_id == *cluster_id && *log_index <= it.log_index)
    }

    /// Whether `other` is from a history that a restore has left: that of a predecessor after the restored backup, or
    /// that of another successor. Its cluster may have stopped, or may still run beside a drill.
    #[must_use]
    pub fn has_left(&self, other: &Self) -> bool {
        let in_lineage = |origin: &Self, id: &str| origin.predecessors.iter().any(|it| it.cluster_id == id);
        let mut lineage = other.predecessors.iter().chain([&other.taken_at]);
        lineage.any(|it| in_lineage(self, &it.cluster_id))
            && !self.covers(other)
            && !in_lineage(other, &self.taken_at.cluster_id)
    }
}
