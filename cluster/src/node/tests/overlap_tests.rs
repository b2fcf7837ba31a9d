//! A leader replicates an entry during its own fsync, so its followers can commit an entry that it never writes.

use std::sync::atomic::Ordering;

use super::testbed::{Machines, until};
use super::*;

/// Returns the leader and a follower, once every node has proposed a command.
async fn settled(machines: &Machines) -> (u64, u64) {
    for node_id in 1..=3 {
        machines.write(node_id, 0).await;
    }
    machines.agreed(3).await;
    let leader = machines.leader().await;
    (leader, leader % 3 + 1)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_applies_a_committed_entry_only_after_its_own_fsync() {
    let mut machines = Machines::three().await;
    let (leader, follower) = settled(&machines).await;
    machines.hanging.store(leader, Ordering::SeqCst);
    // By the second command, the leader has had time to apply the first.
    for number in 1..=2 {
        machines.write(follower, number).await;
    }
    let applied = machines.node(follower).shared.machine.applied_index();
    let committed = machines.raft(leader).metrics();
    let is_known = || committed.borrow_watched().local_committed.filter(|id| Some(id.index) >= applied);
    until("the leader knows that the commands are committed", is_known).await;
    assert_eq!(machines.journal(leader).of(follower), [0]);
    machines.hanging.store(0, Ordering::SeqCst);
    machines.agreed(5).await;
    machines.shutdown().await;
}

/// A leader that resumed its term would give the log IDs of the lost entries to other commands.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_has_lost_a_replicated_entry_does_not_resume_its_term() {
    let mut machines = Machines::three().await;
    let (leader, follower) = settled(&machines).await;
    let term = |node_id| machines.raft(node_id).metrics().borrow_watched().current_term;
    let before = term(leader);
    machines.node(leader).fail_next_write().await;
    let attempts = machines.write(follower, 1).await;
    let status = machines.node(leader).status();
    until("the former leader is in a later term", || (status.borrow().term > before).then_some(())).await;
    machines.write(leader, 1).await;
    machines.write(leader, 2).await;
    machines.agreed(6).await;
    // An attempt with an unknown outcome may have been applied too.
    let mut applied = machines.journal(leader).of(follower);
    assert!(applied.len() <= 1 + attempts, "{applied:?} after {attempts} attempts");
    applied.dedup();
    assert_eq!(applied, [0, 1]);
    assert!(term(machines.leader().await) > before);
    machines.shutdown().await;
}
