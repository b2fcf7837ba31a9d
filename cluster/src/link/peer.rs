//! The link state of one other node: its queue, its progress, and the state of the connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::intake::{EpochPair, LinkIntake};
use super::queue::{AcknowledgementError, ChunkBatch, LinkQueue};
use super::{BACKLOG_LIMIT, LinkLoad, LinkStatistics};

/// The link state for one peer. Shared by all threads; `state` is locked briefly and never across a callback.
#[derive(Debug)]
pub(crate) struct LinkPeer {
    pub(crate) node_id: u64,
    state: Mutex<State>,
    /// The link's current epochs; `None` while the peer is not a member. Mirrors the value in `state`, which changes
    /// first.
    target: watch::Sender<Option<EpochPair>>,
    /// The receive position. Locked by the one connection that may deliver chunks.
    pub(crate) intake: tokio::sync::Mutex<LinkIntake>,
    /// The number of the peer's newest incoming connection. Older connections close when it changes.
    pub(crate) newest_stream: watch::Sender<u64>,
    backlog_bytes: AtomicUsize,
    is_connected: AtomicBool,
    /// When the peer last responded, or was added or registered, on the [`crate::interface::lease::now_ns`] clock.
    last_response_ns: AtomicU64,
    /// Whether the peer has ever responded to this process.
    has_responded: AtomicBool,
    pub(crate) counters: Counters,
}

/// Metrics counters since the process started.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) chunks_sent: AtomicU64,
    pub(crate) bytes_sent: AtomicU64,
    pub(crate) chunks_resent: AtomicU64,
    pub(crate) chunks_received: AtomicU64,
    pub(crate) bytes_received: AtomicU64,
    pub(crate) connections: AtomicU64,
}

#[derive(Debug)]
struct State {
    queue: LinkQueue,
    target: Option<EpochPair>,
    /// The number of the current connection attempt. Calls for older attempts are ignored.
    attempt: u64,
    /// Whether the receiver of this attempt has reported where to resume.
    is_open: bool,
    /// Wakes the request stream of this attempt.
    wake: Arc<Notify>,
    /// Whether the request stream is asleep and must be woken.
    is_parked: bool,
    /// Whether the backlog has exceeded its limit and has not been reported as drained since.
    was_over_limit: bool,
}

/// One outgoing connection attempt.
#[derive(Debug)]
pub(crate) struct LinkAttempt {
    pub(crate) number: u64,
    /// Wakes the attempt's request stream.
    pub(crate) wake: Arc<Notify>,
    /// The link's first sequence number in the current epochs.
    pub(crate) first_sequence: u64,
}

/// The next action of a request stream.
#[derive(Debug)]
pub(crate) enum SenderStep {
    Send(ChunkBatch),
    /// Sleep until woken.
    Sleep,
    /// End the stream, because its attempt is no longer current.
    End,
}

/// The effects of an acknowledgement from the receiver.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct AckOutcome {
    /// This was the first acknowledgement on the connection, which opens the link.
    pub(crate) opened: bool,
    /// The last accepted sequence number, if it has advanced.
    pub(crate) acknowledged: Option<u64>,
    /// A backlog that exceeded its limit has fallen to half of the limit.
    pub(crate) relieved: bool,
}

/// The state of a link when its epochs ended, which determines the callbacks to run.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct EndedPair {
    /// Whether both nodes had an epoch, so that chunks could be sent.
    pub(crate) could_send: bool,
    /// Whether there was a connection, or a backlog above the limit.
    pub(crate) changed_load: bool,
}

impl LinkPeer {
    pub(crate) fn new(node_id: u64) -> LinkPeer {
        let state = State {
            queue: LinkQueue::default(),
            target: None,
            attempt: 0,
            is_open: false,
            wake: Arc::default(),
            is_parked: false,
            was_over_limit: false,
        };
        LinkPeer {
            node_id,
            state: Mutex::new(state),
            target: watch::channel(None).0,
            intake: tokio::sync::Mutex::default(),
            newest_stream: watch::channel(0).0,
            backlog_bytes: AtomicUsize::new(0),
            is_connected: AtomicBool::new(false),
            last_response_ns: AtomicU64::new(0),
            has_responded: AtomicBool::new(false),
            counters: Counters::default(),
        }
    }

