//! The settings of openraft: timeouts and message sizes.

use openraft::{Config, SnapshotPolicy, StepDownPolicy};
use rookery_thresholds::Threshold;

use crate::interface::error::ClusterStartError;

const HEARTBEAT_INTERVAL_MS: u64 = 200;
/// openraft's leader lease, a century. When it expires, a leader refuses writes, and a partition's leader sends no
/// heartbeats that would renew it. Nothing may use this lease for reads. It would also block votes, so
/// [`super::assumptions::vote`] applies a shorter one.
const LEADER_LEASE_MS: u64 = 100 * 365 * 24 * 3_600_000;
/// openraft logs a vote request that takes longer, and keeps waiting.
const SLOW_VOTE_MS: u64 = 1000;
/// Maximum number of entries per append. Log reads are also limited in bytes.
const PAYLOAD_ENTRIES_MAX: Threshold<u64> = Threshold::new(64, 16);
/// A larger append takes noticeable time on a slow link. Nothing urgent may wait behind it, and a follower that may
/// already have its entries is asked first.
pub(crate) const LARGE_APPEND_BYTES: Threshold = Threshold::new(32 * 1024, 512);

/// The settings of every Raft core. A core never campaigns by itself, because it knows nothing of unverified voters.
pub(crate) fn common_config() -> Config {
    Config {
        heartbeat_interval: HEARTBEAT_INTERVAL_MS,
        election_timeout_min: SLOW_VOTE_MS,
        election_timeout_max: LEADER_LEASE_MS,
        enable_elect: false,
        enable_pre_vote: Some(false),
        enable_leader_restore: Some(false),
        // A member whose directory was restored from a copy has a shorter log than the leader remembers.
        allow_log_reversion: Some(true),
        // The owner of a core requests snapshots and purges, because it also counts bytes and checks free disk space.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        ..Config::default()
    }
}

/// The settings of the catalog's Raft core.
pub(crate) fn config(cluster_id: &str) -> Result<Config, ClusterStartError> {
    let config = Config {
        cluster_name: cluster_id.to_owned(),
        max_payload_entries: PAYLOAD_ENTRIES_MAX.get(),
        removed_leader_step_down: StepDownPolicy::After(0),
        ..common_config()
    };
    config.validate().map_err(|error| ClusterStartError::Raft { reason: error.to_string() })
}
