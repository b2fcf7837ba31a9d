//! Tests that a read on any node either sees all acknowledged writes or fails.

use super::testbed::{Machines, WAIT_TIMEOUT, command};
use super::*;
use crate::ReadError;
use crate::interface::peer::NoPeers;

/// The timeout for reads that are not expected to wait for a leader.
const MOMENT: Duration = Duration::from_millis(100);

/// Waits until the node has caught up with its cluster, and returns the last number that `proposer` wrote.
async fn last(machines: &Machines, node_id: u64, proposer: u64) -> Option<u64> {
    machines.node(node_id).reader().catch_up(Some(WAIT_TIMEOUT)).await.unwrap();
    machines.journal(node_id).of(proposer).last().copied()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_through_any_node_sees_what_any_node_has_acknowledged() {
    let mut machines = Machines::three().await;
    machines.leader().await;
    for number in 0..100 {
        let writer = number % 3 + 1;
        machines.write(writer, number).await;
        for reader in 1..=3 {
            assert_eq!(last(&machines, reader, writer).await, Some(number), "through node {reader}");
        }
    }
    machines.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_wait_for_the_next_leader_but_not_for_ever() {
    let mut machines = Machines::three().await;
    let leader = machines.leader().await;
    let (other, third) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    machines.write(leader, 7).await;
    machines.kill(leader).await;
    assert_eq!(last(&machines, other, leader).await, Some(7));
    assert_eq!(last(&machines, third, leader).await, Some(7));
    machines.kill(third).await;
    let reader = machines.node(other).reader();
    assert_eq!(reader.catch_up(Some(MOMENT)).await, Err(ReadError::NoLeader));
    machines.start(third).await;
    assert_eq!(last(&machines, other, leader).await, Some(7));
    machines.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_serves_reads_while_its_storage_is_down() {
    let dir = tempfile::tempdir().unwrap();
    let mut options = NodeOptions::new(dir.path());
    options.reserve_bytes = Some(0);
    let journal = Arc::new(super::testbed::Journal::default());
    let node =
        ClusterNode::start(options, Arc::clone(&journal), Effects::new(), Arc::new(NoPeers)).await.unwrap();
    node.propose(command(1, 1, 16)).await.unwrap();
    node.fail_next_write().await;
    while node.propose(command(1, 2, 16)).await.is_ok() {}
    node.reader().catch_up(Some(MOMENT)).await.unwrap();
    assert_eq!(journal.of(1).first(), Some(&1));
    node.shutdown().await;
}
