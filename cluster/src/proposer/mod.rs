//! The proposal pipeline, which takes commands from local callers to the leader's log.
//!
//! Commands wait in a bounded [`queue`]. The [`driver`] batches them as soon as the [`window`] of in-flight batches has
//! room, although deferrable commands may first wait for a group commit. It sends each batch over a [`leader_link`],
//! whose remote end is [`intake`], to the leader's [`merger`].
//! [`pending`] holds the callers until their commands are applied locally. One caller's commands are applied in
//! submission order, except for [`Proposer::try_submit_before_parked`].
//!
//! A batch stays in the window until it is applied locally. A leader change and a broken stream are therefore handled
//! alike, by resending the window to the current leader. The replicated deduplication table ensures that no command is
//! applied twice or skipped ([`crate::machine::dedup`]).
//!
//! [`commands`] assembles the pipeline, [`system`] proposes node table changes, and [`pause`] suspends proposals during
//! a leadership transfer.

pub(crate) mod commands;
pub(crate) mod driver;
pub(crate) mod intake;
pub(crate) mod leader_link;
pub(crate) mod merger;
pub(crate) mod pause;
pub(crate) mod pending;
pub(crate) mod queue;
pub(crate) mod system;
pub(crate) mod window;

use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::oneshot;

use crate::interface::error::{CommandOutcome, ProposeError, UnavailableReason};
use crate::interface::formats::WrittenFormat;
use crate::interface::group_commit::Urgency;
use crate::interface::replica::{AnyResponse, Replica};
use crate::storage::disk::Importance;
use pending::Waiter;
use queue::CommandQueue;

/// A cheaply cloneable handle for proposing commands. After shutdown it returns [`ProposeError::Closing`].
pub struct Proposer<R: Replica> {
    queue: Arc<CommandQueue<AnyResponse>>,
    format: WrittenFormat,
    replica: PhantomData<fn() -> R>,
}

impl<R: Replica> Clone for Proposer<R> {
    fn clone(&self) -> Proposer<R> {
        Proposer::new(Arc::clone(&self.queue), self.format.clone())
    }
}

impl<R: Replica> Proposer<R> {
    pub(crate) fn new(queue: Arc<CommandQueue<AnyResponse>>, format: WrittenFormat) -> Proposer<R> {
        Proposer { queue, format, replica: PhantomData }
    }

    /// The data format in which to encode commands, which is never below the release's floor. While the cluster writes
    /// an older format, commands wait for the switch as they wait for a leader.
    #[must_use]
    pub fn format(&self) -> u32 {
        self.format.of_commands()
    }

    /// The data format that the cluster writes, as far as this node knows.
    #[must_use]
    pub fn recorded_format(&self) -> u32 {
        self.format.get()
    }

    /// Proposes a command and waits until it is fsynced, committed and applied on this node. Dropping the future does
    /// not cancel a submitted command.
    ///
    /// # Errors
    /// See [`ProposeError`]; [`ProposeError::may_have_applied`] tells whether the command may still take effect.
    pub async fn propose(&self, command: Bytes) -> Result<R::Response, ProposeError> {
        let (answer, answered) = oneshot::channel();
        self.try_submit(command, move |result| {
            // The caller may have stopped waiting.
            let _gone = answer.send(result);
        });
        answered.await.unwrap_or(Err(ProposeError::Unavailable {
            reason: UnavailableReason::Stopped,
            outcome: CommandOutcome::Unknown,
        }))
    }

    /// Proposes a command without waiting. `on_done` is called exactly once: with the response after the command was
    /// applied here, in the order of the log, or with an error.
    ///
    /// If the command is rejected immediately, `on_done` runs on the caller's thread before this method returns.
    /// Otherwise it runs on one of the node's tasks, so it must be short and must not block.
    pub fn try_submit(
        &self,
        command: Bytes,
        on_done: impl FnOnce(Result<R::Response, ProposeError>) + Send + 'static,
    ) {
        self.try_submit_with(Urgency::Immediate, command, on_done);
    }

    /// Proposes like [`Self::try_submit`], but the command may wait for a group commit if `urgency` allows that.
    pub fn try_submit_with(
        &self,
        urgency: Urgency,
        command: Bytes,
        on_done: impl FnOnce(Result<R::Response, ProposeError>) + Send + 'static,
    ) {
        self.queue.submit(command, Importance::Ordinary, urgency, waiter(on_done));
    }

    /// Like [`Self::try_submit`], but may use half of the disk reserve. Meant for the few small commands that clients
    /// need to stay connected.
    pub fn try_submit_essential(
        &self,
        urgency: Urgency,
        command: Bytes,
        on_done: impl FnOnce(Result<R::Response, ProposeError>) + Send + 'static,
    ) {
        self.queue.submit(command, Importance::Essential, urgency, waiter(on_done));
    }

    /// Like [`Self::try_submit_essential`] with [`Urgency::Background`], but the command overtakes the parked
    /// [`Urgency::Piggyback`] commands, and leaves them parked.
    pub fn try_submit_before_parked(
        &self,
        command: Bytes,
        on_done: impl FnOnce(Result<R::Response, ProposeError>) + Send + 'static,
    ) {
        self.queue.submit_before_parked(command, waiter(on_done));
    }

    /// Whether an [`Urgency::Piggyback`] command is waiting for the next entry.
    #[must_use]
    pub fn has_parked_commands(&self) -> bool {
        self.queue.has_parked()
    }
}

/// Creates a waiter that downcasts the type-erased response.
fn waiter<T: 'static>(on_done: impl FnOnce(Result<T, ProposeError>) + Send + 'static) -> Waiter<AnyResponse> {
    let typed = |response: AnyResponse| *response.downcast().expect("a proposer has the type of its replica");
    Waiter::new(move |result| on_done(result.map(typed)))
}
