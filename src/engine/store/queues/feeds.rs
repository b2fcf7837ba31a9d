//! The leader's side of feeds: a connection long-polls for the next page of its queue.
//!
//! Pages contain only applied messages and requests can be repeated, so losing a leader or a frame loses nothing.
//! Backlog and live messages take the same path, which keeps them in order.
//!
//! Attaching and detaching a connection are log entries. A resumed session usually has no messages, so its fetch is
//! *lazy*: the leader holds it in memory, and attaches the connection only if the queue gets something to deliver.
//!
//! A resumed session also sends a *probe*, because its responses wait for the start of its backlog. The leader answers
//! the probe from memory if there is no backlog.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::time::Duration;

use rangemap::RangeSet;
use rookery_cluster::partitions::RequestOrigin;

use super::ready_fetches::ReadyFetches;
use super::turn::{BACKLOG_BYTES, LeaderTurn};
use crate::domain::queue::command::{QueueChange, QueueCommand};
use crate::domain::queue::exchanges::Exchanges;
use crate::domain::queue::feed::{PAGE_BYTES_MIN, QueuePage};
use crate::domain::queue::state::{Queue, QueueState};
use crate::domain::queue::{QueueId, QueuePosition};
use crate::store::wire::queue_request::{Fetch, FetchKind, QueueAnswer};

/// How long a new connection waits for the previous connection to report its progress. Without that report, unsent
/// messages would be marked as duplicates, and some acknowledged messages would be redelivered.
const DETACH_WAIT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Feeds {
    waiting: BTreeMap<QueueId, Waiting>,
    /// Queues whose fetch may be answerable now. Each queue is listed once for the node that requests it.
    ready: ReadyFetches,
    /// Ready queues with a large next page in memory. They wait separately, so that a large broadcast does not delay
    /// small messages.
    large: ReadyFetches,
    /// Ready queues whose next page is on disk. They wait separately, so that backlogs do not delay live messages.
    on_disk: ReadyFetches,
    /// Queues waiting for their previous connection to detach, with the deadline.
    awaiting_detach: VecDeque<(Duration, QueueId)>,
    /// Cancelled fetches, and whether this leader has proposed to attach each. Emptied in every turn.
    cancelled: Vec<(Fetch, bool)>,
    /// At most one probe per connection. Emptied in every turn.
    probes: Vec<(RequestOrigin, Fetch)>,
}

struct Waiting {
    requester: RequestOrigin,
    fetch: Fetch,
    is_ready: bool,
    waits_until: Option<Duration>,
    is_attaching: bool,
}

impl Feeds {
    pub(super) fn add_request(&mut self, requester: RequestOrigin, fetch: Fetch) {
        let known = self.waiting.get(&fetch.queue);
        if fetch.kind == FetchKind::Probe {
            self.probes.push((requester, fetch));
        } else if fetch.kind == FetchKind::Cancelled {
            let own =
                known.filter(|known| known.fetch.connection == fetch.connection).map(|it| it.is_attaching);
            self.cancelled.push((fetch, own == Some(true)));
            if own.is_some() {
                self.waiting.remove(&fetch.queue);
            }
        } else if known
            .is_none_or(|known| (known.fetch.connection, known.fetch.from) <= (fetch.connection, fetch.from))
        {
            // A client that has moved must not wait for room in the stream to its previous node.
            let is_ready =
                known.is_some_and(|known| known.is_ready && known.requester.node_id == requester.node_id);
            self.waiting.insert(
                fetch.queue,
                Waiting { requester, fetch, is_ready, waits_until: None, is_attaching: false },
            );
            self.mark_ready(fetch.queue);
        }
    }

    /// Schedules the fetch that waits for a queue that has changed.
    pub(super) fn mark_ready(&mut self, id: QueueId) {
        if let Some(waiting) = self.waiting.get_mut(&id)
            && !std::mem::replace(&mut waiting.is_ready, true)
        {
            self.ready.push(waiting.requester.node_id, id);
        }
    }

    /// Discards the fetch of a deleted queue.
    pub(super) fn forget(&mut self, id: QueueId) {
        self.waiting.remove(&id);
    }

