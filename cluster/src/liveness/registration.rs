//! Registers this node once it is ready to serve clients. The log entry starts a new epoch, which a lease requires.

use std::sync::Arc;
use std::time::Duration;

use rookery_background::Backoff;
use tokio::time::{sleep, timeout};

use super::{Inner, Propose};
use crate::entries::command::{EvictNode, EvictionReason, RegisterNode, SystemChange};
use crate::entries::nodes::{Nodes, last_epoch};
use crate::entries::record::NodeRecord;
use crate::interface::lease::REMOVED;
use crate::interface::lease::now_ns;
use crate::interface::node_names::node_labels;

/// Registration requires a response from the leader that is at most this old.
const RESPONSE_AGE_MAX_NS: u64 = 2_000_000_000;
/// How long to wait for a proposed change to be applied here before checking again.
const APPLIED_MAX: Duration = Duration::from_secs(2);
/// While waiting, the conditions are checked again after this time.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// An epoch shorter than this counts as flapping.
const EPOCH_MIN_NS: u64 = 60_000_000_000;
/// The backoff before a flapping node registers again.
const AFTER_FAILURE: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// Delays the registration of a node that is evicted repeatedly, because each eviction disrupts the other nodes.
#[derive(Debug)]
pub(super) struct FlapDamping {
    /// The current epoch, and when it was first observed.
    epoch: Option<(u64, u64)>,
    backoff: Backoff,
    not_before: u64,
}

impl Default for FlapDamping {
    fn default() -> Self {
        Self { epoch: None, backoff: AFTER_FAILURE, not_before: 0 }
    }
}

impl FlapDamping {
    /// Records this process's current epoch, and starts the backoff if a short epoch has ended.
    pub(super) fn note(&mut self, epoch: Option<u64>, now: u64) {
        match (self.epoch, epoch) {
            (Some((known, _)), Some(epoch)) if known == epoch => {}
            (_, Some(epoch)) => self.epoch = Some((epoch, now)),
            (Some((_, began)), None) => {
                self.epoch = None;
                if now.saturating_sub(began) < EPOCH_MIN_NS {
                    self.not_before = now + self.backoff.next_delay().as_nanos() as u64;
                } else {
                    self.backoff.reset();
                }
            }
            (None, None) => {}
        }
    }

    pub(super) fn is_over(&self, now: u64) -> bool {
        now >= self.not_before
    }
}

/// The next step of the registration task.
enum Next {
    /// This process has an epoch, or does not know its identity yet, or is shutting down.
    Nothing,
    /// The node was removed and can never register.
    Over,
    Wait(String),
    /// Evict this node's previous incarnation, so that other nodes need not wait for its lease to expire.
    EndFormer(EvictNode),
    Propose(RegisterNode),
}

