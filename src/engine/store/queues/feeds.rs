//! The leader's side of feeds: a connection asks for the next page of its queue, and is answered when there is one.
//!
//! Pages hold only what is applied, and a request may be repeated, so nothing is lost with a leader or a frame. Backlog
//! and live messages take this one way, which gives them one order.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::time::Duration;

use rookery_cluster::partitions::Asker;

use super::turn::{BACKLOG_BYTES, LeaderTurn};
use crate::domain::queue::command::{QueueChange, QueueCommand};
use crate::domain::queue::feed::QueuePage;
use crate::domain::queue::state::Queue;
use crate::domain::queue::{QueueId, QueuePosition, SPAN};
use crate::store::wire::queue_request::{Fetch, QueueAnswer};

/// How long a new connection waits for the one before to say how far it has come. Without that, messages that it was
/// never sent would be marked as repeated, and some that it has acknowledged would come again.
const DETACH_WAIT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Feeds {
    waiting: BTreeMap<QueueId, Waiting>,
    /// Those to look at, each once.
    due: VecDeque<QueueId>,
    /// Those of them whose next page is on disk. They wait apart, so that live messages need not wait for backlogs.
    behind: VecDeque<QueueId>,
    /// Those that wait for the connection before, with the time up to which they do.
    patient: VecDeque<(Duration, QueueId)>,
}

struct Waiting {
    asker: Asker,
    fetch: Fetch,
    is_due: bool,
    waits_until: Option<Duration>,
    is_attaching: bool,
}

impl Feeds {
    pub(super) fn ask(&mut self, asker: Asker, fetch: Fetch) {
        let known = self.waiting.get(&fetch.queue);
        if known
            .is_none_or(|known| (known.fetch.connection, known.fetch.from) <= (fetch.connection, fetch.from))
        {
            let is_due = known.is_some_and(|known| known.is_due);
            self.waiting.insert(
                fetch.queue,
                Waiting { asker, fetch, is_due, waits_until: None, is_attaching: false },
            );
            self.look_at(fetch.queue);
        }
    }

    /// The queue has changed.
    pub(super) fn look_at(&mut self, id: QueueId) {
        if self.waiting.get_mut(&id).is_some_and(|waiting| !std::mem::replace(&mut waiting.is_due, true)) {
            self.due.push_back(id);
        }
    }

    /// The queue is gone.
    pub(super) fn forget(&mut self, id: QueueId) {
        self.waiting.remove(&id);
    }

    /// Serves those that need no disk. Returns whether some could not be served yet.
    pub(super) fn serve(&mut self, turn: &mut LeaderTurn<'_>) -> io::Result<bool> {
        while let Some((_, id)) = self.patient.pop_front_if(|(until, _)| *until <= turn.elapsed) {
            self.look_at(id);
        }
        for _ in 0..self.due.len() {
            let Some(id) = self.due.pop_front_if(|_| turn.step()) else { break };
            let found = self.waiting.get(&id).zip(turn.saved.machine.queue(id));
            if found.is_some_and(|(waiting, queue)| is_behind(&waiting.fetch, queue)) {
                self.behind.push_back(id);
            } else if !self.serve_one(id, turn)? {
                self.due.push_back(id);
            }
        }
        Ok(!self.due.is_empty())
    }

    /// Serves the others.
    pub(super) fn catch_up(&mut self, turn: &mut LeaderTurn<'_>) -> io::Result<()> {
        for _ in 0..self.behind.len() {
            let Some(id) = self.behind.pop_front_if(|_| turn.spent_bytes <= BACKLOG_BYTES && turn.step())
            else {
                break;
            };
            // Large pages are for a client that drains its queue alone, and would else wait for each.
            if let Some(Waiting { fetch, .. }) = self.waiting.get_mut(&id).filter(|_| !self.behind.is_empty())
            {
                fetch.bytes_max = fetch.bytes_max.min(BACKLOG_BYTES as u32 / 2);
            }
            if !self.serve_one(id, turn)? {
                self.behind.push_back(id);
            }
        }
        Ok(())
    }

    pub(super) fn are_behind(&self) -> bool {
        !self.behind.is_empty()
    }

    /// Returns false if the way to its node has no room.
    fn serve_one(&mut self, id: QueueId, turn: &mut LeaderTurn<'_>) -> io::Result<bool> {
        let Some(waiting) = self.waiting.get_mut(&id) else { return Ok(true) };
        if !turn.actions.has_room(waiting.asker.node_id) {
            return Ok(false);
        }
        waiting.is_due = false;
        let (connection, queue) = (waiting.fetch.connection, turn.saved.machine.queue(id));
        let is_over = match queue.filter(|queue| queue.state.connection >= connection) {
            Some(queue) if queue.state.connection > connection || queue.state.node.is_none() => true,
            Some(queue) => answer(waiting, queue, turn)?,
            None => {
                let is_taken = queue.is_some_and(|queue| queue.state.node.is_some());
                if is_taken && waiting.waits_until.is_none() {
                    self.patient.push_back((*waiting.waits_until.insert(turn.elapsed + DETACH_WAIT), id));
                }
                let waits = is_taken && waiting.waits_until > Some(turn.elapsed);
                if !waits && !std::mem::replace(&mut waiting.is_attaching, true) {
                    let attach = QueueChange::Attach { connection, node: waiting.asker.node_id as u32 };
                    turn.propose(connection, vec![QueueCommand::Change(id, attach)]);
                }
                false
            }
        };
        if is_over {
            self.waiting.remove(&id);
        }
        Ok(true)
    }
}

/// Where the page begins.
fn first_wanted(fetch: &Fetch, queue: &Queue) -> QueuePosition {
    fetch.from.map_or(queue.state.head, |from| from.max(queue.state.head))
}

fn is_behind(fetch: &Fetch, queue: &Queue) -> bool {
    queue.state.connection == fetch.connection && first_wanted(fetch, queue).number < queue.first_unsaved()
}

/// Sends the next page, if there is one. The first is sent even if it is empty: the connection needs its exchanges.
fn answer(waiting: &Waiting, queue: &Queue, turn: &mut LeaderTurn<'_>) -> io::Result<bool> {
    let (state, fetch) = (&queue.state, waiting.fetch);
    let first = first_wanted(&fetch, queue);
    let count = state.end.number.min(state.head.number + SPAN).saturating_sub(first.number);
    if count == 0 && fetch.from.is_some() {
        return Ok(false);
    }
    let messages = turn.read((fetch.queue, queue), first.number, count, fetch.bytes_max)?;
    let exchanges = state.exchanges.as_ref().filter(|_| fetch.from.is_none()).cloned();
    let page = QueuePage { first, messages, sent: state.sent, exchanges };
    turn.actions.answer(waiting.asker, QueueAnswer { page, ..QueueAnswer::default() }.encode());
    Ok(true)
}
