//! The bounded queue of commands that have not been proposed yet.
//!
//! On a quiet node, a [piggyback](Urgency::Piggyback) command is *parked*: it waits for the next command, and so needs
//! no log entry of its own.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rookery_thresholds::Threshold;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::pending::Waiter;
use crate::interface::error::{CommandOutcome, ProposeError, UnavailableReason};
use crate::interface::group_commit::{COMMIT_INTERVAL, CommitDecision, CommitSchedule, Urgency};
use crate::interface::options::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, COMMAND_BYTES_LIMIT, NodeOptions};
use crate::storage::disk::{BelowReserve, DiskGuard, Importance};

/// The longest that a command stays parked.
const PARKED_TIME_MAX: Duration = Duration::from_millis(250);
/// One more command than this releases all parked commands.
const PARKED_COMMANDS_MAX: Threshold = Threshold::new(64, 2);

/// Whether the queue accepts commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Gate {
    Open,
    Shut(UnavailableReason),
    /// The node is shutting down. New commands are rejected, but queued ones are still committed.
    Closing,
}

/// The commands that wait to enter the log.
pub(crate) struct CommandQueue<T> {
    state: Mutex<State<T>>,
    wake: Notify,
    guard: Arc<DiskGuard>,
    commands_max: usize,
    bytes_max: usize,
    command_bytes_max: usize,
    commit_interval: Duration,
}

struct State<T> {
    waiting: VecDeque<Queued<T>>,
    /// The parked commands, oldest first. They will follow the waiting ones.
    parked: Vec<Queued<T>>,
    /// The size of the waiting and the parked commands.
    bytes: usize,
    schedule: CommitSchedule,
    /// How many of the waiting commands, counted from the newest, the schedule has not released yet.
    deferred: usize,
    gate: Gate,
    /// No leader can be reached.
    is_leaderless: bool,
    /// Sequence of the next command taken; the first is 1.
    next_sequence: u64,
}

impl<T> State<T> {
    /// Adds a waiting command. Returns whether the driver must be woken.
    fn push(&mut self, queued: Queued<T>, urgency: Urgency) -> bool {
        self.waiting.push_back(queued);
        self.deferred += 1;
        self.schedule.add(urgency)
    }

    /// Moves the parked commands to the waiting ones. Returns whether the driver must be woken.
    fn unpark(&mut self) -> bool {
        let mut must_wake = false;
        for queued in std::mem::take(&mut self.parked) {
            must_wake |= self.push(queued, Urgency::Background);
        }
        must_wake
    }

    fn parked_until(&self) -> Option<Instant> {
        self.parked.first().map(|queued| queued.since + PARKED_TIME_MAX)
    }

    fn unpark_if_due(&mut self, now: Instant) {
        if self.parked_until().is_some_and(|due| due <= now) {
            self.unpark();
        }
    }
}

struct Queued<T> {
    command: Bytes,
    waiter: Waiter<T>,
    since: Instant,
}

/// Commands for one log entry.
pub(crate) struct DequeuedBatch<T> {
    pub(crate) first_sequence: u64,
    pub(crate) commands: Vec<Bytes>,
    pub(crate) waiters: Vec<Waiter<T>>,
    /// When the first command was submitted.
    pub(crate) since: Instant,
}

impl<T> CommandQueue<T> {
    /// Creates an empty queue, which rejects commands until its gate is opened.
    pub(crate) fn new(options: &NodeOptions, guard: Arc<DiskGuard>) -> CommandQueue<T> {
        CommandQueue {
            state: Mutex::new(State {
                waiting: VecDeque::new(),
                parked: Vec::new(),
                bytes: 0,
                schedule: CommitSchedule::default(),
                deferred: 0,
                gate: Gate::Shut(UnavailableReason::Starting),
                is_leaderless: false,
                next_sequence: 1,
            }),
            wake: Notify::new(),
            guard,
            commit_interval: options.commit_interval.unwrap_or(COMMIT_INTERVAL),
            commands_max: options.queue_commands_max,
            bytes_max: options.queue_bytes_max,
            command_bytes_max: options.command_bytes_max.min(COMMAND_BYTES_LIMIT),
        }
    }

