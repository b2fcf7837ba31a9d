//! Runs the same clients on Mosquitto and, after an import, on Rookery, and compares what each of them receives.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rookery_harness::client::Client;
use rookery_harness::packet::Connect;
use rookery_harness::runtime::run;

use super::mosquitto::Mosquitto;
use super::{Comparison, HASH, Migration, node, seeds, selects};
use crate::PASSWORD;

const USERS: usize = 3;

/// The third levels of built-in topics, and one other.
const KINDS: [&str; 5] = ["events", "state", "commands", "config", "position"];

const FILTERS: [&str; 6] =
    ["#", "devices/#", "devices/+/events", "registries/#", "$monitoring/#", "$devices/#"];

/// The index of the receiver, the payload, which is the publisher's username, and the topic.
type Deliveries = BTreeSet<(usize, String, String)>;

/// An ACL whose topics resemble built-in ones. `denials` is the share of lines that deny.
fn access_list(random: &mut StdRng, users: &[String], registry: &str, denials: f64) -> String {
    let mut text = String::new();
    for _ in 0..12 {
        let is_denied = random.random_bool(denials);
        let mut pick = |words: &[&str]| (*words.choose(random).expect("there are some")).to_owned();
        let user = pick(&users.iter().map(String::as_str).collect::<Vec<_>>());
        let access = if is_denied { "deny".to_owned() } else { pick(&["read", "write", "readwrite"]) };
        let first = pick(&["devices", "devices", "devices", "registries", "+"]);
        let second = pick(&["%u", "%u", "+", "+", &users[0], registry]);
        let kind = pick(&[&KINDS[..], &["+"]].concat());
        let rest = pick(&["#", &kind, &format!("{kind}/#")]);
        let word = match second == "%u" || pick(&["topic", "topic", "pattern"]) == "pattern" {
            true => "pattern".to_owned(),
            false => format!("user {user}\ntopic"),
        };
        text.push_str(&format!("{word} {access} {first}/{second}/{rest}\n"));
    }
    text
}

/// Every user subscribes to everything, and publishes to every topic.
async fn deliveries(broker: SocketAddr, users: &[String], topics: &[String]) -> Deliveries {
    let mut clients = Vec::new();
    for user in users {
        let mut client = Client::tcp(broker).await;
        assert_eq!(client.connect(&Connect::new(user).login(user, PASSWORD)).await, 0, "{user}");
        client.subscribe(&FILTERS.map(|filter| (filter, 0))).await;
        clients.push(client);
    }
    for (client, user) in clients.iter_mut().zip(users) {
        for topic in topics {
            client.publish(topic, user.as_bytes()).await;
        }
    }
    let mut found = Deliveries::new();
    for (receiver, client) in clients.iter_mut().enumerate() {
        client.fence().await;
        // A device may always read its own monitoring topic, as the report says.
        let own = format!("$monitoring/{}/json", users[receiver]);
        let messages = client.take_inbox().into_iter().filter(|message| message.topic != own);
        found.extend(messages.map(|message| (receiver, message.text(), message.topic)));
    }
    found
}

/// Imported users received each other's monitoring messages, and lost those on topics like `devices/USER/events`.
#[test]
fn no_client_receives_more_than_on_mosquitto_and_less_only_as_reported() {
    let (mut kept, mut lost) = (0, 0);
    for seed in seeds(6) {
        let registry = format!("delivery-{seed}");
        let migration = Migration::new(&registry);
        let users: Vec<String> = (0..USERS).map(|number| format!("{registry}-{number}")).collect();
        let denials = [0.0, 0.2][seed as usize % 2];
        let list = access_list(&mut StdRng::seed_from_u64(seed), &users, &registry, denials);
        migration.write("passwd", &users.iter().map(|user| format!("{user}:{HASH}\n")).collect::<String>());
        migration.write("acl", &list);
        let broker = Mosquitto::start(&migration, "password_file passwd\nacl_file acl\n");
        let report = migration.import(&format!("mosquitto --conf mosquitto.conf --registry-id {registry}"));

        let devices = users.iter().map(|user| format!("devices/{user}"));
        let owners = devices.chain([format!("registries/{registry}"), format!("plant/{}", users[0])]);
        let topics: Vec<String> = owners
            .flat_map(|owner| KINDS.map(|kind| [format!("{owner}/{kind}"), format!("{owner}/{kind}/x")]))
            .flatten()
            .collect();
        let before = run(deliveries(broker.guarded, &users, &topics));
        let after = run(deliveries(node().address("mqtt"), &users, &topics));

        let case = format!("seed {seed}\n{list}\n{report}");
        assert_eq!(after.difference(&before).next(), None, "only Rookery delivers this: {case}");
        for (receiver, publisher, topic) in before.difference(&after) {
            let [publish, _] = Comparison::of(publisher, &[("{id}", publisher)], &report, "");
            let [_, subscribe] =
                Comparison::of(&users[*receiver], &[("{id}", &users[*receiver])], &report, "");
            let is_reported = publish.reported.iter().chain(&subscribe.reported).any(|it| selects(it, topic));
            assert!(
                denials > 0.0 && is_reported,
                "{publisher} to user {receiver} on {topic} is lost: {case}"
            );
            lost += 1;
        }
        kept += after.len();
    }
    assert!(kept > 100 && kept > lost, "{kept} deliveries are kept, and {lost} are lost");
}
