//! Simulates how the connection of a persistent session uses its queue.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::world::World;
use crate::domain::catalog::{CloseSession, Command};
use crate::domain::queue::QueueAddress;
use crate::domain::queue::command::{QueueBatch, QueueChange, QueueCommand};
use crate::domain::queue::feed::{Feed, QueuePage};
use crate::domain::session::SessionId;
use crate::domain::stamp::Stamp;
use crate::store::Urgency;
use crate::store::queues::{Fetch, FetchKind, PendingRequest, Queues};

/// A flag that is set once a partition has applied a submitted batch.
#[derive(Clone, Default)]
pub(super) struct Applied(Arc<AtomicBool>);

impl Applied {
    pub(super) fn submit(queues: &Queues, partition: u16, epoch: u64, batch: &QueueBatch) -> Self {
        let applied = Self::default();
        let flag = Arc::clone(&applied.0);
        let urgency = if batch.commands.len() > 2 { Urgency::Immediate } else { Urgency::Deferrable };
        queues.submit_awaited(partition, epoch, batch, urgency, move || flag.store(true, Ordering::Relaxed));
        applied
    }

    pub(super) fn is_done(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

pub(super) struct Connection {
    pub(super) id: SessionId,
    pub(super) epoch: u64,
    pub(super) attached: Stamp,
    pub(super) feed: Feed,
    address: QueueAddress,
    queues: Queues,
    request: Option<PendingRequest>,
    /// The kind of the next fetch.
    kind: FetchKind,
    page: Arc<Mutex<Option<QueuePage>>>,
}

impl Connection {
    /// Creates the connection for a session that was just opened on a serving node.
    pub(super) fn new(world: &World, (id, epoch): (SessionId, u64)) -> Self {
        let session = world.catalog.persistent_session_of(id).unwrap();
        let (address, attached) =
            (QueueAddress::of(session).unwrap(), world.catalog.persistence(session).unwrap().attached);
        let (queues, (feed, request, page)) =
            (world.serving(id.node).unwrap().0.queues.clone(), Default::default());
        Self { id, epoch, attached, feed, address, queues, request, kind: FetchKind::Eager, page }
    }

    /// Makes the first fetch lazy, and sends it with a probe. The flag is set if the queue has no backlog.
    pub(super) fn probe(&mut self) -> (PendingRequest, Arc<AtomicBool>) {
        self.kind = FetchKind::Lazy;
        self.fetch();
        let is_empty = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_empty);
        (self.send(FetchKind::Probe, move || flag.store(true, Ordering::Relaxed)), is_empty)
    }

    fn send(&self, kind: FetchKind, on_answer: impl FnOnce() + Send + 'static) -> PendingRequest {
        let fetch =
            Fetch { queue: self.address.queue, connection: self.attached, from: None, bytes_max: 0, kind };
        self.queues.fetch(self.address.partition, fetch, |_| on_answer())
    }

    pub(super) fn is_lost(&self, world: &World) -> bool {
        world.serving(self.id.node).is_none_or(|(_, epoch)| epoch != self.epoch)
    }

    /// Returns the received page, if there is one. Otherwise requests the next page.
    pub(super) fn fetch(&mut self) -> Option<QueuePage> {
        if let Some(page) = self.page.lock().take() {
            (self.request, self.kind) = (None, FetchKind::Eager);
            return Some(page);
        }
        let (from, bytes_max) = self.feed.wanted(false).filter(|_| self.request.is_none())?;
        let fetch =
            Fetch { queue: self.address.queue, connection: self.attached, from, bytes_max, kind: self.kind };
        let page = Arc::clone(&self.page);
        self.request =
            Some(self.queues.fetch(self.address.partition, fetch, move |found| *page.lock() = found));
        None
    }

    pub(super) fn change(&self, changes: Vec<QueueChange>) -> Applied {
        let commands =
            changes.into_iter().map(|change| QueueCommand::Change(self.address.queue, change)).collect();
        self.submit(self.address.partition, commands)
    }

    pub(super) fn submit(&self, partition: u16, commands: Vec<QueueCommand>) -> Applied {
        Applied::submit(&self.queues, partition, self.epoch, &QueueBatch { stamp: self.attached, commands })
    }

    /// Returns the cancellation of a lazy fetch, which is resent for as long as the caller keeps it.
    pub(super) fn close(mut self, world: &mut World) -> Option<PendingRequest> {
        let cancellation = (self.kind == FetchKind::Lazy).then(|| self.send(FetchKind::Cancelled, || {}));
        if cancellation.is_none() {
            let mut changes = self.feed.report().changes;
            changes.push(QueueChange::Detach { connection: self.attached, sent: self.feed.sent_below() });
            self.change(changes);
        }
        let (id, epoch, at) = (self.id, self.epoch, world.now());
        let close = CloseSession { id, epoch, at, publishes_will: false, expiry_s: None, reason: None };
        world.apply(Command::CloseSession(close)).unwrap();
        cancellation
    }
}
