//! Requests that this node's background tasks send to other nodes.

use std::time::Duration;

use prost::Message as _;
use rookery_engine::store::Store;
use rookery_proto::rookery::node::v1::{Answer, Question, question};
use tokio::time::timeout;

/// Sends a request to a node. Returns `None` if no valid response arrives within `wait`. An older release sends an
/// empty response to a request that it does not support.
pub async fn ask_node(
    store: &Store,
    node_id: u64,
    question: question::Question,
    wait: Duration,
) -> Option<Answer> {
    let question = Question { question: Some(question) }.encode_to_vec();
    let bytes = timeout(wait, store.ask(node_id, question.into())).await.ok()?.ok()?;
    Answer::decode(bytes).ok()
}
