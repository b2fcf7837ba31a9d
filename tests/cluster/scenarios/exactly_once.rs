//! Exchanges of QoS 2 that began on one node are completed on another, whatever step they had reached.

use rookery_harness::{
    client::Client,
    cluster::Cluster,
    exchanges::{Exchanges, SENT},
    fixture::PASSWORD,
    packet::Connect,
    runtime::run,
};

use super::{
    on_three_nodes,
    site::{Site, others},
};

/// Begins exchanges at the catalog's leader, which leads partitions as well, and finishes them at a second node. A
/// clean session at the third gets the messages, too.
fn interrupt(cluster: &Cluster, interruption: impl FnOnce(usize)) {
    run(async {
        let site = Site::create(cluster).await;
        let open = async |node: usize, connect: Connect| {
            Client::connected_tcp(&cluster.node(node), &connect.login(site.broker.id(), PASSWORD)).await
        };
        let first = cluster.leader(0);
        let [second, third] = others(cluster, first)[..] else { panic!("there are three nodes") };
        // It says nothing until the end, which on a busy machine is later than the usual keep-alive.
        let mut clean = open(third, Connect::new("listener").keep_alive_s(0)).await;
        assert_eq!(clean.subscribe(&[(SENT, 2)]).await, [2]);
        let exchanges = Exchanges::begin(async |connect| open(first, connect).await).await;
        interruption(first);
        exchanges.finish(async |connect| open(second, connect).await).await;
        exchanges.expect_sent_once(&mut clean).await;
    });
}

#[test]
fn exchanges_go_on_when_another_node_takes_over_at_each_step() {
    on_three_nodes(|cluster| interrupt(cluster, |_| {}));
}

#[test]
fn exchanges_go_on_when_their_node_is_killed_at_each_step() {
    on_three_nodes(|cluster| interrupt(cluster, |node| cluster.kill(node)));
}
