//! Clients without credentials, which log in with `security.anonymous_username`.

use std::net::SocketAddr;
use std::path::Path;

use rookery_harness::client::{Client, Outcome};
use rookery_harness::janitor;
use rookery_harness::node::{Launch, Node};
use rookery_harness::packet::{Connect, Packet};
use rookery_harness::paths::binary;
use rookery_harness::runtime::{eventually, run, until};
use rookery_harness::websocket::{BINARY, WebSocket, frame};
use rookery_harness::wire::Wire;

use crate::{PASSWORD, Site, told};

const BAD_CREDENTIALS: u8 = 4;
const NOT_AUTHORIZED: u8 = 5;

async fn code(site: &Site, connect: &Connect) -> u8 {
    Client::tcp(site.node.address("mqtt")).await.connect(connect).await
}

/// The CONNACK code for a WebSocket client without credentials.
/// The address of the node's plain listener that starts with `host`.
fn plain_listener(site: &Site, host: &str) -> SocketAddr {
    let lines = site.node.output().all();
    let line =
        lines.iter().find(|line| line.contains("mqtt") && !line.contains("mqtts") && line.contains(host));
    let word = line.and_then(|line| line.split_whitespace().find(|word| word.starts_with(host)));
    word.expect("the node prints its listeners").parse().expect("it is an address")
}

async fn websocket_code(address: SocketAddr, headers: &[&str]) -> u8 {
    websocket_login_code(address, headers, &Connect::new("c")).await
}

async fn websocket_login_code(address: SocketAddr, headers: &[&str], connect: &Connect) -> u8 {
    let mut socket = WebSocket::open(Wire::tcp(address).await.expect("the node listens"), headers).await;
    socket.send(&frame(BINARY, &connect.encode())).await;
    let Packet::ConnAck { code, .. } = socket.packet().await else {
        panic!("the first packet is not a CONNACK")
    };
    code
}

async fn until_refused_because(site: &Site, problem: &str) {
    assert_eq!(code(site, &Connect::new("c")).await, NOT_AUTHORIZED);
    until(problem, || site.json(&["refused"]).to_string().contains(problem)).await;
    let warnings = site.json(&["status", "--warnings"]).to_string();
    assert!(warnings.contains("anonymous_rejected") && warnings.contains(problem), "{warnings}");
}

/// Deployments whose clients have no credentials could not move to Rookery at all.
#[test]
fn clients_without_credentials_get_the_configured_identity_on_the_plain_listener_only() {
    let file = janitor::new_directory("anonymous-").join("password");
    std::fs::write(&file, format!("{PASSWORD}\n")).expect("the directory is writable");
    let settings = [
        ("ROOKERY_SECURITY__ANONYMOUS_USERNAME", "guest"),
        ("ROOKERY_SECURITY__ANONYMOUS_PASSWORD_FILE", file.to_str().expect("the path is text")),
    ];
    let site = Site::with(&settings);
    site.node.wait_for_log(|line| line.contains("anonymous access is on"), "the startup warning");
    let doctor =
        site.command(&["doctor", "--mqtt", "127.0.0.1:0", "--format", "json"]).envs(settings).output();
    assert!(told(&doctor.expect("the program starts")).1.contains("anonymous access is on"));
    run(async {
        until_refused_because(&site, "the username of anonymous clients is unknown").await;
        site.must("registry create plant");
        site.must(&format!("device create guest --id guest --registry-name plant --password {PASSWORD}"));
        site.must("registry rule add plant --publish open/# --subscribe open/#");

        let mut reader = Client::connected_tcp(&site.node, &Connect::new("reader").version_5(true)).await;
        let mut writer = Client::connected_tcp(&site.node, &Connect::new("writer").login("", "")).await;
        assert_eq!(reader.subscribe_one("#").await, 1);
        writer.publish("open/door", b"1").await;
        assert_eq!(reader.receive_exactly(1).await[0].topic, "open/door");
        assert_eq!(writer.try_publish("closed/door", b"1").await, Outcome::Closed, "rules apply");

        assert_eq!(code(&site, &Connect::new("named").login("guest", PASSWORD)).await, 0);
        assert_eq!(code(&site, &Connect::new("c").login("guest", "wrong")).await, BAD_CREDENTIALS);
        assert_eq!(code(&site, &Connect::new("c").login("unknown", "any")).await, BAD_CREDENTIALS);
        let without_password = Connect { user_name: Some(b"guest".to_vec()), ..Connect::new("c") };
        assert_eq!(code(&site, &without_password).await, NOT_AUTHORIZED);
        assert_eq!(Client::tls_anonymous(&site.node).await.connect(&Connect::new("c")).await, NOT_AUTHORIZED);
        assert_eq!(websocket_code(site.node.address("mqtt"), &[]).await, NOT_AUTHORIZED);
        until("the log marks only anonymous logins", || {
            let log = site.must("device logs guest");
            log.contains("named") && log.matches("anonymous: true").count() == 2
        })
        .await;

        // Revocation applies as usual, and a new password needs no restart.
        let passwords = site.json(&["device", "password", "list", "--device-id", "guest"]);
        let id = passwords[0]["id"].as_str().expect("the device has a password");
        site.must(&format!("device password delete --password-id {id} --device-id guest"));
        reader.expect_closed().await;
        until_refused_because(&site, "the password of anonymous clients is wrong or was removed").await;
        site.must("device password add --device-id guest --password Another-Passw0rd");
        std::fs::write(&file, "Another-Passw0rd").expect("the file is writable");
        site.node
            .wait_for_log(|line| line.contains("reloaded security.anonymous_password_file"), "the reload");
        eventually("the new password works", async || {
            (code(&site, &Connect::new("c")).await == 0).then_some(())
        })
        .await;
    });
}