    /// Answers fetches whose next page is in memory. Returns whether any must wait for the next turn.
    pub(super) fn serve(&mut self, turn: &mut LeaderTurn<'_>) -> io::Result<bool> {
        self.answer_probes(turn);
        for (Fetch { queue: id, connection, .. }, is_attaching) in std::mem::take(&mut self.cancelled) {
            let is_attached =
                |queue: &Queue| queue.state.connection == connection && queue.state.node.is_some();
            if is_attaching || turn.saved.machine.queue(id).as_deref().is_some_and(is_attached) {
                turn.propose(
                    connection,
                    vec![QueueCommand::Change(id, QueueChange::Detach { connection, sent: 0 })],
                );
            }
        }
        while let Some((_, id)) = self.awaiting_detach.pop_front_if(|(until, _)| *until <= turn.elapsed) {
            self.mark_ready(id);
        }
        while !turn.is_spent()
            && let Some((node_id, id)) = self.ready.pop(|node_id| turn.actions.has_room(node_id))
        {
            turn.step();
            let found = self.waiting.get(&id).zip(turn.saved.machine.queue(id));
            if found.as_ref().is_some_and(|(waiting, queue)| needs_disk(&waiting.fetch, queue)) {
                self.on_disk.push(node_id, id);
            } else if found.is_some_and(|(waiting, queue)| is_large(&waiting.fetch, &queue)) {
                self.large.push(node_id, id);
            } else {
                self.serve_one(node_id, id, turn)?;
            }
        }
        self.serve_large(turn)?;
        Ok(!self.ready.is_empty() || !self.large.is_empty())
    }

    /// Uses the rest of the turn's budget, but answers at least one fetch.
    fn serve_large(&mut self, turn: &mut LeaderTurn<'_>) -> io::Result<()> {
        while let Some((node_id, id)) = self.large.pop(|node_id| turn.actions.has_room(node_id)) {
            // A checkpoint may have saved the page meanwhile.
            let found = self.waiting.get(&id).zip(turn.saved.machine.queue(id));
            if found.is_some_and(|(waiting, queue)| needs_disk(&waiting.fetch, &queue)) {
                self.on_disk.push(node_id, id);
            } else {
                self.serve_one(node_id, id, turn)?;
            }
            if !turn.step() {
                break;
            }
        }
        Ok(())
    }

    fn answer_probes(&mut self, turn: &mut LeaderTurn<'_>) {
        for (requester, Fetch { queue: id, connection, .. }) in std::mem::take(&mut self.probes) {
            if turn.saved.machine.queue(id).is_none_or(|queue| !has_backlog(&queue.state)) {
                turn.actions.answer(requester, QueueAnswer::default().encode());
            } else if let Some(waiting) =
                self.waiting.get_mut(&id).filter(|it| it.fetch.connection == connection)
            {
                // The connection now needs a page, even if acknowledgements or limits empty the queue first.
                waiting.fetch.kind = FetchKind::Eager;
                self.mark_ready(id);
            }
        }
    }

    /// Answers fetches whose next page is on disk, within this turn's budget.
    pub(super) fn serve_backlogs(&mut self, turn: &mut LeaderTurn<'_>) -> io::Result<()> {
        while turn.spent_bytes <= BACKLOG_BYTES.get()
            && let Some((node_id, id)) = self.on_disk.pop(|node_id| turn.actions.has_room(node_id))
        {
            turn.step();
            // Large pages save round trips for a single client, but would make the other backlogs wait.
            if let Some(Waiting { fetch, .. }) =
                self.waiting.get_mut(&id).filter(|_| !self.on_disk.is_empty())
            {
                fetch.bytes_max = fetch.bytes_max.min(BACKLOG_BYTES.get() as u32 / 2);
            }
            self.serve_one(node_id, id, turn)?;
        }
        Ok(())
    }

    pub(super) fn has_backlog_fetches(&self) -> bool {
        !self.on_disk.is_empty()
    }

    /// Handles the fetch of a queue, unless another node has requested the queue since.
    fn serve_one(&mut self, node_id: u64, id: QueueId, turn: &mut LeaderTurn<'_>) -> io::Result<()> {
        let Some(waiting) = self.waiting.get_mut(&id).filter(|it| it.requester.node_id == node_id) else {
            return Ok(());
        };
        waiting.is_ready = false;
        let connection = waiting.fetch.connection;
        let queue = turn.saved.machine.queue(id);
        let queue = queue.as_deref();
        let is_finished = match queue.filter(|queue| queue.state.connection >= connection) {
            Some(queue) if queue.state.connection > connection || queue.state.node.is_none() => true,
            Some(queue) => answer(waiting, queue, turn)?,
            None if waiting.fetch.kind == FetchKind::Lazy && queue.is_none_or(is_idle) => false,
            // A failed node cancels no fetch, and its fence has detached only the connections that were attached.
            None if waiting.fetch.kind == FetchKind::Lazy && has_failed_since(waiting, turn) => true,
            None => {
                let is_attached = queue.is_some_and(|queue| queue.state.node.is_some());
                if is_attached && waiting.waits_until.is_none() {
                    self.awaiting_detach
                        .push_back((*waiting.waits_until.insert(turn.elapsed + DETACH_WAIT), id));
                }
                let waits = is_attached && waiting.waits_until > Some(turn.elapsed);
                if !waits && !std::mem::replace(&mut waiting.is_attaching, true) {
                    let attach = QueueChange::Attach { connection, node: waiting.requester.node_id as u32 };
                    turn.propose(connection, vec![QueueCommand::Change(id, attach)]);
                }
                false
            }
        };
        if is_finished {
            self.waiting.remove(&id);
        }
        Ok(())
    }
}

