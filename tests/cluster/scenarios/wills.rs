//! On every node, a last will precedes the reconnected device's messages. Node failure triggers last wills.

use rookery_harness::{
    client::Client,
    cluster::{Options, network::Way},
    fixture::unique_client_id,
    packet::{Message, Packet},
    runtime::run,
};

use super::{
    backlog::resume,
    on_own_nodes, on_three_nodes,
    site::{Site, connect, others},
    variable,
};

/// How often the device comes back for each kind of topic: once for each pair of nodes and each of five endings.
/// `ROOKERY_CLUSTER_ITERATIONS` replaces it.
const RETURNS: u64 = 45;

/// Messages of two nodes came to a third one over two links, and the older one could be the last.
#[test]
fn a_will_precedes_messages_from_the_reconnected_client() {
    // Watchers lose their sessions where a busy machine stops a node for longer than its lease.
    let environment = vec![("ROOKERY_CLUSTER__LEASE_MS".to_owned(), "10000".to_owned())];
    on_own_nodes(Options { environment, ..Options::three(Way::of_choice()) }, |cluster| {
        run(async {
            let (site, nodes) = (Site::create(cluster).await, cluster.size());
            // One topic is delivered at once, the other by the log.
            for (kind, quality) in [("events/status", 0), ("events/status", 1), ("state/status", 1)] {
                let topic = site.topic(kind);
                let mut watchers = Vec::new();
                for node in 0..nodes {
                    watchers.push(site.subscriber(node, &site.registry, &topic).await);
                }
                for turn in 0..variable("ROOKERY_CLUSTER_ITERATIONS", RETURNS) as usize {
                    // From each node to each other one, and now and then to the same.
                    let (from, to) = (turn % nodes, (turn / nodes) % nodes);
                    let connect =
                        connect(&site.device, &unique_client_id()).will(&topic, b"offline", quality, false);
                    let mut old = Client::connected_tcp(&cluster.node(from), &connect).await;
                    let mut new = Client::tcp(cluster.node(to).address("mqtt")).await;
                    match turn % 5 {
                        // It breaks just before the new one is made.
                        0 | 1 => old.abort().await,
                        // The server ends it just then.
                        2 => old.publish_unacknowledged("$devices/nobody/events", b"not allowed").await,
                        // The server finds out by the new one.
                        _ => {}
                    }
                    // The first message does not wait for the CONNACK.
                    let online = Message { packet_identifier: 7, ..Message::new(&topic, b"online", quality) };
                    new.send(&[connect.encode(), online.encode()].concat()).await;
                    assert_eq!(new.connack().await, 0);
                    for watcher in &mut watchers {
                        for expected in ["offline", "online"] {
                            let heard = watcher.receive().await.text();
                            assert_eq!(heard, expected, "{topic} with QoS {quality}, return {turn}");
                        }
                        // With QoS 0 it has nothing else to say, and a slow run outlasts its keep-alive.
                        if turn % 20 == 0 {
                            watcher.fence().await;
                        }
                    }
                    if quality == 1 {
                        assert_eq!(new.next().await, Some(Packet::PubAck(7)));
                    }
                    new.disconnect().await;
                }
            }
        });
    });
}

/// The older connection of a broker stays, and its will came when its keep-alive ran out.
#[test]
fn a_shared_login_that_is_back_on_any_node_has_no_late_will() {
    on_three_nodes(|cluster| {
        run(async {
            let site = Site::create(cluster).await;
            let mut watcher = site.subscriber(0, &site.broker, "status").await;
            for (from, to) in [(0, 1), (1, 2), (2, 0), (1, 1)] {
                let connect = connect(&site.broker, &unique_client_id()).will("status", b"offline", 1, true);
                let mut old = Client::connected_tcp(&cluster.node(from), &connect).await;
                let mut new = Client::connected_tcp(&cluster.node(to), &connect).await;
                old.publish_unacknowledged("$forbidden", b"").await;
                old.expect_closed().await;
                let online = Message { retain: true, ..Message::new("status", b"online", 1) };
                site.connect(from, &site.broker).await.try_publish_message(online).await;
                assert_eq!(watcher.receive().await.text(), "online", "from {from} to {to}");
                new.fence().await;
                new.abort().await;
                assert_eq!(watcher.receive().await.text(), "offline", "from {from} to {to}");
            }
        });
    });
}

/// A node that died took the wills of its clients along, and they stayed `online` for ever.
#[test]
fn wills_come_once_when_their_node_dies() {
    on_three_nodes(|cluster| {
        run(async {
            let site = Site::create(cluster).await;
            let victim = cluster.leader(0);
            let [a, b] = others(cluster, victim)[..] else { panic!("there are three nodes") };
            let mut awake = site.subscriber(a, &site.broker, "status/#").await;
            let (mut asleep, _) = resume(cluster, b, connect(&site.broker, "asleep")).await;
            assert_eq!(asleep.subscribe_one("status/#").await, 1);
            asleep.disconnect().await;
            let mortal =
                |id: &str, retain| connect(&site.broker, id).will(&format!("status/{id}"), b"", 1, retain);
            let _clean = Client::connected_tcp(&cluster.node(victim), &mortal("clean", true)).await;
            let _persistent = resume(cluster, victim, mortal("persistent", false)).await;

            cluster.kill(victim);
            expect_wills(&mut awake).await;
            // Back again, the node has nothing to add.
            cluster.heal();
            let (mut asleep, _) = resume(cluster, victim, connect(&site.broker, "asleep")).await;
            expect_wills(&mut asleep).await;
            site.connect(victim, &site.broker).await.publish("status/end", b"").await;
            for watcher in [&mut awake, &mut asleep] {
                assert_eq!(watcher.receive_exactly(1).await[0].topic, "status/end");
            }
        });
    });
}

async fn expect_wills(watcher: &mut Client) {
    let mut topics = [watcher.receive().await.topic, watcher.receive().await.topic];
    topics.sort();
    assert_eq!(topics, ["status/clean", "status/persistent"]);
}
