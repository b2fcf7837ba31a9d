//! The fleet files of the integration guides, tested with the topics that each system uses.

use rookery_harness::client::{Client, Outcome};
use rookery_harness::ops;
use rookery_harness::packet::Connect;
use rookery_harness::runtime::{run, until};
use rookery_harness::tls::TlsOptions;

use crate::Site;
use crate::gateways::{apply, block};

/// A message route: publisher, topic, subscriber and filter.
type Way = (&'static str, &'static str, &'static str, &'static str);

/// A guide with a fleet file.
struct Recipe {
    page: &'static str,
    /// The fleet file is the first one after this heading.
    heading: &'static str,
    /// What arrives.
    ways: &'static [Way],
    /// Who must not publish where.
    refused: &'static [(&'static str, &'static str)],
}

const RECIPES: [Recipe; 5] = [
    Recipe {
        page: include_str!("../../docs/integrations/home-assistant.md"),
        heading: "# Home Assistant",
        ways: &[
            ("zigbee2mqtt", "homeassistant/sensor/0x1/config", "homeassistant", "homeassistant/#"),
            ("zigbee2mqtt", "zigbee2mqtt/lamp", "homeassistant", "zigbee2mqtt/lamp"),
            ("homeassistant", "zigbee2mqtt/lamp/set", "zigbee2mqtt", "zigbee2mqtt/#"),
            ("homeassistant", "homeassistant/status", "kitchen", "homeassistant/status"),
            ("kitchen", "homeassistant/light/kitchen/lamp/config", "homeassistant", "homeassistant/#"),
            ("homeassistant", "kitchen/light/lamp/command", "kitchen", "kitchen/#"),
            // ESPHome does this after every CONNACK, unless `discover_ip` is off.
            ("kitchen", "esphome/discover/kitchen", "homeassistant", "esphome/discover/#"),
            ("homeassistant", "esphome/discover", "kitchen", "esphome/discover"),
            ("homeassistant", "esphome/ping/kitchen", "kitchen", "esphome/ping/kitchen"),
            ("plug", "tele/plug/LWT", "homeassistant", "tele/plug/LWT"),
            ("plug", "stat/plug/RESULT", "homeassistant", "stat/plug/RESULT"),
            ("plug", "tasmota/discovery/A4CF12B3C4D5/config", "homeassistant", "tasmota/discovery/#"),
            // Tasmota publishes to its own command topic after connecting.
            ("plug", "cmnd/plug/POWER", "homeassistant", "cmnd/#"),
            ("homeassistant", "cmnd/plug/POWER", "plug", "cmnd/plug/#"),
            ("homeassistant", "cmnd/tasmotas/STATUS", "plug", "cmnd/tasmotas/#"),
        ],
        refused: &[
            ("kitchen", "zigbee2mqtt/lamp/set"),
            ("kitchen", "homeassistant/light/other/lamp/config"),
            ("kitchen", "esphome/discover/other"),
            ("plug", "cmnd/tasmotas/POWER"),
            ("plug", "tele/other/LWT"),
            ("plug", "tasmota/discovery/A4CF12000000/config"),
        ],
    },
    Recipe {
        page: include_str!("../../docs/integrations/sparkplug.md"),
        heading: "# Sparkplug B",
        ways: &[
            ("press-1", "spBv1.0/plant-7/NBIRTH/press-1", "host-application", "spBv1.0/#"),
            ("press-1", "spBv1.0/plant-7/DDATA/press-1/axis", "host-application", "spBv1.0/plant-7/DDATA/#"),
            ("host-application", "spBv1.0/plant-7/NCMD/press-1", "press-1", "spBv1.0/plant-7/NCMD/press-1"),
            ("host-application", "spBv1.0/STATE/host", "press-2", "spBv1.0/STATE/host"),
        ],
        refused: &[
            ("press-1", "spBv1.0/plant-7/NBIRTH/press-2"),
            ("press-1", "spBv1.0/plant-8/NBIRTH/press-1"),
        ],
    },
    Recipe {
        page: include_str!("../../docs/devices/gateways.md"),
        heading: "## ChirpStack",
        ways: &[
            (GATEWAY, "eu868/gateway/0016c001f153a14c/event/up", "chirpstack", "eu868/gateway/+/event/+"),
            (GATEWAY, "eu868/gateway/0016c001f153a14c/state/conn", "chirpstack", "eu868/gateway/+/state/+"),
            (
                "chirpstack",
                "eu868/gateway/0016c001f153a14c/command/down",
                GATEWAY,
                "eu868/gateway/0016c001f153a14c/command/#",
            ),
        ],
        refused: &[(GATEWAY, "eu868/gateway/0016c001f153a14d/event/up")],
    },
    Recipe {
        page: include_str!("../../docs/integrations/mosquitto-bridge.md"),
        heading: "# Mosquitto at the edge",
        ways: &[
            ("site-1", "sites/site-1/data/meter", "centre", "sites/+/data/meter"),
            ("centre", "sites/site-2/commands/lamp", "site-2", "sites/site-2/commands/#"),
        ],
        refused: &[("site-1", "sites/site-2/data/meter"), ("site-1", "sites/site-1/commands/lamp")],
    },
    Recipe {
        page: include_str!("../../docs/mqtt/shared-subscriptions.md"),
        heading: "# Shared subscriptions",
        ways: &[("meter-1", "$devices/meter-1/events", "billing", "$share/workers/$devices/+/events/#")],
        refused: &[("meter-1", "$devices/meter-2/events")],
    },
];

const GATEWAY: &str = "0016c001f153a14c";

#[test]
fn each_recipe_connects_its_systems() {
    for Recipe { page, heading, ways, refused } in RECIPES {
        let (_, section) = page.split_once(heading).expect("the page has the heading");
        let site = Site::new();
        let passwords = apply(&site, section);
        run(async {
            let client = async |login: &str, number: usize| {
                let connect = Connect::new(&format!("{login}-{number}")).login(login, &passwords[login]);
                Client::connected(&site.node, &TlsOptions::default(), &connect).await
            };
            for (number, (from, topic, to, filter)) in ways.iter().enumerate() {
                // Two clients of a login need names of their own.
                let (mut reader, mut writer) = (client(to, number).await, client(from, 100 + number).await);
                assert_eq!(reader.subscribe_one(filter).await, 1, "{heading}: {to} reads {filter}");
                writer.publish(topic, b"x").await;
                assert_eq!(reader.receive().await.topic, *topic, "{heading}: from {from} to {to}");
            }
            for (login, topic) in refused {
                let outcome = client(login, 200).await.try_publish(topic, b"x").await;
                let drops = block(section, "yaml").contains("refused_publish: drop");
                let expected = if drops { Outcome::Acknowledged } else { Outcome::Closed };
                assert_eq!(outcome, expected, "{heading}: {login} must not publish to {topic}");
            }
            let count = || ops::metric(&site.node, "rookery_publishes_refused_total");
            until("each was rejected", || count() == Some(refused.len() as f64)).await;
        });
    }
}
