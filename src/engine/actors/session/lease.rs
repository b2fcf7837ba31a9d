//! Opens and closes this node's sessions through the Raft log.
//!
//! One command opens a session and another ends it. This node proposes the end when the connection closes, but any node
//! can end a session by takeover, revocation or eviction. No session leaks, even if the connection closes while its
//! session is being opened, or the close is proposed while the Raft log is full or has no leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use futures::future::{OptionFuture, join, join_all};
use parking_lot::Mutex;
use rookery_background::Backoff;
use rookery_thresholds::Threshold;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::actors::session::quiet_close;
use crate::actors::session::takeovers::Takeovers;
use crate::actors::space::table::Spaces;
use crate::clock;
use crate::domain::catalog::command::{CloseSession, OpenSession};
use crate::domain::catalog::{Catalog, PendingWill, WillKey, WillStage};
use crate::domain::connection_event::End;
use crate::domain::session::{ClientName, SessionId};
use crate::domain::stamp::Stamp;
use crate::store::Urgency;
use crate::store::{Barrier, CatalogHandle, Lease, LeaseState, StoreError};

const LOG_TARGET: &str = "rookery::actors::session_lease";

/// The backoff for retrying failed session closes.
const RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));

/// Maximum number of sessions retried at a time.
const RETRY_SESSIONS_MAX: Threshold = Threshold::new(1000, 2);

/// How long a reconnecting client's CONNACK waits for its previous last will to be reported, and then to be delivered.
/// Both may need a partition that is down.
const WILL_WAIT_MAX: Duration = Duration::from_secs(5);

/// The details of a disconnect that go into the Raft entry.
#[derive(Debug, Clone, Copy, Default)]
pub struct DisconnectDetails {
    /// Whether the will that the catalog keeps is published.
    pub publishes_will: bool,
    /// The new expiry of the persistent session, in seconds.
    pub expiry_s: Option<u32>,
    /// Why the connection closed; `None` if it closed before CONNACK.
    pub reason: Option<End>,
}

/// A session that a connection has asked for, shared by the connection and the command that opens it.
#[derive(Debug)]
pub struct SessionLease {
    pub id: SessionId,
    /// This node's epoch at the time of the request.
    pub epoch: u64,
    stage: AtomicU8,
    is_wake: AtomicBool,
    /// See [`quiet_close::has_slept`].
    has_slept: AtomicBool,
    has_taken_over: AtomicBool,
}

/// The session is being opened.
const ASKED: u8 = 0;
/// The session is open and connected.
const OPEN: u8 = 1;
/// The connection has ended, or the session could not be opened.
const OVER: u8 = 2;

impl SessionLease {
    /// Whether the connection has ended, or there is no session.
    pub fn is_over(&self) -> bool {
        self.stage.load(Ordering::Acquire) == OVER
    }

    /// A session that is requested but not yet open.
    pub fn new(id: SessionId, epoch: u64) -> Arc<Self> {
        Arc::new(Self {
            id,
            epoch,
            stage: AtomicU8::new(ASKED),
            is_wake: AtomicBool::new(false),
            has_slept: AtomicBool::new(false),
            has_taken_over: AtomicBool::new(false),
        })
    }

    /// Whether a device has opened the session after a long sleep.
    pub fn is_wake(&self) -> bool {
        self.is_wake.load(Ordering::Relaxed)
    }

    /// Whether opening the session has ended another connection.
    pub fn has_taken_over(&self) -> bool {
        self.has_taken_over.load(Ordering::Relaxed)
    }

    /// How soon the session's commands must be committed. Wakes share the commits of a busy node, because a commit
    /// costs far more than a command. Any other client may be waiting in a loop, which a delay would slow down.
    pub fn urgency(&self) -> Urgency {
        if self.is_wake() { Urgency::Deferrable } else { Urgency::Immediate }
    }
}

