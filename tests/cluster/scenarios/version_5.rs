//! What MQTT 5 and QoS 2 promise holds between nodes: properties arrive byte for byte, and each message once.

use rookery_harness::{
    api::{Api, Authorized, Entity},
    client::{Client, Outcome},
    cluster::{Cluster, Options, network::Way},
    fixture::unique_client_id,
    packet::{self, Message, Packet},
    packet_5::{text, user_property},
    runtime::{run, within},
};
use rookery_proto::rookery::messages::v1::{self as pb, message_service_client::MessageServiceClient};

use super::{
    on_own_nodes, on_three_nodes,
    site::{Site, connect, others},
};

/// The most properties that a message may have by default, in bytes.
const PROPERTIES_BYTES_MAX: usize = 8 * 1024;

/// Messages of each publisher.
const MESSAGES: usize = 100;

/// As many properties as a message may have: names that repeat, empty ones, several scripts, and others in between.
fn properties() -> Vec<u8> {
    let mut properties =
        [user_property("", ""), text(0x03, "text/plain"), user_property("место", "цех 7")].concat();
    properties.extend(text(0x08, "answers/1"));
    for number in 0.. {
        let next = user_property("n", &number.to_string().repeat(20));
        if properties.len() + next.len() + user_property("end", "").len() > PROPERTIES_BYTES_MAX {
            break;
        }
        properties.extend(next);
    }
    let room = PROPERTIES_BYTES_MAX - properties.len() - user_property("end", "").len();
    properties.extend(user_property("end", &"x".repeat(room)));
    assert_eq!(properties.len(), PROPERTIES_BYTES_MAX);
    properties
}

async fn client_5(site: &Site<'_>, node: usize, entity: &Entity) -> Client {
    let connect = connect(entity, &unique_client_id()).version_5(true);
    Client::connected_tcp(&site.cluster.node(node), &connect).await
}

async fn subscriber_5(site: &Site<'_>, node: usize, entity: &Entity, filter: &str) -> Client {
    let mut client = client_5(site, node, entity).await;
    assert_eq!(client.subscribe_one(filter).await, 1, "{filter} is granted");
    client
}

fn messages(api: &Api) -> MessageServiceClient<Authorized> {
    let (channel, bearer) = api.parts();
    MessageServiceClient::with_interceptor(channel, bearer)
}

/// The properties of a message of the API, encoded in the order of [`properties`].
fn encoded(message: &pb::Message) -> Vec<u8> {
    let mut own = message.user_properties.iter().map(|pair| user_property(&pair.name, &pair.value));
    let first = own.next().expect("there are user properties");
    let second = own.next().expect("there are user properties");
    let others = [text(0x03, &message.content_type), second, text(0x08, &message.response_topic)].concat();
    [first, others, own.collect::<Vec<_>>().concat()].concat()
}

#[test]
fn properties_reach_every_node_the_storage_and_the_api_byte_for_byte() {
    on_three_nodes(|cluster| {
        run(async {
            let site = Site::create(cluster).await;
            let sent = properties();
            let (events, state, kept) = (site.topic("events"), site.topic("state"), "kept".to_owned());
            let filters = [(&site.registry, &events), (&site.registry, &state), (&site.broker, &kept)];
            let mut subscribers = Vec::new();
            for node in others(cluster, 0) {
                for (entity, filter) in filters {
                    subscribers.push(subscriber_5(&site, node, entity, filter).await);
                }
            }
            let follow = pb::FollowRequest {
                space_id: site.registry.id().to_owned(),
                filter: events.clone(),
                ..Default::default()
            };
            let mut view = messages(&cluster.api(1)).follow(follow).await.expect("it begins").into_inner();

            for (entity, topic) in [(&site.device, &events), (&site.device, &state), (&site.broker, &kept)] {
                let message =
                    Message { retain: true, properties: sent.clone(), ..Message::new(topic, b"m", 1) };
                let mut publisher = client_5(&site, 0, entity).await;
                assert_eq!(publisher.try_publish_message(message).await, Outcome::Acknowledged, "{topic}");
            }
            for subscriber in &mut subscribers {
                let message = subscriber.receive_exactly(1).await.remove(0);
                assert!(message.properties == sent, "{}: {:?}", message.topic, message.properties);
            }
            for node in 0..cluster.size() {
                for (entity, topic) in [(&site.registry, &state), (&site.broker, &kept)] {
                    let message =
                        subscriber_5(&site, node, entity, topic).await.receive_exactly(1).await.remove(0);
                    assert!(message.retain && message.properties == sent, "{topic} at node {node}");
                    let request =
                        pb::ReadStoredRequest { space_id: entity.id().to_owned(), ..Default::default() };
                    let stored = messages(&cluster.api(node)).read_stored(request).await.expect("it is read");
                    let stored = stored.into_inner().messages;
                    assert_eq!(stored.len(), 1, "{stored:?}");
                    assert!(encoded(&stored[0]) == sent, "{topic} from the API of node {node}");
                }
            }
            let seen = within("a message", view.message()).await.expect("it goes on").expect("it goes on");
            assert!(encoded(&seen.message.expect("there is one")) == sent, "in the live view");
        });
    });
}

