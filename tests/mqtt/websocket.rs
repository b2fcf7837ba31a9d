//! MQTT over WebSocket on the regular MQTT ports, including invalid requests and frames.

use rookery_harness::{
    fixture::{Fixture, PASSWORD, Role, unique_client_id},
    janitor,
    node::{Launch, Node},
    ops,
    packet::{self, Connect, Message, Packet},
    runtime::{run, until},
    tls::TlsOptions,
    websocket::{BINARY as BINARY_FRAME, CLOSE, PING, PONG, TEXT, WebSocket, frame, request},
    wire::{Wire, new_source},
};

use crate::{binary, bystander::Bystander, expect_log, fixture, node};

async fn plain() -> Wire {
    Wire::tcp_from(new_source(), node().address("mqtt")).await.expect("the listener accepts connections")
}

async fn encrypted(node: &Node, options: &TlsOptions) -> Wire {
    Wire::tls(node.address("mqtts"), &node.ca_pem(), options).await.expect("the TLS handshake succeeds")
}

/// CONNECT of D1 by its password.
async fn login(fixture: &Fixture<'_>) -> Vec<u8> {
    fixture.api.add_password(fixture.entity(Role::D1), PASSWORD).await.expect("the password is added");
    Connect::new(&unique_client_id()).login(fixture.id(Role::D1), PASSWORD).encode()
}

async fn connack(socket: &mut WebSocket) -> u8 {
    match socket.packet().await {
        Packet::ConnAck { code, .. } => code,
        other => panic!("expected CONNACK, got {other:?}"),
    }
}

#[test]
fn packets_are_independent_of_frame_boundaries() {
    run(async {
        let fixture = fixture().await;
        let topic = fixture.expand("$devices/{D1}/events");
        let mut backend = fixture.subscriber(Role::R, &topic).await;
        let before = ops::metric(node(), "rookery_websockets_opened_total").expect("it is counted");
        let mut socket = WebSocket::open(encrypted(node(), &TlsOptions::default()).await, &[]).await;
        // A byte per frame, and a ping between two of them.
        for byte in login(&fixture).await {
            socket.send(&frame(BINARY_FRAME, &[byte])).await;
        }
        assert_eq!(connack(&mut socket).await, 0);
        expect_log(&[fixture.id(Role::D1), "connected, login"]);
        // Two packets and a half in one frame; the rest in the fragments of another message.
        let messages = ["one", "two", "three"].map(|text| Message::new(&topic, text.as_bytes(), 0).encode());
        let bytes = messages.concat();
        let (first, rest) = bytes.split_at(bytes.len() - 10);
        socket.send(&frame(BINARY_FRAME, first)).await;
        socket.send(&frame(0x02, &rest[..3])).await;
        socket.send(&frame(PING, b"still there?")).await;
        assert_eq!(socket.next_frame().await, Some((PONG, b"still there?".to_vec())));
        socket.send(&[frame(0x00, &rest[3..9]), frame(0x80, &rest[9..])].concat()).await;
        let received = backend.receive_exactly(3).await;
        assert_eq!(received.iter().map(Message::text).collect::<Vec<_>>(), ["one", "two", "three"]);
        socket.send(&frame(BINARY_FRAME, &packet::PINGREQ)).await;
        assert_eq!(socket.packet().await, Packet::PingResp);
        socket.send(&frame(BINARY_FRAME, &packet::DISCONNECT)).await;
        assert_eq!(socket.next_frame().await, Some((CLOSE, 1000_u16.to_be_bytes().to_vec())));
        assert!(ops::metric(node(), "rookery_websockets_opened_total").expect("it is counted") > before);
    });
}

#[test]
fn large_messages_pass_both_ways() {
    run(async {
        let fixture = fixture().await;
        let topic = fixture.expand("$devices/{D1}/commands");
        let mut socket = WebSocket::open(plain().await, &[]).await;
        socket.send(&frame(BINARY_FRAME, &login(&fixture).await)).await;
        assert_eq!(connack(&mut socket).await, 0);
        socket.send(&frame(BINARY_FRAME, &packet::subscribe(1, &[(&topic, 0)]))).await;
        assert_eq!(socket.packet().await, Packet::SubAck { packet_identifier: 1, codes: vec![0] });
        let payload: Vec<u8> = (0..256 * 1024).map(|number: u32| (number % 251) as u8).collect();
        fixture.connect(Role::R).await.publish(&topic, &payload).await;
        let Packet::Publish(message) = socket.packet().await else { panic!("expected the message") };
        assert!(message.payload == payload, "the payload arrives as it was sent");

        let events = fixture.expand("$devices/{D1}/events");
        let mut backend = fixture.subscriber(Role::R, &events).await;
        socket.send(&frame(BINARY_FRAME, &Message::new(&events, &payload, 0).encode())).await;
        assert!(backend.receive().await.payload == payload, "this way, too");
    });
}

