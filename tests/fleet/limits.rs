//! Clients that a limit turns away. `status` said "no problems found", and `refused` was empty.

use rookery_harness::client::{Client, Outcome};
use rookery_harness::packet::Connect;
use rookery_harness::runtime::{run, until};
use rookery_harness::wire::new_source;

use crate::{PASSWORD, Site};

const EVENTS: &str = "$me/device/events";
const SERVER_UNAVAILABLE: u8 = 3;

/// A node with these settings and the device `pump`.
fn site(settings: &[(&str, &str)]) -> Site {
    let site = Site::with(settings);
    site.must("registry create plant --id plant");
    site.must(&format!("device create pump --id pump --registry-id plant --password {PASSWORD}"));
    site
}

fn login(client_id: &str) -> Connect {
    Connect::new(client_id).login("pump", PASSWORD)
}

/// The output of a command with all whitespace as single spaces, because the CLI wraps lines.
fn said(site: &Site, line: &str) -> String {
    let (_, output, _) = site.run(&line.split(' ').collect::<Vec<_>>());
    output.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Waits until `status`, `refused` and `why` all name the device and the setting.
async fn until_named(site: &Site, client_id: &str, setting: &str) {
    until(setting, || {
        let refused = site.json(&["refused"]);
        refused.as_array().into_iter().flatten().any(|client| {
            let is_named = client["problem"].as_str().is_some_and(|problem| problem.contains(setting));
            is_named && client["login"] == "pump" && client["client_id"] == client_id
        })
    })
    .await;
    let warnings = said(site, "status --warnings");
    assert!(warnings.contains("device pump") && warnings.contains(setting), "{warnings}");
    let why = site.json(&["device", "why", "pump"]);
    let explanation = format!("{} {}", why["sentence"], why["advice"]);
    assert!(explanation.contains(setting) && !explanation.contains("credentials"), "{why}");
}

#[test]
fn connected_clients_are_named_with_the_setting() {
    let site = site(&[
        ("ROOKERY_LIMITS__PAYLOAD_BYTES_MAX", "2000"),
        ("ROOKERY_LIMITS__SUBSCRIPTIONS_MAX", "1"),
        ("ROOKERY_QUOTAS__PERMANENT_TOPICS_PER_ENTITY_MAX", "0"),
    ]);
    run(async {
        let mut camera = Client::connected_tcp(&site.node, &login("camera")).await;
        camera.publish(EVENTS, &[0; 2000]).await;
        assert_eq!(site.json(&["refused"]), serde_json::json!([]), "the client is within all limits");
        assert!(!said(&site, "status --warnings").contains("pump"));

        assert_eq!(camera.try_publish(EVENTS, &[0; 2001]).await, Outcome::Closed);
        until_named(&site, "camera", "limits.payload_bytes_max").await;
        assert!(!said(&site, "device why pump").contains("tried to connect"));
        // The client reconnects, and looks healthy.
        let mut camera = Client::connected_tcp(&site.node, &login("camera")).await;
        until_named(&site, "camera", "limits.payload_bytes_max").await;
        assert!(said(&site, "status").contains("Clients that reached a limit"));

        assert_eq!(
            camera.subscribe(&[("$me/device/commands/a", 1), ("$me/device/commands/b", 1)]).await,
            [1, 0x80]
        );
        until_named(&site, "camera", "limits.subscriptions_max").await;
        assert_eq!(camera.try_publish("$me/device/state", b"1").await, Outcome::Closed);
        until_named(&site, "camera", "quotas.permanent_topics_per_entity_max").await;
    });
}

#[test]
fn the_session_quota_and_the_rate_limit_are_named() {
    let site = site(&[
        ("ROOKERY_QUOTAS__SESSIONS_PER_DEVICE_MAX", "1"),
        ("ROOKERY_LIMITS__DEVICE_MESSAGES_PER_SECOND_MAX", "1"),
    ]);
    run(async {
        let mut first = Client::connected_tcp(&site.node, &login("first").clean_session(false)).await;
        let mut second = Client::tcp(site.node.address("mqtt")).await;
        assert_eq!(second.connect(&login("second").clean_session(false)).await, SERVER_UNAVAILABLE);
        until_named(&site, "second", "quotas.sessions_per_device_max").await;

        for _ in 0..50 {
            first.publish_unacknowledged(EVENTS, b"1").await;
        }
        until_named(&site, "first", "limits.device_messages_per_second_max").await;
    });
}

#[test]
fn clients_that_are_not_identified_are_named_by_their_address() {
    let site =
        site(&[("ROOKERY_LIMITS__CONNECTIONS_MAX", "1"), ("ROOKERY_LIMITS__CONNECT_BYTES_MAX", "1024")]);
    let source = new_source();
    let is_named = |setting: &str| {
        let named = |text: String| text.contains(setting) && text.contains(&source.to_string());
        named(site.json(&["refused"]).to_string()) && named(said(&site, "status --warnings"))
    };
    run(async {
        let mut large = Client::tcp_from(source, site.node.address("mqtt")).await;
        let mut further = Client::tcp_from(source, site.node.address("mqtt")).await;
        further.expect_closed().await;
        large.send(&Connect::new("c").login("pump", &"p".repeat(2000)).encode()).await;
        large.expect_closed().await;
        for setting in ["limits.connections_max", "limits.connect_bytes_max"] {
            until(setting, || is_named(setting)).await;
        }
    });
}
