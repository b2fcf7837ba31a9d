//! Shared subscriptions whose members and publishers are spread over the nodes.

use std::{collections::BTreeSet, ops::Range};

use rookery_harness::{
    client::Client,
    fixture::unique_client_id,
    members::{expect_shared, receive_any},
    packet::{Connect, Message},
    runtime::run,
};

use super::{
    backlog::wait_until_leaders_settle,
    on_three_nodes,
    site::{Site, connect, others},
};

const GROUP: &str = "$share/workers/jobs";
/// The Receive Maximum of a member that acknowledges nothing.
const HELD: u8 = 5;

fn clean(site: &Site<'_>) -> Connect {
    connect(&site.broker, &unique_client_id()).version_5(true)
}

async fn join(site: &Site<'_>, node: usize, connect: &Connect) -> Client {
    let mut member = Client::connected_tcp(&site.cluster.node(node), connect).await;
    assert_eq!(member.subscribe_one(GROUP).await, 1);
    member
}

/// Joins as the only member, and is left with the first [`HELD`] messages, from these nodes.
async fn hold(site: &Site<'_>, node: usize, connect: Connect, from: &[usize]) -> Client {
    let mut member = join(site, node, &connect.property(&[0x21, 0, HELD])).await;
    member.acknowledges = false;
    publish(site, from, 0..HELD.into()).await;
    member.receive_exactly(HELD.into()).await;
    member
}

/// Publishes at these nodes in turn.
async fn publish(site: &Site<'_>, nodes: &[usize], numbers: Range<usize>) {
    let mut publishers = Vec::new();
    for &node in nodes {
        publishers.push(site.connect(node, &site.broker).await);
    }
    for number in numbers {
        publishers[number % nodes.len()].publish("jobs", number.to_string().as_bytes()).await;
    }
}

#[test]
fn a_clean_group_on_three_nodes_gets_each_message_once() {
    on_three_nodes(|cluster| {
        run(async {
            let site = Site::create(cluster).await;
            let mut members = Vec::new();
            for node in 0..3 {
                members.push(join(&site, node, &clean(&site)).await);
            }
            publish(&site, &[0, 1, 2], 0..90).await;
            let mut texts = BTreeSet::new();
            for member in &mut members {
                texts.extend(member.receive_exactly(30).await.iter().map(Message::text));
            }
            assert_eq!(texts.len(), 90);

            // Every node receives these messages from the catalog, but only one may forward each.
            let mut publisher = site.connect(1, &site.broker).await;
            for text in ["first", "second", "third"] {
                let retained = Message { retain: true, ..Message::new("jobs", text.as_bytes(), 1) };
                publisher.try_publish_message(retained).await;
            }
            let mortal = clean(&site).will("jobs", b"will", 1, false);
            Client::connected_tcp(&cluster.node(2), &mortal).await.abort().await;
            expect_shared(&mut members, ["first", "second", "third", "will"]).await;
        });
    });
}

#[test]
fn the_share_of_a_silent_or_leaving_clean_member_goes_to_other_nodes() {
    on_three_nodes(|cluster| {
        run(async {
            let site = Site::create(cluster).await;
            let silent = hold(&site, 0, clean(&site), &[0, 1, 2]).await;
            let mut members = [join(&site, 1, &clean(&site)).await, join(&site, 2, &clean(&site)).await];
            publish(&site, &[0, 1, 2], HELD.into()..60).await;
            expect_shared(&mut members, HELD..60).await;
            silent.disconnect().await;
            let passed_on = expect_shared(&mut members, 0..HELD).await;
            assert!(passed_on.iter().all(|message| !message.duplicate), "{passed_on:?}");
        });
    });
}

/// Only the publisher's own thread had skipped a busy member at QoS 0.
#[test]
fn a_busy_member_on_another_node_is_skipped_at_qos_0() {
    on_three_nodes(|cluster| {
        run(async {
            let site = Site::create(cluster).await;
            // An MQTT 5 member is busy once it has reached its Receive Maximum.
            let mut busy = hold(&site, 0, clean(&site), &[0]).await;
            let mut members = [join(&site, 1, &clean(&site)).await, join(&site, 2, &clean(&site)).await];
            let mut publisher = site.connect(1, &site.broker).await;
            let texts: Vec<_> =
                (0..60).map(|number| format!("{number:0width$}", width = 1 + 100 * number)).collect();
            for text in &texts {
                publisher.publish_unacknowledged("jobs", text.as_bytes()).await;
            }
            let received = expect_shared(&mut members, &texts).await;
            assert!(received.iter().all(|message| message.quality == 0 && message.topic == "jobs"));
            busy.expect_nothing().await;

            // The last member gets the messages although it is busy.
            for member in &mut members {
                member.unsubscribe(GROUP).await;
            }
            publisher.publish_unacknowledged("jobs", b"last").await;
            assert_eq!(busy.receive().await.text(), "last");
        });
    });
}

#[test]
fn a_persistent_group_loses_nothing_when_the_node_of_a_member_is_killed() {
    on_three_nodes(|cluster| {
        run(async {
            let site = Site::create(cluster).await;
            let persistent = || clean(&site).persistent(3600);
            // A new cluster has no partitions until its first persistent session.
            Client::connected_tcp(&cluster.node(0), &persistent()).await.disconnect().await;
            // A change of leader would deliver the held messages again.
            wait_until_leaders_settle(cluster);
            let (victim, wanderer) = (cluster.leader(0), persistent());
            let survivors = others(cluster, victim);
            let _lost = hold(&site, victim, wanderer.clone(), &[0, 1, 2]).await;
            let mut members = Vec::new();
            for &node in &survivors {
                members.push(join(&site, node, &persistent()).await);
            }
            publish(&site, &[0, 1, 2], HELD.into()..30).await;
            expect_shared(&mut members, HELD..30).await;

            cluster.kill(victim);
            publish(&site, &survivors, 30..60).await;
            expect_at_least(&mut members, (0..HELD.into()).chain(30..60)).await;
            for member in members {
                member.hang_up().await;
            }
            publish(&site, &survivors, 60..70).await;
            let back = Client::connected_tcp(&cluster.node(survivors[0]), &wanderer).await;
            assert!(back.session_present());
            expect_at_least(&mut [back], 60..70).await;
        });
    });
}

/// A new leader of a partition may deal again what was acknowledged.
async fn expect_at_least(members: &mut [Client], numbers: impl Iterator<Item = usize>) {
    let mut missing: BTreeSet<_> = numbers.map(|number| number.to_string()).collect();
    while !missing.is_empty() {
        missing.remove(&receive_any(members).await.1.text());
    }
}
