//! The recipes for programs that speak for a whole site: a Mosquitto bridge, and Zigbee2MQTT with many devices.

use std::collections::HashMap;
use std::fs;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rookery_harness::client::{Client, Outcome};
use rookery_harness::node::Node;
use rookery_harness::packet::{Connect, Message};
use rookery_harness::runtime::{run, until};
use rookery_harness::{janitor, ops};

use crate::{Site, binary};

const BRIDGE: &str = include_str!("../../docs/integrations/mosquitto-bridge.md");
const ZIGBEE: &str = include_str!("../../docs/integrations/home-assistant.md");

/// The first code block of this language in a page of the manual.
pub(super) fn block<'a>(page: &'a str, language: &str) -> &'a str {
    let rest = page.split(&format!("```{language}\n")).nth(1).expect("the page has such a block");
    rest.split("```").next().expect("a text has a beginning")
}

/// Applies the fleet file of a recipe. Returns the passwords by login.
pub(super) fn apply(site: &Site, page: &str) -> HashMap<String, String> {
    let file = site.write("home.yaml", block(page, "yaml"));
    let (code, _, complaint) = site.run(&["apply", "-f", &file, "--secrets-out", "passwords.csv"]);
    assert_eq!(code, 0, "{complaint}");
    let table = site.read("passwords.csv");
    let rows = table.lines().skip(1).map(|line| line.split(',').map(str::to_owned).collect::<Vec<_>>());
    rows.map(|row| (row[0].clone(), row[1].clone())).collect()
}

async fn retain(client: &mut Client, topic: &str, payload: &[u8]) {
    let message = Message { retain: true, ..Message::new(topic, payload, 1) };
    assert_eq!(client.try_publish_message(message).await, Outcome::Acknowledged, "{topic}");
}

/// The broker of a site.
struct Mosquitto {
    process: Child,
    address: SocketAddr,
}

impl Mosquitto {
    async fn start(site: &Site, bridge: &str) -> Self {
        let address =
            TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr()).expect("a port is free");
        // Started by root it would become a user who cannot read the folder.
        let own = format!("listener {} 127.0.0.1\nallow_anonymous true\nuser root\n", address.port());
        let file = site.write("mosquitto.conf", &format!("{own}{bridge}"));
        let program = Some("/usr/sbin/mosquitto").filter(|it| Path::new(it).exists()).unwrap_or("mosquitto");
        let started = Command::new(program).args(["-c", &file]).stderr(Stdio::null()).spawn();
        let mosquitto = Self { process: started.expect("the package mosquitto is installed"), address };
        janitor::guard(mosquitto.process.id());
        until("Mosquitto listens", || TcpStream::connect(address).is_ok()).await;
        mosquitto
    }

    async fn subscriber(&self, name: &str, filter: &str) -> Client {
        let mut client = Client::tcp(self.address).await;
        assert_eq!(client.connect(&Connect::new(name)).await, 0);
        assert_eq!(client.subscribe_one(filter).await, 1);
        client
    }
}

impl Drop for Mosquitto {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
        janitor::release(self.process.id());
    }
}

/// Applies the recipe's fleet file. Returns the site's `mosquitto.conf`, and the centre's password.
fn edge_recipe(site: &Site) -> (String, String) {
    let passwords = apply(site, BRIDGE);
    let bridge = block(BRIDGE, "text")
        .replace("rookery.example.com:8883", &format!("localhost:{}", site.node.address("mqtts").port()))
        .replace(
            "/etc/mosquitto/certs/rookery-ca.pem",
            site.node.ca_path().to_str().expect("the path is text"),
        )
        .replace("PASSWORD", &passwords["site-1"]);
    (bridge, passwords["centre"].clone())
}

async fn centre(site: &Site, password: &str, filter: &str) -> Client {
    let mut client = Client::connected_tcp(&site.node, &Connect::new("").login("centre", password)).await;
    assert_eq!(client.subscribe_one(&format!("sites/site-1/{filter}")).await, 1);
    client
}

