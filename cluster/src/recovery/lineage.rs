//! Records which clusters a restored or recovered cluster descends from, and reads that from a backup.
//!
//! The node table outlives a recovery, and keeps the request ID of every admission. A recovery therefore appends the
//! predecessor to the request ID with which it admits its own node. Every release stores these bytes unchanged, so the
//! lineage needs no data format. A joining node's request ID has no such suffix, because its length is fixed.

use std::io::{self, Read, Seek};

use crate::recovery::attachment;
use crate::storage::join_request::{REQUEST_ID_BYTES, new_request_id};
use crate::storage::snapshot::format::read_header;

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
        [&new_request_id()[..], &self.log_index.to_be_bytes(), self.cluster_id.as_bytes()].concat()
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
        let predecessors = nodes.filter_map(|node| HistoryPoint::in_request_id(&node.request_id)).collect();
        let log_index = header.last_log_id.map_or(0, |id| id.index);
        let taken_at = HistoryPoint { cluster_id: header.cluster_id, log_index };
        Ok(Self { taken_at, predecessors, has_queues: attachment::is_in(backup)? })
    }

    /// Whether `other` is a backup of the same cluster, or of a predecessor from before their histories parted. A
    /// predecessor that went on after a restore, as production does during a drill, is another cluster.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        let HistoryPoint { cluster_id, log_index } = &other.taken_at;
        self.taken_at.cluster_id == *cluster_id
            || self.predecessors.iter().any(|it| it.cluster_id == *cluster_id && *log_index <= it.log_index)
    }
}