/// Begins and ends the sessions of this node.
pub struct SessionLeases {
    catalog: CatalogHandle,
    lease: Lease,
    barrier: Barrier,
    spaces: Arc<Spaces>,
    /// Limits the rate of session takeovers.
    pub takeovers: Arc<Takeovers>,
    /// Disconnected sessions whose close is not committed yet, at most one entry per session.
    closing: Mutex<BTreeMap<SessionId, Closing>>,
}

#[derive(Debug, Clone, Copy)]
struct Closing {
    epoch: u64,
    details: DisconnectDetails,
    /// Whether the proposal has failed and must be retried.
    is_refused: bool,
}

impl SessionLeases {
    pub fn new(catalog: CatalogHandle, lease: Lease, barrier: Barrier, spaces: Arc<Spaces>) -> Arc<Self> {
        let (takeovers, closing) = (Arc::default(), Mutex::default());
        Arc::new(Self { catalog, lease, barrier, spaces, takeovers, closing })
    }

    /// Opens a session. `done` gets either the error, or success once the session is open here and any session that it
    /// replaces has ended on its node. It is called once, on any thread, possibly before this returns. If the session
    /// opens after its connection has closed, `done` is not called.
    pub fn open(
        self: &Arc<Self>,
        session_lease: &Arc<SessionLease>,
        command: OpenSession,
        done: impl FnOnce(Result<(), StoreError>) + Send + 'static,
    ) {
        let (this, session_lease) = (Arc::clone(self), Arc::clone(session_lease));
        let takes_over = command.principal.device().is_some() && !command.client_id.is_empty();
        if let Some(device) = command.principal.device() {
            self.catalog.read(|catalog| {
                let is_wake = catalog.is_waking(device, command.at);
                let has_slept = is_wake && quiet_close::has_slept(catalog, &command);
                session_lease.is_wake.store(is_wake, Ordering::Relaxed);
                session_lease.has_slept.store(has_slept, Ordering::Relaxed);
            });
        }
        self.catalog.open_session_async(command, session_lease.urgency(), move |result| match result {
            Ok(opened) => {
                if session_lease
                    .stage
                    .compare_exchange(ASKED, OPEN, Ordering::AcqRel, Ordering::Acquire)
                    .is_err()
                {
                    this.close(session_lease.id, session_lease.epoch, DisconnectDetails::default());
                } else {
                    session_lease.has_taken_over.store(opened.replaced.is_some(), Ordering::Relaxed);
                    let takes_over = takes_over || opened.replaced.is_some();
                    let after =
                        this.catalog.read(|it| this.awaited(it, session_lease.id, opened.index, takes_over));
                    this.barrier.wait(after, move || done(Ok(())));
                }
            }
            Err(error) => {
                session_lease.stage.store(OVER, Ordering::Release);
                // The open may still be applied, so propose a close after it.
                if error.may_have_applied() {
                    this.close(session_lease.id, session_lease.epoch, DisconnectDetails::default());
                }
                done(Err(error));
            }
        });
    }

    /// The Raft index that must be in effect on all nodes before the session opened at `index` gets its CONNACK.
    fn awaited(&self, catalog: &Catalog, id: SessionId, index: u64, takes_over: bool) -> u64 {
        let persistent = catalog.persistent_session_of(id).and_then(|id| catalog.session(id));
        // An earlier entry may have taken over an older session of this client whose connection is not closed yet, even
        // though the session that replaced it has already ended.
        let last_end = if takes_over || persistent.is_some() { self.spaces.last_end() } else { 0 };
        // Also wait for this entry if other nodes must act on it: to route QoS 0 to a persistent session's new
        // connection, or to suppress the last will of an older registry or broker session with the same client ID.
        let is_news = persistent.map_or_else(
            || !takes_over && catalog.has_duplicate_client_id(id),
            |it| !it.subscriptions.is_empty(),
        );
        if is_news { last_end.max(index) } else { last_end }
    }