/// Publishes numbered messages with QoS 2 without waiting for answers.
async fn send_all(publisher: &mut Client, topic: &str, numbers: std::ops::Range<usize>) {
    let mut packets = Vec::new();
    for number in numbers {
        let packet_identifier = publisher.identifier();
        let message = Message::new(topic, number.to_string().as_bytes(), 2);
        packets.extend(Message { packet_identifier, ..message }.encode());
    }
    publisher.send(&packets).await;
}

/// Releases all messages that were sent, as the server receives them.
async fn complete(publisher: &mut Client, count: usize) {
    let mut completed = 0;
    while completed < count {
        match publisher.next().await {
            Some(Packet::PubRec(identifier)) => {
                publisher.send(&packet::acknowledgement(packet::PUBREL, identifier)).await;
            }
            Some(Packet::PubComp(_)) => completed += 1,
            other => panic!("expected PUBREC or PUBCOMP, got {other:?}"),
        }
    }
}

/// A broken link makes nodes connect again and repeat what was not acknowledged; a silent one makes them wait.
fn each_message_comes_once(cluster: &Cluster, disturb: impl Fn(usize, usize)) {
    run(async {
        let site = Site::create(cluster).await;
        for from in 0..cluster.size() {
            let to = (from + 1) % cluster.size();
            let topic = format!("once/{from}");
            let mut subscriber = site.connect(to, &site.broker).await;
            assert_eq!(subscriber.subscribe(&[(&topic, 2)]).await, [2]);
            let mut publisher = site.connect(from, &site.broker).await;
            send_all(&mut publisher, &topic, 0..MESSAGES).await;
            disturb(from, to);
            send_all(&mut publisher, &topic, MESSAGES..2 * MESSAGES).await;
            // What was sent meanwhile is on its way when the link is whole again.
            cluster.network().heal_all();
            complete(&mut publisher, 2 * MESSAGES).await;
            let received = subscriber.receive_exactly(2 * MESSAGES).await;
            assert!(received.iter().all(|message| message.quality == 2));
            let texts: Vec<_> = received.iter().map(Message::text).collect();
            let sent: Vec<_> = (0..2 * MESSAGES).map(|number| number.to_string()).collect();
            assert_eq!(texts, sent, "from node {from} to node {to}");
        }
        site.is_whole().await;
    });
}

#[test]
fn with_qos_2_each_message_comes_once_although_the_link_is_silent_for_a_moment() {
    on_three_nodes(|cluster| {
        each_message_comes_once(cluster, |from, to| cluster.network().cut_both(from, to));
    });
}

#[test]
fn with_qos_2_each_message_comes_once_although_the_link_breaks() {
    on_own_nodes(Options::three(Way::Proxy), |cluster| {
        each_message_comes_once(cluster, |from, to| {
            for (from, to) in [(from, to), (to, from)] {
                assert!(cluster.network().refuse(from, to), "the proxy can break connections");
            }
        });
    });
}
