//! Injects failures at each step of installing a snapshot from the leader.

use super::testbed::{Machines, until};
use super::*;

use crate::entries::raft::RaftMember;
use crate::storage::snapshot::steps::SnapshotStep;
use crate::storage::snapshot::store::SnapshotStore;

const STEPS: [SnapshotStep; 4] =
    [SnapshotStep::Arrived, SnapshotStep::Kept, SnapshotStep::Handed, SnapshotStep::Checked];

/// A node that is held at a step, and its leader.
struct Held {
    node_id: u64,
    leader: u64,
    snapshots: Arc<SnapshotStore>,
}

/// Stops a follower, purges the entries that it lacks from the other logs, restarts it, and pauses it at `step`.
async fn held_at(machines: &mut Machines, step: SnapshotStep) -> Held {
    let leader = machines.leader().await;
    let (node_id, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    machines.kill(node_id).await;
    for number in 0..5 {
        machines.write(leader, number).await;
    }
    for node_id in [other, leader] {
        let covered = machines.node(node_id).snapshot_now().await.unwrap();
        let raft = machines.raft(node_id);
        let purged = || raft.metrics().borrow_watched().purged.filter(|purged| purged.index >= covered);
        until("a short log", purged).await;
    }
    // A full disk blocks the transfer until the pause is set up.
    machines.set_free(node_id, 0);
    machines.start(node_id).await;
    let snapshots = Arc::clone(&machines.node(node_id).shared.local_member().snapshots);
    snapshots.steps.hold(step);
    machines.set_free(node_id, u64::MAX);
    until("the step", || snapshots.steps.holds().then_some(())).await;
    Held { node_id, leader, snapshots }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_briefly_down_needs_no_snapshot() {
    // A fixed number of entries stayed behind a snapshot of any size, so the node received the whole state.
    let mut machines = Machines::three_that_keep(1).await;
    let leader = machines.leader().await;
    let (node_id, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    machines.kill(node_id).await;
    for number in 0..10 {
        machines.write(leader, number).await;
    }
    for node_id in [other, leader] {
        machines.node(node_id).snapshot_now().await.unwrap();
    }
    machines.start(node_id).await;
    machines.agreed(10).await;
    assert_eq!(machines.node(node_id).shared.local_member().snapshots.current_index(), None);

    // The log gives way when the disk fills up.
    machines.set_free(other, 1024 * 1024);
    let raft = machines.raft(other);
    until("a short log", || raft.metrics().borrow_watched().purged).await;
    machines.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_killed_while_it_takes_in_a_snapshot_starts_again() {
    let mut machines = Machines::three_that_keep(0).await;
    for (round, step) in STEPS.into_iter().enumerate() {
        let held = held_at(&mut machines, step).await;
        machines.copy_files(held.node_id);
        held.snapshots.steps.release();
        machines.kill(held.node_id).await;
        machines.use_copy(held.node_id);
        machines.start(held.node_id).await;
        assert_eq!(machines.agreed(5 * (round + 1)).await.len(), 5 * (round + 1), "{step:?}");
    }
    machines.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_stopped_while_it_takes_in_a_snapshot_starts_again() {
    let mut machines = Machines::three_that_keep(0).await;
    for (round, step) in STEPS.into_iter().enumerate() {
        let held = held_at(&mut machines, step).await;
        machines.stop(held.node_id).await;
        machines.start(held.node_id).await;
        // The stopped node's leftover task must not modify the directory.
        held.snapshots.steps.release();
        assert_eq!(machines.agreed(5 * (round + 1)).await.len(), 5 * (round + 1), "{step:?}");
        machines.stop(held.node_id).await;
        machines.start(held.node_id).await;
    }
    machines.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_installed_although_its_leader_dies() {
    let mut machines = Machines::three_that_keep(0).await;
    for (round, step) in STEPS.into_iter().enumerate() {
        let held = held_at(&mut machines, step).await;
        machines.kill(held.leader).await;
        let (raft, leader_contact) =
            (machines.raft(held.node_id), &machines.node(held.node_id).shared.elections.leader_contact);
        until("the end of the leader's call", || leader_contact.needs_leader(&raft).then_some(())).await;
        held.snapshots.steps.release();
        machines.write(held.node_id, 100).await;
        machines.start(held.leader).await;
        assert_eq!(machines.agreed(6 * (round + 1)).await.len(), 6 * (round + 1), "{step:?}");
    }
    machines.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_installed_although_the_members_change() {
    let mut machines = Machines::three_that_keep(0).await;
    for (round, step) in STEPS.into_iter().enumerate() {
        let held = held_at(&mut machines, step).await;
        // A membership change makes openraft rebuild its replication streams.
        let peer = RaftMember { address: "127.0.0.1:1".to_owned(), ..RaftMember::default() };
        machines.raft(held.leader).add_learner(10 + round as u64, peer, false).await.unwrap();
        held.snapshots.steps.release();
        machines.write(held.node_id, 100).await;
        assert_eq!(machines.agreed(6 * (round + 1)).await.len(), 6 * (round + 1), "{step:?}");
        machines.kill(held.node_id).await;
        machines.start(held.node_id).await;
    }
    machines.shutdown().await;
}