    /// Watches the link's epochs.
    pub(crate) fn targets(&self) -> watch::Receiver<Option<EpochPair>> {
        self.target.subscribe()
    }

    /// Drops the queue and the connection if `target` differs from the current epochs. Nothing can be sent afterwards
    /// until [`Self::begin`].
    pub(crate) fn end_unless(&self, target: Option<EpochPair>) -> Option<EndedPair> {
        let mut state = self.state.lock();
        let before = state.target.filter(|_| state.target != target)?;
        let unsent = state.queue.end();
        let was_over_limit = std::mem::take(&mut state.was_over_limit);
        state.target = None;
        let was_connected = self.next_attempt(&mut state);
        self.backlog_bytes.store(0, Ordering::Relaxed);
        drop(state);
        drop(unsent);
        Some(EndedPair { could_send: before.sender != 0, changed_load: was_over_limit || was_connected })
    }

    /// Starts a fresh link for `target`.
    pub(crate) fn begin(&self, target: Option<EpochPair>, now_ns: u64) {
        self.target.send_if_modified(|known| {
            let (before, after) = (known.map(|known| known.receiver), target.map(|target| target.receiver));
            if before.is_none() || before != after && after != Some(0) {
                self.last_response_ns.fetch_max(now_ns, Ordering::Relaxed);
            }
            self.state.lock().target = target;
            let is_new = *known != target;
            *known = target;
            is_new
        });
    }

    /// Queues a chunk and returns its sequence number; `None` unless both nodes are registered.
    pub(crate) fn send(&self, chunk: Bytes) -> Option<u64> {
        let mut state = self.state.lock();
        state.target.filter(|target| target.sender != 0)?;
        let sequence = state.queue.push(chunk);
        state.was_over_limit |= state.queue.bytes() > BACKLOG_LIMIT;
        self.backlog_bytes.store(state.queue.bytes(), Ordering::Relaxed);
        state.wake_if_ready();
        Some(sequence)
    }

    /// The current backlog.
    pub(crate) fn load(&self) -> LinkLoad {
        LinkLoad {
            backlog_bytes: self.backlog_bytes.load(Ordering::Relaxed),
            is_connected: self.is_connected.load(Ordering::Relaxed),
        }
    }

    pub(crate) fn statistics(&self) -> LinkStatistics {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let counters = &self.counters;
        LinkStatistics {
            node_id: self.node_id,
            load: self.load(),
            backlog_chunks: self.state.lock().queue.len(),
            chunks_sent: read(&counters.chunks_sent),
            bytes_sent: read(&counters.bytes_sent),
            chunks_resent: read(&counters.chunks_resent),
            chunks_received: read(&counters.chunks_received),
            bytes_received: read(&counters.bytes_received),
            connections: read(&counters.connections),
        }
    }

    /// Records a response from the peer.
    pub(crate) fn record_response(&self, now_ns: u64) {
        self.last_response_ns.fetch_max(now_ns, Ordering::Relaxed);
        self.has_responded.store(true, Ordering::Relaxed);
    }

    /// Whether the peer should have a link, but is disconnected and has not responded within `timeout_ns`.
    pub(crate) fn is_unreachable(&self, now_ns: u64, timeout_ns: u64) -> bool {
        let silent_ns = now_ns.saturating_sub(self.last_response_ns.load(Ordering::Relaxed));
        let is_connected = self.is_connected.load(Ordering::Relaxed);
        // While this node has no epoch there is no grace period: it may register only if the link is known to work.
        let is_unproven = !self.has_responded.load(Ordering::Relaxed);
        let is_overdue = |target: EpochPair| silent_ns > timeout_ns || target.sender == 0 && is_unproven;
        !is_connected && self.target.borrow().is_some_and(is_overdue)
    }

