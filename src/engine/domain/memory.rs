//! The thresholds at which a node protects itself from running out of memory. The cheapest remedy comes first.

/// From this usage on, buffers shrink and publishers of large messages are slowed down.
const BACKPRESSURE_PERCENT: u64 = 75;
/// From this usage on, stored messages and commands cannot grow.
const DATA_PERCENT: u64 = 85;
/// From this usage on, the node accepts no new connections or subscriptions.
const SESSIONS_PERCENT: u64 = 92;
/// The largest user reaches the last two thresholds at most this much earlier than small users.
const RESERVE_PERCENT_MAX: u64 = 10;
/// A folder with this much data is a cause of a node's low memory, so all other nodes stop that folder's growth too.
const LARGE_FOLDER_PERCENT: u64 = 10;
/// Connections may always buffer this much in total, so that healthy subscribers keep working.
const BUFFERS_PERCENT_MIN: u64 = 3;

/// One measurement of a node's memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryUse {
    /// Memory that the kernel cannot reclaim.
    pub used_bytes: u64,
    /// The limit; `u64::MAX` if it is unknown.
    pub limit_bytes: u64,
}

impl MemoryUse {
    fn percent_of_limit(self, percent: u64) -> u64 {
        self.limit_bytes / 100 * percent
    }

    /// Whether the node applies backpressure.
    pub fn is_low(self) -> bool {
        self.room_for_buffers() == 0
    }

    /// By how many bytes the buffers of connections may grow.
    pub fn room_for_buffers(self) -> u64 {
        self.percent_of_limit(BACKPRESSURE_PERCENT).saturating_sub(self.used_bytes)
    }

    /// By how many bytes stored messages and commands may grow.
    pub fn room_for_data(self) -> u64 {
        self.percent_of_limit(DATA_PERCENT).saturating_sub(self.used_bytes)
    }

    /// By how many bytes sessions and subscriptions may grow.
    pub fn room_for_sessions(self) -> u64 {
        self.percent_of_limit(SESSIONS_PERCENT).saturating_sub(self.used_bytes)
    }

    /// The most that the fairness rule may require one user to leave free.
    pub fn reserve_bytes_max(self) -> u64 {
        self.percent_of_limit(RESERVE_PERCENT_MAX)
    }

    /// Whether a folder with this many bytes of stored messages, or of commands, is a large user of the node's memory.
    pub fn is_large_part(self, bytes: u64) -> bool {
        bytes >= self.percent_of_limit(LARGE_FOLDER_PERCENT)
    }

    /// The total bytes that connections may always buffer, however little memory is free.
    pub fn buffer_bytes_min(self) -> u64 {
        self.percent_of_limit(BUFFERS_PERCENT_MIN)
    }
}
