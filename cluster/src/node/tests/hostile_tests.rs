//! Tests the peer listener's authentication and authorization.

use std::collections::{BTreeMap, BTreeSet};

use openraft::async_runtime::WatchReceiver as _;
use rookery_proto::rookery::cluster::v1::raft_client::RaftClient;
use rookery_proto::rookery::cluster::v1::{AppendEntriesRequest, ProposeRequest, VoteId, VoteRequest};
use tonic::Code;
use tonic::transport::Channel;

use super::membership_tests::{listener, settings, start_with};
use super::testbed::{CLUSTER, Machines, certify, until, with_timeout};
use crate::entries::command::{RemoveNode, SystemChange, SystemCommand};
use crate::entries::raft::Vote;
use crate::entries::record;
use crate::node::starting::settle;
use crate::pki::{ClusterAuthority, NodeKey, PeerCredentials, PeerIdentity, tls};
use crate::storage::identity::DataDir;
use crate::transport::dial::introduction_channel;
use crate::transport::removal_probe::reports_removal;
use crate::transport::{Channels, Purpose};

/// A channel to node `node_id` of the machines from a caller with these credentials.
fn channel(machines: &Machines, credentials: &PeerCredentials, node_id: u64) -> Channel {
    channel_to(machines.address(node_id), credentials, node_id)
}

fn channel_to(address: &str, credentials: &PeerCredentials, node_id: u64) -> Channel {
    let channels = Channels::new(None);
    channels.set_identity(tls::member_client(credentials).unwrap());
    channels.set_addresses(BTreeMap::from([(node_id, address.to_owned())]));
    channels.channel(node_id, Purpose::Raft).unwrap()
}

/// Sends a pre-vote as `node_id`. A rejection because the target has a leader counts as success.
async fn vote(channel: Channel, node_id: u64) -> Result<(), Code> {
    let vote = Some(VoteId { term: 0, node_id, committed: false });
    let mut client = RaftClient::new(channel);
    match with_timeout(client.vote(VoteRequest { vote, last_log_id: None })).await {
        Err(status) if status.code() != Code::FailedPrecondition => Err(status.code()),
        _ => Ok(()),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_cluster_members_are_accepted() {
    let mut machines = Machines::three().await;
    let member = certify(&machines.founder, CLUSTER, 2);
    assert_eq!(vote(channel(&machines, &member, 1), 2).await, Ok(()));

    let stranger =
        PeerCredentials::found(&PeerIdentity { cluster_id: CLUSTER.to_owned(), node_id: 2 }).unwrap();
    let refused = vote(channel(&machines, &stranger, 1), 2).await.unwrap_err();
    assert_eq!(refused, Code::Unavailable, "it does not even believe the listener");
    let rogue = ClusterAuthority::generate(CLUSTER).unwrap();
    let key = NodeKey::generate().unwrap();
    let identity = PeerIdentity { cluster_id: CLUSTER.to_owned(), node_id: 2 };
    let certificate = rogue.certify(&key.request().unwrap(), &identity).unwrap();
    let authority = machines.founder.authority();
    let authority = ClusterAuthority::from_pem(authority.certificate_pem(), authority.key_pem()).unwrap();
    let forged = PeerCredentials::new(authority, &certificate, key.pem()).unwrap();
    assert!(vote(channel(&machines, &forged, 1), 2).await.is_err(), "of another authority");
    let foreign = certify(&machines.founder, "another cluster", 2);
    assert_eq!(vote(channel(&machines, &foreign, 1), 2).await, Err(Code::PermissionDenied));
    let (nobody, binding) = introduction_channel(machines.address(1), None).await.unwrap();
    assert_eq!(vote(nobody, 2).await, Err(Code::Unauthenticated));
    let (_, other) = introduction_channel(machines.address(1), None).await.unwrap();
    assert_ne!(binding, other, "proofs are bound to one connection");
    machines.shutdown().await;
}

/// Nodes that join together probe each other, and one without a vote took the probe for a leader's message.
#[tokio::test(flavor = "multi_thread")]
async fn a_probe_changes_nothing_on_a_node_without_a_vote() {
    let founder =
        PeerCredentials::found(&PeerIdentity { cluster_id: CLUSTER.to_owned(), node_id: 1 }).unwrap();
    let dir = tempfile::tempdir().unwrap();
    settle(&DataDir::lock(dir.path()).unwrap(), &certify(&founder, CLUSTER, 2)).unwrap();
    let (socket, address) = listener();
    let joined = start_with("b", dir.path(), settings(socket, &[], None)).await;
    let channel = channel_to(&address, &certify(&founder, CLUSTER, 3), 2);
    assert_eq!(reports_removal(channel, 3).await, Some(false));
    let raft = joined.node.shared.raft.borrow().clone().unwrap();
    assert_eq!(
        raft.with_raft_state(|state| *state.vote_ref()).await.unwrap(),
        Vote::new(0, 2),
        "the initial vote"
    );
    joined.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_cannot_act_for_another_node() {
    let mut machines = Machines::three().await;
    let leader = machines.leader().await;
    let member = certify(&machines.founder, CLUSTER, 2);
    assert_eq!(vote(channel(&machines, &member, 1), 3).await, Err(Code::PermissionDenied));
    let vote = Some(VoteId { term: u64::MAX, node_id: 3, committed: true });
    let request = AppendEntriesRequest { vote, ..AppendEntriesRequest::default() };
    let appended = RaftClient::new(channel(&machines, &member, 1)).append_entries(request).await;
    assert_eq!(appended.unwrap_err().code(), Code::PermissionDenied);
    assert!(machines.raft(1).metrics().borrow_watched().current_term < u64::MAX);

    // A member cannot propose the removal of another node either.
    let remove =
        SystemCommand { change: Some(SystemChange::Remove(RemoveNode { node_id: 3, is_dead: false })) };
    let request = ProposeRequest { system: record::encode(&remove).into(), ..ProposeRequest::default() };
    let mut client = RaftClient::new(channel(&machines, &member, leader));
    let mut answers = client.propose(tokio_stream::once(request)).await.unwrap().into_inner();
    assert_eq!(answers.message().await.unwrap_err().code(), Code::PermissionDenied);
    assert!(!machines.node(leader).shared.machine.nodes().is_removed(3));
    machines.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_server_certificate_must_match_the_dialled_node() {
    let mut machines = Machines::three().await;
    let member = certify(&machines.founder, CLUSTER, 2);
    let misdirected = channel_to(machines.address(1), &member, 3);
    assert_eq!(vote(misdirected, 2).await, Err(Code::Unavailable));
    machines.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_node_is_rejected() {
    let mut machines = Machines::three().await;
    let leader = machines.leader().await;
    let removed = certify(&machines.founder, CLUSTER, 9);
    let before = channel(&machines, &removed, leader);
    assert_eq!(vote(before.clone(), 9).await, Ok(()));
    let remove = SystemChange::Remove(RemoveNode { node_id: 9, is_dead: false });
    machines.node(leader).shared.system_proposer().propose_system(remove).await.unwrap();
    for node_id in 1..=3 {
        let nodes = || machines.node(node_id).shared.machine.nodes();
        until("the removal", || nodes().is_removed(9).then_some(())).await;
        assert_eq!(nodes().removed(), BTreeSet::from([9]));
        assert!(vote(channel(&machines, &removed, node_id), 9).await.is_err());
    }
    assert!(vote(before, 9).await.is_err(), "nor on a connection from before");
    machines.shutdown().await;
}
