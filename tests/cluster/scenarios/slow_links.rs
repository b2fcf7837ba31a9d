//! A slow link makes replication slow, and never stops it. The kernel limits the bandwidth, so TCP behaves as on a
//! real link. `ROOKERY_CLUSTER_SECONDS` shortens the long runs, and `ROOKERY_CLUSTER_MEGABITS` replaces 8 Mbit/s.

use std::{fs, sync::Arc, time::Duration};

use futures::future::join_all;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use rookery_harness::{
    client::{Client, Outcome},
    cluster::{
        Cluster, Options, holds_within, name,
        network::{Network, Way},
    },
    fixture::unique_client_id,
    packet::Message,
    paths::{binary, program},
    runtime::{let_time_pass, run},
    skip,
};

use super::{
    backlog::{partitions, resume, wait_until_leaders_settle, wait_until_placed},
    on_nodes_of,
    site::{Site, connect, others},
    upgrade::exchange,
    variable,
};

const PAYLOAD_BYTES: usize = 250_000;
const INTERVAL: Duration = Duration::from_secs(5);

fn on_namespaces(program: &str, test: impl FnOnce(&Arc<Cluster>)) {
    match Way::of_nature() {
        Way::Namespaces => on_nodes_of(program, Options::three(Way::Namespaces), test),
        Way::Proxy => skip::because("the bandwidth can only be limited in network namespaces"),
    }
}

fn limit(cluster: &Cluster, megabits: u64) {
    let Network::Namespaces(namespaces) = cluster.network() else { panic!("the nodes are in namespaces") };
    namespaces.limit_bandwidth(3, megabits.try_into().expect("a small number"));
}

fn slow_megabits() -> u64 {
    variable("ROOKERY_CLUSTER_MEGABITS", 8)
}

fn long_rounds() -> usize {
    (variable("ROOKERY_CLUSTER_SECONDS", 120) / INTERVAL.as_secs()) as usize
}

/// Incompressible, and different for each number.
fn payload(number: usize) -> Vec<u8> {
    let mut payload = vec![0; PAYLOAD_BYTES];
    StdRng::seed_from_u64(number as u64).fill_bytes(&mut payload);
    payload
}

async fn retain(publisher: &mut Client, topic: &str, payload: &[u8]) {
    let message = Message { retain: true, ..Message::new(topic, payload, 1) };
    assert_eq!(publisher.try_publish_message(message).await, Outcome::Acknowledged, "{topic}");
}

/// The topic and client ID of an offline session.
fn sleeper(number: usize) -> String {
    format!("sleeper-{number}")
}

async fn create_sleepers(site: &Site<'_>, count: usize) {
    for topic in (0..count).map(sleeper) {
        let (mut client, _) = resume(site.cluster, 0, connect(&site.broker, &topic)).await;
        assert_eq!(client.subscribe_one(&topic).await, 1);
        client.disconnect().await;
    }
}

async fn expect_queued(site: &Site<'_>, node: usize, number: usize) {
    let (mut client, is_present) = resume(site.cluster, node, connect(&site.broker, &sleeper(number))).await;
    assert!(is_present && client.receive().await.payload == payload(number), "sleeper {number}");
    client.disconnect().await;
}

/// The log lines about elections of the catalog, evictions and lost leases.
fn disruptions(cluster: &Cluster) -> Vec<String> {
    let signs = ["is the leader in term", "no leader is known", "was evicted", "is fenced"];
    let mut lines = cluster.all_log_lines();
    lines.retain(|line| signs.iter().any(|sign| line.contains(sign)));
    assert!(!lines.is_empty(), "the first election is logged");
    lines
}

fn partition_leaders(cluster: &Cluster) -> Vec<String> {
    partitions(cluster, 0).iter().map(|partition| partition["leader"].to_string()).collect()
}

/// A client that may stay silent for the whole test.
async fn without_keep_alive(site: &Site<'_>, node: usize) -> Client {
    let connect = connect(&site.broker, &unique_client_id()).keep_alive_s(0);
    Client::connected_tcp(&site.cluster.node(node), &connect).await
}