/// Whether a new connection would get nothing from this queue, and need not take over from another.
fn is_idle(Queue { state, .. }: &Queue) -> bool {
    !has_backlog(state) && state.node.is_none() && state.exchanges.is_none()
}

/// Whether a new connection would be sent a PUBLISH or PUBREL.
fn has_backlog(state: &QueueState) -> bool {
    state.head.number < state.end.number
        || state.exchanges.as_ref().is_some_and(|exchanges| !exchanges.abandoned.is_empty())
        || state.drop_history().is_some_and(|drops| !drops.missed.is_empty())
}

/// Whether the epoch in which a connection was opened is known to have ended.
fn has_failed_since(waiting: &Waiting, turn: &LeaderTurn<'_>) -> bool {
    let (catalog, opened) = (turn.catalog(), waiting.fetch.connection);
    let epoch = catalog.epoch_of_node(waiting.requester.node_id as u32);
    catalog.stamp() >= opened && epoch.is_none_or(|epoch| epoch > opened.index)
}

/// The messages that the requested page may contain. In format 3, the feed itself skips acknowledged messages.
fn wanted(fetch: &Fetch, state: &QueueState) -> Range<QueuePosition> {
    let rest = fetch.from.unwrap_or_default().max(state.head)..state.end;
    if state.ledger.is_none() {
        return rest;
    }
    state.waiting_in(&rest).next().unwrap_or(state.end..state.end)
}

/// The dropped QoS 2 messages in `skipped` that an earlier connection may have sent.
fn abandoned_in(state: &QueueState, skipped: Range<u64>) -> Option<Box<Exchanges>> {
    let sent = Some(skipped.start..skipped.end.min(state.sent))
        .filter(|it| !it.is_empty() && state.ledger.is_some())?;
    let overlapping = state.exchanges.as_ref()?.abandoned.overlapping(&sent);
    let abandoned: RangeSet<u64> =
        overlapping.map(|it| it.start.max(sent.start)..it.end.min(sent.end)).collect();
    (!abandoned.is_empty()).then(|| Box::new(Exchanges { abandoned, ..Exchanges::default() }))
}

fn is_large(fetch: &Fetch, queue: &Queue) -> bool {
    let Range { start, end } = wanted(fetch, &queue.state);
    queue.state.connection == fetch.connection && end.offset - start.offset > u64::from(PAGE_BYTES_MIN.get())
}

fn needs_disk(fetch: &Fetch, queue: &Queue) -> bool {
    queue.state.connection == fetch.connection
        && wanted(fetch, &queue.state).start.number < queue.first_unsaved()
}

/// Sends the next page and returns whether there was one. The first page is sent even if it is empty, because the
/// connection needs the queue's exchanges.
fn answer(waiting: &Waiting, queue: &Queue, turn: &mut LeaderTurn<'_>) -> io::Result<bool> {
    let state = &queue.state;
    let fetch = waiting.fetch;
    let Range { start: first, end } = wanted(&fetch, state);
    let count = end.number.min(state.read_limit()).saturating_sub(first.number);
    // An empty page tells the feed that there is nothing more to redeliver.
    let skips_sent =
        |from: QueuePosition| state.ledger.is_some() && from.number < first.number.min(state.sent);
    if count == 0 && fetch.from.is_some_and(|from| !skips_sent(from)) {
        return Ok(false);
    }
    let messages = turn.read(fetch.queue, queue, first.number, count, fetch.bytes_max)?;
    let exchanges = match fetch.from {
        None => state.exchanges.clone(),
        Some(from) => abandoned_in(state, from.number..first.number),
    };
    let page = QueuePage { first, messages, sent: state.sent, exchanges, has_ledger: turn.has_ledgers() };
    let has_large = page.messages.iter().any(|message| message.is_large());
    turn.send_page(waiting.requester, page, has_large);
    Ok(true)
}
