//! Tests of what the adapters ask of the host.

use futures::future;
use openraft::network::RPCOption;
use openraft::{EmptyNode, RaftNetwork as _, RaftNetworkFactory as _, Snapshot, SnapshotMeta};
use tokio::sync::mpsc;
use tokio::time::Duration;

use super::adapters::{ReplicaEvent, ReplicaSender};
use crate::entries::raft::Vote;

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
