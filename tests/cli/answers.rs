//! Commands give no misleading results: lookups, updates, and messages for failed or unknown outcomes.

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;

use rookery_harness::client::Client;
use rookery_harness::cluster::network::Way;
use rookery_harness::cluster::{Cluster, Options, holds_within};
use rookery_harness::fixture::{Fixture, Role};
use rookery_harness::node::Node;
use rookery_harness::packet::Connect;
use rookery_harness::runtime::WAIT;
use rookery_harness::{ops, runtime};
use serde_json::{Value, json};

use crate::operators::call;
use crate::{Folder, binary, failed, field, id, node, text, unique};

/// What a command that succeeds says on standard error.
fn notes(arguments: &[&str]) -> String {
    let output = call(node(), arguments);
    assert!(output.status.success(), "{arguments:?}: {}", text(&output.stderr));
    text(&output.stderr)
}

fn fields(list: &Value, name: &str) -> Vec<String> {
    list.as_array().expect("a list").iter().map(|entry| field(entry, name)).collect()
}

/// `audit --subject NAME` was empty once the token was revoked, and `--resource NAME` always.
#[test]
fn the_audit_log_knows_what_is_revoked_renamed_or_deleted() {
    let (folder, name) = (Folder::new(), unique("contractor"));
    let file = tempfile::NamedTempFile::new().expect("a file");
    let made_by_new_token = |registry: &str| {
        let token = folder.json(&["token", "create", &name, "--role", "editor"]);
        fs::write(&file, field(&token, "secret")).expect("it is written");
        id(&folder.json(&["registry", "create", registry, "--token-file", &file.path().to_string_lossy()]))
    };
    let first = made_by_new_token("first");
    folder.run(&["token", "revoke", &name]);
    assert_eq!(fields(&folder.json(&["audit", "--subject", &name]), "resource_id"), [first.as_str()]);
    let second = made_by_new_token("second");
    let records = folder.json(&["audit", "--subject", &name]);
    assert_eq!(fields(&records, "resource_id"), [second.as_str(), first.as_str()], "each once");
    let of_call = folder.json(&["audit", "--request-id", &field(&records[1], "request_id")]);
    assert_eq!(fields(&of_call, "resource_name"), ["first"]);

    let (old, new) = (unique("pump"), unique("pump"));
    let device = id(&folder.json(&["device", "create", &old, "--registry-id", &first]));
    folder.run(&["device", "update", &device, "--new-name", &new]);
    let names = |resource: &str| fields(&folder.json(&["audit", "--resource", resource]), "resource_name");
    assert_eq!(names(&new), [new.as_str(), old.as_str()], "also from before it had this name");
    folder.run(&["device", "delete", &device]);
    assert_eq!(names(&new), [new.as_str(), new.as_str()]);
    assert_eq!(names(&old), [old.as_str()]);
}

/// Names with dots and labels with versions came in by `apply` only, and labels of devices not at all otherwise.
#[test]
fn commands_take_the_names_and_labels_of_a_fleet_file() {
    let folder = Folder::new();
    let registry = id(&folder.json(&["registry", "create", "plant.7", "--labels", "site=Riga"]));
    let create =
        |name, labels| folder.json(&["device", "create", name, "--registry", "plant.7", "--labels", labels]);
    assert_eq!(create("AA:BB:01", "fw=1.2.0,role=pump")["labels"], json!({"fw": "1.2.0", "role": "pump"}));
    create("sensor.kitchen", "fw=1.2.0");
    let found =
        |search| fields(&folder.json(&["device", "find", search, "--registry-id", &registry]), "name");
    assert_eq!(found("fw=1.2.0"), ["AA:BB:01", "sensor.kitchen"]);
    assert_eq!(found("fw=1.2.0 role=pump"), ["AA:BB:01"]);
    assert_eq!(found("kitchen, fw=1.2.0"), ["sensor.kitchen"]);
    assert_eq!(found("fw=1.2"), [""; 0]);
    assert_eq!(found("kitchen role=pump"), [""; 0]);

    let change =
        |verb, labels| folder.json(&["device", verb, "AA:BB:01", "--labels", labels])["labels"].clone();
    assert_eq!(change("add-labels", "fw=1.3.0"), json!({"fw": "1.3.0", "role": "pump"}));
    assert_eq!(change("remove-labels", "role"), json!({"fw": "1.3.0"}));
    assert_eq!(change("update", "site=riga"), json!({"site": "riga"}));
    let error = folder.fail(&["device", "update", "AA:BB:01", "--labels", "fw=1/2"]);
    assert!(error.contains("must match [A-Za-z0-9._:@-]*"), "{error}");
}

