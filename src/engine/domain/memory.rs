//! The thresholds at which a node protects itself from running out of memory. The cheapest remedy comes first.

/// From this usage on, buffers shrink and publishers of large messages are slowed down.
const BACKPRESSURE_PERCENT: u64 = 75;
/// From this usage on, stored messages and commands cannot grow.
const DATA_PERCENT: u64 = 85;
/// From this usage on, the node accepts no new connections or subscriptions.
const SESSIONS_PERCENT: u64 = 92;
/// Large packets are read more and more slowly as the usage approaches this.
const READS_PERCENT: u64 = 90;
/// From this usage on, nothing may grow, and connections that buffer a large packet can be closed at once.
const CRITICAL_PERCENT: u64 = 95;
/// A large message briefly takes this many times its size: in the read buffer, a command, a log entry and its result.
const COPIES_PER_READ: u64 = 4;
/// Below the critical usage, this fraction of the limit may always be read between two measurements. Stored data alone
/// can keep a node above [`READS_PERCENT`], and most large messages take no memory for long.
const READ_FRACTION_MIN: u64 = 400;
/// Sessions that resume although memory is low may use this much in total.
const RESUMED_PERCENT: u64 = 2;
/// The estimated memory of one connection.
pub const CONNECTION_BYTES: u64 = 16 * 1024;
/// A packet or stored message above this size counts against the [read budget](MemoryUse::read_budget_bytes).
pub const LARGE_PACKET_BYTES: usize = 8 * 1024;
/// The largest user reaches the thresholds for data and sessions at most this much earlier than small users.
const RESERVE_PERCENT_MAX: u64 = 10;
/// A folder with this much data is a cause of a node's low memory, so all other nodes stop that folder's growth too.
const LARGE_FOLDER_PERCENT: u64 = 10;
/// Operations of updates are discarded only while they take at least this much.
const LARGE_HISTORY_PERCENT: u64 = 10;
/// Discarding operations aims at this usage, which is below the threshold of the memory alert.
const RELIEVED_PERCENT: u64 = 65;
/// Connections may always buffer this much in total, so that healthy subscribers keep working.
const BUFFERS_PERCENT_MIN: u64 = 3;

/// How many bytes of queued messages may wait for a checkpoint. Twice as many can gather while a checkpoint runs, and
/// the checkpoint copies them at once, which must fit between the thresholds and the limit.
pub fn unsaved_queue_bytes_max(limit_bytes: u64) -> u64 {
    limit_bytes / 32
}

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

    /// Whether the node is about to reach its limit.
    pub fn is_critical(self) -> bool {
        self.used_bytes >= self.percent_of_limit(CRITICAL_PERCENT)
    }

    /// How many bytes of large packets the node may read until the next measurement.
    pub fn read_budget_bytes(self) -> u64 {
        let room = self.percent_of_limit(READS_PERCENT).saturating_sub(self.used_bytes);
        if self.is_critical() {
            0
        } else {
            (room / COPIES_PER_READ).max(self.limit_bytes / READ_FRACTION_MIN)
        }
    }

    /// How much memory password hashes, API calls and other short work may hold together.
    pub fn held_bytes_max(self) -> u64 {
        self.percent_of_limit(READS_PERCENT).saturating_sub(self.used_bytes) / COPIES_PER_READ
    }

    /// How many persistent sessions may be connected although the node accepts no new connections.
    pub fn resumed_sessions_max(self) -> u64 {
        let free_bytes = self.limit_bytes.saturating_sub(self.used_bytes);
        self.percent_of_limit(RESUMED_PERCENT).min(free_bytes / 2) / CONNECTION_BYTES
    }

    /// The most that the fairness rule may require one user to leave free.
    pub fn reserve_bytes_max(self) -> u64 {
        self.percent_of_limit(RESERVE_PERCENT_MAX)
    }

    /// Whether a folder with this many bytes of stored messages, or of commands, is a large user of the node's memory.
    pub fn is_large_part(self, bytes: u64) -> bool {
        bytes >= self.percent_of_limit(LARGE_FOLDER_PERCENT)
    }

    /// How many of the `update_bytes` in the operation history to discard if this usage persists. At most half goes at
    /// once, because the shortage may have another cause.
    pub fn excess_history_bytes(self, update_bytes: u64) -> u64 {
        if !self.is_low() || update_bytes < self.percent_of_limit(LARGE_HISTORY_PERCENT) {
            return 0;
        }
        (self.used_bytes - self.percent_of_limit(RELIEVED_PERCENT)).min(update_bytes / 2)
    }

    /// The total bytes that connections may always buffer, however little memory is free.
    pub fn buffer_bytes_min(self) -> u64 {
        self.percent_of_limit(BUFFERS_PERCENT_MIN)
    }
}
