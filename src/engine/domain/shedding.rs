//! Chooses the connections that a node closes or reads ahead to free memory, and the tenants that it slows down.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::hash::Hash;

use super::memory::{CONNECTION_BYTES, COPIES_PER_READ, MemoryUse, READ_AHEAD_STEP_BYTES};

/// A sleeping modem or a slow link has a backlog up to this size, which only a nearly full node sheds.
pub const SMALL_BACKLOG_BYTES: u64 = 64 * 1024;

/// Up to this many slow subscribers never slow down small messages. They reach their own limits instead.
const TOLERATED_SLOW_SUBSCRIBERS: u64 = 3;

/// The limit that a subscriber's undelivered messages have reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BacklogLimit {
    QueueMessages,
    QueueBytes,
    /// The total of all connections.
    OutboxesBytes,
    Memory,
    /// Memory too, but the node itself has kept the client's acknowledgements unread.
    OwnBurst,
}

impl BacklogLimit {
    /// Completes the sentence "the client was disconnected, because …".
    pub const fn explanation(self) -> &'static str {
        match self {
            Self::QueueMessages => "the client's undelivered messages exceeded limits.queue_messages_max",
            Self::QueueBytes => "the client's undelivered messages exceeded limits.queue_bytes_max",
            Self::OutboxesBytes => "the send buffers of all clients exceeded limits.outboxes_bytes_max",
            Self::Memory => "the client had undelivered messages while the node was low on memory",
            Self::OwnBurst => {
                "the node ran out of memory before it reached the acknowledgements behind the client's own \
                 messages; publish long bursts on a second connection"
            }
        }
    }
}

/// A publisher that is paused for memory, and has messages to acknowledge. The answers follow its own messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PausedPublisher {
    /// How far it may already be read ahead beyond the usual limits.
    pub extra_bytes: u64,
    /// Whether the node has stopped reading it.
    pub is_full: bool,
}

/// The memory that one connection holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionMemory {
    /// Messages that the client has not read or acknowledged.
    pub output_bytes: u64,
    /// Whether the client has stopped reading or acknowledging, or falls behind although publishers wait.
    pub is_stalled: bool,
    /// The beginning of a packet that the client fails to complete. Other input never counts, because the node chose
    /// to read it.
    pub overdue_input_bytes: u64,
    pub paused: Option<PausedPublisher>,
}

impl ConnectionMemory {
    pub fn may_be_shed(self) -> bool {
        self.is_overdue() || self.output_bytes > CONNECTION_BYTES
    }

    /// Whether the connection mainly holds a packet from the client.
    pub fn is_input(self) -> bool {
        self.overdue_input_bytes > self.output_bytes
    }

    /// Whether the node does not read the client's acknowledgements.
    pub fn is_unread(self) -> bool {
        !self.is_overdue() && self.paused.is_some_and(|paused| paused.is_full)
    }

    /// Whether reading on to the client's acknowledgements may still free more memory than it takes.
    pub fn is_worth_reading(self) -> bool {
        self.may_be_shed()
            && !self.is_overdue()
            && self.paused.is_some_and(|paused| paused.extra_bytes < self.output_bytes)
    }

    fn is_overdue(self) -> bool {
        self.is_stalled || self.overdue_input_bytes > 0
    }

    fn bytes(self) -> u64 {
        self.output_bytes + self.overdue_input_bytes
    }
}

/// The connections to close. Clients that make progress are closed only on a nearly full node, where waiting has not
/// been enough.
pub fn connections_to_shed<K>(
    memory: MemoryUse,
    holdings: Vec<(K, ConnectionMemory)>,
) -> Vec<(K, ConnectionMemory)> {
    if !memory.is_low() {
        return Vec::new();
    }
    let (mut overdue, progressing): (Vec<_>, _) = holdings.into_iter().partition(|(_, it)| it.is_overdue());
    overdue.retain(|(_, holding)| memory.is_nearly_full() || holding.bytes() > SMALL_BACKLOG_BYTES);
    let mut shed = largest_above(overdue, memory.overdue_bytes_max());
    if memory.is_nearly_full() {
        shed.extend(largest_above(progressing, memory.progressing_bytes_max()));
    }
    shed
}

/// The paused publishers to read ahead by another [`READ_AHEAD_STEP_BYTES`]. A few are read at a time, and those that
/// have begun stay first, because nothing is freed before the acknowledgements are reached.
pub fn connections_to_read_ahead<K>(
    memory: MemoryUse,
    holdings: impl Iterator<Item = (K, ConnectionMemory)>,
) -> Vec<K> {
    let mut worthwhile: Vec<_> = holdings.filter(|(_, holding)| holding.is_worth_reading()).collect();
    worthwhile.sort_by_key(|(_, it)| Reverse((it.paused.map(|paused| paused.extra_bytes), it.output_bytes)));
    let count = (memory.work_bytes_min() / COPIES_PER_READ / READ_AHEAD_STEP_BYTES).max(1);
    let first = worthwhile.into_iter().take(usize::try_from(count).unwrap_or(usize::MAX));
    first.filter(|(_, holding)| holding.is_unread()).map(|(key, _)| key).collect()
}

