//! Messages of 4 MiB in a cluster.

use rookery_harness::{
    client::Outcome,
    cluster::{Options, network::Way},
    janitor,
    packet::Message,
    runtime::run,
};
use rookery_proto::rookery::messages::v1::{self as pb, message_service_client::MessageServiceClient};

use super::{
    on_own_nodes,
    site::{Site, others},
};

const PAYLOAD_BYTES_MAX: usize = 4 * 1024 * 1024;

fn options(voters: usize, more: &[(&str, &str)]) -> Options {
    let limit = ("ROOKERY_LIMITS__PAYLOAD_BYTES_MAX".to_owned(), PAYLOAD_BYTES_MAX.to_string());
    let more = more.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Options { voters, environment: more.chain([limit]).collect(), ..Options::three(Way::of_choice()) }
}

/// No two parts of it are equal.
fn payload() -> Vec<u8> {
    (0..251).collect::<Vec<u8>>().repeat(PAYLOAD_BYTES_MAX / 251 + 1)[..PAYLOAD_BYTES_MAX].to_vec()
}

fn retained(topic: &str, payload: &[u8]) -> Message {
    Message { retain: true, ..Message::new(topic, payload, 1) }
}

#[test]
fn the_largest_messages_reach_every_node_and_outlive_a_restart() {
    // A busy machine may stop a node for longer than the default lease.
    on_own_nodes(options(3, &[("ROOKERY_CLUSTER__LEASE_MS", "10000")]), |cluster| {
        let (payload, folder) = (payload(), janitor::new_directory("large-"));
        run(async {
            let (site, leader) = (Site::create(cluster).await, cluster.leader(0));
            let [follower, last] = others(cluster, leader)[..] else { panic!("there are three nodes") };
            let (state, three_parts) = (site.topic("state"), &payload[..600_000]);
            let mut readers = Vec::new();
            for node in [leader, last] {
                readers.push(site.subscriber(node, &site.broker, "#").await);
            }
            let mut writer = site.connect(follower, &site.broker).await;
            for message in [Message::new("live", &payload, 1), retained("kept", three_parts)] {
                assert_eq!(writer.try_publish_message(message.clone()).await, Outcome::Acknowledged);
                for reader in &mut readers {
                    let heard = reader.receive().await;
                    assert!(
                        heard.topic == message.topic && heard.payload == message.payload,
                        "{}",
                        heard.topic
                    );
                }
            }
            let (channel, bearer) = cluster.api(last).parts();
            let message = pb::Message {
                topic: state.clone(),
                payload: payload.clone().into(),
                qos: 1,
                ..pb::Message::default()
            };
            let request =
                pb::PublishRequest { entity_id: site.device.id().to_owned(), message: Some(message) };
            MessageServiceClient::with_interceptor(channel, bearer)
                .publish(request)
                .await
                .expect("it is stored");
            // A node that had lost its lease would have lost its sessions.
            for client in readers.iter_mut().chain([&mut writer]) {
                client.fence().await;
            }

            cluster.wait_until("a snapshot", || {
                cluster.command(follower, &["node", "snapshot"]).status.success()
            });
            cluster.stop(follower);
            cluster.restart(follower);
            cluster.wait_until_ready(follower);
            for (entity, topic, payload) in
                [(&site.broker, "kept", three_parts), (&site.registry, &state, &payload)]
            {
                assert!(
                    site.subscriber(follower, entity, topic).await.receive().await.payload == payload,
                    "{topic}"
                );
            }
        });
        cluster.equal_states();
        let backup = folder.join("backup").display().to_string();
        cluster.run(0, &["backup", "create", &backup]);
        cluster.run(0, &["backup", "verify", &backup]);
    });
}
