//! The thresholds at which a node protects itself from running out of memory. The cheapest remedy comes first.

/// From this usage on, little is loaded before it is needed, and spare buffers are freed.
const SCARCE_PERCENT: u64 = 65;
/// Credit runs out as the usage approaches this. From here on, stalled clients are shed.
const BACKPRESSURE_PERCENT: u64 = 75;
/// Below this usage, the subscribers of a lagging tenant count as stalled only if they stop reading.
const PATIENCE_PERCENT: u64 = 80;
/// From this usage on, stored messages and commands cannot grow.
const DATA_PERCENT: u64 = 85;
/// From this usage on, the node accepts no new connections or subscriptions.
const SESSIONS_PERCENT: u64 = 92;
/// From this usage on, small and slow clients can be shed too. Reservations shrink as the usage approaches this.
const NEARLY_FULL_PERCENT: u64 = 90;
/// From this usage on, no stored message may grow.
const CRITICAL_PERCENT: u64 = 95;
/// A large message briefly takes this many times its size: in the read buffer, a command, a log entry and its result.
pub const COPIES_PER_READ: u64 = 4;
/// Even without credit, the node measures again only after work of this fraction of the limit.
const UNMEASURED_FRACTION: u64 = 400;
/// Sessions that resume although memory is low may use this much in total.
const RESUMED_PERCENT: u64 = 2;
/// The estimated memory of one connection.
pub const CONNECTION_BYTES: u64 = 16 * 1024;
/// A packet above this size is read only with [credit](MemoryUse::credit_bytes).
pub const LARGE_PACKET_BYTES: usize = 8 * 1024;
/// Work up to this cost needs no credit. It fits into [`CONNECTION_BYTES`] beside an idle connection.
pub const SMALL_WORK_BYTES: usize = 10 * 1024;
/// Without credit, a connection is not read while more than this of its publishes is unfinished.
pub const SMALL_UNFINISHED_BYTES: usize = SMALL_WORK_BYTES / 2;
/// A publisher whose acknowledgements are unread is read ahead by this much at a time.
pub const READ_AHEAD_STEP_BYTES: u64 = 128 * 1024;
/// What one delivery costs in addition to its copied bytes.
pub const DELIVERY_BYTES: usize = 128;
/// The kernel accepts no more data for a client once this much is unsent (`TCP_NOTSENT_LOWAT`).
pub const UNSENT_BYTES_MAX: u32 = 32 * 1024;
/// The most that the kernel buffers without that limit, by Linux's default of `net.ipv4.tcp_wmem`.
pub const SOCKET_BUFFER_BYTES: usize = 4 << 20;
/// The largest user reaches the thresholds for data and sessions at most this much earlier than small users.
const RESERVE_PERCENT_MAX: u64 = 10;
/// A folder with this much data is a cause of a node's low memory, so all other nodes stop that folder's growth too.
const LARGE_FOLDER_PERCENT: u64 = 10;
/// Operations of updates are discarded only while they take at least this much.
const LARGE_HISTORY_PERCENT: u64 = 10;
/// Discarding operations aims at this usage, which is below the threshold of the memory alert.
const RELIEVED_PERCENT: u64 = 65;
/// This much work may always be under way, because the catalog alone can keep a node short of memory.
const WORK_PERCENT_MIN: u64 = 3;
/// A smaller window would slow down a link between distant nodes.
const LINK_WINDOW_BYTES_MIN: usize = 2 << 20;
/// The kernel's receive buffers together shrink to this.
const RECEIVE_BUFFERS_PERCENT: u64 = 10;
/// More frequent checkpoints would make the disk the bottleneck.
const UNSAVED_QUEUE_BYTES_MIN: u64 = 2 << 20;

/// How many bytes of queued messages may wait for a checkpoint. Twice as many can gather while a checkpoint runs, and
/// the checkpoint copies them at once, which must fit between the thresholds and the limit.
pub fn unsaved_queue_bytes_max(limit_bytes: u64) -> u64 {
    limit_bytes / 32
}

/// The most that the queues may cache of their files. The cache never shrinks, and no credit pays for it.
pub fn queue_cache_bytes_max(limit_bytes: u64) -> u64 {
    limit_bytes / 32
}