    /// Starts a connection attempt; `None` if `target` is no longer current.
    pub(crate) fn attempt(&self, target: EpochPair) -> Option<LinkAttempt> {
        let mut state = self.state.lock();
        state.target.filter(|current| *current == target)?;
        self.next_attempt(&mut state);
        Some(LinkAttempt {
            number: state.attempt,
            wake: Arc::clone(&state.wake),
            first_sequence: state.queue.first_sequence(),
        })
    }

    /// Ends `attempt` if it is still current. Returns whether it was open.
    pub(crate) fn broken(&self, attempt: u64) -> bool {
        let mut state = self.state.lock();
        state.attempt == attempt && self.next_attempt(&mut state)
    }

    /// Ends the current attempt, whichever it is.
    pub(crate) fn cut(&self) {
        let _was_open = self.next_attempt(&mut self.state.lock());
    }

    /// Ends the previous attempt; returns whether it was open.
    fn next_attempt(&self, state: &mut State) -> bool {
        state.attempt += 1;
        state.queue.broken();
        // Wakes the task of the previous attempt, so that it notices the end.
        std::mem::take(&mut state.wake).notify_one();
        state.is_parked = false;
        self.is_connected.store(false, Ordering::Relaxed);
        std::mem::take(&mut state.is_open)
    }

    /// The next action for the request stream of `attempt`.
    pub(crate) fn next(&self, attempt: u64) -> SenderStep {
        let mut state = self.state.lock();
        if state.attempt != attempt {
            return SenderStep::End;
        }
        let batch = if state.is_open { state.queue.take() } else { None };
        let Some(batch) = batch else {
            state.is_parked = true;
            return SenderStep::Sleep;
        };
        drop(state);
        let counters = &self.counters;
        counters.chunks_sent.fetch_add(batch.chunks.len() as u64, Ordering::Relaxed);
        counters.chunks_resent.fetch_add(batch.resent, Ordering::Relaxed);
        counters.bytes_sent.fetch_add(batch.bytes as u64, Ordering::Relaxed);
        SenderStep::Send(batch)
    }

    /// Handles a cumulative acknowledgement. The first one of an attempt opens the link. Acknowledgements for older
    /// attempts are ignored.
    pub(crate) fn answered(&self, attempt: u64, accepted: u64) -> Result<AckOutcome, AcknowledgementError> {
        let mut state = self.state.lock();
        if state.attempt != attempt {
            return Ok(AckOutcome::default());
        }
        let opened = !state.is_open;
        let settles =
            if opened { state.queue.resume(accepted)? } else { state.queue.acknowledge(accepted)? };
        if opened {
            state.is_open = true;
            self.is_connected.store(true, Ordering::Relaxed);
            self.counters.connections.fetch_add(1, Ordering::Relaxed);
        }
        // Half of the limit, so that paused senders do not resume for a single chunk.
        let relieved = state.was_over_limit && state.queue.bytes() <= BACKLOG_LIMIT / 2;
        state.was_over_limit &= !relieved;
        self.backlog_bytes.store(state.queue.bytes(), Ordering::Relaxed);
        state.wake_if_ready();
        Ok(AckOutcome { opened, acknowledged: settles.then_some(accepted), relieved })
    }
}

