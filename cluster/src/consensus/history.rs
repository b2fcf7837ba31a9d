//! Whether this process can trust the Raft state that it found on disk.
//!
//! Raft assumes that voters never lose an entry that they confirmed or a vote that they gave. A data directory that was
//! restored from a copy breaks this assumption, and nothing in it shows that. So a process that starts is *unverified*
//! until it has followed a leader up to that leader's commit index: its log then again holds everything it may have
//! confirmed. Until then it campaigns and votes under the rules of [`crate::consensus::ballot`].
//!
//! Copies of different age can also have diverged. A node must not follow a leader whose log contradicts what the node
//! has applied, or it would serve a mixture of both. It stops and reports why.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::entries::raft::{LogId, TypeConfig};
use crate::interface::health::SyncLatency;
use crate::interface::lease::now_ns;
use crate::interface::node_names::node_label;
use crate::storage::log_store::LogStore;

/// Log verification state of one process, which outlives its Raft cores.
#[derive(Default)]
pub(crate) struct History {
    /// The commit index when this process first caught up with a leader or became one.
    verified: watch::Sender<Option<u64>>,
    /// Since when a quorum has reported no leader, or 0.
    leaderless_since_ns: AtomicU64,
    /// The log of the current Raft core.
    log: Mutex<Option<LogStore>>,
    /// The error message, once this node's log is found to have diverged from the leader's.
    contradiction: watch::Sender<Option<String>>,
}

/// A conflict between what a leader sent and what this node has applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Contradiction {
    /// The leader's entry.
    theirs: LogId,
    /// The last entry that this node has applied or knows to be committed.
    committed: LogId,
}

impl History {
    /// Whether this node has followed or led the cluster since the process started.
    pub(crate) fn is_log_verified(&self) -> bool {
        self.verified.borrow().is_some()
    }

    /// Whether this node has applied every entry that it may have been involved in before the process started.
    pub(crate) fn covers(&self, applied: Option<u64>) -> bool {
        self.verified.borrow().is_some_and(|verified| applied >= Some(verified))
    }

    /// Records that the log again holds everything this node may have confirmed: all committed entries, up to `index`.
    pub(crate) fn mark_verified(&self, index: u64) {
        self.verified.send_if_modified(|verified| {
            let is_first = verified.is_none();
            verified.get_or_insert(index);
            is_first
        });
    }

    /// Notifies when this node becomes verified.
    pub(crate) fn watch_verified(&self) -> watch::Receiver<Option<u64>> {
        self.verified.subscribe()
    }

    /// Called before a Raft core uses the log. No core resumes a leadership: followers may hold entries that the
    /// previous core had not fsynced, and their log IDs must not be used again. The directory may also be an old copy.
    ///
    /// # Errors
    /// When the vote cannot be written.
    pub(crate) async fn begin(&self, log: &LogStore, node_id: u64) -> io::Result<()> {
        log.relinquish(node_id).await?;
        *self.log.lock() = Some(log.clone());
        Ok(())
    }

    /// The last entry of the log, and the term of the stored vote.
    pub(crate) fn position(&self) -> (Option<LogId>, u64) {
        let log = self.log.lock();
        let vote = log.as_ref().and_then(LogStore::vote);
        (log.as_ref().and_then(LogStore::last), vote.map_or(0, |vote| vote.leader_id.term))
    }

    /// The fsync latency of the log.
    pub(crate) fn sync_latency(&self) -> SyncLatency {
        self.log.lock().as_ref().map(LogStore::sync_latency).unwrap_or_default()
    }

    /// Records whether a quorum reports no leader, and returns for how long it has.
    pub(crate) fn note_leaderless(&self, is_so: bool) -> Duration {
        if is_so {
            let now = now_ns();
            let order = Ordering::AcqRel;
            // If another task was faster, its time is kept.
            let _known = self.leaderless_since_ns.compare_exchange(0, now, order, Ordering::Acquire);
        } else {
            self.leaderless_since_ns.store(0, Ordering::Release);
        }
        self.leaderless_for()
    }

    /// For how long a quorum has reported no leader.
    pub(crate) fn leaderless_for(&self) -> Duration {
        match self.leaderless_since_ns.load(Ordering::Acquire) {
            0 => Duration::ZERO,
            since => Duration::from_nanos(now_ns().saturating_sub(since)),
        }
    }

    /// Checks an append against the entries committed on this node. openraft assumes that they never conflict.
    pub(crate) fn contradiction(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
        applied: Option<LogId>,
    ) -> Option<Contradiction> {
        let log = self.log.lock().clone()?;
        if !request.vote.is_committed() || log.vote().is_some_and(|vote| request.vote < vote) {
            // The sender is not a leader, or was replaced: the Raft core will reject it.
            return None;
        }
        let committed = log.committed().max(applied)?;
        let sent = request.prev_log_id.iter().chain(request.entries.iter().map(|entry| &entry.log_id));
        compare(sent, committed, |index| log.position(index))
    }

    /// Reports a diverged log, which makes the supervisor stop replication.
    pub(crate) fn contradict(&self, reason: &str) {
        self.contradiction.send_replace(Some(reason.to_owned()));
    }