/// The tenants that have at least their share of the work that may always be under way. They get no
/// [spare credit](MemoryUse::spare_credit_bytes).
pub fn heavy_tenants<T: Copy + Eq + Hash>(memory: MemoryUse, draining_bytes: &HashMap<T, u64>) -> HashSet<T> {
    let share = memory.work_bytes_min() / draining_bytes.len().max(1) as u64;
    draining_bytes.iter().filter(|(_, bytes)| **bytes >= share).map(|(tenant, _)| *tenant).collect()
}

/// The tenants whose subscribers have fallen so far behind that their small messages need credit too. Otherwise the
/// backlogs would grow until clients that make progress are shed.
pub fn lagging_tenants<T: Eq + Hash>(
    memory: MemoryUse,
    holdings: impl Iterator<Item = (T, ConnectionMemory)>,
) -> HashSet<T> {
    let bytes_max = memory.lagging_bytes_max();
    let mut backlogs = HashMap::<T, u64>::new();
    for (tenant, holding) in holdings.filter(|(_, holding)| !holding.is_overdue()) {
        *backlogs.entry(tenant).or_default() +=
            holding.output_bytes.min(bytes_max / TOLERATED_SLOW_SUBSCRIBERS);
    }
    if backlogs.values().sum::<u64>() <= bytes_max {
        return HashSet::new();
    }
    let share = bytes_max / backlogs.len() as u64;
    backlogs.into_iter().filter(|(_, bytes)| *bytes > share).map(|(tenant, _)| tenant).collect()
}

/// The largest holdings, without which the others fit into `bytes_max`. Unread clients go last.
fn largest_above<K>(mut holdings: Vec<(K, ConnectionMemory)>, bytes_max: u64) -> Vec<(K, ConnectionMemory)> {
    let mut total: u64 = holdings.iter().map(|(_, holding)| holding.bytes()).sum();
    if total <= bytes_max {
        return Vec::new();
    }
    holdings.sort_by_key(|(_, holding)| (holding.is_unread(), Reverse(holding.bytes())));
    holdings.retain(|(_, holding)| {
        let is_shed = total > bytes_max;
        total -= holding.bytes();
        is_shed
    });
    holdings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(used_percent: u64) -> MemoryUse {
        MemoryUse { used_bytes: used_percent * 1_000_000, limit_bytes: 100_000_000 }
    }

    fn reader(output_bytes: u64) -> ConnectionMemory {
        ConnectionMemory { output_bytes, is_stalled: false, overdue_input_bytes: 0, paused: None }
    }

    fn paused(output_bytes: u64, extra_bytes: u64, is_full: bool) -> ConnectionMemory {
        ConnectionMemory { paused: Some(PausedPublisher { extra_bytes, is_full }), ..reader(output_bytes) }
    }

    /// How many are shed on a node of 100 MB, of 100 sleeping modems, 4 stalled backends and 4 slow ones.
    fn shed_at(used_percent: u64) -> [usize; 3] {
        let kinds = [(100, 30_000, true), (4, 1_000_000, true), (4, 2_000_000, false)];
        let holdings = kinds.into_iter().enumerate().flat_map(|(kind, (count, output_bytes, is_stalled))| {
            std::iter::repeat_n((kind, ConnectionMemory { is_stalled, ..reader(output_bytes) }), count)
        });
        let shed = connections_to_shed(node(used_percent), holdings.collect());
        [0, 1, 2].map(|kind| shed.iter().filter(|(it, _)| *it == kind).count())
    }

    /// Backends that paused for a few seconds were closed at 75%, although their backlogs fitted easily.
    #[test]
    fn large_stalled_backlogs_go_first_and_the_others_only_on_a_nearly_full_node() {
        assert_eq!(shed_at(74), [0, 0, 0]);
        assert_eq!(shed_at(82), [0, 0, 0]);
        assert_eq!(shed_at(85), [0, 2, 0]);
        assert_eq!(shed_at(89), [0, 3, 0]);
        assert_eq!(shed_at(90), [50, 4, 1]);
        assert_eq!(shed_at(98), [50, 4, 3]);
    }

    #[test]
    fn a_client_that_the_node_does_not_read_is_shed_last() {
        let holdings = vec![("unread", paused(5_000_000, 0, true)), ("slow", reader(2_000_000))];
        assert_eq!(connections_to_shed(node(90), holdings), [("slow", reader(2_000_000))]);
    }

    #[test]
    fn few_publishers_are_read_ahead_at_a_time_and_no_further_than_pays_off() {
        let holdings = [
            ("futile", paused(500_000, 500_000, true)),
            ("begun", paused(300_000, 200_000, true)),
            ("uploading", paused(300_000, 100_000, false)),
            ("stalled", ConnectionMemory { is_stalled: true, ..paused(900_000, 0, true) }),
            ("small", paused(100_000, 0, true)),
            ("subscriber", reader(900_000)),
        ];
        let large = std::iter::repeat_n(("large", paused(800_000, 0, true)), 100);
        let chosen = connections_to_read_ahead(node(80), holdings.into_iter().chain(large));
        assert_eq!(chosen, ["begun", "large", "large", "large"]);
    }
}