#[test]
fn frames_that_mqtt_does_not_use_end_the_connection() {
    run(async {
        let fixture = fixture().await;
        let mut bystander = Bystander::connect(&fixture).await;
        let endless = [&[BINARY_FRAME, 0xff][..], &[0xff; 8], &[0; 4]].concat();
        let cases: [(&str, Vec<u8>, u16); 9] = [
            ("frames of text", frame(TEXT, b"\x10"), 1003),
            ("compressed", frame(0xc2, &[0xaa; 100]), 1002),
            ("without a mask", vec![BINARY_FRAME, 1, 0x10], 1002),
            ("unknown kind", frame(0x83, b"x"), 1002),
            ("control frames", frame(0x09, b"half a ping"), 1002),
            ("control frames", frame(PING, &[0; 126]), 1002),
            ("fragments", frame(0x80, b"continues nothing"), 1002),
            ("fragments", [frame(0x02, b"\x10"), frame(BINARY_FRAME, b"\x10")].concat(), 1002),
            ("impossible length", endless, 1002),
        ];
        for (what, bytes, code) in &cases {
            let mut socket = WebSocket::open(plain().await, &[]).await;
            socket.send(bytes).await;
            assert_eq!(socket.next_frame().await, Some((CLOSE, code.to_be_bytes().to_vec())), "{what}");
            assert_eq!(socket.next_frame().await, None, "{what}");
        }
        // Within a session the reason is in the device's own log.
        let mut socket = WebSocket::open(plain().await, &[]).await;
        socket.send(&frame(BINARY_FRAME, &login(&fixture).await)).await;
        assert_eq!(connack(&mut socket).await, 0);
        socket.send(&frame(TEXT, b"hello")).await;
        assert_eq!(socket.next_frame().await, Some((CLOSE, 1003_u16.to_be_bytes().to_vec())));
        expect_log(&[fixture.id(Role::D1), "disconnected: it sends WebSocket frames of text"]);
        bystander.saw_refusals(&fixture, "rookery_protocol_violations_total", cases.len() as u32 + 1);
        bystander.is_unaffected(&fixture).await;
    });
}

#[test]
fn failed_upgrade_requests_get_an_explanation() {
    run(async {
        let fixture = fixture().await;
        let mut bystander = Bystander::connect(&fixture).await;
        let protocol = "Sec-WebSocket-Protocol: mqtt";
        let long = format!("Cookie: {}", "x".repeat(64 * 1024));
        for (request, status, told) in [
            (request("/mqtt", &[]), 400, "Sec-WebSocket-Protocol: mqtt"),
            (
                request("/mqtt", &["Sec-WebSocket-Protocol: stomp, graphql-ws"]),
                400,
                "does not offer the sub-protocol",
            ),
            (request("/mqtt", &[protocol]).replace("Sec-WebSocket-Key", "Other"), 400, "has no key"),
            (request("/mqtt", &[protocol, &long]), 431, "more than 64 KiB"),
            ("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n".to_owned(), 426, "opens no WebSocket"),
            ("GET /mqtt\r\n\r\n".to_owned(), 400, "cannot be read"),
        ] {
            let (head, socket) = WebSocket::ask(plain().await, request.as_bytes()).await;
            assert!(head.starts_with(&format!("HTTP/1.1 {status} ")), "{head}");
            let body = String::from_utf8(socket.rest().await).expect("the body is text");
            assert!(
                body.contains(told) && head.contains(&format!("Content-Length: {}\r\n", body.len())),
                "{body}"
            );
        }
        bystander.saw_refusals(&fixture, "rookery_protocol_violations_total", 6);
        for (offered, chosen) in [("mqttv3.1", "mqttv3.1"), ("mqttv3.1, mqtt", "mqtt")] {
            let offer = format!("Sec-WebSocket-Protocol: {offered}");
            let (head, _) = WebSocket::ask(plain().await, request("/", &[&offer]).as_bytes()).await;
            assert!(head.contains(&format!("\r\nsec-websocket-protocol: {chosen}\r\n")), "{head}");
        }
        bystander.is_unaffected(&fixture).await;
    });
}

