//! `group`, and what `queue`, `session`, `space routes` and the metrics say of groups.

use rookery_harness::client::Client;
use rookery_harness::cluster::{Cluster, Options, network::Way};
use rookery_harness::node::Node;
use rookery_harness::ops;
use rookery_harness::packet::Connect;
use rookery_harness::runtime::{run as block_on, until};
use serde_json::{Value, json};

use crate::operators::{call, json, run};
use crate::{binary, failed, field, id, text};

const PASSWORD: &str = "Passw0rdForDevice";
const SHARED: &str = "$share/workers/$devices/+/events/#";

/// Enough devices to spread their events over several partitions.
const DEVICES: usize = 6;

async fn member(node: &Node, registry: &str, connect: Connect, filter: &str) -> Client {
    let mut client = Client::connected_tcp(node, &connect.login(registry, PASSWORD)).await;
    assert_eq!(client.subscribe_one(filter).await, 1);
    client
}

/// The cells of the rows of the table in an output.
fn rows(output: &str) -> Vec<Vec<&str>> {
    let lines = output.lines().filter_map(|line| line.strip_circumfix('|', '|'));
    lines.skip(1).map(|line| line.split('|').map(str::trim).collect()).collect()
}

#[test]
fn what_waits_for_a_group_in_all_partitions_is_shown_as_one_queue() {
    let node = Node::start(binary());
    let registry = id(&json(&node, &["registry", "create", "plant", "--password", PASSWORD]));
    let create = |number| {
        let name = format!("pump-{number}");
        id(&json(&node, &["device", "create", &name, "--registry", "plant", "--password", PASSWORD]))
    };
    let devices: Vec<String> = (0..DEVICES).map(create).collect();
    assert_eq!(json(&node, &["group", "list"]), json!([]));
    block_on(async {
        let persistent = |client_id| Connect::new(client_id).persistent(u32::MAX);
        member(&node, &registry, persistent("worker\u{202e}"), SHARED).await.disconnect().await;
        // Its queue is larger than the group's in most partitions, and smaller than all of those together.
        let one = format!("$devices/{}/events", devices[0]);
        member(&node, &registry, persistent("archive"), &one).await.disconnect().await;
        until("the member is offline", || json(&node, &["group", "list"])[0]["connected_members"] == 0).await;
        for (number, device) in devices.iter().enumerate() {
            let mut client = Client::connected_tcp(&node, &Connect::new("").login(device, PASSWORD)).await;
            client.publish("$me/device/events", number.to_string().as_bytes()).await;
        }
        let group = the_group_is_listed(&node, &registry);
        its_queues_are_one(&node, &group);
        let messages = format!("rookery_group_queued_messages{{group=\"{group}\"}}");
        until(&messages, || ops::metric(&node, &messages) == Some(DEVICES as f64)).await;
        assert!(ops::metric(&node, &format!("rookery_group_oldest_seconds{{group=\"{group}\"}}")).is_some());
        assert_eq!(ops::metric(&node, "rookery_group_queued_bytes{group=\"other\"}"), Some(0.0));
        assert_eq!(ops::metric(&node, "rookery_groups"), Some(1.0));
        let info = format!("rookery_group_info{{group=\"{group}\",owner=\"plant\"}}");
        assert_eq!(ops::metric(&node, &info), Some(1.0));
        assert!(!ops::get(&node, "/metrics").1.contains("workers"), "no label is a client's choice");

        let routes = json(&node, &["space", "routes", "--as", "pump-1", "$me/device/events"]);
        let target = &routes["targets"][0];
        assert!(
            routes["total"] == 1 && target["group"] == "workers" && target["session_id"] == *group,
            "{routes}"
        );
        for command in ["show", "kick", "delete"] {
            assert!(
                failed(&call(&node, &["session", command, &group]))
                    .contains("belongs to a shared subscription")
            );
        }

        // Deleting the last member discarded the backlog without a word.
        let member = id(&json(&node, &["group", "show", &group])["members"][0]["session"]);
        let refusal = failed(&call(&node, &["session", "delete", &member, "--yes"]));
        assert!(
            refusal.contains(&format!("{DEVICES} queued messages")) && refusal.contains("--discard"),
            "{refusal}"
        );

        assert_eq!(json(&node, &["queue", "purge", &group]), json!({ "purged": DEVICES }));
        let shown = json(&node, &["group", "show", &group]);
        assert_eq!(shown["group"]["queue"]["messages"], 0);
        run(&node, &["session", "delete", &id(&shown["members"][0]["session"])]);
        assert!(failed(&call(&node, &["group", "show", &group])).contains("there is no shared subscription"));
        until("its series is gone", || ops::metric(&node, &messages).is_none()).await;
    });
}

