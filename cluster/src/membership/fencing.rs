//! Ends the epoch of a removed node early, so that clients of other nodes need not wait for its lease to expire.
//!
//! The members reject every call of a removed node, so the leader has to ask for the confirmation. Without one, the
//! node is evicted like a crashed node. That covers a node that is frozen, cut off or older, and a failing leader.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use rookery_background::task;
use rookery_proto::rookery::cluster::v1::membership_client::MembershipClient;
use rookery_proto::rookery::cluster::v1::{FenceRequest, FenceResponse};
use tokio::time::timeout;
use tonic::transport::Channel;

use crate::entries::command::{CommandBatch, SystemChange, SystemCommand};
use crate::entries::raft::{LogPayload, Raft};
use crate::interface::node_names::node_name;
use crate::machine::applied::Applied;
use crate::transport::{Channels, Purpose};

/// The timeout for the confirmation and the commit together.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Evicts a node whose removal is committed, as soon as it has stopped serving. Runs in the background, so that a
/// frozen node does not delay the membership change. The node must still be in the Raft membership.
pub(super) fn evict_when_fenced(node_id: u64, raft: &Raft, channels: &Channels, applied: &Arc<Applied>) {
    if applied.nodes().epoch(node_id).is_none() {
        return;
    }
    let Ok(channel) = channels.channel(node_id, Purpose::Raft) else { return };
    let evicting = timeout(TIMEOUT, evict(node_id, channel, raft.clone(), Arc::clone(applied)));
    let reporting = async move {
        if let Err(reason) = evicting.await.unwrap_or_else(|_elapsed| Err("timed out".to_owned())) {
            let node_name = node_name(node_id);
            tracing::info!(
                node_id,
                node_name,
                reason,
                "the epoch of a removed node lasts until its lease expires"
            );
        }
    };
    tokio::spawn(task::optional("fencing of a removed node", reporting).boxed());
}

async fn evict(node_id: u64, channel: Channel, raft: Raft, applied: Arc<Applied>) -> Result<(), String> {
    let response = MembershipClient::new(channel).fence(FenceRequest {}).await;
    let epoch = response.map_err(|status| status.to_string())?.into_inner().epoch;
    let eviction = applied.nodes().eviction_after_fencing(node_id, epoch);
    let change = SystemChange::Evict(eviction.ok_or("the responding process has another epoch")?);
    let batch = CommandBatch { groups: Vec::new(), system: Some(SystemCommand { change: Some(change) }) };
    raft.client_write(LogPayload(Arc::new(batch))).await.map(drop).map_err(|error| error.to_string())
}

/// Fences this node permanently. Waiting for the running work replaces the margin that follows an expired lease.
pub(super) async fn stop_serving(applied: &Applied) -> FenceResponse {
    applied.report_removed();
    applied.lease.until_work_is_done().await;
    // `own_epoch` hides the epoch once this node has applied its removal.
    let nodes = applied.nodes();
    let own = applied
        .origin()
        .and_then(|it| nodes.get(it.node_id).filter(|node| node.incarnation == it.incarnation));
    FenceResponse { epoch: own.map_or(0, |node| node.epoch) }
}
