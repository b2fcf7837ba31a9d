//! Reports the traffic of this node's connections.

use std::cmp::Reverse;
use std::ops::Range;

use rookery_engine::actors::address::slot::OutboxSlot;
use rookery_engine::actors::environment::Environment;
use rookery_engine::actors::shard::meter::{ConnectionMeters, MeterPage};
use rookery_engine::actors::shard::{Control, ShardHandle};
use rookery_engine::domain::catalog::SessionFilter;
use rookery_engine::domain::session::SessionId;
use rookery_proto::rookery::node::v1::{AskBusiest, NodeTraffic, node_traffic};
use rookery_thresholds::Threshold;
use tokio::time::timeout;
use tonic::Status;

use super::{INSPECTION_MAX, busy};
use crate::api::convert::session::{folders_from_pb, non_empty, selected_address, traffic, traffic_rank};

/// How many slots a shard reads at a time. It serves its clients between two pages.
const PAGE_SLOTS: Threshold<u32> = Threshold::new(4096, 2);

async fn read_page(shard: &ShardHandle, slots: Range<u32>) -> Result<MeterPage, Status> {
    let (reply, page) = tokio::sync::oneshot::channel();
    shard.control(Control::Meters(slots, reply));
    timeout(INSPECTION_MAX, page).await.ok().and_then(Result::ok).ok_or_else(busy)
}

fn connection(id: SessionId, meters: &ConnectionMeters) -> node_traffic::Connection {
    node_traffic::Connection {
        session_id: id.to_string(),
        traffic: Some(traffic(meters)),
        keep_alive_s: meters.keep_alive_s.into(),
    }
}

/// The traffic of one connection; empty if it has just closed.
pub async fn of_connection(environment: &Environment, slot: OutboxSlot) -> Result<NodeTraffic, Status> {
    let page = read_page(&environment.shards[usize::from(slot.shard)], slot.index..slot.index + 1).await?;
    let id = slot.session(environment.own_node.get().unwrap_or_default());
    let found = page.connections.iter().filter(|(found, _)| *found == slot);
    Ok(NodeTraffic { connections: found.map(|(_, meters)| connection(id, meters)).collect() })
}

/// The busiest connections that match the request, in descending order.
pub async fn busiest(environment: &Environment, asked: AskBusiest) -> Result<NodeTraffic, Status> {
    let (request, catalog) = (asked.request.unwrap_or_default(), environment.catalog.view());
    let space = catalog.principal(&request.space_id).map(|owner| owner.space());
    if space.is_none() && !request.space_id.is_empty() {
        return Ok(NodeTraffic::default());
    }
    let filter = SessionFilter {
        space,
        entity: non_empty(&request.entity_id),
        client_id: non_empty(&request.client_id),
        address: selected_address(&request)?,
        client_id_prefix: request.client_id_prefix.as_str().into(),
        client_id_part: request.client_id_contains.to_lowercase().into(),
        folders: folders_from_pb(asked.folders.as_ref()),
        ..SessionFilter::default()
    };
    let node = environment.own_node.get().unwrap_or_default();
    let count = usize::try_from(request.page_size).unwrap_or_default();
    let mut busiest: Vec<((u64, u64), SessionId, ConnectionMeters)> = Vec::new();
    for shard in environment.shards.iter() {
        for first in (0..).step_by(PAGE_SLOTS.get() as usize) {
            let page = read_page(shard, first..first + PAGE_SLOTS.get()).await?;
            let threshold = busiest.last().filter(|_| busiest.len() == count).map(|(rank, ..)| *rank);
            for (slot, meters) in page.connections {
                let (rank, id) = (traffic_rank(&traffic(&meters), request.order()), slot.session(node));
                if Some(rank) > threshold
                    && catalog.connection(id).is_some_and(|it| filter.selects(it, &catalog))
                {
                    busiest.push((rank, id, meters));
                }
            }
            busiest.sort_by_key(|(rank, ..)| Reverse(*rank));
            busiest.truncate(count);
            if page.is_last {
                break;
            }
        }
    }
    Ok(NodeTraffic { connections: busiest.iter().map(|(_, id, meters)| connection(*id, meters)).collect() })
}