    /// A future that waits until all subscribers and queues have a reconnecting client's earlier last wills, so that no
    /// will arrives after the client's new messages. `None` if there is nothing to wait for.
    ///
    /// A client is recognized by its client ID, and also by the topic of its new connection's will, whose key is `own`.
    pub fn earlier_wills(
        self: &Arc<Self>,
        client: ClientName,
        own: WillKey,
    ) -> Option<impl Future<Output = ()> + use<>> {
        let client = Some(client).filter(|client| !client.client_id.is_empty());
        let (client, on_topic) = self.catalog.read(|catalog| {
            let is_under_way = |client: &ClientName| {
                catalog.earlier_will(client).is_some()
                    || catalog.spooled_will(client).is_some()
                    || self.spaces.last_will(client) > 0
            };
            (client.filter(is_under_way), self.earlier_wills_on_topic(catalog, own))
        });
        if client.is_none() && on_topic.is_none() {
            return None;
        }
        let this = Arc::clone(self);
        Some(async move {
            let of_client = OptionFuture::from(client.as_ref().map(|it| this.until_wills_of_client(it)));
            let on_topic =
                OptionFuture::from(on_topic.as_ref().map(|(own, it)| this.until_wills_on_topic(own, it)));
            join(of_client, on_topic).await;
        })
    }

    /// The will `own`, and the pending wills on its topic whose connections are known to be over. `None` if no will on
    /// that topic can be under way.
    fn earlier_wills_on_topic(
        &self,
        catalog: &Catalog,
        own: WillKey,
    ) -> Option<(Arc<PendingWill>, Vec<WillKey>)> {
        let own = catalog.pending_will(own)?;
        let mut pending = catalog.wills_on_topic_of(own)?;
        pending.retain(|&(id, epoch)| catalog.open_connection(id, epoch).is_none() || self.is_closing(id));
        let is_under_way = !pending.is_empty() || self.spaces.last_will_on_topic_of(own) > 0;
        is_under_way.then(|| (Arc::clone(own), pending))
    }

    async fn until_wills_of_client(&self, client: &ClientName) {
        while let Some(key) = self.catalog.read(|it| it.earlier_will(client)) {
            let is_late = timeout(WILL_WAIT_MAX, self.catalog.until_will_ended(key)).await.is_err();
            // A due will only waits for its turn among the wills of a failed node.
            let is_stuck = |it: &Catalog| it.pending_will(key).is_some_and(|it| it.stage != WillStage::Ended);
            if is_late && self.catalog.read(is_stuck) {
                return;
            }
        }
        self.until_will_delivered(self.spaces.last_will(client), |it| it.spooled_will(client)).await;
    }

    async fn until_wills_on_topic(&self, own: &PendingWill, pending: &[WillKey]) {
        let published = join_all(pending.iter().map(|key| self.catalog.until_will_ended(*key)));
        if timeout(WILL_WAIT_MAX, published).await.is_ok() {
            let index = self.spaces.last_will_on_topic_of(own);
            self.until_will_delivered(index, |it| it.spooled_will_on_topic_of(own)).await;
        }
    }

    /// Waits until the entry at `index` is in effect on all nodes, and the queues have the `spooled` will.
    async fn until_will_delivered(&self, index: u64, spooled: impl FnOnce(&Catalog) -> Option<Stamp>) {
        let delivered = async {
            let (done, is_everywhere) = oneshot::channel::<()>();
            self.barrier.wait(index, move || drop(done));
            let _is_over = is_everywhere.await;
            if let Some(stamp) = self.catalog.read(spooled) {
                self.catalog.until_spool_taken(stamp, &*self.spaces).await;
            }
        };
        let _is_late = timeout(WILL_WAIT_MAX, delivered).await;
    }