/// The bridge was disconnected for reporting its state; without that it heard its own messages, and lost RETAIN.
#[test]
fn a_mosquitto_bridge_carries_both_ways_without_echo_and_with_retain() {
    let site = Site::new();
    let (bridge, password) = edge_recipe(&site);
    // One tree goes both ways, so that an echo would show.
    site.must("registry rule add sites --publish sites/{name}/lamp/# --subscribe sites/{name}/lamp/#");
    let bridge = format!("{bridge}topic lamp/# both 1 \"\" sites/site-1/\n");
    let versions = ["", "bridge_protocol_version mqttv31\n", "bridge_protocol_version mqttv50\n"];
    for (number, version) in versions.into_iter().enumerate() {
        run(async {
            let centre = async |filter| centre(&site, &password, filter).await;
            let mut office = centre("lamp/toggle").await;
            retain(&mut office, "sites/site-1/lamp/mode", b"old").await;
            // With the identifier of the bridge before, it would also get what was queued for that one.
            let settings = format!("{bridge}{version}remote_clientid bridge-{number}\n");
            let mosquitto = Mosquitto::start(&site, &settings).await;
            let mut lamp = mosquitto.subscriber("lamp", "lamp/#").await;
            assert_eq!(lamp.receive().await.text(), "old", "{version}");

            retain(&mut lamp, "data/meter", format!("5 kWh {version}").as_bytes()).await;
            lamp.publish("lamp/toggle", b"toggle").await;
            assert_eq!(office.receive().await.text(), "toggle", "{version}");
            retain(&mut office, "sites/site-1/lamp/mode", b"new").await;
            // An echo would come between the two.
            assert_eq!(
                [lamp.receive().await.text(), lamp.receive().await.text()],
                ["toggle", "new"],
                "{version}"
            );

            let kept = mosquitto.subscriber("late", "lamp/mode").await.receive().await;
            assert_eq!((kept.text().as_str(), kept.retain), ("new", true), "{version}");
            let mut late = centre("data/meter").await;
            while late.receive().await.text() != format!("5 kWh {version}") {}
            assert!(centre("data/meter").await.receive().await.retain, "{version}");
        });
    }
    assert_eq!(ops::metric(&site.node, "rookery_publishes_refused_total"), Some(0.0));
}

/// After an outage, the site's retained values went back to older ones, and Mosquitto had queued only 1,000 messages.
/// Each retained topic above the quota closed the connection.
#[test]
fn the_edge_recipe_survives_an_outage_and_a_site_over_its_quota() {
    const TAGS: usize = 1_100;
    let site = Site::with(&[("ROOKERY_QUOTAS__RETAINED_TOPICS_PER_DEVICE_MAX", "1050")]);
    let (bridge, password) = edge_recipe(&site);
    run(async {
        let mosquitto = Mosquitto::start(&site, &format!("{bridge}restart_timeout 1\n")).await;
        let mut plc = mosquitto.subscriber("plc", "commands/#").await;
        let mut office = centre(&site, &password, "data/valve").await;
        retain(&mut plc, "data/valve", b"open").await;
        assert_eq!(office.receive().await.text(), "open");
        office.publish("sites/site-1/commands/a", b"first").await;
        assert_eq!(plc.receive().await.text(), "first");

        site.must("device disable site-1");
        retain(&mut plc, "data/valve", b"closed").await;
        for tag in 0..TAGS {
            retain(&mut plc, &format!("data/tags/{tag}"), b"0").await;
        }
        plc.publish("data/alarm", b"during the outage").await;
        office.publish("sites/site-1/commands/a", b"second").await;
        let mut alarms = centre(&site, &password, "data/alarm").await;
        site.must("device enable site-1");

        assert_eq!(alarms.receive().await.text(), "during the outage");
        assert_eq!(plc.receive().await.text(), "second");
        plc.publish("data/alarm", b"afterwards").await;
        assert_eq!(alarms.receive().await.text(), "afterwards");
        assert_eq!(mosquitto.subscriber("display", "data/valve").await.receive().await.text(), "closed");
        assert_eq!(centre(&site, &password, "data/valve").await.receive().await.text(), "closed");
    });
    let warnings = site.json(&["status", "--warnings"]).to_string();
    assert!(warnings.contains("publish_over_quota") && !warnings.contains("messages_dropped"), "{warnings}");
}

#[test]
fn zigbee2mqtt_keeps_the_list_of_200_devices() {
    /// Three times what a lamp takes.
    const DEVICE_BYTES: usize = 20_000;
    let folder = janitor::new_directory("zigbee-");
    let file = folder.join("rookery.toml");
    fs::write(&file, block(ZIGBEE, "toml")).expect("the folder is writable");
    let node = Node::start_in(
        binary(),
        &folder.join("data"),
        &["--config", file.to_str().expect("the path is text")],
    );
    let site = Site { node, folder };
    let passwords = apply(&site, ZIGBEE);
    let list: Vec<u8> = (b'a'..=b'w').cycle().take(200 * DEVICE_BYTES).collect();
    run(async {
        let client = async |login: &str| {
            Client::connected_tcp(&site.node, &Connect::new(login).login(login, &passwords[login])).await
        };
        let mut gateway = client("zigbee2mqtt").await;
        // It subscribes to all its topics, and publishes with QoS 0.
        assert_eq!(gateway.subscribe(&[("zigbee2mqtt/#", 0)]).await, [0]);
        gateway
            .send(&Message { retain: true, ..Message::new("zigbee2mqtt/bridge/devices", &list, 0) }.encode())
            .await;
        assert!(gateway.receive().await.payload == list);
        let mut home = client("homeassistant").await;
        assert_eq!(home.subscribe_one("zigbee2mqtt/bridge/devices").await, 1);
        let kept = home.receive().await;
        assert!(kept.retain && kept.payload == list);
    });
}
