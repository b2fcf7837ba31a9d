//! Automatic rebalancing (`cluster.rebalance_rate`): a node sheds sessions while another has far less than its share.
//!
//! The nodes with this setting form a pool, which is meant to match the targets of the load balancer. Each node decides
//! for itself from the session counts in the catalog. Only the load balancer decides where a client reconnects, so
//! rebalancing works in rounds, and stops if the rounds do not help.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use rookery_engine::actors::environment::Environment;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::store::{ClusterMember, Store};
use rookery_proto::rookery::node::v1::{AskRebalancing, answer, question};
use tokio::time::sleep;

use super::drain::Drain;
use crate::app::monitor::replica_sync::ReplicaSync;
use crate::app::questions::ask_node;
use crate::config::Cluster;

const ANSWER_WAIT: Duration = Duration::from_secs(3);
/// Rounds that are skipped after the pool has changed, so that the load balancer or a rolling update can catch up.
const SETTLING_ROUNDS: u32 = 2;
/// Consecutive rounds without progress after which a node gives up.
const FUTILE_ROUNDS_MAX: u32 = 5;
/// The pool is balanced when its emptiest node has this percentage of an equal share.
const BALANCED_PERCENT: u64 = 80;
/// A shortfall of up to this many sessions does not justify any disconnects.
const NEGLIGIBLE_SESSIONS: u64 = 4;

/// Runs automatic rebalancing on this node.
pub struct Rebalancer {
    store: Arc<Store>,
    environment: Arc<Environment>,
    replicas: Arc<ReplicaSync>,
    rate: u32,
    interval: Duration,
}

impl Rebalancer {
    pub fn new(
        store: Arc<Store>,
        environment: Arc<Environment>,
        replicas: Arc<ReplicaSync>,
        config: &Cluster,
    ) -> Self {
        Self {
            store,
            environment,
            replicas,
            rate: config.rebalance_rate,
            interval: config.rebalance_interval,
        }
    }

    /// Whether this node takes part and can accept clients now.
    pub fn is_in_pool(&self) -> bool {
        self.rate > 0
            && self.environment.lease.is_valid()
            && !self.environment.gate.is_draining()
            && self.replicas.obstacle().is_none()
    }

    /// Rebalances for as long as the node runs. Returns at once if rebalancing is off.
    pub async fn run(self: Arc<Self>, drain: Arc<Drain>) {
        if self.rate == 0 {
            return;
        }
        let mut rounds = RebalanceRounds::default();
        loop {
            sleep(self.interval).await;
            // The counts still include sessions that are over, such as those from before a node's restart.
            if self.environment.catalog.read(Catalog::has_sweeps) {
                continue;
            }
            let own_id = self.store.status().borrow().node_id;
            let members = Arc::clone(&self.store.members().borrow());
            let pool = join_all(members.iter().map(|member| self.pool_node(member, own_id))).await;
            let pool: Vec<_> = pool.into_iter().flatten().collect();
            match rounds.decide(own_id, &pool) {
                RebalanceStep::Wait => {}
                RebalanceStep::Shed(excess) => {
                    let wanted = excess.min(u64::from(self.rate) * self.interval.as_secs());
                    let sessions = drain.shed(u32::try_from(wanted).unwrap_or(u32::MAX), self.rate);
                    sleep(Duration::from_secs(sessions) / self.rate).await;
                }
                RebalanceStep::GiveUp => tracing::warn!(
                    "automatic rebalancing is paused because clients do not move to the emptiest node; check that \
                     the load balancer reaches every node that sets cluster.rebalance_rate, without session affinity"
                ),
            }
        }
    }

    async fn pool_node(&self, member: &ClusterMember, own_id: u64) -> Option<PoolNode> {
        let (id, epoch) = (member.node_id, member.epoch?);
        let is_in_pool = if id == own_id { self.is_in_pool() } else { self.is_peer_in_pool(id).await };
        let sessions = self.environment.catalog.sessions_of_node_count(u32::try_from(id).ok()?);
        is_in_pool.then_some(PoolNode { id, epoch, sessions })
    }

