//! The registry settings `private_monitoring` and `strict_topics`.

use std::collections::BTreeSet;

use rookery_harness::client::Client;
use rookery_harness::packet::Connect;
use rookery_harness::runtime::run;

use crate::{PASSWORD, Site};

const FLEET: &str = "registries:
  - name: plant
    id: plant
    private_monitoring: false
    strict_topics: false
    passwords: {main: {file: password}}
    rules: [{publish: ['#'], subscribe: ['#']}]
    devices:
      - {name: a, id: a, passwords: {main: {file: password}}}
      - {name: b, id: b, passwords: {main: {file: password}}}
      - {name: c, id: c, passwords: {main: {file: password}}}
";

fn site() -> Site {
    let site = Site::new();
    site.write("password", PASSWORD);
    site.apply(&site.write("fleet.yaml", FLEET));
    site
}

async fn connect(site: &Site, username: &str, client_id: &str) -> Client {
    Client::connected_tcp(&site.node, &Connect::new(client_id).login(username, PASSWORD)).await
}

/// Waits for a message on this topic, and skips all others.
async fn until_topic(client: &mut Client, topic: &str) {
    while client.receive().await.topic != topic {}
}

/// The topics of the messages that the client has been sent so far.
async fn topics(client: &mut Client) -> BTreeSet<String> {
    client.fence().await;
    client.take_inbox().into_iter().map(|message| message.topic).collect()
}

/// Any device could read the IDs, IP addresses and activity of all others, and no rule prevented it.
#[test]
fn private_monitoring_applies_to_open_and_new_subscriptions() {
    let site = site();
    run(async {
        let mut backend = connect(&site, "plant", "backend").await;
        backend.subscribe(&[("$monitoring/#", 0)]).await;
        let _b = connect(&site, "b", "b").await;
        let mut watchers = Vec::new();
        for (filter, connect) in [
            ("$monitoring/#", Connect::new("all")),
            ("$monitoring/+/json", Connect::new("persistent").clean_session(false)),
            ("$share/group/$monitoring/#", Connect::new("shared")),
            ("$monitoring/c/json", Connect::new("one")),
        ] {
            let mut watcher = Client::connected_tcp(&site.node, &connect.login("a", PASSWORD)).await;
            assert_eq!(watcher.subscribe(&[(filter, 0)]).await, [0], "{filter}");
            watchers.push(watcher);
        }
        until_topic(&mut watchers[0], "$monitoring/b/json").await;

        site.must("registry update plant --private-monitoring");
        for watcher in &mut watchers {
            topics(watcher).await;
        }
        let _c = connect(&site, "c", "c").await;
        until_topic(&mut backend, "$monitoring/c/json").await;
        let mut late = connect(&site, "a", "late").await;
        assert_eq!(late.subscribe(&[("$monitoring/#", 0), ("$monitoring/b/json", 0)]).await, [0, 0x80]);
        assert_eq!(late.receive().await.topic, "$monitoring/a/json");
        watchers.push(late);
        for watcher in &mut watchers {
            let seen = topics(watcher).await;
            assert!(seen.iter().all(|topic| topic == "$monitoring/a/json"), "{seen:?}");
        }

        site.must("registry update plant --private-monitoring=false");
        let _again = connect(&site, "c", "again").await;
        for watcher in &mut watchers {
            until_topic(watcher, "$monitoring/c/json").await;
        }
    });
}

/// A message on `devices/ID/events` was acknowledged, and never reached a device that a rule allowed to read it.
#[test]
fn strict_topics_make_topics_without_a_dollar_custom_topics() {
    let site = site();
    run(async {
        let (mut a, mut b) = (connect(&site, "a", "a").await, connect(&site, "b", "b").await);
        let (mut plain, mut dollar) =
            (connect(&site, "plant", "1").await, connect(&site, "plant", "2").await);
        for (client, filter) in
            [(&mut b, "devices/#"), (&mut plain, "devices/#"), (&mut dollar, "$devices/#")]
        {
            client.subscribe(&[(filter, 0)]).await;
        }
        a.publish("devices/a/events", b"built-in").await;
        assert_eq!(dollar.receive_exactly(1).await[0].topic, "$devices/a/events");
        assert_eq!(plain.receive_exactly(1).await[0].topic, "devices/a/events");
        b.expect_nothing().await;

        site.must("registry update plant --strict-topics");
        a.publish("$devices/a/events", b"built-in").await;
        a.publish("$devices/a/state", b"built-in").await;
        a.publish("devices/a/events", b"custom").await;
        assert!(dollar.receive_exactly(2).await.iter().all(|message| message.text() == "built-in"));
        for reader in [&mut b, &mut plain] {
            assert_eq!(reader.receive_exactly(1).await[0].text(), "custom");
        }
        // Neither a stored message nor a command reaches a subscription without `$`.
        plain.subscribe(&[("devices/a/state", 0)]).await;
        plain.expect_nothing().await;
        site.must("command send b --message reboot");
        b.expect_nothing().await;
    });
}

#[test]
fn the_settings_are_exported_and_survive_a_restart_and_rules_depend_on_them() {
    let site = site();
    let add_rule = "registry rule add plant --publish devices/{id}/events";
    assert!(site.fails(add_rule).contains("with strict_topics, it names custom topics"));
    site.must("registry update plant --strict-topics --private-monitoring");
    site.must(add_rule);
    let complaint = site.fails("registry update plant --strict-topics=false");
    assert!(complaint.contains("\"devices/{id}/events\" needs this setting"), "{complaint}");

    let site = Site { node: site.node.kill_and_restart(), folder: site.folder };
    let export = site.export();
    assert!(export.contains("    private_monitoring: true\n    strict_topics: true\n"), "{export}");
    assert_eq!(site.apply(&site.write("export.yaml", &export)), "nothing changes: 4 are up to date\n");
    site.write("off.yaml", "registries: [{id: plant, strict_topics: false}]\n");
    assert!(site.fails("apply -f off.yaml --overwrite").contains("needs this setting"));
    site.write("off.yaml", "registries: [{id: plant, strict_topics: false, rules: []}]\n");
    site.must("apply -f off.yaml --overwrite");
    let registry = site.json(&["registry", "get", "plant"]);
    assert!(registry["private_monitoring"] == true && registry["strict_topics"] == false, "{registry}");

    site.must("registry create new --private-monitoring");
    assert_eq!(site.json(&["registry", "get", "new"])["private_monitoring"], true);
}
