//! Asks a node whether its cluster has removed the caller.

use std::time::Duration;

use rookery_proto::rookery::cluster::v1::raft_client::RaftClient;
use rookery_proto::rookery::cluster::v1::{AppendEntriesRequest, VoteId};
use tokio::time::timeout;
use tonic::transport::Channel;

use super::PeerRefusal;

/// The time for the other node to answer.
const ANSWER_WAIT: Duration = Duration::from_secs(2);

/// Sends an append for term 0, which has no effect in any release. Returns `None` if the node gives no clear answer.
pub(crate) async fn reports_removal(channel: Channel, own_id: u64) -> Option<bool> {
    let vote = Some(VoteId { term: 0, node_id: own_id, committed: false });
    let request = AppendEntriesRequest { vote, ..AppendEntriesRequest::default() };
    match timeout(ANSWER_WAIT, RaftClient::new(channel).append_entries(request)).await.ok()? {
        Ok(_) => Some(false),
        Err(status) => (PeerRefusal::of(&status) == Some(PeerRefusal::Removed)).then_some(true),
    }
}
