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

/// Twelve valves shared an imported username, and the quota of ten deleted the queues of the oldest.
#[test]
fn a_registry_can_allow_more_sessions_per_device() {
    let quotas =
        [("ROOKERY_QUOTAS__SESSIONS_PER_DEVICE_MAX", "1"), ("ROOKERY_QUOTAS__SESSIONS_PER_LOGIN_MAX", "3")];
    let site = Site::with(&quotas);
    site.must("registry create plant --id plant --sessions-per-device 100");
    site.must(&format!("device create valves --id valves --registry-id plant --password {PASSWORD}"));
    assert_eq!(site.json(&["registry", "get", "plant"])["sessions_per_device"], 100);
    let exported = site.must("export");
    assert!(exported.contains("sessions_per_device: 100"), "{exported}");
    let file = site.write("plant.yaml", "registries: [{id: plant, sessions_per_device: many}]");
    assert!(site.run(&["apply", "-f", &file]).2.contains("must be a number of sessions"));
    run(async {
        let offline = || site.json(&["session", "list", "--offline"]).as_array().map_or(0, Vec::len);
        for number in 1..=4 {
            let connect =
                Connect::new(&format!("valve-{number}")).login("valves", PASSWORD).clean_session(false);
            Client::connected_tcp(&site.node, &connect).await.disconnect().await;
            until("the quota per username caps the setting", || offline() == number.min(3)).await;
        }
        let logged = || site.must("device logs valves").contains("the registry's sessions_per_device");
        until("the log names the setting", logged).await;
    });
}