impl State {
    fn wake_if_ready(&mut self) {
        if self.is_parked && self.is_open && self.queue.is_ready() {
            self.is_parked = false;
            self.wake.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const TARGET: EpochPair = EpochPair { sender: 3, receiver: 4 };

    fn open(peer: &LinkPeer, accepted: u64) -> u64 {
        let attempt = peer.attempt(TARGET).expect("the link is for these epochs").number;
        assert!(peer.answered(attempt, accepted).expect("a claim that can be").opened);
        attempt
    }

    fn sent(peer: &LinkPeer, attempt: u64) -> Vec<u64> {
        match peer.next(attempt) {
            SenderStep::Send(batch) => (batch.first_sequence..).take(batch.chunks.len()).collect(),
            SenderStep::Sleep | SenderStep::End => Vec::new(),
        }
    }

    #[test]
    fn nothing_is_queued_without_two_epochs() {
        let peer = LinkPeer::new(2);
        assert_eq!(peer.send(Bytes::from_static(b"a")), None, "the node is not registered");
        peer.begin(Some(EpochPair { sender: 0, receiver: 4 }), 1);
        assert_eq!(peer.send(Bytes::from_static(b"a")), None, "this node is not registered");
        let ended = peer.end_unless(Some(TARGET));
        assert_eq!(ended, Some(EndedPair { could_send: false, changed_load: false }));
        peer.begin(Some(TARGET), 1);
        assert_eq!(peer.send(Bytes::from_static(b"a")), Some(1));
        assert_eq!(peer.end_unless(Some(TARGET)), None, "nothing has changed");
        assert_eq!(peer.load().backlog_bytes, 1);
    }

    #[test]
    fn queued_chunks_are_dropped_when_an_epoch_ends() {
        let peer = LinkPeer::new(2);
        peer.begin(Some(TARGET), 1);
        let attempt = open(&peer, 0);
        assert_eq!(peer.send(Bytes::from_static(b"a")), Some(1));
        let ended = peer.end_unless(Some(EpochPair { receiver: 9, ..TARGET }));
        assert_eq!(ended, Some(EndedPair { could_send: true, changed_load: true }));
        assert_eq!(peer.send(Bytes::from_static(b"b")), None, "between the epochs");
        assert_matches!(peer.next(attempt), SenderStep::End);
        assert_eq!(peer.answered(attempt, 1), Ok(AckOutcome::default()), "too late");
        assert!(peer.attempt(TARGET).is_none());
        peer.begin(Some(EpochPair { receiver: 9, ..TARGET }), 1);
        assert_eq!(peer.send(Bytes::from_static(b"c")), Some(2), "sequences go on");
    }

    #[test]
    fn an_attempt_that_was_replaced_gets_nothing_more() {
        let peer = LinkPeer::new(2);
        peer.begin(Some(TARGET), 1);
        for _ in 0..3 {
            peer.send(Bytes::from_static(b"a"));
        }
        let first = open(&peer, 0);
        assert_eq!(sent(&peer, first), [1, 2, 3]);
        let second = open(&peer, 1);
        assert_matches!(peer.next(first), SenderStep::End);
        assert!(!peer.broken(first), "it is not the current one");
        assert_eq!(sent(&peer, second), [2, 3]);
        assert_eq!(peer.statistics().chunks_resent, 2);
        assert!(peer.broken(second));
        assert!(!peer.load().is_connected);
    }

    #[test]
    fn relief_is_reported_once_and_well_below_the_limit() {
        let peer = LinkPeer::new(2);
        peer.begin(Some(TARGET), 1);
        let chunk = Bytes::from(vec![0; BACKLOG_LIMIT / 8]);
        for _ in 0..9 {
            peer.send(chunk.clone());
        }
        let attempt = open(&peer, 0);
        let mut relieved = Vec::new();
        for accepted in 1..=9 {
            sent(&peer, attempt);
            if peer.answered(attempt, accepted).expect("it was sent").relieved {
                relieved.push(accepted);
            }
        }
        assert_eq!(relieved, [5]);
    }

    #[test]
    fn an_evicted_node_stays_unreachable_until_it_responds() {
        let peer = LinkPeer::new(2);
        peer.begin(Some(TARGET), 50);
        peer.end_unless(Some(EpochPair::default()));
        peer.begin(Some(EpochPair::default()), 100);
        assert!(peer.is_unreachable(100, 10));
        peer.record_response(100);
        assert!(!peer.is_unreachable(100, 10));
    }

    #[test]
    fn a_node_is_unreachable_when_it_is_silent_and_not_connected() {
        let peer = LinkPeer::new(2);
        assert!(!peer.is_unreachable(100, 10), "it is not registered");
        peer.begin(Some(TARGET), 50);
        assert!(!peer.is_unreachable(60, 10));
        assert!(peer.is_unreachable(61, 10));
        let attempt = open(&peer, 0);
        assert!(!peer.is_unreachable(1000, 10));
        peer.record_response(1000);
        peer.broken(attempt);
        assert!(!peer.is_unreachable(1010, 10));
        assert!(peer.is_unreachable(1011, 10));
    }
}
