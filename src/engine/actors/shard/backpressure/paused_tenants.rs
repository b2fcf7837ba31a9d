//! The publishers of a shard whose tenant is [congested](crate::actors::forward::congestion) on some node.

use std::collections::HashMap;

use crate::actors::address::slot::LocalSlot;
use crate::actors::forward::congestion::CongestedNodes;
use crate::actors::message::route::Route;
use crate::actors::space::traffic::TenantKey;
use crate::domain::memory::{DELIVERY_BYTES, SMALL_WORK_BYTES};

/// A shard's copy of the congested tenants, so that a publish needs no lock.
#[derive(Default)]
pub(in crate::actors::shard) struct PausedTenants(HashMap<TenantKey, PausedTenant>);

#[derive(Default)]
struct PausedTenant {
    nodes: CongestedNodes,
    /// The connections that have published to these nodes since the congestion began.
    publishers: HashMap<LocalSlot, Publisher>,
}

struct Publisher {
    /// What the connection may still send. So a device that reports now and then does not wait for a bulk publisher.
    room_bytes: usize,
    is_paused: bool,
}

impl PausedTenants {
    #[inline]
    pub(in crate::actors::shard) fn contains(&self, tenant: TenantKey) -> bool {
        !self.0.is_empty() && self.0.contains_key(&tenant)
    }

    /// Whether the tenant is congested on a node. `None` stands for this node.
    #[inline]
    pub(in crate::actors::shard) fn is_congested_on(&self, tenant: TenantKey, node_id: Option<u64>) -> bool {
        !self.0.is_empty() && self.0.get(&tenant).is_some_and(|it| it.nodes.contains(node_id))
    }

    /// Whether a message of `bytes` may be sent. If not, the publisher counts as paused.
    pub(in crate::actors::shard) fn admit(
        &mut self,
        publisher: LocalSlot,
        (route, direct_shard): (&Route, Option<u16>),
        bytes: usize,
    ) -> bool {
        let Some(tenant) = self.0.get_mut(&route.tenant).filter(|it| it.nodes.are_on(route, direct_shard))
        else {
            return true;
        };
        let new = Publisher { room_bytes: SMALL_WORK_BYTES, is_paused: false };
        let (publisher, bytes) = (tenant.publishers.entry(publisher).or_insert(new), bytes + DELIVERY_BYTES);
        let fits = bytes <= publisher.room_bytes;
        if fits {
            publisher.room_bytes -= bytes;
        }
        publisher.is_paused = !fits;
        fits
    }

    /// Replaces the congested tenants. Returns the paused publishers that must check again.
    pub(in crate::actors::shard) fn update(
        &mut self,
        mut congested: HashMap<TenantKey, CongestedNodes>,
    ) -> Vec<LocalSlot> {
        let mut resumed = Vec::new();
        self.0.retain(|key, tenant| {
            let nodes = congested.remove(key);
            if nodes.as_ref() != Some(&tenant.nodes) {
                let paused = tenant.publishers.iter().filter(|(_, it)| it.is_paused);
                resumed.extend(paused.map(|(target, _)| *target));
            }
            nodes.map(|nodes| tenant.nodes = nodes).is_some()
        });
        let begun =
            congested.into_iter().map(|(key, nodes)| (key, PausedTenant { nodes, ..Default::default() }));
        self.0.extend(begun);
        resumed
    }
}
