//! The task that batches queued commands and sends them to the current leader.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rookery_background::Backoff;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use super::leader_link::{LeaderLink, LeaderLinkEvent, LeaderRoute};
use super::pending::PendingCommands;
use super::queue::{CommandQueue, DequeuedBatch};
use super::window::{AbandonedBatch, COMMAND_MAX, ProposalWindow};
use crate::interface::error::{CommandOutcome, ProposeError, UnavailableReason};
use crate::interface::formats::WrittenFormat;
use crate::interface::group_commit::CommitDecision;
use crate::interface::system_clock::time_of_day_ms;
use crate::proposer::merger::BatchMerger;
use crate::storage::local_member::LocalMember;
use crate::transport::Channels;

/// After this long without a leader, an election is unlikely to succeed soon, so commands fail immediately. Until then
/// each command waits for its own timeout.
const LEADERLESS_MAX: Duration = Duration::from_secs(30);
/// The same limit during shutdown, so that shutdown does not wait for a leader.
const LEADERLESS_MAX_AT_END: Duration = Duration::from_secs(1);
/// Deadlines are checked this often.
const TICK: Duration = Duration::from_millis(250);
/// The initial and maximum backoff for reconnecting to the leader.
const RETRY_MIN: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_millis(500);

/// The state of the driver task, which keeps running while the node's storage is down.
pub(crate) struct Driver<T> {
    queue: Arc<CommandQueue<T>>,
    pending: Arc<PendingCommands<T>>,
    /// The identity of this process.
    local_member: Arc<OnceLock<LocalMember>>,
    format: WrittenFormat,
    routes: watch::Receiver<LeaderRoute>,
    channels: Channels,
    merger: BatchMerger,
    window: ProposalWindow,
    link: Option<LeaderLink>,
    /// Whether the link is ready for batches.
    is_open: bool,
    /// When a link was last open.
    last_open: Instant,
    retry_at: Instant,
    backoff: Backoff,
}