/// Registers this process whenever it has no epoch, as long as the Raft core runs.
pub(super) async fn run(inner: Arc<Inner>, propose: Propose) {
    let mut nodes = inner.applied.watch_nodes();
    let mut renewal_state = inner.renewal_state.subscribe();
    let mut reported_removed = inner.applied.watch_reported_removed();
    loop {
        nodes.mark_unchanged();
        renewal_state.mark_unchanged();
        match inner.next() {
            // The senders live in `inner`.
            Next::Nothing => tokio::select! {
                _ = nodes.changed() => {}
                _ = reported_removed.changed() => {}
            },
            Next::Over => {
                inner.applied.lease.explain(REMOVED);
                tracing::error!(
                    "this node was removed from its cluster, and the other nodes reject it; \
                     to join again it needs an empty data directory"
                );
                return;
            }
            Next::Wait(reason) => {
                inner.applied.lease.explain(&reason);
                tokio::select! {
                    _ = nodes.changed() => {}
                    _ = renewal_state.changed() => {}
                    () = sleep(POLL_INTERVAL) => {}
                }
            }
            Next::EndFormer(evicted) => {
                let epoch = evicted.epoch;
                if let Err(error) = propose(SystemChange::Evict(evicted)).await {
                    tracing::warn!(%error, "cannot end the epoch of this node's previous process; retrying");
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
                let is_applied =
                    |nodes: &Arc<Nodes>| nodes.epoch(evicted.node_id).is_none_or(|known| known != epoch);
                let _elapsed = timeout(APPLIED_MAX, nodes.wait_for(is_applied)).await;
            }
            Next::Propose(register) => {
                inner.applied.lease.explain("the node is registering with the leader");
                if let Err(error) = propose(SystemChange::Register(register)).await {
                    tracing::warn!(%error, "cannot register this node with the leader; retrying");
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
                let RegisterNode { node_id, incarnation, .. } = register;
                let is_applied = |nodes: &Arc<Nodes>| nodes.epoch_of(node_id, incarnation).is_some();
                // The entry is committed and will be applied soon. If it was ignored as stale, the next iteration
                // retries.
                let _elapsed = timeout(APPLIED_MAX, nodes.wait_for(is_applied)).await;
            }
        }
    }
}

impl Inner {
    fn next(&self) -> Next {
        let now = now_ns();
        let own = self.applied.own_epoch();
        let mut damping = self.damping.lock();
        damping.note(own, now);
        let nodes = self.applied.nodes();
        let Some(origin) = self.applied.origin() else { return Next::Nothing };
        if self.applied.is_removed() {
            return Next::Over;
        }
        if own.is_some() || self.is_retired() {
            return Next::Nothing;
        }
        let known = nodes.get(origin.node_id);
        let after_epoch = known.map_or(0, last_epoch);
        let evicted = known.is_some_and(|node| node.incarnation == origin.incarnation);
        let prefix = match evicted {
            true => format!("evicted by the cluster at index {after_epoch}; joining again"),
            false => "starting".to_owned(),
        };
        let wait = |reason: &str| Next::Wait(format!("{prefix}: {reason}"));
        let renewal_state = self.renewal_state.borrow();
        if now.saturating_sub(renewal_state.at_ns) > RESPONSE_AGE_MAX_NS {
            return wait("no leader is known");
        }
        if origin.incarnation == 0 {
            return wait("catching up with the leader");
        }
        // This process holds the data directory lock, so the previous one has exited. End its epoch now, because
        // registration may take a long time and other nodes would have to wait for the old lease to expire.
        let is_former = |node: &&NodeRecord| node.epoch != 0 && node.incarnation < origin.incarnation;
        if let Some(former) = known.filter(is_former).filter(|_| nodes.registered().len() > 1) {
            return Next::EndFormer(EvictNode {
                node_id: origin.node_id,
                epoch: former.epoch,
                reason: EvictionReason::Restarted.into(),
                ..EvictNode::default()
            });
        }
        if let Err(below_floor) = self.applied.format.check_floor() {
            return wait(&below_floor.to_string());
        }
        if !renewal_state.has_caught_up {
            return wait("catching up with the leader");
        }
        if self.applied.effects.effective() < after_epoch {
            return wait("connections of the last epoch are still being closed");
        }
        let unreachable: Vec<u64> =
            nodes.registered().intersection(&self.unreachable.borrow()).copied().collect();
        if !unreachable.is_empty() {
            return wait(&format!("cannot reach {}", node_labels(&unreachable)));
        }
        if !renewal_state.may_register {
            return wait(
                "the leader cannot admit it yet: a quorum is missing, or a node cannot reach this one",
            );
        }
        if !damping.is_over(now) {
            return wait("backing off, because it was evicted soon after it started serving");
        }
        Next::Propose(RegisterNode { node_id: origin.node_id, incarnation: origin.incarnation, after_epoch })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_evictions_increase_the_backoff() {
        let mut damping = FlapDamping::default();
        let mut now = 1;
        assert!(damping.is_over(now), "a process that starts does not wait");
        for (epoch, nominal_ms) in (1..).zip([1000, 2000, 4000, 8000, 16_000, 30_000, 30_000]) {
            damping.note(Some(epoch), now);
            now += 5_000_000_000;
            damping.note(Some(epoch), now);
            damping.note(None, now);
            damping.note(None, now + 1);
            let waited_ms = (damping.not_before - now) / 1_000_000;
            assert!(waited_ms.abs_diff(nominal_ms) <= nominal_ms / 5, "{waited_ms} ms after epoch {epoch}");
            assert!(!damping.is_over(now));
            now = damping.not_before;
            assert!(damping.is_over(now));
        }
        damping.note(Some(8), now);
        damping.note(None, now + EPOCH_MIN_NS);
        assert!(damping.is_over(now + EPOCH_MIN_NS), "it served for a while");
    }
}
