//! Background work of the catalog's leader: proposing ticks, which fire the catalog's timers, placing partitions
//! according to the storage settings that each node reports, and taking the rules of a new data format.
//!
//! Every node computes whether work is due, and only then checks whether it is the leader. A new leader therefore
//! needs no notification.

use std::sync::Arc;
use std::time::Duration;

use rookery_background::{Backoff, task};
use rookery_cluster::{ClusterMember, Lease, NodeStatus};
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};

use super::planner::{PlanStep, Planner};
use super::recovery;
use super::tick_pacing::{SpoolLevel, TickPacing};
use crate::clock;
use crate::domain::catalog::{Catalog, Command};
use crate::domain::placement::StorageSettings;
use crate::store::Urgency;
use crate::store::duty::Background;
use crate::store::error::StoreError;
use crate::store::handle::catalog::CatalogHandle;
use crate::store::queues::Queues;

const LOG_TARGET: &str = "rookery::store::leader::leading";

/// The polling interval while work is pending. This node may have become the leader by the next check.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The minimum interval between commands, so that sessions that expire close together share a log entry.
const PAUSE: Duration = Duration::from_millis(20);

/// A tick holds the catalog's lock on every node, and a queued message needs that lock at several of its steps. The
/// pause after a command is therefore as long as the command took, up to this limit, so that one tick of a mass
/// disconnect delays a message instead of one tick at each step.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The pauses between a node's attempts to record its settings.
const DESCRIBE_RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

/// The maximum sleep before a deadline is recomputed, because the cluster time may be corrected meanwhile.
const SLEEP_MAX: Duration = Duration::from_secs(2);

/// Changes nothing, but carries the data format like every command.
pub(in crate::store) const EMPTY_COMMAND: Command = Command::LastSeen(Vec::new());

/// The state of the background task, which runs on every node.
pub(in crate::store) struct LeaderDuties {
    pub(in crate::store) catalog: CatalogHandle,
    pub(in crate::store) queues: Queues,
    pub(in crate::store) storage: StorageSettings,
    pub(in crate::store) lease: Lease,
    pub(in crate::store) status: watch::Receiver<NodeStatus>,
    pub(in crate::store) members: watch::Receiver<Arc<Vec<ClusterMember>>>,
}

impl LeaderDuties {
    pub(in crate::store) fn start(self) -> Background {
        Background(tokio::spawn(task::essential("duties of the leader", async move {
            tokio::join!(self.tick(), self.describe(), self.place(), self.follow_format());
        })))
    }

    async fn tick(&self) {
        let mut due = self.catalog.waits().due.subscribe();
        let mut pacing = TickPacing::default();
        loop {
            if !self.catalog.may_expire() {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            let now = clock::now();
            let left_ns = due.borrow_and_update().map(|at| at.nanoseconds.saturating_sub(now.nanoseconds));
            if left_ns != Some(0) {
                pacing.note_idle();
            } else if !pacing.may_tick(SpoolLevel::of(&self.catalog), clock::monotonic()) {
                sleep(PAUSE).await;
                continue;
            }
            // The sender lives as long as the catalog.
            match left_ns {
                None => drop(due.changed().await),
                Some(0) => drop(self.propose(&Command::Tick { now }).await),
                Some(left_ns) => {
                    drop(timeout(SLEEP_MAX.min(Duration::from_nanos(left_ns)), due.changed()).await)
                }
            }
        }
    }

    /// Keeps this node's settings in the catalog, once there are partitions.
    async fn describe(&self) {
        let mut placement = self.catalog.waits().placement.subscribe();
        let mut backoff = DESCRIBE_RETRY;
        loop {
            placement.mark_unchanged();
            let node = self.status.borrow().node_id as u32;
            let differs =
                |it: &Catalog| it.partition_count() > 0 && it.storage_of(node) != Some(&self.storage);
            if self.catalog.read(|it| differs(it) && it.epoch_of_node(node).is_some()) {
                let command = Command::SetStorage { node, settings: Some(self.storage.clone()) };
                if !self.lease.is_valid() || self.catalog.propose_essential(&command).await.is_err() {
                    sleep(backoff.next_delay()).await;
                }
            } else {
                backoff = DESCRIBE_RETRY;
                let _never_closed = placement.changed().await;
            }
        }
    }

    async fn place(&self) {
        let (mut placement, mut members) = (self.catalog.waits().placement.subscribe(), self.members.clone());
        let mut planner = Planner::default();
        loop {
            placement.mark_unchanged();
            let (known, catalog) = (Arc::clone(&members.borrow_and_update()), self.catalog.view());
            let step = planner.step(&catalog, &known, &self.queues.status(), clock::monotonic());
            if let PlanStep::Propose(command) = &step {
                if self.propose(&self.catalog.recording_losses(Command::clone(command))).await {
                    recovery::log(&catalog, command);
                }
                continue;
            }
            drop(catalog);
            tokio::select! {
                _ = placement.changed() => {}
                Ok(()) = members.changed() => {}
                () = sleep(POLL_INTERVAL), if step == PlanStep::PollAgain => {}
            }
        }
    }

    /// The catalog takes its rules from the format of its commands, so an idle cluster needs one after a switch.
    async fn follow_format(&self) {
        // The members are published anew with every change of the node table, which holds the format.
        let mut members = self.members.clone();
        loop {
            members.mark_unchanged();
            if self.catalog.lacks_rules() {
                self.propose(&EMPTY_COMMAND).await;
            } else if members.changed().await.is_err() {
                return;
            }
        }
    }

    /// Proposes a command if this node leads, and pauses. Returns whether it was applied.
    async fn propose(&self, command: &Command) -> bool {
        let leads = self.status.borrow().is_leader();
        let begun = clock::monotonic();
        let mut is_applied = false;
        if leads && self.lease.is_valid() {
            match self.catalog.propose_essential(command).await {
                Ok(()) => is_applied = true,
                Err(error) => tracing::debug!(target: LOG_TARGET, %error, "proposal failed; will retry"),
            }
        }
        sleep(if is_applied { begun.elapsed().clamp(PAUSE, PAUSE_MAX) } else { POLL_INTERVAL }).await;
        is_applied
    }
}

impl CatalogHandle {
    /// Whether the catalog still follows the rules of an older format than the one that commands have.
    pub(in crate::store) fn lacks_rules(&self) -> bool {
        let format = self.proposer().format();
        !self.read(|catalog| catalog.has_entered_format(format))
    }

    /// Proposes a command that may use the disk reserve, and waits until it is applied on this node.
    pub(in crate::store) async fn propose_essential(&self, command: &Command) -> Result<(), StoreError> {
        let (done, result) = oneshot::channel();
        self.submit_essential(command, Urgency::Immediate, |result| drop(done.send(result.map(drop))));
        result.await.unwrap_or(Err(StoreError::Closing))
    }
}
