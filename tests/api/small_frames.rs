//! Streams of small messages, and connections that the HTTP/2 library ends.

use futures::{StreamExt as _, stream};
use rookery_harness::api::Api;
use rookery_harness::client::Client;
use rookery_harness::node::Node;
use rookery_harness::paths::binary;
use rookery_harness::runtime::run;
use rookery_harness::tls::TlsOptions;
use rookery_proto::rookery::fleet::v1 as pb;
use rookery_proto::rookery::fleet::v1::fleet_service_client::FleetServiceClient;

/// About 2,300 unread frames with one small object each had ended the connection.
#[test]
fn apply_takes_a_long_stream_with_one_frame_per_object() {
    const DEVICES: usize = 6000;
    let node = Node::start(binary());
    run(async {
        let (channel, bearer) = Api::connect(&node).parts();
        let options = pb::ApplyOptions { folder_id: "default".into(), ..Default::default() };
        let registry = pb::Registry { name: "plant".into(), ..Default::default() };
        let device = |number| pb::Device { name: format!("meter-{number}"), ..Default::default() };
        let objects = std::iter::once(pb::fleet_object::Object::Registry(registry))
            .chain((0..DEVICES).map(move |number| pb::fleet_object::Object::Device(device(number))))
            .map(|it| pb::ApplyRequest {
                object: Some(pb::FleetObject { object: Some(it) }),
                ..Default::default()
            });
        let requests =
            std::iter::once(pb::ApplyRequest { options: Some(options), ..Default::default() }).chain(objects);
        // tonic puts the messages that are ready into one frame.
        let one_by_one = stream::iter(requests).then(|request| async move {
            tokio::task::yield_now().await;
            request
        });
        let mut client = FleetServiceClient::with_interceptor(channel, bearer);
        let (mut answers, mut count) = (Box::pin(client.apply(one_by_one)).await.unwrap().into_inner(), 0);
        while answers.message().await.unwrap().is_some() {
            count += 1;
        }
        assert_eq!(count, 1 + DEVICES);
    });
}

#[test]
fn a_connection_error_is_logged_with_the_clients_address() {
    let node = Node::start(binary());
    let (settings, data_without_a_stream) = ([0, 0, 0, 4, 0, 0, 0, 0, 0], [0, 0, 1, 0, 0, 0, 0, 0, 0, 7]);
    let _client = run(async {
        let mut client =
            Client::tls(node.address("api"), &node.ca_pem(), &TlsOptions::default()).await.unwrap();
        client
            .send(&[&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &settings, &data_without_a_stream].concat())
            .await;
        client
    });
    let line = node.wait_for_log(|line| line.contains("closed an HTTP/2 connection"), "the connection error");
    assert!(line.contains("PROTOCOL_ERROR") && line.contains("remote=127."), "{line}");
}
