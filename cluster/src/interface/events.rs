//! Recent events in the cluster, as this node saw them, for operators.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::broadcast;

use crate::interface::lease::now_ns;
use crate::interface::node_names::node_name;

/// The number of events kept. Older ones are discarded.
const KEPT_MAX: usize = 1_000;
/// The broadcast capacity. A subscriber that lags further misses events and gets a `Lagged` error.
const BEHIND_MAX: usize = 256;

/// The type of a [`ClusterEvent`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ClusterEventKind {
    /// This node has a new leader, or has lost its leader.
    LeaderChanged,
    /// A node has started a new epoch and may serve clients.
    NodeRegistered,
    /// A node was evicted, left or was removed: its sessions are over.
    NodeEvicted,
    /// This node has stopped serving clients.
    Fenced,
    /// This node has started or resumed serving clients.
    Unfenced,
    /// Voters and learners have changed.
    MembershipChanged,
}

impl ClusterEventKind {
    /// The name shown to operators.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            ClusterEventKind::LeaderChanged => "leader changed",
            ClusterEventKind::NodeRegistered => "node registered",
            // API clients match this value, so it stays although all other texts say "evicted".
            ClusterEventKind::NodeEvicted => "node given up",
            ClusterEventKind::Fenced => "fenced",
            ClusterEventKind::Unfenced => "unfenced",
            ClusterEventKind::MembershipChanged => "membership changed",
        }
    }
}

/// A change of leadership, membership or serving state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterEvent {
    /// The event's number within this process, starting at 1.
    pub sequence: u64,
    /// When this node observed the event, on the [`now_ns`] clock.
    pub at_ns: u64,
    /// Whether the event may be much older than `at_ns`, because this node had no lease and was catching up.
    pub is_learned_late: bool,
    /// The index of the log entry that caused the event, if any.
    pub index: Option<u64>,
    /// The type of the event.
    pub kind: ClusterEventKind,
    /// The affected node, or 0.
    pub node_id: u64,
    /// A description in one sentence.
    pub text: String,
}

/// The newest 1,000 events of this process; clones share them.
#[derive(Debug, Clone)]
pub struct ClusterEvents {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    kept: Mutex<KeptEvents>,
    sender: broadcast::Sender<Arc<ClusterEvent>>,
}

#[derive(Debug, Default)]
struct KeptEvents {
    last_sequence: u64,
    events: VecDeque<Arc<ClusterEvent>>,
    /// False while a starting node replays old entries.
    is_open: bool,
    /// Whether this node has a lease, by its own events.
    is_serving: bool,
}

impl Default for ClusterEvents {
    fn default() -> ClusterEvents {
        let kept = Mutex::new(KeptEvents::default());
        ClusterEvents { inner: Arc::new(Inner { kept, sender: broadcast::channel(BEHIND_MAX).0 }) }
    }
}

impl ClusterEvents {
    /// The events after `sequence` that are still kept, oldest first.
    #[must_use]
    pub fn since(&self, sequence: u64) -> Vec<Arc<ClusterEvent>> {
        let kept = self.inner.kept.lock();
        kept.events.iter().filter(|event| event.sequence > sequence).cloned().collect()
    }

    /// Subscribes to new events. A lagging receiver misses the oldest ones.
    #[must_use]
    pub fn subscribe(&self) -> broadcast::Receiver<Arc<ClusterEvent>> {
        self.inner.sender.subscribe()
    }

    /// Starts recording. Earlier events come from log replay and are dropped.
    pub(crate) fn open(&self) {
        self.inner.kept.lock().is_open = true;
    }

    /// Adds an event and logs it.
    pub(crate) fn push(&self, kind: ClusterEventKind, node_id: u64, index: Option<u64>, text: String) {
        let mut kept = self.inner.kept.lock();
        let is_own = matches!(kind, ClusterEventKind::Fenced | ClusterEventKind::Unfenced);
        if is_own {
            kept.is_serving = kind == ClusterEventKind::Unfenced;
        }
        if !kept.is_open {
            return;
        }
        match kind {
            ClusterEventKind::Fenced | ClusterEventKind::NodeEvicted => {
                tracing::warn!(node_id, node_name = node_name(node_id), "{text}")
            }
            _ => tracing::info!(node_id, node_name = node_name(node_id), "{text}"),
        }
        kept.last_sequence += 1;
        let (sequence, is_learned_late) = (kept.last_sequence, !is_own && !kept.is_serving);
        let event = ClusterEvent { sequence, at_ns: now_ns(), is_learned_late, index, kind, node_id, text };
        let event = Arc::new(event);
        if kept.events.len() == KEPT_MAX {
            kept.events.pop_front();
        }
        kept.events.push_back(Arc::clone(&event));
        // Send under the lock, so that subscribers receive events in order. There may be no subscribers.
        let _nobody = self.inner.sender.send(event);
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    /// A restarted node dated the evictions and elections that it had missed to its restart.
    #[test]
    fn a_node_without_a_lease_does_not_know_when_events_happened() {
        use ClusterEventKind::{Fenced, LeaderChanged, NodeEvicted, Unfenced};
        let events = ClusterEvents::default();
        events.open();
        for kind in [LeaderChanged, NodeEvicted, Unfenced, NodeEvicted, Fenced, NodeEvicted] {
            events.push(kind, 1, None, String::new());
        }
        let late: Vec<bool> = events.since(0).iter().map(|event| event.is_learned_late).collect();
        assert_eq!(late, [true, true, false, false, false, true]);
    }

    #[test]
    fn the_newest_are_kept_in_order() {
        let events = ClusterEvents::default();
        events.push(ClusterEventKind::Fenced, 1, None, "history".to_owned());
        events.open();
        let mut receiver = events.subscribe();
        for number in 1..=KEPT_MAX as u64 + 5 {
            events.push(ClusterEventKind::NodeRegistered, number, Some(number), String::new());
        }
        let kept = events.since(0);
        assert_eq!((kept.len(), kept[0].sequence), (KEPT_MAX, 6));
        assert_eq!(events.since(KEPT_MAX as u64 + 4).len(), 1);
        assert_matches!(receiver.try_recv(), Err(broadcast::error::TryRecvError::Lagged(_)));
        let first = receiver.try_recv().unwrap().sequence;
        assert_eq!(receiver.try_recv().unwrap().sequence, first + 1);
    }
}
