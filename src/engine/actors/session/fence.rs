//! Disconnects all clients once the node has been without a lease for too long, so that they try another node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use tokio::sync::oneshot;

use crate::actors::close::CloseReason;
use crate::actors::session::gate::ConnectGate;
use crate::actors::shard::{Control, ShardHandle, Shards};
use crate::clock;
use crate::store::{Lease, LeaseState};

const LOG_TARGET: &str = "rookery::actors::fence";

/// How often the lease is checked.
const INTERVAL: Duration = Duration::from_millis(500);

/// Drops all clients when the node has not served for `drop_after`; runs as long as the node.
pub async fn watch(lease: Lease, shards: Shards, gate: Arc<ConnectGate>, drop_after: Duration) {
    let mut fence = Fence::default();
    let mut interval = tokio::time::interval(INTERVAL);
    loop {
        interval.tick().await;
        match fence.look(lease.is_valid(), clock::monotonic(), drop_after) {
            FenceAction::None => {}
            FenceAction::Fenced => {
                let reason = reason(&lease);
                tracing::warn!(target: LOG_TARGET, reason, "this node serves no clients: it has lost its cluster");
            }
            FenceAction::Begins => tracing::info!(target: LOG_TARGET, "this node serves clients"),
            FenceAction::Serves => tracing::info!(target: LOG_TARGET, "this node serves clients again"),
            FenceAction::Drop => {
                // A starting node has no clients to lose, and logs elsewhere why it is waiting.
                if fence.has_served {
                    tracing::warn!(
                        target: LOG_TARGET,
                        after_s = drop_after.as_secs(),
                        "disconnecting all clients: this node cannot reach a quorum"
                    );
                }
                for shard in shards.iter() {
                    shard.control(Control::CloseAll(CloseReason::Fenced));
                }
            }
        }
        gate.set_cut_off(fence.has_dropped);
    }
}

/// Lets a removed node confirm that it no longer serves, once every shard has finished the reads and writes that had
/// passed their lease check. Call this before the node accepts clients.
pub fn confirm_removal(lease: Lease, shards: Shards) -> impl Future<Output = ()> {
    let work = lease.track_work();
    async move {
        lease.until_over().await;
        let ping = |shard: &Arc<ShardHandle>| {
            let (reply, replied) = oneshot::channel();
            shard.control(Control::Ping(reply));
            replied
        };
        // An error means that the shard has stopped, which is as good as a reply.
        let replies = join_all(shards.iter().map(ping));
        replies.await;
        drop(work);
    }
}

/// Why the node does not serve, for operators; empty if it does.
pub fn reason(lease: &Lease) -> String {
    match &*lease.state().borrow() {
        LeaseState::Fenced { reason, .. } => reason.clone(),
        // The lease has expired, but the cluster task has not updated the state yet.
        LeaseState::Serving { .. } if !lease.is_valid() => {
            "the lease expired without contact with a quorum".to_owned()
        }
        LeaseState::Serving { .. } => String::new(),
    }
}

/// The state change that a lease check has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FenceAction {
    None,
    Begins,
    Fenced,
    Serves,
    Drop,
}

/// Tracks how long the node has been without a lease.
#[derive(Debug, Default)]
struct Fence {
    has_served: bool,
    since: Option<Instant>,
    has_dropped: bool,
}

impl Fence {
    fn look(&mut self, serves: bool, now: Instant, drop_after: Duration) -> FenceAction {
        if serves {
            return match std::mem::replace(self, Self { has_served: true, ..Self::default() }) {
                Self { has_served: false, .. } => FenceAction::Begins,
                Self { since: Some(_), .. } => FenceAction::Serves,
                Self { since: None, .. } => FenceAction::None,
            };
        }
        let Some(since) = self.since else {
            self.since = Some(now);
            // A node that starts has no clients yet.
            return if self.has_served { FenceAction::Fenced } else { FenceAction::None };
        };
        if self.has_dropped || now.saturating_duration_since(since) < drop_after {
            return FenceAction::None;
        }
        self.has_dropped = true;
        FenceAction::Drop
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_dropped_once_for_each_time_that_the_cluster_is_gone() {
        let (mut fence, start) = (Fence::default(), clock::monotonic());
        let mut look =
            |serves, second| fence.look(serves, start + Duration::from_secs(second), Duration::from_secs(30));
        let starting = [look(false, 0), look(false, 1), look(true, 2)];
        assert_eq!(starting, [FenceAction::None, FenceAction::None, FenceAction::Begins]);
        let short = [look(false, 10), look(false, 39), look(true, 40)];
        assert_eq!(short, [FenceAction::Fenced, FenceAction::None, FenceAction::Serves]);
        let long = [look(false, 50), look(false, 79), look(false, 80), look(false, 200), look(true, 201)];
        assert_eq!(
            long,
            [
                FenceAction::Fenced,
                FenceAction::None,
                FenceAction::Drop,
                FenceAction::None,
                FenceAction::Serves
            ]
        );
        assert_eq!([look(false, 300), look(false, 330)], [FenceAction::Fenced, FenceAction::Drop]);
    }
}