    /// Queues a command behind all earlier ones, or fails its waiter immediately.
    pub(crate) fn submit(&self, command: Bytes, importance: Importance, urgency: Urgency, waiter: Waiter<T>) {
        self.enqueue(command, importance, waiter, |state, queued| {
            let may_park = urgency == Urgency::Piggyback
                && !self.commit_interval.is_zero()
                && state.waiting.is_empty()
                && state.parked.len() < PARKED_COMMANDS_MAX.get()
                && !state.schedule.is_busy(queued.since);
            if may_park {
                state.parked.push(queued);
                return state.parked.len() == 1;
            }
            let has_unparked = state.unpark();
            state.push(queued, urgency) || has_unparked
        });
    }

    /// Queues an essential background command ahead of the parked ones, which stay parked.
    pub(crate) fn submit_before_parked(&self, command: Bytes, waiter: Waiter<T>) {
        self.enqueue(command, Importance::Essential, waiter, |state, queued| {
            state.push(queued, Urgency::Background)
        });
    }

    /// `place` stores an admitted command, and returns whether the driver must be woken.
    fn enqueue(
        &self,
        command: Bytes,
        importance: Importance,
        waiter: Waiter<T>,
        place: impl FnOnce(&mut State<T>, Queued<T>) -> bool,
    ) {
        let mut state = self.state.lock();
        if let Err(error) = self.admit(&state, command.len(), importance) {
            drop(state);
            return waiter.answer(Err(error));
        }
        state.bytes += command.len();
        let queued = Queued { command, waiter, since: Instant::now() };
        let must_wake = place(&mut state, queued) || state.bytes >= BATCH_BYTES_MAX.get();
        drop(state);
        if must_wake {
            self.wake.notify_one();
        }
    }

    pub(crate) fn has_parked(&self) -> bool {
        !self.state.lock().parked.is_empty()
    }

    /// Releases the parked commands, so that they are proposed without further delay.
    pub(crate) fn unpark(&self) {
        self.state.lock().unpark();
        self.wake.notify_one();
    }

    fn admit(&self, state: &State<T>, bytes: usize, importance: Importance) -> Result<(), ProposeError> {
        match state.gate {
            Gate::Open if state.is_leaderless => return Err(NO_LEADER),
            Gate::Open => {}
            Gate::Shut(reason) => {
                // While the storage waits for space, an error that states the free space is more helpful.
                if reason == UnavailableReason::DiskFull {
                    self.guard.refresh_in_background();
                    self.guard.check().map_err(storage_full)?;
                }
                return Err(ProposeError::Unavailable { reason, outcome: CommandOutcome::NotApplied });
            }
            Gate::Closing => return Err(ProposeError::Closing),
        }
        if bytes > self.command_bytes_max {
            return Err(ProposeError::CommandTooLarge { bytes, max: self.command_bytes_max });
        }
        let queued_commands = state.waiting.len() + state.parked.len();
        if queued_commands >= self.commands_max || state.bytes + bytes > self.bytes_max {
            return Err(ProposeError::Overloaded {
                queued_commands,
                queued_bytes: state.bytes,
                commands_max: self.commands_max,
                bytes_max: self.bytes_max,
            });
        }
        self.guard.admit(bytes as u64, importance).map_err(storage_full)
    }

    /// Classifies a failed write by measuring the free disk space.
    pub(crate) fn storage_failure(&self) -> UnavailableReason {
        self.guard.refresh();
        match self.guard.check() {
            Ok(()) => UnavailableReason::StorageFailed,
            Err(_) => UnavailableReason::DiskFull,
        }
    }

    /// Opens or closes the queue for new commands. Queued commands are kept, and parked ones are released.
    pub(crate) fn set_gate(&self, gate: Gate) {
        self.state.lock().gate = gate;
        self.unpark();
    }

    /// Fails all queued commands.
    pub(crate) fn fail_all(&self, error: &ProposeError) {
        let waiting = {
            let mut state = self.state.lock();
            state.unpark();
            state.bytes = 0;
            std::mem::take(&mut state.waiting)
        };
        for queued in waiting {
            queued.waiter.answer(Err(error.clone()));
        }
    }

    /// Sets whether the leader is unreachable. If so, queued and new commands fail immediately.
    pub(crate) fn set_leaderless(&self, is_leaderless: bool) {
        let mut state = self.state.lock();
        let begins = is_leaderless && !state.is_leaderless;
        state.is_leaderless = is_leaderless;
        drop(state);
        if begins {
            self.fail_all(&NO_LEADER);
        }
    }

