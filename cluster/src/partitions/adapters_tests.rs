//! Tests of what the adapters ask of the host.

use std::sync::Arc;

use futures::{future, stream};
use openraft::network::{RPCOption, RaftNetworkFactory as _, RaftNetworkV2 as _};
use openraft::raft::AppendEntriesRequest;
use openraft::storage::RaftStateMachine as _;
use openraft::{EmptyNode, EntryPayload};
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{CommandRun, EntryCommands, ReplicaRecord};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Duration;

use super::adapters::{ReplicaClient, ReplicaClients, ReplicaEvent, ReplicaMachine, ReplicaSender};
use super::log::SharedLog;
use super::raft::{ReplicaEntry, ReplicaPayload, ReplicaSnapshot, ReplicaSnapshotMeta};
use super::simulation::MemoryDisk;
use crate::consensus::purge::LogPurges;
use crate::entries::convert::AppendResponse::{Conflict, Success};
use crate::entries::convert::{self, AppendResponse};
use crate::entries::raft::{LeaderId, LogId, Vote};

type HostEvents = mpsc::UnboundedReceiver<(u16, u64, ReplicaEvent)>;

fn id(index: u64) -> LogId {
    LogId::new(LeaderId { term: 1, node_id: 1 }, index)
}

async fn client() -> (ReplicaClient, HostEvents) {
    let (sender, events) = mpsc::unbounded_channel();
    let sender = ReplicaSender { partition: 0, serial: 0, events: sender };
    let mut clients = ReplicaClients { events: sender, purges: LogPurges::default() };
    (clients.new_client(2, &EmptyNode {}).await, events)
}

/// Gives these responses, and returns the previous index and the number of entries of each append.
fn follower(mut events: HostEvents, responses: Vec<AppendResponse>) -> JoinHandle<Vec<(u64, usize)>> {
    tokio::spawn(async move {
        let mut received = Vec::new();
        for response in responses {
            let Some((_, _, ReplicaEvent::Call(_, Body::Append(append), answer))) = events.recv().await
            else {
                break;
            };
            received.push((append.previous.unwrap().index, append.entries.len()));
            answer.send(Body::Appended(convert::append_response_message(&response))).unwrap();
        }
        received
    })
}

async fn append(client: &mut ReplicaClient, previous: u64, entries: Vec<ReplicaEntry>) -> AppendResponse {
    let (vote, prev_log_id) = (Vote::new_committed(1, 1), Some(id(previous)));
    let request = AppendEntriesRequest { vote, prev_log_id, entries, leader_commit: None };
    client.append_entries(request, RPCOption::new(Duration::from_secs(1))).await.unwrap().into()
}

/// A graceful stop logged "the replica was closed" as an error.
#[tokio::test]
async fn a_closed_replica_skips_entries_but_installs_no_snapshot() {
    let log = SharedLog::open(MemoryDisk::default().open().0, 1 << 20).unwrap();
    let log = log.attach(1, None, Arc::new(|| {})).unwrap();
    let sender = ReplicaSender { partition: 0, serial: 0, events: mpsc::unbounded_channel().0 };
    let mut machine = ReplicaMachine::new(sender, log, &ReplicaRecord::default());
    let entry = ReplicaEntry { log_id: id(0), payload: EntryPayload::Blank };
    machine.apply(stream::iter([Ok((entry, None))])).await.unwrap();
    machine.install_snapshot(&ReplicaSnapshotMeta::default(), ReplicaRecord::default()).await.unwrap_err();
}

/// Every empty append succeeded locally, so a follower could count as matching without having been asked.
#[tokio::test(start_paused = true)]
async fn an_empty_append_is_skipped_only_after_the_follower_has_confirmed_its_position() {
    let (mut client, events) = client().await;
    let follower = follower(events, vec![Conflict, Success, Conflict, Conflict]);
    // The conflict at index 6 may mean that the follower has lost what it had confirmed.
    for (previous, expected) in [(5, Conflict), (5, Success), (5, Success), (6, Conflict), (5, Conflict)] {
        assert_eq!(append(&mut client, previous, Vec::new()).await, expected);
    }
    assert_eq!(follower.await.unwrap(), [(5, 0), (5, 0), (6, 0), (5, 0)]);
}

/// A leader read snapshots for a node that was down. A damaged block then stopped the second of three replicas.
#[tokio::test(start_paused = true)]
async fn a_snapshot_is_read_only_when_its_receiver_is_reachable() {
    let (mut client, mut events) = client().await;
    let snapshot =
        ReplicaSnapshot { meta: ReplicaSnapshotMeta::default(), snapshot: ReplicaRecord::default() };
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
    let (mut client, events) = client().await;
    let follower = follower(events, vec![Success, Conflict, Success, Success]);
    let run = CommandRun { commands: vec![vec![0; 100_000].into()], ..CommandRun::default() };
    let commands = ReplicaPayload::from(EntryCommands { runs: vec![run], ..EntryCommands::default() });
    for index in 5..8 {
        let entry = ReplicaEntry { log_id: id(index), payload: EntryPayload::Normal(commands.clone()) };
        assert_eq!(append(&mut client, index - 1, vec![entry]).await, Success);
    }
    assert_eq!(follower.await.unwrap(), [(5, 0), (6, 0), (5, 1), (6, 1)]);
}