/// Anonymous access covered every plain address, so a local listener without passwords also opened the network port.
#[test]
fn anonymous_access_can_be_limited_to_some_addresses_and_origins() {
    let directory = janitor::new_directory("anonymous-");
    let file = directory.join("password");
    std::fs::write(&file, PASSWORD).expect("the directory is writable");
    let mut launch = Launch::new(Path::new(binary()), &directory.join("node"));
    let flags = "--mqtt 127.0.0.1:0,127.0.0.2:0 --anonymous-addresses 127.0.0.2:0 --anonymous-username lab \
                 --anonymous-any-username --anonymous-origins HTTP://Laps.lan:80";
    launch.arguments = flags.split(' ').map(str::to_owned).collect();
    launch.arguments.extend(["--anonymous-password-file".to_owned(), file.display().to_string()]);
    let site = Site { node: Node::launch(launch), folder: directory };
    site.node.wait_for_log(|line| line.contains("pages from http://laps.lan,"), "the startup warning");
    site.must(&format!("broker create lab --id lab --password {PASSWORD}"));
    for (host, expected) in [("127.0.0.1:", NOT_AUTHORIZED), ("127.0.0.2:", 0)] {
        let address = plain_listener(&site, host);
        run(async {
            assert_eq!(Client::tcp(address).await.connect(&Connect::new("c")).await, expected, "{host}");
            assert_eq!(
                Client::tcp(address).await.connect(&Connect::new("c").login("lab", PASSWORD)).await,
                0
            );
            let stranger = Connect::new("c").login("DVES_USER", "DVES_PASS");
            assert_eq!(Client::tcp(address).await.connect(&stranger).await == 0, expected == 0, "{host}");
            for (headers, expected) in [
                (&[][..], expected),
                (&["Origin: http://laps.lan"], expected),
                (&["Origin: https://laps.lan"], NOT_AUTHORIZED),
                (&["Origin: http://laps.lan:3000"], NOT_AUTHORIZED),
                (&["Origin: http://laps.lan.example"], NOT_AUTHORIZED),
                (&["Origin: http://laps.lan", "Origin: http://other.lan"], NOT_AUTHORIZED),
                (&["Origin: null"], NOT_AUTHORIZED),
                (&["Origin: "], NOT_AUTHORIZED),
                // The same as `Host`.
                (&["Origin: http://localhost"], NOT_AUTHORIZED),
            ] {
                assert_eq!(websocket_code(address, headers).await, expected, "{host} {headers:?}");
            }
        });
    }
}

/// The operator was told to add the page's origin, which nothing named, or else to give the client an ID.
#[test]
fn refused_names_the_origin_or_the_address() {
    let directory = janitor::new_directory("anonymous-");
    let file = directory.join("password");
    std::fs::write(&file, PASSWORD).expect("the directory is writable");
    let mut launch = Launch::new(Path::new(binary()), &directory.join("node"));
    let flags = "--mqtt 127.0.0.1:0,127.0.0.2:0 --anonymous-addresses 127.0.0.2:0 --anonymous-username lab \
                 --anonymous-any-username --anonymous-origins capacitor://localhost";
    launch.arguments = flags.split(' ').map(str::to_owned).collect();
    launch.arguments.extend(["--anonymous-password-file".to_owned(), file.display().to_string()]);
    let site = Site { node: Node::launch(launch), folder: directory };
    site.must(&format!("broker create lab --id lab --password {PASSWORD}"));
    let (closed, open) = (plain_listener(&site, "127.0.0.1:"), plain_listener(&site, "127.0.0.2:"));
    let hostile = format!("Origin: http://\"<b>\t`{}", "x".repeat(500));
    run(async {
        assert_eq!(websocket_code(open, &["Origin: capacitor://localhost"]).await, 0);
        assert_eq!(websocket_code(open, &[&hostile]).await, NOT_AUTHORIZED);
        let stranger = Connect::new("c").login("DVES_USER", "DVES_PASS");
        assert_ne!(websocket_login_code(open, &["Origin: http://laps.lan:3000"], &stranger).await, 0);
        assert_ne!(Client::tcp(closed).await.connect(&stranger).await, 0);
        assert_ne!(Client::tcp(closed).await.connect(&Connect::new("c").login("lab", "wrong")).await, 0);
    });
    let refused = site.json(&["refused"]);
    let remedies: Vec<_> = refused
        .as_array()
        .expect("it is a list")
        .iter()
        .filter_map(|client| client["remedy"].as_str())
        .collect();
    let [wrong_password, address, with_username, escaped] = remedies[..] else { panic!("{refused}") };
    assert!(!wrong_password.contains("anonymous"), "{wrong_password}");
    assert!(address.contains("security.anonymous_addresses") && address.contains("127.0.0.2:"), "{address}");
    assert!(with_username.contains("origin \"http://laps.lan:3000\" is not in"), "{with_username}");
    assert!(escaped.contains(&format!(r#""http://\"<b>\t\x60{}" is not in"#, "x".repeat(87))), "{escaped}");
}
