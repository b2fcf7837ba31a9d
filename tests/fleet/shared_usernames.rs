//! Many clients with the username of one device, as after an import.

use rookery_harness::client::Client;
use rookery_harness::packet::Connect;
use rookery_harness::runtime::{run, until};

use crate::{PASSWORD, Site};

/// The session quota deleted queues with acknowledged messages, and `status` had no warning about it.
#[test]
fn status_warns_if_the_session_limit_discards_messages() {
    let site = Site::with(&[("ROOKERY_QUOTAS__SESSIONS_PER_DEVICE_MAX", "1")]);
    site.must(&format!("registry create plant --id plant --password {PASSWORD}"));
    site.must(&format!("device create sensors --id sensors --registry-id plant --password {PASSWORD}"));
    site.must("registry rule add plant --subscribe set/#");
    let warnings = || site.json(&["status", "--warnings"]).to_string();
    let wake_once = async |client_id: &str| {
        let connect = Connect::new(client_id).login("sensors", PASSWORD).clean_session(false);
        let mut sensor = Client::connected_tcp(&site.node, &connect).await;
        assert_eq!(sensor.subscribe_one("set/#").await, 1);
        sensor.disconnect().await;
        let is_offline = || site.json(&["session", "list", "--offline"]).to_string().contains(client_id);
        until("the session is offline", is_offline).await;
    };
    run(async {
        wake_once("sensor-1").await;
        wake_once("sensor-2").await;
        until("the first session is deleted", || site.must("device logs sensors").contains("deleted")).await;
        assert!(!warnings().contains("session_limit"), "its queue was empty: {}", warnings());

        let mut backend =
            Client::connected_tcp(&site.node, &Connect::new("b").login("plant", PASSWORD)).await;
        backend.publish("set/point", b"1").await;
        backend.publish("set/point", b"2").await;
        wake_once("sensor-3").await;
        let detail = "quotas.sessions_per_device_max deleted a session with 2 queued messages";
        until("the warning appears", || warnings().contains(detail)).await;
    });
}
