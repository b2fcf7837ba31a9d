//! Paces the bulk work of a reconnecting fleet: lost connections, CONNECTs, SUBACKs and queue pages.
//!
//! A thread runs tasks in the order in which they become ready, so its other clients would wait behind all that work.
//! Each *round*, the time between two polls of the sockets, therefore has a small time allowance for it. The allowance
//! grows with the duration of a round, so that a busy thread still admits all clients. Live messages have priority for
//! half of the allowance, so they never wait behind other clients' backlogs.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use super::batches::{Paced, Pacing};
use super::inbox::Control;
use super::link::ReadTurn;
use super::state::ShardState;
use crate::actors::address::slot::LocalSlot;
use crate::clock;
use crate::domain::queue::feed::{PAGE_BYTES_MIN, QueuePage};

/// The estimated cost of a CONNECT step or socket write, and the extra cost per queued message.
const STEP: Duration = Duration::from_micros(25);
const MESSAGE: Duration = Duration::from_micros(1);
/// A round's allowance is the last round's duration divided by [`ALLOWANCE_DIVISOR`], but at least this.
const ALLOWANCE_MIN: Duration = Duration::from_micros(300);
const ALLOWANCE_DIVISOR: u32 = 4;

impl Paced {
    fn cost(&self) -> Duration {
        match self {
            Self::Page(_, page) => STEP + MESSAGE * page.messages.len() as u32,
            Self::Read(_) | Self::Step(_) => STEP,
        }
    }
}

fn enqueue_step(queue: &mut VecDeque<Paced>) -> oneshot::Receiver<()> {
    let (sender, receiver) = oneshot::channel();
    queue.push_back(Paced::Step(sender));
    receiver
}

impl ShardState {
    /// Charges `cost` to the round, or returns false if its allowance is exhausted. Exhausting it schedules the next
    /// round.
    fn spend_time(&mut self, cost: Duration) -> bool {
        let pacing = &mut self.pacing;
        if pacing.exhausted_at.is_some() {
            return false;
        }
        pacing.allowance = pacing.allowance.saturating_sub(cost);
        if pacing.allowance.is_zero() {
            pacing.exhausted_at = Some(clock::monotonic());
            let handle = Arc::clone(&self.shards[usize::from(self.number)]);
            actix_rt::spawn(async move {
                tokio::task::yield_now().await;
                handle.control(Control::NextRound);
            });
        }
        true
    }

    /// Delivers a fetched queue page to its connection, now or in a later round.
    pub(super) fn fed(&mut self, target: LocalSlot, page: QueuePage) {
        // A partial page means that the client has caught up. A connection's first page always counts as bulk work.
        let is_live = page.end().offset - page.first.offset < u64::from(PAGE_BYTES_MIN.get())
            && self
                .get(target)
                .and_then(|outbox| outbox.feed.as_ref())
                .is_some_and(|fed| fed.numbering.is_some());
        let work = Paced::Page(target, page);
        if self.spend_time(work.cost()) {
            self.perform(work);
        } else if is_live {
            self.pacing.live.push_back(work);
        } else {
            self.pacing.waiting.push_back(work);
        }
    }

    /// Whether a connection without a session may read now, or a lost one may close. If not, it is woken when it may.
    #[inline(never)]
    pub fn may_read_early(&mut self, target: LocalSlot) -> bool {
        let Some(link) = self.get(target).and_then(|outbox| outbox.link.clone()) else { return true };
        match link.read_turn.get() {
            ReadTurn::Awaited => false,
            ReadTurn::Given => {
                link.read_turn.set(ReadTurn::None);
                true
            }
            ReadTurn::None if self.spend_time(STEP) => true,
            ReadTurn::None => {
                link.read_turn.set(ReadTurn::Awaited);
                self.pacing.newcomers.push_back(target);
                false
            }
        }
    }

    /// `None` if a CONNECT step may run now; otherwise a receiver that completes when it may.
    pub fn await_turn(&mut self) -> Option<oneshot::Receiver<()>> {
        (!self.spend_time(STEP)).then(|| enqueue_step(&mut self.pacing.waiting))
    }

    /// As [`Self::await_turn`], for a SUBACK. One commit of the catalog can release hundreds of SUBACKs.
    pub fn await_suback_turn(&mut self) -> Option<oneshot::Receiver<()>> {
        (!self.spend_time(STEP)).then(|| enqueue_step(&mut self.pacing.subacks))
    }

    /// Starts a round and runs deferred work, after the thread has polled its sockets.
    pub(super) fn next_round(&mut self) {
        let round = self.pacing.exhausted_at.take().map(|at| at.elapsed()).unwrap_or_default();
        self.pacing.allowance = ALLOWANCE_MIN.max(round / ALLOWANCE_DIVISOR);
        let half = self.pacing.allowance / 2;
        while let Some(work) =
            self.pacing.live.pop_front_if(|work| self.pacing.allowance >= half + work.cost())
        {
            self.spend_time(work.cost());
            self.perform(work);
        }
        // Admitted clients advance twice as fast as new ones, but new ones never wait behind all backlogs.
        while self.pacing.exhausted_at.is_none() {
            let Pacing { newcomers, subacks, live, waiting, .. } = &mut self.pacing;
            let next = [
                newcomers.pop_front().map(Paced::Read),
                live.pop_front(),
                subacks.pop_front(),
                subacks.pop_front(),
                waiting.pop_front(),
                waiting.pop_front(),
            ];
            if next.iter().all(Option::is_none) {
                return;
            }
            for work in next.into_iter().flatten() {
                self.spend_time(work.cost());
                self.perform(work);
            }
        }
    }

    fn perform(&mut self, work: Paced) {
        match work {
            Paced::Page(target, page) => self.feeds().take_page(target, page),
            // The connection may have closed.
            Paced::Step(sender) => sender.send(()).unwrap_or_default(),
            Paced::Read(target) => {
                if let Some(link) = self.get(target).and_then(|outbox| outbox.link.as_ref()) {
                    link.read_turn.set(ReadTurn::Given);
                    link.wake();
                }
            }
        }
    }
}