    /// Fails the commands that were submitted earlier than `before`.
    pub(crate) fn expire(&self, before: Instant, error: &ProposeError) {
        let expired: Vec<_> = {
            let mut state = self.state.lock();
            state.unpark_if_due(Instant::now());
            let count = state.waiting.iter().take_while(|queued| queued.since < before).count();
            let expired: Vec<_> = state.waiting.drain(..count).collect();
            state.bytes -= expired.iter().map(|queued| queued.command.len()).sum::<usize>();
            expired
        };
        for queued in expired {
            queued.waiter.answer(Err(error.clone()));
        }
    }

    /// Whether the queue is closing and empty.
    pub(crate) fn is_drained(&self) -> bool {
        let state = self.state.lock();
        state.gate == Gate::Closing && state.waiting.is_empty() && state.parked.is_empty()
    }

    /// Whether the node is shutting down.
    pub(crate) fn is_closing(&self) -> bool {
        self.state.lock().gate == Gate::Closing
    }

    /// Resolves when the queue may have changed since the last call. Supports only one waiting task.
    pub(crate) async fn changed(&self) {
        self.wake.notified().await;
    }

    /// Whether the queued commands fill a log entry.
    pub(crate) fn has_full_batch(&self) -> bool {
        let state = self.state.lock();
        state.waiting.len() >= BATCH_COMMANDS_MAX.get() || state.bytes >= BATCH_BYTES_MAX.get()
    }

    /// Decides whether the waiting commands are proposed now.
    pub(crate) fn decide(&self, time_of_day_ms: impl FnOnce() -> u64) -> CommitDecision {
        let mut state = self.state.lock();
        let now = Instant::now();
        state.unpark_if_due(now);
        // Released commands are left over if they did not fit into one entry.
        let may_defer = state.waiting.len() <= state.deferred && state.bytes < BATCH_BYTES_MAX.get();
        let interval = if may_defer { self.commit_interval } else { Duration::ZERO };
        let decision = state.schedule.decide(interval, now, time_of_day_ms);
        if matches!(decision, CommitDecision::WaitUntil(_)) {
            return decision;
        }
        state.deferred = 0;
        state.parked_until().filter(|_| state.waiting.is_empty()).map_or(decision, CommitDecision::WaitUntil)
    }

    /// Dequeues the commands that fit into one log entry, and at least one unless the queue is empty.
    pub(crate) fn take(&self) -> Option<DequeuedBatch<T>> {
        let mut state = self.state.lock();
        let mut bytes = 0;
        let fitting = state.waiting.iter().take(BATCH_COMMANDS_MAX.get()).take_while(|queued| {
            bytes += queued.command.len();
            bytes <= BATCH_BYTES_MAX.get()
        });
        let count = fitting.count().max(1);
        let since = state.waiting.front()?.since;
        let taken = state.waiting.drain(..count).map(|queued| (queued.command, queued.waiter));
        let (commands, waiters): (Vec<_>, Vec<_>) = taken.unzip();
        state.bytes -= commands.iter().map(Bytes::len).sum::<usize>();
        let first_sequence = state.next_sequence;
        state.next_sequence += count as u64;
        Some(DequeuedBatch { first_sequence, commands, waiters, since })
    }
}

/// The error for commands while no leader is reachable.
pub(crate) const NO_LEADER: ProposeError =
    ProposeError::Unavailable { reason: UnavailableReason::NoLeader, outcome: CommandOutcome::NotApplied };

