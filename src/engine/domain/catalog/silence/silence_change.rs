//! The commands with which the leader finds silent devices.

use crate::domain::id::DeviceId;
use crate::domain::timestamp::Timestamp;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SilenceChange {
    /// Every node has stored the reports that it had received when the round began.
    Listened {
        /// The Raft term of the leader. The round is ignored in another term, whose leader has its own rounds.
        term: u64,
        /// `None` for a leader's first round, and after a failed or late round.
        since_previous_ms: Option<u32>,
    },
    /// Marks or unmarks each of these devices, if that is still due.
    Review { at: Timestamp, devices: Vec<DeviceId> },
}