/// Every [`INTERVAL`], another node takes a large retained message and a large queued one, and the next node serves
/// both.
async fn carry_large_messages(site: &Site<'_>, rounds: usize) {
    let before = disruptions(site.cluster);
    let mut bystanders = join_all((0..3).map(|node| without_keep_alive(site, node))).await;
    join_all((0..rounds).map(async |round| {
        let_time_pass(INTERVAL * round as u32).await;
        let (topic, reader) = (format!("map/{round}"), (round + 1) % 3);
        let mut publisher = site.connect(round % 3, &site.broker).await;
        retain(&mut publisher, &topic, &payload(round)).await;
        publisher.publish(&sleeper(round), &payload(round)).await;
        let mut subscriber = site.subscriber(reader, &site.broker, &topic).await;
        assert!(subscriber.receive().await.payload == payload(round), "round {round}");
        expect_queued(site, reader, round).await;
    }))
    .await;
    join_all(bystanders.iter_mut().map(Client::fence)).await;
    assert_eq!(disruptions(site.cluster), before);
}

/// The leader sent an entry that took more than 225 ms again and again, until the whole cluster stopped.
#[test]
fn an_entry_that_takes_a_second_is_replicated() {
    on_namespaces(binary(), |cluster| {
        run(async {
            let site = Site::create(cluster).await;
            create_sleepers(&site, 1).await;
            limit(cluster, 2);
            carry_large_messages(&site, 1).await;
        });
    });
}

#[test]
fn long_large_messages_cause_no_election_and_no_eviction() {
    on_namespaces(binary(), |cluster| {
        run(async {
            let site = Site::create(cluster).await;
            create_sleepers(&site, long_rounds()).await;
            wait_until_leaders_settle(cluster);
            let leaders = partition_leaders(cluster);
            limit(cluster, slow_megabits());
            carry_large_messages(&site, long_rounds()).await;
            assert_eq!(partition_leaders(cluster), leaders);
        });
    });
}

#[test]
fn long_large_messages_pass_a_link_that_qos_0_fills() {
    const MEGABITS: u64 = 40;
    on_namespaces(binary(), |cluster| {
        run(async {
            let (site, leader) = (Site::create(cluster).await, cluster.leader(0));
            create_sleepers(&site, long_rounds()).await;
            wait_until_leaders_settle(cluster);
            let leaders = partition_leaders(cluster);
            limit(cluster, MEGABITS);
            let mut reader = without_keep_alive(&site, others(cluster, leader)[0]).await;
            assert_eq!(reader.subscribe_one("flood").await, 1);
            let mut writer = site.connect(leader, &site.broker).await;
            let (chunk, mut received_bytes) = (vec![7; 50_000], 0);
            // Twenty messages in flight keep the link's buffer full, and stay below the limits of the subscriber.
            let flood = async {
                for sent in 0..=u64::MAX {
                    writer.publish_unacknowledged("flood", &chunk).await;
                    if sent >= 20 {
                        received_bytes += reader.receive().await.payload.len() as u64;
                    }
                }
            };
            tokio::select! {
                () = flood => {}
                () = carry_large_messages(&site, long_rounds()) => {}
            }
            let capacity_bytes = MEGABITS * 125_000 * INTERVAL.as_secs() * long_rounds() as u64;
            assert!(received_bytes > capacity_bytes * 2 / 3, "{received_bytes} of {capacity_bytes} bytes");
            assert_eq!(partition_leaders(cluster), leaders);
        });
    });
}

