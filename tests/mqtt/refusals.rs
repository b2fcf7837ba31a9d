//! Log messages for connections rejected because of common setup errors.

use rookery_harness::{
    certificates,
    client::Client,
    fixture::{Fixture, PASSWORD, Role},
    janitor,
    node::Node,
    packet::Connect,
    runtime::run,
    tls::TlsOptions,
    websocket::{self, WebSocket, frame, request},
    wire::{Wire, new_source},
};

use crate::binary;

/// Regression: the subscription was granted and never matched, with no diagnostic.
#[test]
fn a_subscription_that_nothing_can_match_is_named_with_what_can() {
    let node = Node::start(binary());
    run(async {
        let fixture = Fixture::create(&node).await;
        let mut client = fixture.connect(Role::R).await;
        assert_eq!(client.subscribe(&[("sensors/#", 1), ("$devices/+/events/#", 1)]).await, [1, 1]);
        let is_it = |line: &str| line.contains("subscriptions that nothing can match");
        let line = node.wait_for_log(is_it, "nothing can match");
        assert!(
            line.contains("[\"sensors/#\"]") && line.contains("a registry reads $devices/+/events/#"),
            "{line}"
        );
        assert_eq!(client.subscribe_one("sensors/#").await, 1);
        client.fence().await;
        assert_eq!(node.log().all().iter().filter(|line| is_it(line)).count(), 1, "once a minute");
    });
}

/// Not on the node that all tests share: it says no more than a hundred such lines in a minute.
fn expect_remedy(node: &Node, problem: &str, remedy: &str) {
    let is_it = |line: &str| line.contains("client refused") && line.contains(problem);
    let line = node.wait_for_log(is_it, problem);
    assert!(line.contains(remedy), "{line}");
}

/// Regression: these errors were not logged by default.
#[test]
fn each_mistake_of_a_first_client_is_named_with_its_remedy() {
    let node = Node::start(binary());
    let explained = |problem: &str, remedy: &str| expect_remedy(&node, problem, remedy);
    run(async {
        let mut version_6 = Connect::new("first");
        version_6.level = 6;
        assert_eq!(Client::tcp(node.address("mqtt")).await.connect(&version_6).await, 1);
        explained("a version of MQTT", "3.1.1");

        let nobody = Connect::new("first").login("pump-1", PASSWORD);
        assert_eq!(Client::tcp(node.address("mqtt")).await.connect(&nobody).await, 4);
        explained("wrong login", "ID");

        assert_eq!(Client::tcp(node.address("mqtt")).await.connect(&Connect::new("first")).await, 5);
        explained("neither password nor certificate", "certificate add");

        let mut without_tls = Client::tcp(node.address("mqtts")).await;
        without_tls.send(&nobody.encode()).await;
        explained("it does not encrypt", "TLS");

        let directory = janitor::new_directory("other-authority-");
        certificates::issue_for_server(&directory);
        let other = std::fs::read_to_string(directory.join("ca.pem")).expect("openssl has written it");
        assert!(Wire::tls(node.address("mqtts"), &other, &TlsOptions::default()).await.is_err());
        explained("does not trust", "pki/ca.pem");
    });
}

#[test]
fn mistakes_with_websockets_are_named_with_their_remedy() {
    let node = Node::start(binary());
    run(async {
        let wire = || async {
            let wire = Wire::tcp_from(new_source(), node.address("mqtt")).await;
            wire.expect("the listener accepts connections")
        };
        let (head, _) = WebSocket::ask(wire().await, request("/mqtt", &[]).as_bytes()).await;
        assert!(head.starts_with("HTTP/1.1 400 "), "{head}");
        expect_remedy(&node, "does not offer the sub-protocol mqtt", "new WebSocket(address");

        let endless = [&[websocket::BINARY, 0xff][..], &[0xff; 8], &[0; 4]].concat();
        for (problem, bytes) in [
            ("frames of text", frame(websocket::TEXT, b"\x10")),
            ("compressed", frame(0xc2, &[0xaa; 100])),
            ("impossible length", endless),
        ] {
            let mut socket = WebSocket::open(wire().await, &[]).await;
            socket.send(&bytes).await;
            expect_remedy(&node, problem, "binary frames");
        }
    });
}
