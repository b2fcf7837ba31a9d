//! Tests data directories restored from old copies: acknowledged writes survive, and no node serves a diverged state.

use super::membership_tests::three;
use super::testbed::{Machines, until};
use super::*;
use crate::consensus::ballot::WAIT_MAX;
use crate::consensus::vote_recovery::VoteRecovery;
use crate::interface::lease::LeaseState;

/// Regression test: a leader with a rolled-back volume resumed its leadership and lost acknowledged writes.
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

/// Regression test: after all volumes were restored from snapshots of different ages, each node served a different
/// state.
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

/// Two nodes continue without the third, although one of them has lost an entry that it had acknowledged. The third
/// must not mix its diverged log with theirs.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_diverged_log_is_fenced() {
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

/// Regression test: a restored directory reused incarnation numbers, so the cluster dropped the node's commands as
/// duplicates and its registration as stale.
#[tokio::test(flavor = "multi_thread")]
async fn a_restored_node_does_not_reuse_incarnation_numbers() {
    let mut machines = Machines::three().await;
    let node_id = machines.leader().await % 3 + 1;
    let old = machines.copy(node_id);
    for number in 1..=4 {
        machines.kill(node_id).await;
        if number > 2 {
            // On the second restore, the next incarnation number after the copy's has been used as well.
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

/// A node that took longer than the timeout to load its catalog followed a leader without waiting for any voter.
#[tokio::test(flavor = "multi_thread")]
async fn a_slow_start_still_waits_for_a_silent_voter() {
    let (mut peers, _dirs) = three().await;
    let shared = Arc::clone(&peers[0].node.shared);
    let raft = shared.raft.borrow().clone().unwrap();
    let recover = |patience| {
        let recovery = Arc::new(VoteRecovery::contacted_at(tokio::time::Instant::now() - WAIT_MAX));
        tokio::time::timeout(patience, recovery.run(shared.elections.voters(&raft)))
    };
    assert!(recover(WAIT_MAX).await.is_ok(), "all voters respond");
    peers.pop().unwrap().end().await;
    assert!(recover(Duration::from_millis(500)).await.is_err(), "the stopped voter may know a newer vote");
    for peer in peers {
        peer.end().await;
    }
}
