//! Tests of what the adapters ask of the host.

use std::sync::Arc;

use futures::future;
use openraft::network::RPCOption;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use openraft::{EmptyNode, EntryPayload, RaftNetwork as _, RaftNetworkFactory as _, Snapshot, SnapshotMeta};
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{CommandRun, EntryCommands};
use tokio::sync::mpsc;
use tokio::time::Duration;

use super::adapters::{ReplicaEvent, ReplicaSender};
use super::raft::ReplicaEntry;
use crate::entries::convert;
use crate::entries::raft::{LogId, Vote};

/// A leader read snapshots for a node that was down. A damaged block then stopped the second of three replicas.
#[tokio::test(start_paused = true)]
async fn a_snapshot_is_read_only_when_its_receiver_is_reachable() {
    let (sender, mut events) = mpsc::unbounded_channel();
    let mut sender = ReplicaSender { partition: 0, serial: 0, events: sender };
    let mut client = sender.new_client(2, &EmptyNode {}).await;
    let snapshot = Snapshot { meta: SnapshotMeta::default(), snapshot: Box::default() };
    let option = RPCOption::new(Duration::from_secs(1));
    let sending = client.full_snapshot(Vote::new(1, 1), snapshot, future::pending(), option);
    let host = async {
        for is_reachable in [false, false, true] {
            let Some((_, _, ReplicaEvent::IsReachable(2, answer))) = events.recv().await else {
                panic!("the sender did not wait for its receiver");
            };
            answer.send(is_reachable).unwrap();
        }
        assert!(matches!(events.recv().await, Some((_, _, ReplicaEvent::Export(_)))));
    };
    let (result, ()) = future::join(sending, host).await;
    assert!(result.is_err(), "the host has provided no snapshot");
}

/// After an election, the leader sent megabytes that the follower already had, before it could commit anything.
#[tokio::test(start_paused = true)]
async fn large_entries_are_sent_only_once_the_follower_is_known_to_lack_them() {
    use AppendEntriesResponse::{Conflict, PartialSuccess, Success};
    let (sender, mut events) = mpsc::unbounded_channel();
    let mut client =
        ReplicaSender { partition: 0, serial: 0, events: sender }.new_client(2, &EmptyNode {}).await;
    let follower = tokio::spawn(async move {
        let mut received = Vec::new();
        for response in [Success, Conflict, Success, Success] {
            let Some((_, _, ReplicaEvent::Call(_, Body::Append(append), answer))) = events.recv().await
            else {
                break;
            };
            received.push((append.previous.unwrap().index, append.entries.len()));
            answer.send(Body::Appended(convert::append_response_message(&response))).unwrap();
        }
        received
    });
    let vote = Vote::new_committed(1, 1);
    let run = CommandRun { commands: vec![vec![0; 100_000].into()], ..CommandRun::default() };
    let commands = Arc::new(EntryCommands { runs: vec![run], ..EntryCommands::default() });
    for index in 5..8 {
        let log_id = LogId::new(vote.leader_id, index);
        let request = AppendEntriesRequest {
            vote,
            prev_log_id: Some(LogId::new(vote.leader_id, index - 1)),
            entries: vec![ReplicaEntry { log_id, payload: EntryPayload::Normal(Arc::clone(&commands)) }],
            leader_commit: None,
        };
        let response = client.append_entries(request, RPCOption::new(Duration::from_secs(1))).await;
        assert_eq!(response.unwrap(), PartialSuccess(Some(log_id)));
    }
    assert_eq!(follower.await.unwrap(), [(5, 0), (6, 0), (5, 1), (6, 1)]);
}