    /// Closes the session of a connection that has ended.
    pub fn leave(self: &Arc<Self>, session_lease: &SessionLease, details: DisconnectDetails) {
        // A session that is still being opened is closed by `open`.
        if session_lease.stage.swap(OVER, Ordering::AcqRel) != OPEN {
            return;
        }
        let (id, epoch) = (session_lease.id, session_lease.epoch);
        let may_wait = session_lease.has_slept.load(Ordering::Relaxed)
            && details.reason == Some(End::Disconnected)
            // A takeover or a crash would discard the new expiry.
            && details.expiry_s.is_none()
            && self.catalog.read(|catalog| quiet_close::may_wait(catalog, id, epoch));
        if may_wait {
            self.propose_close(id, epoch, details, Urgency::Piggyback);
        } else {
            self.close(id, epoch, details);
        }
    }

    /// As [`Self::leave`], for a connection whose last will is in flight: the returned function closes the session. A
    /// client that reconnects before then takes the session over, and so waits for the will.
    pub fn leave_later(
        self: &Arc<Self>,
        session_lease: &SessionLease,
        details: DisconnectDetails,
    ) -> impl FnOnce() + use<> {
        session_lease.stage.store(OVER, Ordering::Release);
        let (this, id, epoch) = (Arc::clone(self), session_lease.id, session_lease.epoch);
        self.closing.lock().insert(id, Closing { epoch, details, is_refused: false });
        move || this.close(id, epoch, details)
    }

    /// Whether the command that ends the session is pending.
    pub fn is_closing(&self, id: SessionId) -> bool {
        self.closing.lock().contains_key(&id)
    }

    /// The number of disconnected sessions whose close is not committed yet.
    pub fn closing_count(&self) -> usize {
        self.closing.lock().len()
    }

    fn close(self: &Arc<Self>, id: SessionId, epoch: u64, details: DisconnectDetails) {
        // Without a last will, nobody waits: a client that returns first takes its session over.
        let urgency = if details.publishes_will { Urgency::Immediate } else { Urgency::Background };
        self.propose_close(id, epoch, details, urgency);
    }

    fn propose_close(
        self: &Arc<Self>,
        id: SessionId,
        epoch: u64,
        details: DisconnectDetails,
        urgency: Urgency,
    ) {
        self.closing.lock().insert(id, Closing { epoch, details, is_refused: false });
        let this = Arc::clone(self);
        let DisconnectDetails { publishes_will, expiry_s, reason } = details;
        let command = CloseSession { id, epoch, at: clock::now(), publishes_will, expiry_s, reason };
        self.catalog.close_session_async(command, urgency, move |result| {
            let mut closing = this.closing.lock();
            match result {
                Err(error) => {
                    tracing::debug!(target: LOG_TARGET, %error, session = %id, "cannot commit the end of a session; retrying");
                    if let Some(entry) = closing.get_mut(&id) {
                        entry.is_refused = true;
                    }
                }
                Ok(()) => {
                    closing.remove(&id);
                }
            }
        });
    }

    /// Retries the closes that the Raft log refused, for as long as the node runs.
    pub async fn retry(self: Arc<Self>) {
        let (mut backoff, mut before) = (RETRY, 0);
        loop {
            tokio::time::sleep(backoff.next_delay()).await;
            let left = self.closing_count();
            let refused = self.take_refused();
            // Back off only while the Raft log accepts nothing.
            if refused.is_empty() || left < before {
                backoff.reset();
            }
            before = left;
            for (id, Closing { epoch, details, .. }) in refused {
                self.close(id, epoch, details);
            }
        }
    }

    /// The failed closes to retry. Discards closes from earlier epochs, whose sessions ended with the epoch.
    fn take_refused(&self) -> Vec<(SessionId, Closing)> {
        let mut closing = self.closing.lock();
        if let LeaseState::Serving { epoch: current } = &*self.lease.state().borrow() {
            closing.retain(|_, entry| entry.epoch == *current);
        }
        let refused = closing.iter().filter(|(_, entry)| entry.is_refused);
        refused.map(|(id, entry)| (*id, *entry)).take(RETRY_SESSIONS_MAX.get()).collect()
    }
}