/// Returns its id.
fn the_group_is_listed(node: &Node, registry: &str) -> String {
    let listed = json(node, &["group", "list"])[0].clone();
    let (group, count) = (id(&listed), DEVICES.to_string());
    assert!(listed["persistent"] == true && listed["queue"]["oldest_at"].is_string(), "{listed}");
    for selection in [&[][..], &["--space", "plant"], &["--entity", "plant"], &["--name", "work"]] {
        let table = run(node, &[&["group", "list"], selection].concat());
        let expected = [&group, registry, "plant", "workers", "$devices/+/events/#", "1", "0", "0", &count];
        assert_eq!(rows(&table)[0][..9], expected, "{table}");
    }
    for selection in [["--entity", "pump-1"], ["--name", "orkers"]] {
        assert_eq!(json(node, &[["group", "list"], selection].concat()), json!([]));
    }
    let shown = run(node, &["group", "show", &group]);
    assert!(
        shown.contains("\nname: workers\n") && shown.contains(&format!("  messages: {count}\n")),
        "{shown}"
    );
    assert_eq!(rows(&shown)[0][1..3], ["worker\\u{202e}", "offline"], "{shown}");
    group
}

fn its_queues_are_one(node: &Node, group: &str) {
    for selection in [&[][..], &["--space", "plant"], &["--entity", "plant"]] {
        let table = run(node, &[&["queue", "list"], selection].concat());
        let found: Vec<_> =
            rows(&table).iter().map(|row| (row[0] == group, row[3], row[4], row[10])).collect();
        assert_eq!(found, [(true, "", "6", "workers"), (false, "archive", "1", "")], "{table}");
    }
    let largest = json(node, &["queue", "list", "--limit", "1"]);
    assert!(id(&largest[0]) == group && largest[0]["queue"]["messages"] == DEVICES && largest[1].is_null());
    let peeked = json(node, &["queue", "peek", group, "--limit", "5"]);
    let payloads: Vec<_> = peeked.as_array().expect("a list").iter().map(|it| field(it, "payload")).collect();
    assert_eq!(payloads, ["0", "1", "2", "3", "4"]);
}

#[test]
fn any_node_says_which_member_is_slow_and_who_does_not_answer() {
    let cluster = Cluster::start(binary(), Options::three(Way::of_choice()));
    let json = |arguments: &[&str]| -> Value {
        serde_json::from_str(&cluster.run(0, &[arguments, &["--format", "json"]].concat()))
            .expect("it is JSON")
    };
    let registry = id(&json(&["registry", "create", "plant", "--password", PASSWORD]));
    let device = id(&json(&["device", "create", "pump", "--registry", "plant", "--password", PASSWORD]));
    let (first, second) = (cluster.node(1), cluster.node(2));
    block_on(async {
        let mut stuck = member(&first, &registry, Connect::new("stuck"), SHARED).await;
        stuck.acknowledges = false;
        let mut pump = Client::connected_tcp(&first, &Connect::new("").login(&device, PASSWORD)).await;
        pump.publish("$me/device/events", b"1").await;
        stuck.receive().await;
        let _idle = member(&second, &registry, Connect::new("idle"), SHARED).await;

        until("a member is slow", || json(&["group", "list"])[0]["slow_members"] == 1).await;
        let group = json(&["group", "list"])[0].clone();
        assert!(group["connected_members"] == 2 && group["persistent"] == false, "{group}");
        assert_eq!(group.get("queue"), None);
        let shown = cluster.run(0, &["group", "show", &id(&group)]);
        let members = rows(&shown);
        let found: Vec<_> = members.iter().map(|row| (row[1], row[2], row[5], row[6].is_empty())).collect();
        assert_eq!(found, [("stuck", "slow", "1", false), ("idle", "ok", "0", true)], "{shown}");
        assert_ne!(members[0][3], members[1][3], "they are on two nodes");
        until("it is counted", || ops::metric(&first, "rookery_group_members_slow") == Some(1.0)).await;

        let _kept = member(&second, &registry, Connect::new("kept").persistent(u32::MAX), SHARED).await;
        until("it has queues", || json(&["group", "list"])[0].get("queue").is_some()).await;
        cluster.kill(1);
        cluster.kill(2);
        let alone = cluster.command(0, &["group", "show", &id(&group)]);
        let (shown, notes) = (text(&alone.stdout), text(&alone.stderr));
        assert_eq!(
            rows(&shown).iter().map(|row| row[2]).collect::<Vec<_>>(),
            ["unknown"; 3],
            "{shown}{notes}"
        );
        assert!(
            notes.contains("no response from partition") && notes.contains("slow members on that node"),
            "{notes}"
        );
    });
}
