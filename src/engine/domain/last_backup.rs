//! The newest scheduled backup, which `status` and the metrics report.

use super::timestamp::Timestamp;

/// A backup that its client has verified and stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastBackup {
    /// When the client reported it.
    pub at: Timestamp,
    /// Whether the queues were requested, but could not be saved.
    pub is_incomplete: bool,
}

impl LastBackup {
    /// The age in seconds.
    pub fn age_s(self, now: Timestamp) -> u64 {
        now.seconds().saturating_sub(self.at.seconds())
    }
}