/// Work that is under way at a measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PendingWork {
    /// Memory that the work has yet to allocate.
    pub promised_bytes: u64,
    /// Memory that password hashes, API calls and partitions may allocate at any moment.
    pub reserved_bytes: u64,
    /// Memory that the work is about to free; `None` if that is unknown.
    pub draining_bytes: Option<u64>,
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

    /// Whether the node limits prefetching, and frees its spare buffers.
    pub fn is_scarce(self) -> bool {
        self.used_bytes >= self.percent_of_limit(SCARCE_PERCENT)
    }

    /// Whether the node applies backpressure.
    pub fn is_low(self) -> bool {
        self.room_for_buffers() == 0
    }

    /// Whether the backlogs of a lagging tenant may fail to shrink. All its messages wait, so only the few that each
    /// tick lets through refill them.
    pub fn tolerates_refills(self) -> bool {
        self.used_bytes < self.percent_of_limit(PATIENCE_PERCENT)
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

    pub fn is_nearly_full(self) -> bool {
        self.used_bytes >= self.percent_of_limit(NEARLY_FULL_PERCENT)
    }

    fn free_bytes(self) -> u64 {
        self.limit_bytes.saturating_sub(self.used_bytes)
    }

    /// How much work may be under way, however full the node is.
    pub(super) fn work_bytes_min(self) -> u64 {
        self.percent_of_limit(WORK_PERCENT_MIN).min(self.free_bytes() / 2)
    }

    /// How many bytes of work may start until the next measurement. Work may really take four times its estimate.
    pub fn credit_bytes(self, work: PendingWork) -> u64 {
        let room = self.room_for_buffers().saturating_sub(work.reserved_bytes);
        let left_of_minimum =
            work.draining_bytes.map_or(0, |bytes| self.work_bytes_min().saturating_sub(bytes));
        room.max(left_of_minimum).saturating_sub(work.promised_bytes) / COPIES_PER_READ
    }

    /// How many bytes work that needs no credit may take beyond it, before it waits for the next measurement.
    pub fn overdraft_bytes_max(self) -> usize {
        let bytes = (self.room_for_buffers() / COPIES_PER_READ)
            .max(self.work_bytes_min() / 2)
            .max(self.unmeasured_bytes_min());
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    /// The credit for the tenants that have little under way, given only their `work`. Each of them can leave another
    /// backlog, so this ends before stored messages would be rejected.
    pub fn spare_credit_bytes(self, work: PendingWork) -> u64 {
        let room = self.work_bytes_min().min(self.room_for_data());
        let left = work.draining_bytes.map_or(0, |bytes| room.saturating_sub(bytes));
        left.saturating_sub(work.promised_bytes) / COPIES_PER_READ
    }

    /// As [`unsaved_queue_bytes_max`], for the memory that is free now. No credit pays for a checkpoint's copies.
    pub fn unsaved_queue_bytes_max(self) -> u64 {
        unsaved_queue_bytes_max(self.free_bytes()).max(UNSAVED_QUEUE_BYTES_MIN)
    }

    /// How many bytes of work never need a new measurement.
    pub fn unmeasured_bytes_min(self) -> u64 {
        self.limit_bytes / UNMEASURED_FRACTION
    }

    /// Half of the work that may always be under way on a node that is not nearly full.
    fn small_total_bytes(self) -> u64 {
        self.percent_of_limit(WORK_PERCENT_MIN) / 2
    }

    fn room_until_nearly_full(self) -> u64 {
        self.percent_of_limit(NEARLY_FULL_PERCENT).saturating_sub(self.used_bytes)
    }

    /// How many bytes of messages from other nodes and the log may wait for credit. They fit between the usage at which
    /// the credit runs out and a nearly full node.
    pub fn undelivered_bytes_max(self) -> usize {
        usize::try_from(self.limit_bytes / 8).unwrap_or(usize::MAX)
    }

    /// How many bytes may be in flight to another node before publishers wait. They arrive even after that node has
    /// paused their tenant, so those of several nodes must fit into its pending deliveries. Nodes are assumed to be
    /// equally large.
    pub fn link_window_bytes(self) -> usize {
        (self.undelivered_bytes_max() / 4).max(LINK_WINDOW_BYTES_MIN)
    }

    /// The total that stalled clients may keep while memory is low.
    pub fn overdue_bytes_max(self) -> u64 {
        (self.room_until_nearly_full() / 2).max(self.small_total_bytes())
    }

    /// The total backlog of subscribers above which small messages need credit too.
    pub fn lagging_bytes_max(self) -> u64 {
        self.percent_of_limit(WORK_PERCENT_MIN)
    }

    /// The total that other clients may keep on a nearly full node: twice the work that its credit allows.
    pub fn progressing_bytes_max(self) -> u64 {
        self.free_bytes().clamp(self.small_total_bytes(), 2 * self.percent_of_limit(WORK_PERCENT_MIN))
    }

    /// The total that may be loaded before it is needed: from paused publishers, and separately from the queues of
    /// shared subscriptions. `None` while memory sets no limit.
    pub fn prefetch_bytes_max(self) -> Option<u64> {
        self.is_scarce().then(|| (self.work_bytes_min() / 2).max(self.unmeasured_bytes_min()))
    }

    /// The size that each receive buffer should shrink to. `None` unless the buffers of the node's `sockets` take more
    /// than half as much as is left for buffers.
    pub fn receive_buffer_bytes_max(self, buffer_bytes: u64, sockets: u64) -> Option<u32> {
        let share = self.percent_of_limit(RECEIVE_BUFFERS_PERCENT) / sockets.max(1);
        (buffer_bytes > self.percent_of_limit(WORK_PERCENT_MIN).max(self.room_for_buffers() / 2))
            .then(|| u32::try_from(share.max(CONNECTION_BYTES)).unwrap_or(u32::MAX))
    }

    /// This much unread data in the kernel is no reason to shrink the receive buffers.
    pub fn unread_bytes_max(self) -> u64 {
        self.small_total_bytes()
    }

    /// How much memory password hashes, API calls and other short work may reserve together.
    pub fn reserved_bytes_max(self) -> u64 {
        self.room_until_nearly_full().max(self.work_bytes_min()) / COPIES_PER_READ
    }

    /// How many persistent sessions may be connected although the node accepts no new connections.
    pub fn resumed_sessions_max(self) -> u64 {
        self.percent_of_limit(RESUMED_PERCENT).min(self.free_bytes() / 2) / CONNECTION_BYTES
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
}
