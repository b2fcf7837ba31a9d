//! The path of one node's commands into the log, for the life of the node.

use std::sync::{Arc, OnceLock};

use futures::FutureExt as _;
use rookery_background::task;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::driver::Driver;
use super::leader_link::LeaderRoute;
use super::pause::Pause;
use super::pending::PendingCommands;
use super::queue::{CommandQueue, Gate};
use super::system::SystemProposer;
use crate::interface::error::{CommandOutcome, ProposeError, UnavailableReason};
use crate::interface::options::NodeOptions;
use crate::storage::disk::DiskGuard;
use crate::storage::local_member::LocalMember;
use crate::transport::Channels;

/// Everything that a command passes through on this node. It outlives the Raft cores.
pub(crate) struct Commands<T> {
    pub(crate) queue: Arc<CommandQueue<T>>,
    pub(crate) pending: Arc<PendingCommands<T>>,
    /// Holds commands back from the log.
    pub(crate) pause: Pause,
    /// The route to the leader.
    pub(crate) routes: watch::Sender<LeaderRoute>,
}

impl<T: Send + 'static> Commands<T> {
    /// Nothing is accepted until the gate of the queue is open.
    pub(crate) fn new(options: &NodeOptions, guard: &Arc<DiskGuard>) -> Commands<T> {
        Commands {
            queue: Arc::new(CommandQueue::new(options, Arc::clone(guard))),
            pending: Arc::default(),
            pause: Pause::default(),
            routes: watch::channel(LeaderRoute::None).0,
        }
    }

    /// Starts the task that proposes. Called once, when the node belongs to a cluster.
    pub(crate) fn start(
        &self,
        local_member: &Arc<OnceLock<LocalMember>>,
        channels: &Channels,
    ) -> JoinHandle<()> {
        let driver = Driver::new(
            Arc::clone(&self.queue),
            Arc::clone(&self.pending),
            Arc::clone(local_member),
            self.routes.subscribe(),
            channels.clone(),
            self.pause.clone(),
        );
        tokio::spawn(task::essential("proposer", driver.run()).boxed())
    }

    /// Proposes changes of the table of nodes.
    pub(crate) fn system_proposer(&self, channels: &Channels) -> SystemProposer {
        SystemProposer::new(self.routes.subscribe(), channels.clone())
    }

    /// Commands go this way from now on.
    pub(crate) fn set_route(&self, route: LeaderRoute) {
        self.routes.send_if_modified(|known| {
            let changed = !known.is_same(&route);
            *known = route;
            changed
        });
    }

    /// Refuses new commands and answers all waiting ones: those in the queue never reached the log; the outcome of the
    /// others is unknown.
    pub(crate) fn refuse(&self, reason: UnavailableReason) {
        self.queue.set_gate(Gate::Shut(reason));
        let outcome = CommandOutcome::NotApplied;
        self.queue.fail_all(&ProposeError::Unavailable { reason, outcome });
        self.fail_pending(reason);
    }

    /// Answers the commands that were sent and whose outcome is unknown.
    pub(crate) fn fail_pending(&self, reason: UnavailableReason) {
        let outcome = CommandOutcome::Unknown;
        self.pending.fail_all(&ProposeError::Unavailable { reason, outcome });
    }
}