#[test]
fn any_path_large_cookies_and_the_short_key_of_paho_for_android_open_a_websocket() {
    run(async {
        let protocol = "Sec-WebSocket-Protocol: mqtt";
        let cookies = format!("Cookie: {}", format!("session={}; ", "x".repeat(4000)).repeat(15));
        for path in ["/mqtt", "/mqtt/", "/ws", "/", "/site/7?token=1"] {
            let wire = encrypted(node(), &TlsOptions::default()).await;
            let (head, _) = WebSocket::ask(wire, request(path, &[protocol, &cookies]).as_bytes()).await;
            assert!(head.starts_with("HTTP/1.1 101 "), "{path}: {head}");
        }
        let short = request("/mqtt", &[protocol]).replace("dGhlIHNhbXBsZSBub25jZQ==", "bXF0dC0xNzAwMDAwMDAw");
        let (head, _) = WebSocket::ask(plain().await, short.as_bytes()).await;
        assert!(head.contains("\r\nsec-websocket-accept: BElcwLUBJwcTrCOmnMUgF/AHmP8=\r\n"), "{head}");
    });
}

#[test]
fn pings_and_messages_that_nobody_reads_cost_bounded_memory() {
    run(async {
        let fixture = fixture().await;
        let mut bystander = Bystander::connect(&fixture).await;
        let topic = fixture.expand("$devices/{D1}/commands");
        let mut socket = WebSocket::open(plain().await, &[]).await;
        socket.send(&frame(BINARY_FRAME, &login(&fixture).await)).await;
        assert_eq!(connack(&mut socket).await, 0);
        socket.send(&frame(BINARY_FRAME, &packet::subscribe(1, &[(&topic, 0)]))).await;
        assert_eq!(socket.packet().await, Packet::SubAck { packet_identifier: 1, codes: vec![0] });
        let (memory, dropped) = (node().resident_bytes(), "rookery_messages_dropped_outbox_full_total");
        let dropped_before = ops::metric(node(), dropped).expect("it is counted");

        let pings = frame(PING, &[b'p'; 125]).repeat(1000);
        for _ in 0..200 {
            socket.send(&pings).await;
        }
        let mut backend = fixture.connect(Role::R).await;
        let payload = vec![7; 256 * 1024];
        for _ in 0..100 {
            backend.publish(&topic, &payload).await;
        }
        let has_dropped = || ops::metric(node(), dropped).expect("it is counted") > dropped_before;
        until("messages for the client that does not read are dropped", has_dropped).await;
        let grown = node().resident_bytes().saturating_sub(memory);
        assert!(grown < 64 << 20, "25 MB each of pings and messages cost {grown} bytes");
        bystander.is_unaffected(&fixture).await;

        // The frames that were begun come to their end, with pongs between them.
        socket.send(&frame(PING, b"last")).await;
        let mut messages = 0;
        loop {
            match socket.next_frame().await {
                Some((PONG, payload)) if payload == b"last" => break,
                Some((PONG, payload)) => assert_eq!(payload, [b'p'; 125]),
                Some((BINARY_FRAME, _)) => messages += 1,
                other => panic!("expected frames in order, got {other:?}"),
            }
        }
        assert!(messages > 0);
    });
}

/// Any web page can have a browser open a WebSocket, and the browser shows its user's certificate.
#[test]
fn a_certificate_counts_only_for_pages_that_are_trusted() {
    let mut launch = Launch::new(binary().as_ref(), &janitor::new_directory("origins-"));
    let origins = "https://console.example.com:443,http://localhost:3000";
    launch.environment.push(("ROOKERY_LISTEN__WEBSOCKET_ORIGINS".to_owned(), origins.to_owned()));
    let node = Node::launch(launch);
    run(async {
        let fixture = Fixture::create(&node).await;
        let options = TlsOptions::with(fixture.certificate(Role::D1).await);
        let by_certificate = Connect::new("page").encode();
        for (headers, code) in [
            (&[][..], 0),
            (&["Origin: https://console.example.com"], 0),
            (&["Origin: http://localhost:3000"], 0),
            // Clients that are no browsers name the server itself, which has no pages.
            (&["Origin: https://localhost"], 0),
            (&["Origin: https://evil.example.com"], 5),
            (&["Origin: https://console.example.com.evil.example"], 5),
            (&["Origin: https://console.example.com", "Origin: https://evil.example.com"], 5),
            (&["Origin: null"], 5),
        ] {
            let mut socket = WebSocket::open(encrypted(&node, &options).await, headers).await;
            socket.send(&frame(BINARY_FRAME, &by_certificate)).await;
            assert_eq!(connack(&mut socket).await, code, "{headers:?}");
        }
        let reason = "a web page needs a password, or its origin in listen.websocket_origins";
        let is_it = |line: &str| line.contains(fixture.id(Role::D1)) && line.contains(reason);
        node.wait_for_log(is_it, "why the page is refused");
        let mut socket =
            WebSocket::open(encrypted(&node, &options).await, &["Origin: https://evil.example.com"]).await;
        socket.send(&frame(BINARY_FRAME, &login(&fixture).await)).await;
        assert_eq!(connack(&mut socket).await, 0, "whoever has a password may come from anywhere");
    });
}