impl<T: Send + 'static> Driver<T> {
    pub(crate) fn new(
        queue: Arc<CommandQueue<T>>,
        pending: Arc<PendingCommands<T>>,
        local_member: Arc<OnceLock<LocalMember>>,
        format: WrittenFormat,
        routes: watch::Receiver<LeaderRoute>,
        channels: Channels,
        merger: BatchMerger,
    ) -> Driver<T> {
        let now = Instant::now();
        Driver {
            queue,
            pending,
            local_member,
            format,
            routes,
            channels,
            merger,
            window: ProposalWindow::default(),
            link: None,
            is_open: false,
            last_open: now,
            retry_at: now,
            backoff: Backoff::new(RETRY_MIN, RETRY_MAX),
        }
    }

    /// Runs until the queue is closed and all commands have completed, or the node is dropped.
    pub(crate) async fn run(mut self) {
        let mut tick = interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.check_progress();
            if self.window.is_empty() && self.queue.is_drained() {
                return;
            }
            self.open_link();
            let deferred_until = self.send().await;
            let wants_link = self.link.is_none() && !matches!(&*self.routes.borrow(), LeaderRoute::None);
            tokio::select! {
                changed = self.routes.changed() => match changed {
                    Ok(()) => self.follow_route(),
                    Err(_gone) => return,
                },
                event = next_event(&mut self.link) => self.take(event),
                () = self.queue.changed(), if self.is_open && self.window.has_room(false) => {}
                () = self.pending.changed() => {}
                () = sleep_until(self.retry_at), if wants_link => {}
                () = sleep_until(deferred_until.unwrap_or(self.retry_at)), if deferred_until.is_some() => {}
                _ = tick.tick() => self.check_deadlines(),
            }
        }
    }

    /// Removes applied batches from the window, and resends the rest if a batch reached the log without its
    /// predecessor.
    fn check_progress(&mut self) {
        let progress = self.pending.take_progress();
        self.window.forget(progress.settled, progress.abandoned);
        if progress.gap && !self.window.is_empty() {
            self.lose("commands reached the log out of order");
        }
    }

    fn check_deadlines(&mut self) {
        let now = Instant::now();
        if self.is_open {
            self.last_open = now;
        }
        let allowed = if self.queue.is_closing() { LEADERLESS_MAX_AT_END } else { LEADERLESS_MAX };
        let is_leaderless = now.duration_since(self.last_open) > allowed;
        self.queue.set_leaderless(is_leaderless);
        let reason = if self.is_open { UnavailableReason::TimedOut } else { UnavailableReason::NoLeader };
        let abandoned = if is_leaderless { self.window.abandon_all() } else { self.window.expire(now) };
        self.answer(abandoned, reason);
        if let Some(before) = now.checked_sub(COMMAND_MAX) {
            let outcome = CommandOutcome::NotApplied;
            self.queue.expire(before, &ProposeError::Unavailable { reason, outcome });
        }
    }

    fn answer(&self, abandoned: Vec<AbandonedBatch>, reason: UnavailableReason) {
        for AbandonedBatch { start, end, may_be_in_log } in abandoned {
            let outcome = if may_be_in_log { CommandOutcome::Unknown } else { CommandOutcome::NotApplied };
            self.pending.fail(start, end, &ProposeError::Unavailable { reason, outcome });
        }
    }

    fn open_link(&mut self) {
        if self.link.is_some() || Instant::now() < self.retry_at {
            return;
        }
        let origin =
            self.local_member.get().map(LocalMember::origin).filter(|origin| origin.incarnation != 0);
        // Below the floor, other members could not apply this release's commands.
        let Some(origin) = origin.filter(|_| self.format.check_floor().is_ok()) else {
            // Retry soon: the node is catching up, and would not see its commands applied earlier anyway.
            self.retry_at = Instant::now() + RETRY_MIN;
            return;
        };
        let route = self.routes.borrow_and_update().clone();
        self.link = LeaderLink::open(&route, origin, &self.channels, &self.merger);
        self.is_open = false;
        self.window.rewind();
    }

    /// Resends the batches of a lost link, then sends new ones. Returns the time at which deferred commands are due.
    async fn send(&mut self) -> Option<Instant> {
        let link = self.link.as_mut().filter(|_| self.is_open)?;
        let mut is_scheduled = false;
        loop {
            if let Some(batch) = self.window.next() {
                link.send(batch, is_scheduled).await;
            } else if !self.window.has_room(self.queue.has_full_batch()) {
                return None;
            } else {
                match self.queue.decide(time_of_day_ms) {
                    CommitDecision::WaitUntil(due) => return Some(due),
                    decision => is_scheduled = decision == CommitDecision::Scheduled,
                }
                let DequeuedBatch { first_sequence, commands, waiters, since } = self.queue.take()?;
                self.pending.register(first_sequence, waiters);
                self.window.push(first_sequence, commands, since);
            }
        }
    }

    /// Drops the link after a leader change, so that in-flight batches are resent on the new route.
    fn follow_route(&mut self) {
        (self.link, self.is_open) = (None, false);
        self.retry_at = Instant::now();
        self.backoff.reset();
    }

    fn take(&mut self, event: LeaderLinkEvent) {
        match event {
            LeaderLinkEvent::Opened => {
                (self.is_open, self.last_open) = (true, Instant::now());
                self.queue.set_leaderless(false);
            }
            LeaderLinkEvent::Committed { first_sequence } => {
                self.window.committed(first_sequence);
                self.backoff.reset();
            }
            LeaderLinkEvent::Full => {
                let refused = self.window.refused();
                self.answer(refused, UnavailableReason::DiskFull);
                self.lose("the leader's disk is full");
            }
            LeaderLinkEvent::Lost { reason } => self.lose(&reason),
        }
    }

    fn lose(&mut self, reason: &str) {
        tracing::debug!(reason, "commands must be sent to the leader again");
        (self.link, self.is_open) = (None, false);
        self.retry_at = Instant::now() + self.backoff.next_delay();
    }
}

async fn next_event(link: &mut Option<LeaderLink>) -> LeaderLinkEvent {
    match link {
        Some(link) => link.next().await,
        None => std::future::pending().await,
    }
}
