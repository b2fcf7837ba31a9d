//! Compares the replicas of all partitions at an operator's request.

use std::time::Duration;

use futures::future::join_all;
use rookery_cluster::partitions::node_of;

use super::catalog::CatalogHandle;
use crate::store::queues::Queues;

/// How long one request waits for results. This is below the time limit of an API call.
const RESULT_WAIT: Duration = Duration::from_secs(20);

/// The result of comparing the replicas of one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PartitionVerification {
    /// The result in one word, as the API documents it.
    pub result: &'static str,
    /// The log index at which the replicas were compared.
    pub index: u64,
    /// The nodes whose replicas form the majority.
    pub matching: Vec<u64>,
    /// The nodes whose replicas differ.
    pub differing: Vec<u64>,
    /// The nodes whose replicas reported no digest.
    pub missing: Vec<u64>,
}

/// Compares the replicas of each partition or, with `resume`, waits for the latest comparisons.
pub async fn verify_all(
    catalog: &CatalogHandle,
    queues: &Queues,
    resume: bool,
) -> Vec<PartitionVerification> {
    let partitions = 0..catalog.read(|it| it.partition_count());
    join_all(partitions.map(|partition| verify(queues, partition, resume))).await
}

pub(in crate::store) async fn verify(queues: &Queues, partition: u16, resume: bool) -> PartitionVerification {
    let unfinished = |result| PartitionVerification { result, ..PartitionVerification::default() };
    if queues.status().leaders.get(usize::from(partition)).is_none_or(Option::is_none) {
        return unfinished("leaderless");
    }
    let Ok(Some(outcome)) =
        tokio::time::timeout(RESULT_WAIT, queues.partitions.verify(partition, resume)).await
    else {
        return unfinished("running");
    };
    let result = match (outcome.matching.len(), outcome.differing.len(), outcome.missing.len()) {
        (0, 1.., _) => "conflict",
        (_, 1.., _) => "rebuilding",
        (_, _, 1..) => "incomplete",
        (1, _, _) => "unreplicated",
        _ => "consistent",
    };
    let nodes = |replicas: Vec<u64>| replicas.into_iter().map(node_of).collect();
    PartitionVerification {
        result,
        index: outcome.index,
        matching: nodes(outcome.matching),
        differing: nodes(outcome.differing),
        missing: nodes(outcome.missing),
    }
}