#[test]
fn long_partitions_elect_leaders_while_queued_messages_fill_the_links() {
    const SLEEPERS: usize = 64;
    on_namespaces(binary(), |cluster| {
        run(async {
            let (site, leader) = (Site::create(cluster).await, cluster.leader(0));
            let [victim, survivor] = others(cluster, leader)[..] else { panic!("there are three nodes") };
            create_sleepers(&site, SLEEPERS).await;
            wait_until_leaders_settle(cluster);
            let nodes = (0..SLEEPERS).map(|number| [leader, survivor][number % 2]);
            let mut publishers = join_all(nodes.map(|node| site.connect(node, &site.broker))).await;
            limit(cluster, slow_megabits());
            let burst = publishers.iter_mut().enumerate().map(async |(number, publisher)| {
                publisher.publish(&sleeper(number), &payload(number)).await;
            });
            let failure = async {
                let_time_pass(Duration::from_secs(2)).await;
                cluster.kill(victim);
            };
            tokio::join!(join_all(burst), failure);
            for number in 0..SLEEPERS {
                expect_queued(&site, leader, number).await;
            }
            let evictions = disruptions(cluster).into_iter().filter(|line| line.contains("was evicted"));
            assert_eq!(evictions.filter(|line| !line.contains(&name(victim))).count(), 0);
        });
        cluster.heal();
    });
}

#[test]
fn long_a_node_catches_up_by_snapshots() {
    const SLEEPERS: usize = 24;
    on_namespaces(binary(), |cluster| {
        run(async {
            let (site, leader) = (Site::create(cluster).await, cluster.leader(0));
            let [returning, other] = others(cluster, leader)[..] else { panic!("there are three nodes") };
            let queues = |node| cluster.data_directory(node).join("raft/queues");
            create_sleepers(&site, SLEEPERS).await;
            wait_until_placed(cluster, &[0, 1, 2]);
            let mut publisher = without_keep_alive(&site, leader).await;
            for number in 0..SLEEPERS {
                publisher.publish(&sleeper(number), &payload(number)).await;
            }
            // A checkpoint purges the log, so only snapshots can fill empty replicas afterwards.
            let table_bytes = |node| -> u64 {
                let tables = fs::read_dir(queues(node).join("state/tables")).into_iter().flatten().flatten();
                tables.filter_map(|table| Some(table.metadata().ok()?.len())).sum()
            };
            let is_saved = || (0..3).all(|node| table_bytes(node) >= (SLEEPERS * PAYLOAD_BYTES) as u64);
            assert!(holds_within(Duration::from_secs(90), is_saved), "all nodes make a checkpoint");
            cluster.stop(returning);
            fs::remove_dir_all(queues(returning)).expect("the queues can be deleted");
            // The catalog's log is purged only where it is larger than the snapshot, and 256 entries behind.
            for number in 0..60 {
                retain(&mut publisher, &format!("map/{}", number % 20), &payload(number % 20)).await;
            }
            for _ in 0..300 {
                retain(&mut publisher, "small", b"x").await;
            }
            for node in [leader, other] {
                cluster.run(node, &["node", "snapshot"]);
            }

            limit(cluster, slow_megabits());
            cluster.restart(returning);
            for sign in ["received a snapshot from the leader", "a replica has been sent its partition"] {
                cluster.node(returning).wait_for_log(|line| line.contains(sign), sign);
            }
            cluster.wait_until_ready(returning);
            wait_until_placed(cluster, &[0, 1, 2]);
            assert_eq!(cluster.leader(returning), leader);
            let mut subscriber = site.subscriber(returning, &site.broker, "map/7").await;
            assert!(subscriber.receive().await.payload == payload(7));
            for number in 0..SLEEPERS {
                expect_queued(&site, returning, number).await;
            }
            publisher.fence().await;
        });
    });
}

/// The remedy is in the leader, so followers of the previous release benefit.
#[test]
fn followers_of_the_previous_release_take_large_messages() {
    on_namespaces(&program("ROOKERY_TEST_PREVIOUS_RELEASE"), |cluster| {
        exchange(cluster, 2, binary());
        cluster.wait_until("the new release leads", || {
            cluster.command(2, &["cluster", "transfer-leader", &name(2)]);
            cluster.leader(2) == 2
        });
        run(async {
            let site = Site::create(cluster).await;
            create_sleepers(&site, 6).await;
            limit(cluster, slow_megabits());
            carry_large_messages(&site, 6).await;
        });
    });
}
