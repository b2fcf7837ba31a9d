//! Backpressure between nodes, per tenant.
//!
//! See `src/engine/actors/shard/backpressure/DESIGN.md`.
//!
//! A tenant is *congested* on a node while too many of its messages wait there for delivery. The node tells its peers,
//! and all of them pause the publishers whose messages would add to that backlog. The links themselves keep running.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::actors::message::route::{Route, SharedSubscriptionTarget};
use crate::actors::space::traffic::TenantKey;
use crate::clock;

/// A node repeats its report this often while it has congested tenants.
pub const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// A report that is not repeated ends after this long, so a lost report cannot pause publishers forever.
const REPORT_LIFETIME: Duration = Duration::from_secs(5);

/// The congested tenants of this node and of its peers.
#[derive(Debug, Default)]
pub struct Congestion {
    /// The number of [`CongestionGuard`]s of each tenant.
    own: Mutex<HashMap<TenantKey, usize>>,
    own_changed: Notify,
    /// The latest report of each peer, and when it has arrived.
    reports: Mutex<HashMap<u64, (Vec<TenantKey>, Instant)>>,
}

/// Keeps a tenant congested on this node until it is dropped.
#[derive(Debug)]
pub struct CongestionGuard {
    congestion: Arc<Congestion>,
    tenant: TenantKey,
}

/// The nodes on which one tenant is congested. `None` stands for this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CongestedNodes(Vec<Option<u64>>);

impl Congestion {
    pub fn begin(self: &Arc<Self>, tenant: TenantKey) -> CongestionGuard {
        let mut own = self.own.lock();
        let guards = own.entry(tenant).or_default();
        *guards += 1;
        if *guards == 1 {
            self.own_changed.notify_one();
        }
        CongestionGuard { congestion: Arc::clone(self), tenant }
    }

    /// The tenants that are congested on this node.
    pub fn own_tenants(&self) -> Vec<TenantKey> {
        self.own.lock().keys().copied().collect()
    }

    /// Completes when [`Self::own_tenants`] has changed. For one caller only.
    pub async fn until_own_changed(&self) {
        self.own_changed.notified().await;
    }

    /// Replaces a peer's congested tenants.
    pub fn note_report(&self, node_id: u64, tenants: Vec<TenantKey>) {
        self.reports.lock().insert(node_id, (tenants, clock::monotonic()));
    }

    /// Where each congested tenant is congested. Omits the peers that `is_connected` rejects.
    pub(super) fn by_tenant(
        &self,
        now: Instant,
        is_connected: impl Fn(u64) -> bool,
    ) -> HashMap<TenantKey, CongestedNodes> {
        let own = self.own_tenants().into_iter();
        let mut nodes: HashMap<_, _> = own.map(|tenant| (tenant, CongestedNodes(vec![None]))).collect();
        let mut reports = self.reports.lock();
        reports.retain(|_, (tenants, at)| !tenants.is_empty() && now < *at + REPORT_LIFETIME);
        for (node_id, (tenants, _)) in reports.iter().filter(|(node_id, _)| is_connected(**node_id)) {
            tenants.iter().for_each(|tenant| nodes.entry(*tenant).or_default().0.push(Some(*node_id)));
        }
        nodes
    }
}

impl Drop for CongestionGuard {
    fn drop(&mut self) {
        let mut own = self.congestion.own.lock();
        let guards = own.get_mut(&self.tenant).expect("a tenant is listed as long as it has guards");
        *guards -= 1;
        if *guards == 0 {
            own.remove(&self.tenant);
            self.congestion.own_changed.notify_one();
        }
    }
}

impl CongestedNodes {
    pub fn contains(&self, node_id: Option<u64>) -> bool {
        self.0.contains(&node_id)
    }

    /// Whether a message on `route` would join a backlog. The subscribers on `direct_shard` get it without an inbox.
    /// A shared subscription counts only if all its members are on congested nodes.
    pub fn are_on(&self, route: &Route, direct_shard: Option<u16>) -> bool {
        let mut shards = route.names.iter().flat_map(|name| &name.shards);
        let has_no_other_member = |target: &SharedSubscriptionTarget| {
            target.group.members.iter().all(|member| self.0.contains(&member.node_id))
        };
        self.0.contains(&None) && shards.any(|targets| Some(targets.shard) != direct_shard)
            || route.remotes().iter().any(|remote| self.0.contains(&Some(remote.node_id)))
            || route.groups.iter().any(has_no_other_member)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::id::BrokerId;
    use crate::domain::principal::SpaceId;
    use crate::mqtt::qos::QoS;

    #[test]
    fn a_report_covers_only_its_node_and_ends_with_the_link_or_its_lifetime() {
        let (congestion, tenant) = (Congestion::default(), TenantKey::default());
        congestion.note_report(2, vec![tenant]);
        let pauses = |node_id, after, is_connected| {
            let space = SpaceId::Broker(BrokerId::new("broker"));
            let route = Route::to_nodes(space, "a", &[(node_id, QoS::AtMostOnce)]);
            let congested = congestion.by_tenant(clock::monotonic() + after, |_| is_connected);
            congested.get(&tenant).is_some_and(|nodes| nodes.are_on(&route, None))
        };
        assert!(pauses(2, Duration::ZERO, true));
        assert!(!pauses(3, Duration::ZERO, true));
        assert!(!pauses(2, Duration::ZERO, false));
        assert!(!pauses(2, REPORT_LIFETIME, true));
    }
}