    /// False for a node that does not respond, or whose release does not support the request.
    async fn is_peer_in_pool(&self, node_id: u64) -> bool {
        let question = question::Question::Rebalancing(AskRebalancing {});
        let reply = ask_node(&self.store, node_id, question, ANSWER_WAIT).await;
        matches!(reply.and_then(|it| it.answer), Some(answer::Answer::Rebalancing(true)))
    }
}

struct PoolNode {
    id: u64,
    epoch: u64,
    sessions: u64,
}

#[derive(Debug, PartialEq, Eq)]
enum RebalanceStep {
    Wait,
    /// The node has this many sessions above its share.
    Shed(u64),
    GiveUp,
}

/// The state kept between rounds. It is reset when the pool changes.
#[derive(Default)]
struct RebalanceRounds {
    /// The ID and epoch of each node in the pool.
    pool: Vec<(u64, u64)>,
    rounds: u32,
    futile_rounds: u32,
    /// The highest percentage of its share that the emptiest node has reached.
    best_percent: u64,
}

impl RebalanceRounds {
    fn decide(&mut self, own_id: u64, nodes: &[PoolNode]) -> RebalanceStep {
        let pool: Vec<_> = nodes.iter().map(|node| (node.id, node.epoch)).collect();
        if pool != self.pool {
            *self = Self { pool, ..Self::default() };
        }
        self.rounds = self.rounds.saturating_add(1);
        let Some(own) = nodes.iter().find(|node| node.id == own_id) else { return RebalanceStep::Wait };
        let sessions = nodes.iter().map(|node| node.sessions);
        let share = sessions.clone().sum::<u64>().div_ceil(nodes.len() as u64);
        let fewest = sessions.min().unwrap_or_default();
        let percent = 100 * fewest / share.max(1);
        if percent >= BALANCED_PERCENT || share - fewest <= NEGLIGIBLE_SESSIONS {
            (self.futile_rounds, self.best_percent) = (0, 0);
            return RebalanceStep::Wait;
        }
        if percent > self.best_percent {
            (self.futile_rounds, self.best_percent) = (0, percent);
        }
        if self.rounds <= SETTLING_ROUNDS || own.sessions <= share || self.futile_rounds > FUTILE_ROUNDS_MAX {
            return RebalanceStep::Wait;
        }
        self.futile_rounds += 1;
        if self.futile_rounds > FUTILE_ROUNDS_MAX {
            RebalanceStep::GiveUp
        } else {
            RebalanceStep::Shed(own.sessions - share)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::RebalanceStep::{GiveUp, Shed, Wait};
    use super::*;

    /// The first node's decisions in `N` rounds.
    fn steps<const N: usize>(rounds: &mut RebalanceRounds, sessions: &[u64]) -> [RebalanceStep; N] {
        let pool: Vec<_> =
            (0..).zip(sessions).map(|(id, &sessions)| PoolNode { id, epoch: 1, sessions }).collect();
        std::array::from_fn(|_| rounds.decide(0, &pool))
    }

    #[test]
    fn a_node_sheds_only_its_excess_and_only_if_another_lacks_much() {
        let cases: [(&[u64], _); 7] = [
            (&[300, 300, 0], Shed(100)),
            (&[100, 100, 100, 100, 100, 100, 100, 100, 100, 0], Shed(10)),
            (&[200, 400, 0], Wait),
            (&[120, 100, 80], Wait),
            (&[8, 0], Wait),
            (&[0, 0], Wait),
            (&[], Wait),
        ];
        for (sessions, step) in cases {
            assert_eq!(steps(&mut RebalanceRounds::default(), sessions), [Wait, Wait, step], "{sessions:?}");
        }
    }

    #[test]
    fn futile_rebalancing_pauses_until_there_is_progress_or_the_pool_changes() {
        let rounds = &mut RebalanceRounds::default();
        assert_eq!(steps::<10>(rounds, &[100, 0])[6..], [Shed(50), GiveUp, Wait, Wait]);
        assert_eq!(steps::<7>(rounds, &[90, 10])[4..], [Shed(40), GiveUp, Wait]);
        assert_eq!(steps(rounds, &[90, 0, 0]), [Wait, Wait, Shed(60)]);
    }
}