/// A retained command for a sleeping device was dropped without a word.
#[test]
fn undelivered_and_unretained_messages_are_reported() {
    runtime::run(async {
        let fixture = Fixture::create(node()).await;
        let (registry, device) = (fixture.id(Role::R), fixture.id(Role::D1));
        let publish = |kind: &str, flags: &[&str]| {
            let topic = format!("$devices/{device}/{kind}");
            notes(&[&["message", "publish", registry, "-t", &topic, "-m", "reboot"], flags].concat())
        };
        assert!(publish("commands", &[]).contains("nobody received"));
        let both = publish("commands", &["--retain"]);
        assert!(both.contains("nobody received") && both.contains("not retained"), "{both}");
        assert_eq!(publish("config", &["--retain"]), "", "it waits for the device");

        let mut awake = fixture.subscriber(Role::D1, "$me/device/commands").await;
        assert_eq!(publish("commands", &[]), "");
        assert_eq!(awake.receive().await.text(), "reboot");
        let one = publish("commands", &["--retain"]);
        assert!(!one.contains("nobody") && one.contains("not retained"), "{one}");

        let topic = format!("$devices/{device}/commands");
        let error = failed(&call(node(), &["message", "publish", device, "-t", &topic, "-m", "x"]));
        assert!(error.contains("not allowed") && !error.contains("role"), "{error}");
    });
}

/// A state that was hours old was shown with the present time.
#[test]
fn a_stored_message_has_its_own_time_in_a_live_view() {
    let folder = Folder::new();
    let registry = folder.registry("plant");
    let alias = "health=$devices/{id}/state";
    let device =
        id(&folder.json(&["device", "create", "pump", "--registry", "plant", "--topic-aliases", alias]));
    folder.run(&["message", "publish", &device, "-t", "$me/device/state", "-m", "running"]);
    let stored = folder.json(&["message", "list", &registry]);
    for filter in ["$devices/#", "health"] {
        let shown = folder.json(&["message", "follow", &registry, "-t", filter, "--count", "1"]);
        assert_eq!(field(&shown, "at"), field(&stored[0], "at"), "{filter}");
    }
}

/// Regression: a device with a rejected command subscription was reported only as "online".
#[test]
fn why_names_a_refused_subscription() {
    runtime::run(async {
        let fixture = Fixture::create(node()).await;
        let mut client = fixture.connect(Role::D1).await;
        let why = |command: &[&str]| text(&call(node(), command).stdout).replace('\n', " ");
        let command = ["device", "why", fixture.id(Role::D1)];
        assert_eq!(client.subscribe_one("orders/pump").await, 0x80);
        assert!(
            holds_within(WAIT, || why(&command).contains("receives nothing on orders/pump")),
            "{}",
            why(&command)
        );

        notes(&["registry", "rule", "add", "--registry-id", fixture.id(Role::R), "--subscribe", "orders/#"]);
        assert_ne!(client.subscribe_one("orders/pump").await, 0x80);
        assert!(!why(&command).contains("receives nothing"), "{}", why(&command));
    });
}

