//! The PROXY protocol, and listeners with several addresses.

use std::assert_matches;
use std::net::Ipv4Addr;

use rookery_harness::{
    fixture::{Fixture, Role, unique_client_id},
    janitor,
    node::{Launch, Node},
    ops,
    packet::{Connect, Packet},
    runtime::{run, within},
    tls::TlsOptions,
    wire::{Wire, new_source},
};

use crate::binary;

/// The address of the load balancer of these tests.
const BALANCER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 9);

/// The client, version 2: 203.0.113.9, port 4660.
const HEADER: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xcb\0\x71\x09\x0a\0\0\x01\x12\x34\x22\xb3";

fn node_behind_a_balancer() -> Node {
    let mut launch = Launch::new(binary().as_ref(), &janitor::new_directory("balancer-"));
    launch.environment.push(("ROOKERY_LISTEN__PROXIES".to_owned(), format!("192.0.2.0/24,{BALANCER}")));
    Node::launch(launch)
}

async fn plain(node: &Node, source: Ipv4Addr, bytes: &[u8]) -> Wire {
    let mut wire =
        Wire::tcp_from(source, node.address("mqtt")).await.expect("the listener accepts connections");
    wire.send(bytes).await.expect("the kernel takes the bytes");
    wire
}

async fn next(wire: &mut Wire) -> Option<Packet> {
    within("a packet or the end of the connection", wire.next()).await
}

#[test]
fn the_address_of_the_client_is_the_one_in_the_header() {
    let node = node_behind_a_balancer();
    run(async {
        let fixture = Fixture::create(&node).await;
        let options = TlsOptions::with(fixture.certificate(Role::D1).await);
        let text = b"PROXY TCP6 2001:db8::9 2001:db8::1 4660 8883\r\n";
        for (header, address) in [(HEADER, "203.0.113.9:4660"), (text, "[2001:db8::9]:4660")] {
            let (ca, at) = (node.ca_pem(), node.address("mqtts"));
            let opened = Wire::tls_behind(header, BALANCER, at, &ca, &options).await;
            let mut wire = opened.expect("TLS begins behind the header");
            wire.send(&Connect::new(&unique_client_id()).encode()).await.expect("the server reads");
            assert_matches!(next(&mut wire).await, Some(Packet::ConnAck { code: 0, .. }));
            let is_it =
                |line: &str| line.contains("connected") && line.contains(&format!("address: \"{address}\""));
            node.wait_for_log(is_it, address);
        }
        // On the plain port, too; and others connect as always.
        let mut wire = plain(&node, BALANCER, &[HEADER, &Connect::new("nobody").encode()].concat()).await;
        assert_matches!(next(&mut wire).await, Some(Packet::ConnAck { code: 5, .. }));
        node.wait_for_log(
            |line| line.contains("refused") && line.contains("peer=203.0.113.9:4660"),
            "the refusal",
        );
        fixture.connect(Role::D2).await.fence().await;
    });
}

#[test]
fn invalid_missing_or_untrusted_proxy_headers_close_the_connection() {
    let node = node_behind_a_balancer();
    run(async {
        let fixture = Fixture::create(&node).await;
        let connect = Connect::new("a12").encode();
        // A balancer that looks whether somebody listens, in both ways.
        drop(plain(&node, BALANCER, b"").await);
        for listener in ["mqtt", "mqtts"] {
            let opened = Wire::tcp_from(BALANCER, node.address(listener)).await;
            let mut check = opened.expect("the listener accepts connections");
            check.send(b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0").await.expect("the kernel takes the bytes");
            check.end_of_input().await;
            assert_eq!(next(&mut check).await, None);
        }
        assert_eq!(ops::metric(&node, "rookery_tls_handshakes_failed_total"), Some(0.0));
        assert!(!node.log().all().iter().any(|line| line.contains("WARN") && line.contains("refused")));

        let announced = [&HEADER[..14], &[0xff, 0xff], &[0; 4000]].concat();
        for bytes in
            [&connect[..], &announced, b"PROXY TCP4 203.0.113.9 nowhere 1 2\r\n", b"PROXY TCP9 \r\n\r\n"]
        {
            assert_eq!(next(&mut plain(&node, BALANCER, bytes).await).await, None, "{bytes:?}");
        }
        let mut cut_off = plain(&node, BALANCER, &HEADER[..20]).await;
        cut_off.end_of_input().await;
        assert_eq!(next(&mut cut_off).await, None);
        let refused = ops::metric(&node, "rookery_proxy_headers_refused_total");
        assert_eq!(refused, Some(4.0), "what is merely cut off is a balancer that went away");
        node.wait_for_log(
            |line| line.contains("does not begin with a PROXY header"),
            "what the balancer lacks",
        );
        node.wait_for_log(
            |line| line.contains("WARN") && line.contains("PROXY header is malformed"),
            "the others",
        );

        // A stranger who claims an address, and a certificate that a balancer has seen.
        let certificate = [0x20, 0, 8, 7, 0, 0, 0, 0, 0x22, 0, 0];
        let forged = [&HEADER[..14], &[0, 23], &HEADER[16..], &certificate, &connect].concat();
        let stranger = new_source();
        assert_eq!(next(&mut plain(&node, stranger, &forged).await).await, None);
        let is_it =
            |line: &str| line.contains("not in listen.proxies") && line.contains(&stranger.to_string());
        node.wait_for_log(is_it, "whose header is refused");
        let (ca, at) = (node.ca_pem(), node.address("mqtts"));
        assert!(Wire::tls_behind(HEADER, new_source(), at, &ca, &TlsOptions::default()).await.is_err());
        // From the balancer itself the claim proves nothing either.
        let mut claimed = plain(&node, BALANCER, &forged).await;
        assert_matches!(next(&mut claimed).await, Some(Packet::ConnAck { code: 5, .. }));
        fixture.connect(Role::D2).await.fence().await;
    });
}

#[test]
fn one_listener_has_several_addresses() {
    let mut launch = Launch::new(binary().as_ref(), &janitor::new_directory("addresses-"));
    launch.arguments = ["--mqtts", "127.0.0.1:0,127.0.0.2:0"].map(str::to_owned).to_vec();
    let node = Node::launch(launch);
    let lines = node.output().all();
    let addresses: Vec<_> =
        lines.iter().filter_map(|line| line.strip_prefix("mqtts ")?.parse().ok()).collect();
    assert_eq!(addresses.len(), 2, "{lines:?}");
    run(async {
        let fixture = Fixture::create(&node).await;
        let options = TlsOptions::with(fixture.certificate(Role::D1).await);
        for address in addresses {
            let opened = Wire::tls(address, &node.ca_pem(), &options).await;
            let mut wire = opened.expect("each address serves TLS");
            wire.send(&Connect::new(&unique_client_id()).encode()).await.expect("the server reads");
            assert_matches!(next(&mut wire).await, Some(Packet::ConnAck { code: 0, .. }), "{address}");
        }
    });
}
