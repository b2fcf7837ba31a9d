//! The settings of openraft: timeouts and message sizes.

use openraft::{Config, SnapshotPolicy};
use rookery_thresholds::Threshold;

use crate::interface::error::ClusterStartError;

/// Time between two heartbeats, also openraft's limit for one call to a peer. openraft checks its timers
/// every 375 ms, 1.5 times this interval.
const HEARTBEAT_INTERVAL_MS: u64 = 250;
/// A follower refuses to vote for [`ELECTION_TIMEOUT_MAX_MS`] after a heartbeat. It then waits for a random time
/// between these two limits, and campaigns: 1.7 to 2.4 s after the last heartbeat, including timer granularity. Usually
/// [`super::election`] has elected a leader by then.
const ELECTION_TIMEOUT_MIN_MS: u64 = 700;
pub(crate) const ELECTION_TIMEOUT_MAX_MS: u64 = 1000;
/// Maximum number of entries per append. Log reads are also limited in bytes.
const PAYLOAD_ENTRIES_MAX: Threshold<u64> = Threshold::new(64, 16);
/// A larger append takes noticeable time on a slow link. Nothing urgent may wait behind it, and a follower that may
/// already have its entries is asked first.
pub(crate) const LARGE_APPEND_BYTES: Threshold = Threshold::new(32 * 1024, 512);

/// Builds the Raft configuration.
pub(crate) fn config(cluster_id: &str) -> Result<Config, ClusterStartError> {
    let config = Config {
        cluster_name: cluster_id.to_owned(),
        heartbeat_interval: HEARTBEAT_INTERVAL_MS,
        election_timeout_min: ELECTION_TIMEOUT_MIN_MS,
        election_timeout_max: ELECTION_TIMEOUT_MAX_MS,
        max_payload_entries: PAYLOAD_ENTRIES_MAX.get(),
        // The supervisor requests snapshots and purges, because it also counts bytes and checks free disk space.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        // Off until the election guard's first check.
        enable_elect: false,
        ..Config::default()
    };
    config.validate().map_err(|error| ClusterStartError::Raft { reason: error.to_string() })
}
