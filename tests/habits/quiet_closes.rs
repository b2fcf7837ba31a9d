//! On a quiet node, the close of a waking device's session waits up to 250 ms for the next log entry.

use std::time::Duration;

use rookery_harness::{
    api::{Api, Entity},
    client::Client,
    cluster::{Cluster, Options, network::Way},
    fixture::PASSWORD,
    ops,
    packet::Connect,
    paths::binary,
    runtime::{let_time_pass, run, until},
};

use crate::login;

/// Longer than a device must have been offline for its close to wait.
const SLEEP: Duration = Duration::from_secs(33);
/// Each case has several devices, because a slow machine or an unrelated entry can spoil a single observation.
const DEVICES: usize = 5;

fn resume(device: &Entity) -> Connect {
    login(device, "firmware").persistent(3600)
}

/// Devices that have subscribed to their commands, and are offline.
async fn sleeping_devices(cluster: &Cluster, api: &Api, registry: &Entity) -> Vec<Entity> {
    let mut devices = Vec::new();
    for _ in 0..DEVICES {
        let device = Entity::Device(api.create_device(registry, &[]).await.expect("a device is created").id);
        api.add_password(&device, PASSWORD).await.expect("a password is added");
        let mut client = Client::connected_tcp(&cluster.node(0), &resume(&device)).await;
        assert_eq!(client.subscribe(&[("$me/device/commands", 1)]).await, [1]);
        client.disconnect().await;
        devices.push(device);
    }
    devices
}

async fn wake(cluster: &Cluster, node: usize, connect: &Connect) {
    let client = Client::connected_tcp(&cluster.node(node), connect).await;
    assert!(client.session_present());
    client.disconnect().await;
}

fn is_closing(cluster: &Cluster) -> bool {
    ops::metric(&cluster.node(0), "rookery_sessions_closing").expect("the metric exists") > 0.0
}

/// Wakes each device, and counts the closes that are not committed `after_ms` after their DISCONNECT.
async fn late_closes(cluster: &Cluster, connects: impl Iterator<Item = Connect>, after_ms: u64) -> usize {
    let mut late = 0;
    for connect in connects {
        wake(cluster, 0, &connect).await;
        let_time_pass(Duration::from_millis(after_ms)).await;
        late += usize::from(is_closing(cluster));
        until("the close is committed", || !is_closing(cluster)).await;
    }
    late
}

/// The first reconnect meets a waiting close. Each loop is longer than the takeover limit allows.
async fn reconnects_are_not_limited_as_takeovers(cluster: &Cluster, devices: &[Entity]) {
    for (device, nodes) in devices.iter().zip([[0, 0], [0, 1]]) {
        for node in nodes.into_iter().cycle().take(50) {
            wake(cluster, node, &resume(device)).await;
        }
    }
}

/// A command that is assigned to the closed connection must not use up its only attempt.
async fn commands_wait_for_the_next_connection(cluster: &Cluster, devices: &[Entity]) {
    let mut waiting = 0;
    for device in devices {
        wake(cluster, 0, &resume(device)).await;
        cluster.run(1, &["command", "send", device.id(), "-m", "reboot", "--max-attempts", "1"]);
        until("the close is committed", || !is_closing(cluster)).await;
        waiting += usize::from(cluster.run(0, &["command", "list", device.id()]).contains("waiting"));
    }
    // A command that races with the commit of any close counts as sent.
    assert!(waiting > DEVICES / 2, "only {waiting} commands are waiting");
}

/// The cases share one test because they share the sleep.
#[test]
fn a_close_waits_for_the_next_entry_only_if_that_has_no_consequences() {
    // On a busy machine the default lease can expire, which disconnects the node's clients.
    let environment = vec![("ROOKERY_CLUSTER__LEASE_MS".to_owned(), "10000".to_owned())];
    let options = Options { environment, ..Options::three(Way::Proxy) };
    let cluster = Cluster::start(binary(), options.with_tiny_thresholds(false));
    run(async {
        let api = cluster.api(0);
        let registry = api.create_registry().await.expect("a registry is created");
        api.add_password(&registry, PASSWORD).await.expect("a password is added");
        let mut groups = Vec::new();
        for _ in 0..6 {
            groups.push(sleeping_devices(&cluster, &api, &registry).await);
        }
        let [plain, returning, commanded, with_will, watched, limited] = groups.as_slice() else {
            panic!("there are six groups")
        };
        let_time_pass(SLEEP).await;

        assert!(late_closes(&cluster, plain.iter().map(resume), 100).await > 0, "no close has waited");
        assert!(late_closes(&cluster, plain.iter().map(resume), 200).await < DEVICES, "without a sleep");
        reconnects_are_not_limited_as_takeovers(&cluster, returning).await;
        commands_wait_for_the_next_connection(&cluster, commanded).await;

        let wills = with_will.iter().map(|it| resume(it).will("$me/device/events", b"gone", 1, false));
        assert!(late_closes(&cluster, wills, 200).await < DEVICES, "with a last will");

        let mut backend = Client::connected_tcp(&cluster.node(0), &login(&registry, "")).await;
        assert_eq!(backend.subscribe(&[("$lifecycle/+/+", 0)]).await, [0]);
        assert!(late_closes(&cluster, watched.iter().map(resume), 200).await < DEVICES, "with events");
        backend.abort().await;

        cluster.run(0, &["quota", "set", "tests", "--connections", "100"]);
        assert!(late_closes(&cluster, limited.iter().map(resume), 200).await < DEVICES, "with a quota");
    });
}
