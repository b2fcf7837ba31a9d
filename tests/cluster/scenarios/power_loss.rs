//! A leader loses power after its followers have stored entries that never reached its own disk.

use std::time::Duration;

use rookery_harness::{
    cluster::{Cluster, Options, network::Way},
    machine::{DiskFault, Effect, Operation},
    packet::Message,
    paths::binary,
    runtime::run,
};
use tokio::time::timeout;

use super::{
    backlog::{Backlog, resume, wait_until_leaders_settle},
    on_own_nodes,
    site::{Site, connect, others},
    unfit_leader::{term, write},
};
use crate::{checker::states::check_last, nemesis::sickness::ALL_STORAGE};

/// Enough for a session in a partition that the failing node leads.
const SESSIONS: usize = 16;
const TOPIC: &str = "in/doubt";

/// Cuts the power of the catalog's leader, which also leads partitions, and restarts it as `program`. If it resumed a
/// term, it would reuse the log IDs of the lost entries, and the replicas would differ.
pub(super) fn lose_replicated_entries(cluster: &Cluster, program: &str) {
    let site = run(Site::create(cluster));
    let mut backlog = run(Backlog::new(cluster, &site.broker, 0));
    wait_until_leaders_settle(cluster);
    let leader = cluster.leader(0);
    let followers = others(cluster, leader);
    let mut publisher = run(async {
        for session in 0..SESSIONS {
            let (mut client, _) =
                resume(cluster, 0, connect(&site.broker, &format!("doubt-{session}"))).await;
            assert_eq!(client.subscribe_one(TOPIC).await, 1);
            client.disconnect().await;
        }
        site.connect(followers[0], &site.broker).await
    });
    let before = term(cluster);

    let fault = DiskFault { operation: Operation::Write, effect: Effect::Hangs, path: ALL_STORAGE };
    cluster.machine(leader).break_disk(fault);
    run(async {
        // The PUBACK comes only if the partitions elect other leaders in time.
        let publish = publisher.try_publish_message(Message::new(TOPIC, b"lost by the leader", 1));
        let _unacknowledged = timeout(Duration::from_millis(500), publish).await;
    });
    cluster.run(followers[0], &["registry", "create", "lost-by-the-leader"]);
    // The followers must not elect a leader before the old one is back.
    followers.iter().for_each(|node| cluster.pause(*node));
    cluster.kill(leader);
    cluster.machine(leader).heal();
    cluster.restart_as(leader, program);
    followers.iter().for_each(|node| cluster.resume(*node));

    cluster.wait_until_all_ready();
    write(cluster, leader, "after");
    assert!(term(cluster) > before, "the leader has resumed term {before}");
    assert!(cluster.run(leader, &["registry", "list"]).contains("lost-by-the-leader"));
    run(backlog.fetch(&[leader, followers[0], followers[1]]));
    let differences = check_last(&cluster.equal_states());
    assert!(differences.is_empty(), "the catalogs differ: {differences:?}");
}

#[test]
fn a_leader_gets_back_the_entries_that_only_its_followers_have_stored() {
    on_own_nodes(Options::three(Way::of_choice()), |cluster| lose_replicated_entries(cluster, binary()));
}
