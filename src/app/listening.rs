//! The rounds that advance the listening clock, by which devices become silent.
//!
//! In a round, the leader asks every registered node to store the reports that it has received. The time since the
//! previous round counts only if both rounds have succeeded on all nodes.

use std::sync::Arc;
use std::time::Instant;

use futures::future::join_all;
use rookery_engine::clock;
use rookery_engine::domain::catalog::{Catalog, Command, SilenceChange};
use rookery_engine::domain::listening_clock::{ROUND_GAP_MAX, ROUND_INTERVAL};
use rookery_engine::store::Store;
use rookery_proto::rookery::node::v1::{FlushActivity, answer, question};
use tokio::time::{MissedTickBehavior, interval};

use super::questions::ask_node;

/// The Raft term of a round, and when the round began.
type Round = (u64, Instant);

/// Runs on every node, and starts rounds while the node leads and any registry has a threshold.
pub async fn run(store: Arc<Store>) {
    let mut ticks = interval(ROUND_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut previous = None;
    loop {
        ticks.tick().await;
        previous = round(&store, previous).await;
    }
}

/// Returns the round if it has succeeded.
async fn round(store: &Store, previous: Option<Round>) -> Option<Round> {
    let (catalog, begun) = (store.catalog(), clock::monotonic());
    catalog.read(Catalog::listening_clock)?;
    let term = led_term(store)?;
    let nodes: Vec<u32> = catalog.read(|it| it.epochs().map(|(node, _)| node).collect());
    if join_all(nodes.into_iter().map(|node| flush(store, node))).await.contains(&false) {
        return None;
    }
    let since_previous = previous.filter(|(known, _)| *known == term).map(|(_, at)| begun.duration_since(at));
    let since_previous_ms =
        since_previous.filter(|gap| *gap <= ROUND_GAP_MAX).and_then(|gap| gap.as_millis().try_into().ok());
    catalog
        .propose(Command::ChangeSilence(SilenceChange::Listened { term, since_previous_ms }))
        .await
        .ok()?;
    Some((term, begun))
}

fn led_term(store: &Store) -> Option<u64> {
    let status = store.status();
    let status = status.borrow();
    (status.is_leader() && store.lease().is_valid()).then_some(status.term)
}

async fn flush(store: &Store, node: u32) -> bool {
    let question = question::Question::FlushActivity(FlushActivity {});
    let answer = ask_node(store, node.into(), question, ROUND_INTERVAL).await.and_then(|it| it.answer);
    let is_stored = matches!(answer, Some(answer::Answer::Done(_)));
    if !is_stored {
        tracing::debug!(node, "a node has not stored the activity of its devices");
    }
    is_stored
}
