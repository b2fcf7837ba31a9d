//! The leader's task that proposes the eviction of silent, unreachable or stalled nodes, and completes changes of the
//! lease length.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::grants::Eviction;
use super::{Inner, Propose};
use crate::entries::command::{EvictNode, SettleLease, SystemChange};
use crate::interface::node_names::node_name;

/// How often the leader checks the other nodes. An eviction is delayed by up to this time.
const INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of a proposal. A decision that still applies is proposed again later.
const COMMIT_MAX: Duration = Duration::from_secs(2);

/// Runs for the lifetime of the Raft core. Does nothing unless this node is the leader.
pub(super) async fn run(inner: Arc<Inner>, propose: Propose) {
    let mut tick = interval(INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let Decided { term, evicted, settled } = inner.decide();
        let own_id = inner.own_id();
        let settled = settled.map(|changed_index| SystemChange::SettleLease(SettleLease { changed_index }));
        let evicted = evicted.into_iter().map(|Eviction { node_id, epoch, reason }| {
            tracing::warn!(node_id, node_name = node_name(node_id), epoch, %reason, "evicting a node");
            let reason = reason.into();
            let evicted = EvictNode { node_id, epoch, reason, decided_in_term: term, decided_by: own_id };
            SystemChange::Evict(evicted)
        });
        let proposals = evicted.chain(settled).map(|change| timeout(COMMIT_MAX, propose(change)));
        for proposed in join_all(proposals).await {
            match proposed {
                Ok(Ok(_index)) => {}
                Ok(Err(error)) => {
                    tracing::warn!(%error, "cannot commit an eviction or lease change yet")
                }
                Err(_elapsed) => tracing::warn!("timed out committing an eviction or lease change"),
            }
        }
    }
}

/// The leader's decisions in one check.
struct Decided {
    /// The leader's term at the time of the check.
    term: u64,
    /// The nodes to evict.
    evicted: Vec<Eviction>,
    /// The log index of a lease reduction, once all longer leases have expired.
    settled: Option<u64>,
}

impl Inner {
    fn decide(&self) -> Decided {
        let mut grants = self.grants.lock();
        let running = self.running();
        let now = self.refresh(&mut grants, running.as_ref());
        Decided {
            term: grants.term().unwrap_or_default(),
            evicted: grants.decide(now),
            settled: grants.settled(now),
        }
    }
}