    /// Watches the reason passed to [`Self::contradict`].
    pub(crate) fn watch_contradiction(&self) -> watch::Receiver<Option<String>> {
        self.contradiction.subscribe()
    }
}

/// Compares the last log ID in `sent` whose index is committed here with the local entry. If they match, so do all
/// earlier entries, because (term, leader, index) identifies an entry uniquely.
pub(crate) fn compare<'a>(
    sent: impl Iterator<Item = &'a LogId>,
    committed: LogId,
    own: impl Fn(u64) -> Option<LogId>,
) -> Option<Contradiction> {
    let theirs = *sent.take_while(|id| id.index <= committed.index).last()?;
    let own = if theirs.index == committed.index { Some(committed) } else { own(theirs.index) };
    let differs = match own {
        Some(own) => own != theirs,
        // The entry was purged, but terms never decrease along a log.
        None => theirs.leader_id > committed.leader_id,
    };
    differs.then_some(Contradiction { theirs, committed })
}

/// The commit index, if a node that accepts this request without a conflict holds all committed entries. The leader
/// knows the index as soon as one of its own entries is committed.
pub(crate) fn verified_index(request: &AppendEntriesRequest<TypeConfig>) -> Option<u64> {
    let end = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
    let committed = request.leader_commit.filter(|id| id.leader_id == request.vote.leader_id)?;
    (request.vote.is_committed() && end >= Some(committed)).then_some(committed.index)
}

impl Contradiction {
    /// The error message for operators.
    pub(crate) fn explain(&self, node_name: &str) -> String {
        let Contradiction { theirs, committed } = self;
        format!(
            "{node_name} holds changes that the cluster lacks: it has applied the log up to index {} (written by {} in \
             term {}), and at index {} the leader has another entry. It is fenced. To discard its changes and use the \
             cluster's state: `rookery node rejoin`, then restart it. To rebuild the cluster from its data: `rookery cluster recover`",
            committed.index,
            node_label(committed.leader_id.node_id),
            committed.leader_id.term,
            theirs.index
        )
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::entries::raft::{Entry, LeaderId, Vote};

    fn id(term: u64, index: u64) -> LogId {
        LogId::new(LeaderId { term, node_id: 1 }, index)
    }

    /// A log with term 1 up to index 5 and term 2 after it. Entries before index 3 are purged.
    fn own(index: u64) -> Option<LogId> {
        (3..=9).contains(&index).then(|| id(if index <= 5 { 1 } else { 2 }, index))
    }

    fn contradicts(sent: &[LogId]) -> bool {
        compare(sent.iter(), id(2, 7), own).is_some()
    }

    #[test]
    fn only_what_is_committed_can_be_contradicted() {
        assert!(!contradicts(&[]));
        assert!(!contradicts(&[id(1, 4), id(1, 5), id(2, 6)]), "the same entries");
        assert!(!contradicts(&[id(2, 7), id(3, 8)]), "entry 8 is not committed here");
        assert!(!contradicts(&[id(3, 8), id(3, 9)]));
        assert!(contradicts(&[id(1, 5), id(3, 6)]));
        assert!(contradicts(&[id(3, 7)]));
        assert!(contradicts(&[id(1, 5), id(1, 6), id(1, 7), id(3, 8)]), "lower terms as well");
        assert!(!contradicts(&[id(1, 1), id(1, 2)]), "not in the log any more, and possible");
        assert!(contradicts(&[id(3, 2)]), "not in the log any more, and of a later term than what follows");
    }

    #[test]
    fn a_log_is_verified_once_it_has_all_committed_entries() {
        let request = |previous, entries: &[LogId], committed| AppendEntriesRequest::<TypeConfig> {
            vote: Vote::new_committed(2, 1),
            prev_log_id: Some(previous),
            entries: entries
                .iter()
                .map(|log_id| Entry { log_id: *log_id, payload: EntryPayload::Blank })
                .collect(),
            leader_commit: committed,
        };
        assert_eq!(verified_index(&request(id(2, 7), &[], Some(id(2, 7)))), Some(7));
        assert_eq!(verified_index(&request(id(1, 5), &[id(2, 6)], Some(id(2, 6)))), Some(6));
        assert_eq!(verified_index(&request(id(1, 5), &[id(2, 6)], Some(id(2, 7)))), None, "there is more");
        assert_eq!(
            verified_index(&request(id(1, 5), &[], Some(id(1, 5)))),
            None,
            "a new leader does not know yet what is committed"
        );
        assert_eq!(verified_index(&request(id(1, 5), &[], None)), None);
        let candidate =
            AppendEntriesRequest { vote: Vote::new(2, 1), ..request(id(2, 7), &[], Some(id(2, 7))) };
        assert_eq!(verified_index(&candidate), None);
    }

    #[test]
    fn the_time_without_a_leader_is_counted_from_its_beginning() {
        let history = History::default();
        assert_eq!(history.leaderless_for(), Duration::ZERO);
        history.note_leaderless(true);
        let since = history.leaderless_since_ns.load(Ordering::Relaxed);
        history.note_leaderless(true);
        assert_eq!(history.leaderless_since_ns.load(Ordering::Relaxed), since);
        assert_eq!(history.note_leaderless(false), Duration::ZERO);
    }
}