/// `status` blamed a missing file.
#[test]
fn a_node_that_waits_for_its_cluster_says_so() {
    let directory = tempfile::tempdir().expect("a directory");
    let secret = directory.path().join("join.secret");
    fs::write(&secret, "a secret for three nodes, 0123456789").expect("it is written");
    let secret = secret.to_string_lossy();
    // Something listens there, but no peer.
    let other = node().address("ops").to_string();
    let flags =
        ["--peer", "127.0.0.1:0", "--join", &other, "--expect-voters", "3", "--join-secret-file", &secret];
    let waiting = Node::start_in(binary(), &directory.path().join("data"), &flags);
    let said = || failed(&call(&waiting, &["status", "--retry", "1"]));
    assert!(holds_within(WAIT, || said().contains(&other)), "{}", said());
    let said = said();
    assert!(
        said.contains("is waiting for its cluster") && said.contains("hint: start the other nodes"),
        "{said}"
    );
    assert!(ops::get(&waiting, "/readyz").1.contains(&other));
}

/// The owner's browser, which does not know the CA, was listed as a device with a wrong clock.
#[test]
fn a_failed_handshake_at_the_api_is_no_refused_client() {
    let node = Node::start(binary());
    for listener in ["api", "mqtts"] {
        let mut stream = TcpStream::connect(node.address(listener)).expect("it listens");
        stream.write_all(b"\x10\x0c\0\x04MQTT\x04\x02\0\0\0\0").expect("it reads");
        // Ends when the node has refused it, with an error if that was by a reset.
        let _ = std::io::copy(&mut stream, &mut std::io::sink());
    }
    let refused = || crate::operators::json(&node, &["refused"]);
    assert!(holds_within(WAIT, || refused() != json!([])));
    assert_eq!(refused()[0]["attempts"], 1, "{}", refused());
}

/// The survivor of three said "1 of 1 online, leader n1", and not what to do.
#[test]
fn without_a_majority_nobody_is_online_and_the_next_step_is_named() {
    let cluster = Cluster::start(binary(), Options::three(Way::of_choice()));
    let json = |arguments: &[&str]| {
        let output = cluster.command(0, &[arguments, &["--format", "json"]].concat());
        serde_json::from_slice::<Value>(&output.stdout)
            .unwrap_or_else(|_| panic!("{arguments:?}: {output:?}"))
    };
    json(&["registry", "create", "plant"]);
    let device = json(&["device", "create", "pump", "--registry", "plant", "--generate-password"]);
    let login = Connect::new("pump").login(&id(&device), &field(&device, "password"));
    let _client = runtime::run(async { Client::connected_tcp(&cluster.node(0), &login).await });
    assert_eq!(json(&["device", "find", "pump"])[0]["online"], true);
    cluster.kill(1);
    cluster.kill(2);
    cluster.wait_until("the last node is fenced", || !cluster.is_ready(0));

    let status = json(&["status"]);
    assert_eq!(status["devices"], json!({"total": 1, "online": 0, "last_online": 1}));
    assert_eq!(status["leader"], "");
    assert!(status["stale_since"].is_string(), "{status}");
    assert!(field(&status, "next").starts_with("no majority: start n2 or n3"), "{status}");
    let screen = text(&cluster.command(0, &["status"]).stdout);
    assert!(screen.contains("presence unknown since") && !screen.contains("online"), "{screen}");

    let why = json(&["device", "why", "pump"]);
    assert!(why["reason"] == "NO_MAJORITY" && field(&why, "advice").contains("n2, n3"), "{why}");
    let listed = json(&["device", "find", "pump", "--stale"]);
    assert_eq!((&listed[0]["online"], &listed[0]["presence_unknown"]), (&false.into(), &true.into()));
    assert_eq!(json(&["device", "find", "--stale", "--online"]), json!([]));
    let sessions = text(&cluster.command(0, &["session", "list"]).stderr);
    assert!(sessions.contains("has not served since"), "{sessions}");
    assert!(ops::metric(&cluster.node(0), "rookery_fenced_since_timestamp_seconds") > Some(0.0));
}

/// `rookery status 2>&1 | true` panicked, and exited with 101.
#[test]
fn an_error_written_to_a_closed_pipe_keeps_its_exit_code() {
    let (reader, writer) = std::io::pipe().expect("a pipe can be created");
    drop(reader);
    let status = crate::Folder::new().command(&["device", "get", "missing"]).stderr(writer).status();
    assert_eq!(status.expect("the program starts").code(), Some(1));
}
