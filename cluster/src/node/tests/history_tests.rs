//! Directories that are restored from copies: what a quorum acknowledged wins, and no node serves a different state
//! than the others.

use super::testbed::{Machines, until};
use super::*;
use crate::interface::lease::LeaseState;

/// A node whose volume came back from an older snapshot resumed its leadership, and what the others had acknowledged
/// was gone.
#[tokio::test(flavor = "multi_thread")]
async fn the_old_volume_of_the_leader_loses_nothing() {
    let mut machines = Machines::three().await;
    machines.write(1, 1).await;
    machines.agreed(1).await;
    let leader = machines.leader().await;
    let old = machines.copy(leader);
    machines.write(2, 2).await;
    let all = machines.agreed(2).await;
    for node_id in 1..=3 {
        machines.kill(node_id).await;
    }
    machines.put_back(leader, &old);
    for node_id in 1..=3 {
        machines.start(node_id).await;
    }
    let next = machines.leader().await;
    assert_ne!(next, leader);
    assert_eq!(machines.agreed(2).await, all);
    machines.write(leader, 3).await;
    assert_eq!(machines.agreed(3).await.len(), 3);
    machines.shutdown().await;
}

/// After a disaster all volumes came back from snapshots of different age, and each node served a different state.
#[tokio::test(flavor = "multi_thread")]
async fn of_copies_of_different_age_the_newest_wins() {
    for oldest in 0..3 {
        let mut machines = Machines::three().await;
        let leader = machines.leader().await;
        let mut copies = Vec::new();
        for age in 0..3 {
            let node_id = (leader + oldest + age) % 3 + 1;
            let before = machines.agreed(copies.len()).await;
            copies.push((node_id, machines.copy(node_id), before));
            machines.write(1, age).await;
        }
        for node_id in 1..=3 {
            machines.kill(node_id).await;
        }
        for (node_id, copy, _) in &copies {
            machines.put_back(*node_id, copy);
        }
        for node_id in 1..=3 {
            machines.start(node_id).await;
        }
        let (newest, _, held) = &copies[2];
        assert_eq!(machines.leader().await, *newest);
        assert_eq!(&machines.agreed(2).await, held);
        machines.write(1, 9).await;
        assert_eq!(machines.agreed(3).await.len(), 3);
        machines.shutdown().await;
    }
}

/// Two of three nodes go on without the third, although one of them has forgotten what it had confirmed to it. The
/// third does not mix its changes with theirs.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_changes_that_the_others_lack_serves_nobody() {
    let mut machines = Machines::three().await;
    let leader = machines.leader().await;
    let (forgetful, absent) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    machines.write(leader, 1).await;
    machines.agreed(1).await;
    machines.kill(absent).await;
    let old = machines.copy(forgetful);
    machines.write(leader, 2).await;
    machines.agreed(2).await;
    machines.kill(leader).await;
    machines.kill(forgetful).await;

    machines.put_back(forgetful, &old);
    machines.start(forgetful).await;
    machines.start(absent).await;
    machines.write(absent, 3).await;
    let theirs = machines.agreed(2).await;
    assert_eq!(theirs[1].1, 3, "what only the third had confirmed is missing");

    machines.start(leader).await;
    let state = machines.node(leader).lease().state();
    let why = || match &*state.borrow() {
        LeaseState::Fenced { reason, .. } if reason.contains("the cluster lacks") => Some(reason.clone()),
        _ => None,
    };
    let reason = until("word of what it holds", why).await;
    assert!(
        reason.contains(&format!("n{leader} holds changes")) && reason.contains("node rejoin"),
        "{reason}"
    );
    let failed = |status: &NodeStatus| status.state == NodeState::ReplicaFailed;
    let status = machines.node(leader).status().wait_for(failed).await.unwrap().clone();
    assert_eq!(status.failure, Some(reason));
    assert_eq!(machines.journal(leader).entries().last(), Some(&(leader, 2)), "its data is as it was");
    machines.write(forgetful, 4).await;
    machines.shutdown().await;
}

/// A directory that was restored from a copy counted its processes anew. The cluster took the commands of such a
/// process for duplicates, and its registration for a late one.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_forgot_its_last_processes_is_heard() {
    let mut machines = Machines::three().await;
    let node_id = machines.leader().await % 3 + 1;
    let old = machines.copy(node_id);
    for number in 1..=4 {
        machines.kill(node_id).await;
        if number > 2 {
            // The second time, the number that follows the copy's is taken as well.
            machines.put_back(node_id, &old);
        }
        machines.start(node_id).await;
        machines.write(node_id, number).await;
        assert_eq!(machines.agreed(number as usize).await.last(), Some(&(node_id, number)));
        let lease = machines.node(node_id).lease();
        until("lease", || lease.is_valid().then_some(())).await;
    }
    machines.shutdown().await;
}
