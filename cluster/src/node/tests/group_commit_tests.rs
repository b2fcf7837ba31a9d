//! Tests that the scheduled batches of several nodes share one log entry.

use futures::future::join_all;
use rookery_proto::rookery::cluster::v1::propose_response::Result as Verdict;

use super::testbed::{Machines, command, until};
use crate::entries::command::{CommandBatch, CommandGroup};
use crate::entries::raft::Raft;
use crate::proposer::merger::BatchMerger;
use crate::proposer::pause::Pause;

/// Appends one command for each (node, sequence, whether it is scheduled), and returns the indices of their entries.
/// The runtime has one thread, so no timer fires between the batches.
fn append(raft: &Raft, batches: &[(u64, u64, bool)]) -> Vec<u64> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let outcomes = runtime.block_on(async {
        let (merger, mut outcomes) = (BatchMerger::new(Pause::default()), Vec::new());
        for &(node_id, first_sequence, is_scheduled) in batches {
            let (commands, after_sequence) = (vec![command(node_id, first_sequence, 16)], first_sequence - 1);
            let groups =
                vec![CommandGroup { node_id, incarnation: 1, first_sequence, commands, after_sequence }];
            outcomes.push(merger.append(raft, CommandBatch { groups, system: None }, is_scheduled).await);
        }
        join_all(outcomes).await
    });
    let index = |outcome| match outcome {
        Some(Verdict::CommittedIndex(index)) => index,
        other => panic!("not committed: {other:?}"),
    };
    outcomes.into_iter().map(index).collect()
}

/// Each busy node's batch was an entry of its own, with its own fsyncs and round trips.
#[tokio::test(flavor = "multi_thread")]
async fn scheduled_batches_share_an_entry_and_keep_their_order() {
    let mut machines = Machines::three().await;
    let raft = machines.raft(machines.leader().await);
    let batches = [(7, 1, true), (8, 1, true), (7, 2, true), (8, 2, false), (8, 3, true), (7, 3, true)];
    let indices = tokio::task::spawn_blocking(move || append(&raft, &batches)).await.unwrap();
    let shares_entry: Vec<bool> = indices.windows(2).map(|pair| pair[0] == pair[1]).collect();
    assert_eq!(shares_entry, [false, true, true, false, true]);
    for node_id in 1..=3 {
        let journal = machines.journal(node_id);
        until("all commands are applied", || {
            (journal.of(7) == [1, 2, 3] && journal.of(8) == [1, 2, 3]).then_some(())
        })
        .await;
    }
    machines.shutdown().await;
}
