//! Sets up and controls a node's proposal pipeline.

use std::sync::{Arc, OnceLock};

use futures::FutureExt as _;
use rookery_background::task;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::driver::Driver;
use super::leader_link::LeaderRoute;
use super::merger::BatchMerger;
use super::pause::Pause;
use super::pending::PendingCommands;
use super::queue::{CommandQueue, Gate};
use super::system::SystemProposer;
use crate::interface::error::{CommandOutcome, ProposeError, UnavailableReason};
use crate::interface::formats::WrittenFormat;
use crate::interface::options::NodeOptions;
use crate::storage::disk::DiskGuard;
use crate::storage::local_member::LocalMember;
use crate::transport::Channels;

/// The shared state of the proposal pipeline, which outlives the Raft cores.
pub(crate) struct Commands<T> {
    pub(crate) queue: Arc<CommandQueue<T>>,
    pub(crate) pending: Arc<PendingCommands<T>>,
    /// Pauses proposals during a leadership transfer.
    pub(crate) pause: Pause,
    pub(crate) merger: BatchMerger,
    /// The route to the leader.
    pub(crate) routes: watch::Sender<LeaderRoute>,
}

impl<T: Send + 'static> Commands<T> {
    /// Creates the pipeline, which rejects commands until the queue's gate is opened.
    pub(crate) fn new(options: &NodeOptions, guard: &Arc<DiskGuard>) -> Commands<T> {
        let pause = Pause::default();
        Commands {
            queue: Arc::new(CommandQueue::new(options, Arc::clone(guard))),
            pending: Arc::default(),
            merger: BatchMerger::new(pause.clone()),
            pause,
            routes: watch::channel(LeaderRoute::None).0,
        }
    }

    /// Starts the driver task. Called once, when the node belongs to a cluster.
    pub(crate) fn start(
        &self,
        local_member: &Arc<OnceLock<LocalMember>>,
        format: WrittenFormat,
        channels: &Channels,
    ) -> JoinHandle<()> {
        let driver = Driver::new(
            Arc::clone(&self.queue),
            Arc::clone(&self.pending),
            Arc::clone(local_member),
            format,
            self.routes.subscribe(),
            channels.clone(),
            self.merger.clone(),
        );
        tokio::spawn(task::essential("proposer", driver.run()).boxed())
    }

    /// A handle for proposing node table changes.
    pub(crate) fn system_proposer(&self, channels: &Channels) -> SystemProposer {
        SystemProposer::new(self.routes.subscribe(), channels.clone())
    }

    /// Updates the route to the leader, and wakes the driver if it has changed.
    pub(crate) fn set_route(&self, route: LeaderRoute) {
        self.routes.send_if_modified(|known| {
            let changed = !known.is_same(&route);
            *known = route;
            changed
        });
    }

    /// Rejects new commands and fails all outstanding ones: queued commands as not applied, and in-flight commands with
    /// an unknown outcome.
    pub(crate) fn refuse(&self, reason: UnavailableReason) {
        self.queue.set_gate(Gate::Shut(reason));
        let outcome = CommandOutcome::NotApplied;
        self.queue.fail_all(&ProposeError::Unavailable { reason, outcome });
        self.fail_pending(reason);
    }

    /// Fails the in-flight commands with an unknown outcome.
    pub(crate) fn fail_pending(&self, reason: UnavailableReason) {
        let outcome = CommandOutcome::Unknown;
        self.pending.fail_all(&ProposeError::Unavailable { reason, outcome });
    }
}
