//! Tells this node's shards and all other nodes which tenants are [congested](crate::actors::forward::congestion) here.

use std::sync::Arc;

use tokio::time::timeout;

use crate::actors::forward::congestion::REPORT_INTERVAL;
use crate::actors::routing::dispatcher::Dispatcher;
use crate::actors::shard::Control;

/// Runs for as long as the node does.
pub async fn report_congestion(dispatcher: Arc<Dispatcher>) {
    let Dispatcher { catalog, spaces, shards, forwarding, .. } = &*dispatcher;
    let mut is_congested = false;
    loop {
        let changed = forwarding.congestion.until_own_changed();
        if is_congested {
            let _is_repetition = timeout(REPORT_INTERVAL, changed).await;
        } else {
            changed.await;
        }
        let tenants = forwarding.congestion.own_tenants();
        is_congested = !tenants.is_empty();
        shards.iter().for_each(|shard| shard.control(Control::LinkChanged));
        let congested = spaces.all().into_iter().filter(|space| tenants.contains(&space.tenant()));
        let congested: Vec<_> = congested.map(|space| space.id.clone()).collect();
        let nodes: Vec<u32> = catalog.read(|catalog| catalog.epochs().map(|(node, _)| node).collect());
        for node in nodes.into_iter().filter(|node| Some(*node) != spaces.own_node()) {
            forwarding.report_congestion(node.into(), &congested);
        }
    }
}