fn storage_full(BelowReserve { free_bytes, reserve_bytes }: BelowReserve) -> ProposeError {
    ProposeError::StorageFull { free_bytes, reserve_bytes }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::interface::disk_space::{DiskProbe, DiskSpace, StatvfsProbe};

    type Seen = Arc<Mutex<Vec<ProposeError>>>;

    fn queue(change: impl FnOnce(&mut NodeOptions)) -> CommandQueue<()> {
        let mut options = NodeOptions::new(".");
        change(&mut options);
        let guard = DiskGuard::new(Arc::new(StatvfsProbe), ".".as_ref(), Some(0)).unwrap();
        let queue = CommandQueue::new(&options, Arc::new(guard));
        queue.set_gate(Gate::Open);
        queue
    }

    fn submit(queue: &CommandQueue<()>, seen: &Seen, bytes: usize) {
        let seen = Arc::clone(seen);
        let waiter = Waiter::new(move |result: Result<(), _>| seen.lock().extend(result.err()));
        queue.submit(Bytes::from(vec![0; bytes]), Importance::Ordinary, Urgency::Immediate, waiter);
    }

    #[tokio::test(start_paused = true)]
    async fn released_commands_do_not_wait_for_later_deferrable_ones() {
        let queue = queue(|_| {});
        let defer =
            || queue.submit(Bytes::new(), Importance::Ordinary, Urgency::Deferrable, Waiter::new(drop));
        (0..20).for_each(|_| defer());
        assert_eq!(queue.decide(|| 0), CommitDecision::WaitUntil(Instant::now() + queue.commit_interval));
        submit(&queue, &Seen::default(), 1);
        assert!(!matches!(queue.decide(|| 0), CommitDecision::WaitUntil(_)));
        defer();
        assert!(!matches!(queue.decide(|| 0), CommitDecision::WaitUntil(_)));
        assert_eq!(queue.take().unwrap().commands.len(), 22);
    }

    fn submit_named(queue: &CommandQueue<()>, name: &'static str, urgency: Urgency) {
        queue.submit(Bytes::from(name), Importance::Ordinary, urgency, Waiter::new(drop));
    }

    /// The commands that the driver would propose now.
    fn next_entry(queue: &CommandQueue<()>) -> Vec<Bytes> {
        match queue.decide(|| 0) {
            CommitDecision::WaitUntil(_) => Vec::new(),
            _ => queue.take().map(|batch| batch.commands).unwrap_or_default(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_parked_command_goes_first_in_the_next_entry() {
        for urgency in [Urgency::Background, Urgency::Deferrable, Urgency::Immediate] {
            let queue = queue(|_| {});
            submit_named(&queue, "close", Urgency::Piggyback);
            assert!(next_entry(&queue).is_empty());
            submit_named(&queue, "open", urgency);
            assert_eq!(next_entry(&queue), ["close", "open"]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn later_commands_do_not_extend_the_wait_of_a_parked_command() {
        let (queue, due) = (queue(|_| {}), Instant::now() + PARKED_TIME_MAX);
        submit_named(&queue, "first", Urgency::Piggyback);
        tokio::time::advance(PARKED_TIME_MAX / 2).await;
        submit_named(&queue, "second", Urgency::Piggyback);
        queue.submit_before_parked(Bytes::from("report"), Waiter::new(drop));
        assert_eq!(next_entry(&queue), ["report"]);
        assert_eq!(queue.decide(|| 0), CommitDecision::WaitUntil(due));
        tokio::time::advance(PARKED_TIME_MAX / 2).await;
        assert_eq!(next_entry(&queue), ["first", "second"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_shutdown_commits_parked_commands_and_a_failure_answers_them() {
        let (queue, seen) = (queue(|_| {}), Seen::default());
        let errors = Arc::clone(&seen);
        let waiter = Waiter::new(move |result: Result<(), _>| errors.lock().extend(result.err()));
        queue.submit(Bytes::new(), Importance::Ordinary, Urgency::Piggyback, waiter);
        queue.fail_all(&NO_LEADER);
        assert_eq!(*seen.lock(), [NO_LEADER]);

        submit_named(&queue, "close", Urgency::Piggyback);
        queue.set_gate(Gate::Closing);
        assert!(!queue.is_drained());
        assert_eq!(next_entry(&queue), ["close"]);
        assert!(queue.is_drained());
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_is_parked_on_a_busy_node_without_group_commit_or_above_the_limit() {
        let (busy, full) = (queue(|_| {}), queue(|_| {}));
        let never_waiting = queue(|options| options.commit_interval = Some(Duration::ZERO));
        (0..20).for_each(|_| submit_named(&busy, "message", Urgency::Deferrable));
        submit_named(&busy, "request", Urgency::Immediate);
        assert_eq!(next_entry(&busy).len(), 21);
        (0..PARKED_COMMANDS_MAX.get()).for_each(|_| submit_named(&full, "close", Urgency::Piggyback));
        assert!(full.has_parked());
        for queue in [busy, never_waiting, full] {
            submit_named(&queue, "close", Urgency::Piggyback);
            assert!(!queue.has_parked());
        }
    }

    #[test]
    fn limits_are_by_count_and_by_bytes() {
        let seen = Seen::default();
        let queue = queue(|options| (options.queue_commands_max, options.queue_bytes_max) = (3, 100));
        submit(&queue, &seen, 60);
        submit(&queue, &seen, 41);
        assert_matches!(seen.lock().pop(), Some(ProposeError::Overloaded { queued_bytes: 60, .. }));
        submit(&queue, &seen, 40);
        submit(&queue, &seen, 0);
        submit(&queue, &seen, 0);
        assert_matches!(seen.lock().pop(), Some(ProposeError::Overloaded { queued_commands: 3, .. }));
        let taken = queue.take().unwrap();
        assert_eq!(taken.commands.len(), 3);
        submit(&queue, &seen, 100);
        assert!(seen.lock().is_empty(), "there is room again");
    }

    #[test]
    fn a_batch_is_bounded_and_sequences_have_no_gaps() {
        let seen = Seen::default();
        let queue = queue(|_| {});
        for _ in 0..BATCH_COMMANDS_MAX.get() + 1 {
            submit(&queue, &seen, 1);
        }
        submit(&queue, &seen, BATCH_BYTES_MAX.get() + 1);
        submit(&queue, &seen, BATCH_BYTES_MAX.get());
        submit(&queue, &seen, 1);
        let sizes: Vec<_> = std::iter::from_fn(|| queue.take())
            .map(|taken| (taken.first_sequence, taken.commands.len()))
            .collect();
        assert_eq!(sizes, [(1, 1000), (1001, 1), (1002, 1), (1003, 1), (1004, 1)]);
    }

    /// A disk with this number of free bytes.
    struct Free(u64);

    impl DiskProbe for Free {
        fn measure(&self, _path: &std::path::Path) -> std::io::Result<DiskSpace> {
            Ok(DiskSpace { free_bytes: self.0, total_bytes: u64::MAX })
        }
    }

    #[test]
    fn essential_commands_may_use_half_of_the_reserve() {
        let accepts = |free_bytes, importance| {
            let seen = Seen::default();
            let guard = DiskGuard::new(Arc::new(Free(free_bytes)), ".".as_ref(), Some(1_000)).unwrap();
            let queue = CommandQueue::new(&NodeOptions::new("."), Arc::new(guard));
            queue.set_gate(Gate::Open);
            let refused = Arc::clone(&seen);
            let waiter = Waiter::new(move |result: Result<(), _>| refused.lock().extend(result.err()));
            queue.submit(Bytes::from_static(b"x"), importance, Urgency::Immediate, waiter);
            let refused = seen.lock().pop();
            refused.map_or(Ok(()), Err)
        };
        let full = |free_bytes, reserve_bytes| Err(ProposeError::StorageFull { free_bytes, reserve_bytes });
        assert_eq!(accepts(1_000, Importance::Ordinary), Ok(()));
        assert_eq!(accepts(999, Importance::Ordinary), full(999, 1_000));
        assert_eq!(accepts(500, Importance::Essential), Ok(()));
        assert_eq!(accepts(499, Importance::Essential), full(499, 500));
    }

    #[test]
    fn rejected_commands_report_the_reason() {
        let seen = Seen::default();
        let queue = queue(|options| options.command_bytes_max = 10);
        submit(&queue, &seen, 11);
        queue.set_gate(Gate::Shut(UnavailableReason::StorageFailed));
        submit(&queue, &seen, 1);
        queue.set_gate(Gate::Closing);
        submit(&queue, &seen, 1);
        let refused = ProposeError::Unavailable {
            reason: UnavailableReason::StorageFailed,
            outcome: CommandOutcome::NotApplied,
        };
        let too_large = ProposeError::CommandTooLarge { bytes: 11, max: 10 };
        assert_eq!(*seen.lock(), [too_large, refused, ProposeError::Closing]);
        assert!(queue.is_drained());
    }

    #[test]
    fn without_a_leader_commands_are_refused_at_once() {
        let seen = Seen::default();
        let queue = queue(|_| {});
        submit(&queue, &seen, 1);
        queue.set_leaderless(true);
        submit(&queue, &seen, 1);
        assert_eq!(*seen.lock(), [NO_LEADER, NO_LEADER]);
        queue.set_leaderless(false);
        submit(&queue, &seen, 1);
        assert_eq!(queue.take().unwrap().first_sequence, 1, "what was refused has no sequence");
    }

    #[test]
    fn queued_commands_time_out() {
        let seen = Seen::default();
        let queue = queue(|options| options.queue_bytes_max = 10);
        submit(&queue, &seen, 10);
        queue.expire(Instant::now() - std::time::Duration::from_secs(60), &NO_LEADER);
        assert!(seen.lock().is_empty());
        queue.expire(Instant::now() + std::time::Duration::from_secs(60), &NO_LEADER);
        assert_eq!(seen.lock().pop(), Some(NO_LEADER));
        submit(&queue, &seen, 10);
        assert!(seen.lock().is_empty(), "there is room again");
    }
}
