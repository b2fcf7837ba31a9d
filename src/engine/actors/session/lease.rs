//! How the sessions of this node begin and end in the log.
//!
//! A session is opened by a command, and lasts until a command ends it: this node's own, when the connection has ended,
//! or another node's, which takes it over, revokes it or evicts this node. A connection may end while its session is
//! still being opened, and the end may find the log full or without a leader; neither leaves a session behind.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_background::Backoff;

use crate::actors::session::takeovers::Takeovers;
use crate::actors::space::table::Spaces;
use crate::clock;
use crate::domain::catalog::command::{CloseSession, OpenSession};
use crate::domain::session::SessionId;
use crate::store::{Barrier, CatalogHandle, Lease, LeaseState, StoreError};

const LOG_TARGET: &str = "rookery::actors::session_lease";

/// The waits before sessions that could not be closed are tried again.
const RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));

/// Maximum number of sessions retried at a time.
const RETRY_SESSIONS_MAX: usize = 1000;

/// A session that a connection has asked for, shared by the connection and the command that opens it.
#[derive(Debug)]
pub struct SessionLease {
    /// The session.
    pub id: SessionId,
    /// The epoch of this node in which it was asked for.
    pub epoch: u64,
    stage: AtomicU8,
}

/// The session is being opened.
const ASKED: u8 = 0;
/// It is open, and its connection lives.
const OPEN: u8 = 1;
/// The connection has ended, or the session could not be opened.
const OVER: u8 = 2;

impl SessionLease {
    /// Whether the connection has ended, or there is no session.
    pub fn is_over(&self) -> bool {
        self.stage.load(Ordering::Acquire) == OVER
    }

    /// A session that is being asked for.
    pub fn new(id: SessionId, epoch: u64) -> Arc<Self> {
        Arc::new(Self { id, epoch, stage: AtomicU8::new(ASKED) })
    }
}

/// Begins and ends the sessions of this node.
pub struct SessionLeases {
    catalog: CatalogHandle,
    lease: Lease,
    barrier: Barrier,
    spaces: Arc<Spaces>,
    /// How often clients may take over from each other.
    pub takeovers: Arc<Takeovers>,
    /// Sessions whose end is not in the log yet. One entry per session that was in the log.
    closing: Mutex<BTreeMap<SessionId, Closing>>,
}

#[derive(Debug, Clone, Copy)]
struct Closing {
    epoch: u64,
    /// The log refused it; it must be retried.
    is_refused: bool,
}

impl SessionLeases {
    /// For the given node.
    pub fn new(catalog: CatalogHandle, lease: Lease, barrier: Barrier, spaces: Arc<Spaces>) -> Arc<Self> {
        let (takeovers, closing) = (Arc::default(), Mutex::default());
        Arc::new(Self { catalog, lease, barrier, spaces, takeovers, closing })
    }

    /// Opens a session. `done` is called once, on any thread, perhaps before this returns: when the session is open
    /// here and the one that it replaces, if there is one, has ended wherever it was; or with the reason why there is
    /// none. It is not called at all if the connection has ended meanwhile.
    pub fn open(
        self: &Arc<Self>,
        session_lease: &Arc<SessionLease>,
        command: OpenSession,
        done: impl FnOnce(Result<(), StoreError>) + Send + 'static,
    ) {
        let (this, session_lease) = (Arc::clone(self), Arc::clone(session_lease));
        let takes_over = command.principal.device().is_some() && !command.client_id.is_empty();
        self.catalog.open_session_async(command, move |result| match result {
            Ok(opened) => {
                if session_lease
                    .stage
                    .compare_exchange(ASKED, OPEN, Ordering::AcqRel, Ordering::Acquire)
                    .is_err()
                {
                    this.close(session_lease.id, session_lease.epoch);
                } else {
                    // An older session may have been ended by another entry than this session's: its successor may have
                    // ended meanwhile, before the oldest connection was known to be closed.
                    let after = match takes_over {
                        true => this.spaces.last_end(),
                        // From then on the older session of a registry or broker publishes no will.
                        false if this.catalog.read(|it| it.has_namesake(session_lease.id)) => opened.index,
                        false => 0,
                    };
                    this.barrier.wait(after, move || done(Ok(())));
                }
            }
            Err(error) => {
                session_lease.stage.store(OVER, Ordering::Release);
                // If the session is opened after all, its end follows it in the log.
                if error.may_have_applied() {
                    this.close(session_lease.id, session_lease.epoch);
                }
                done(Err(error));
            }
        });
    }

    /// The connection of a session has ended.
    pub fn leave(self: &Arc<Self>, session_lease: &SessionLease) {
        // A session that is still being opened is closed by `open`.
        if session_lease.stage.swap(OVER, Ordering::AcqRel) == OPEN {
            self.close(session_lease.id, session_lease.epoch);
        }
    }

    /// The connection of an open session has ended, and its will is in flight. The session leaves the log when the
    /// returned function is called. A client that reconnects earlier takes the session over, and so waits for the will.
    pub fn leave_later(self: &Arc<Self>, session_lease: &SessionLease) -> impl FnOnce() + use<> {
        session_lease.stage.store(OVER, Ordering::Release);
        let (this, id, epoch) = (Arc::clone(self), session_lease.id, session_lease.epoch);
        self.closing.lock().insert(id, Closing { epoch, is_refused: false });
        move || this.close(id, epoch)
    }

    /// Whether the command that ends the session is pending.
    pub fn is_closing(&self, id: SessionId) -> bool {
        self.closing.lock().contains_key(&id)
    }

    /// Sessions that have ended, and whose end is not in the log yet.
    pub fn closing_count(&self) -> usize {
        self.closing.lock().len()
    }

    fn close(self: &Arc<Self>, id: SessionId, epoch: u64) {
        self.closing.lock().insert(id, Closing { epoch, is_refused: false });
        let this = Arc::clone(self);
        let command = CloseSession { id, epoch, at: clock::now(), publishes_will: false, expiry_s: None };
        self.catalog.close_session_async(command, move |result| {
            let mut closing = this.closing.lock();
            match result {
                Err(error) => {
                    tracing::debug!(target: LOG_TARGET, %error, session = %id, "the end of a session is not in the log yet");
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

    /// Retries the closes that the log refused, for as long as the node runs.
    pub async fn retry(self: Arc<Self>) {
        let (mut backoff, mut before) = (RETRY, 0);
        loop {
            tokio::time::sleep(backoff.next_delay()).await;
            let left = self.closing_count();
            let refused = self.take_refused();
            // Back off only while the log accepts nothing.
            if refused.is_empty() || left < before {
                backoff.reset();
            }
            before = left;
            for (id, epoch) in refused {
                self.close(id, epoch);
            }
        }
    }

    /// The sessions to try again. Those of an earlier epoch have ended with it.
    fn take_refused(&self) -> Vec<(SessionId, u64)> {
        let mut closing = self.closing.lock();
        if let LeaseState::Serving { epoch: current } = &*self.lease.state().borrow() {
            closing.retain(|_, entry| entry.epoch == *current);
        }
        let refused = closing.iter().filter(|(_, entry)| entry.is_refused);
        refused.map(|(id, entry)| (*id, entry.epoch)).take(RETRY_SESSIONS_MAX).collect()
    }
}
