//! How `rookery status` and other commands report an unhealthy node.

use rookery_harness::cluster::{disk::SmallDisk, holds_within};
use rookery_harness::node::Node;
use rookery_harness::ops;
use rookery_harness::runtime::WAIT;
use serde_json::Value;

use crate::operators::{Watched, call, json, run};
use crate::{binary, failed, field, id, keys, text};

#[test]
fn the_status_says_who_is_online_and_how_much_flows() {
    let node = Node::start(binary());
    let watched = Watched::start(&node);
    let device = ["device", "create", "pump", "--registry-id", &watched.registry, "--generate-password"];
    let password = field(&json(&node, &device), "password");
    let printed = run(&node, &["status", "--format", "json"]);
    let expected = [
        "healthy",
        "problems",
        "warnings",
        "warning_details",
        "notices",
        "leader",
        "nodes",
        "connections",
        "devices",
        "applications",
        "registries",
        "brokers",
        "silent_devices",
        "messages_received_per_second",
        "messages_sent_per_second",
    ];
    assert_eq!(keys(&printed), expected);
    let status: Value = serde_json::from_str(&printed).expect("it is JSON");
    let presence = |kind: &str| (status[kind]["online"].clone(), status[kind]["total"].clone());
    assert_eq!(presence("registries"), (1.into(), 1.into()), "the back end is connected");
    assert_eq!(presence("devices"), (0.into(), 1.into()), "the device is not");
    assert_eq!((&status["healthy"], &status["nodes"]["serving"]), (&true.into(), &1.into()));
    let rate = |status: &Value| status["messages_received_per_second"].as_f64().expect("a number");
    assert!(rate(&status).abs() < f64::EPSILON, "nobody publishes: {status}");

    let mut flows = false;
    std::thread::scope(|scope| {
        let looking = scope.spawn(|| {
            holds_within(WAIT, || {
                let status = json(&node, &["status"]);
                rate(&status) > 0.0 && status["messages_sent_per_second"].as_f64() > Some(0.0)
            })
        });
        while !looking.is_finished() {
            run(
                &node,
                &["mqtt", "publish", "-u", "pump", "-P", &password, "-t", "$me/device/events", "-m", "x"],
            );
        }
        flows = looking.join().expect("it ends");
    });
    assert!(flows, "what is published is counted");
    let people = run(&node, &["status"]);
    assert!(people.contains("healthy") && people.contains("backends     1 of 1 online"), "{people}");
}

/// `cluster status` ended with 0, `/readyz?verbose` said `storage ok`, and the log had no line.
#[test]
fn a_full_disk_shows_wherever_somebody_looks() {
    let Some(disk) = SmallDisk::mount(256) else { return };
    let node = Node::start_in(binary(), &disk.path().join("data"), &[]);
    assert!(call(&node, &["cluster", "status"]).status.success());
    assert!(!ops::get(&node, "/readyz?verbose").1.contains("disk"));
    // Less than the reserve, and more than the half of it that is kept for sessions.
    disk.fill(9 << 20);
    let line = node.wait_for_log(|line| line.contains("the disk is full: "), "the disk is full");
    assert!(line.contains("MiB free") && line.contains("changes are refused"), "{line}");
    for command in [&["cluster", "status"][..], &["status"]] {
        let output = call(&node, command);
        assert_eq!(output.status.code(), Some(1), "{command:?}");
        assert!(
            text(&output.stdout).contains("the disk is full") && text(&output.stderr).contains("not healthy")
        );
    }
    let (code, checks) = ops::get(&node, "/readyz?verbose");
    assert!(code == 200 && checks.contains("[+] storage ok, but the disk is full"), "{checks}");
    disk.free();
    node.wait_for_log(|line| line.contains("the disk has room again"), "the disk has room again");
    assert!(holds_within(WAIT, || call(&node, &["cluster", "status"]).status.success()));
}

/// `session list --entity pump-1` showed an empty table while pump-1 had 30 connections.
#[test]
fn a_name_is_as_good_as_an_id_and_an_unknown_one_is_an_error() {
    let node = Node::start(binary());
    let watched = Watched::start(&node);
    for list in [["--entity", "watched"], ["--space", "watched"], ["--entity", &watched.registry]] {
        let sessions = json(&node, &[&["session", "list"], &list[..]].concat());
        assert_eq!(sessions[0]["entity_id"], watched.registry.as_str(), "{list:?}");
    }
    let device = id(&json(&node, &["device", "create", "pump", "--registry", "watched"]));
    let routes = json(&node, &["space", "routes", "$me/device/events", "--as", "pump"]);
    assert_eq!(routes["canonical_topic"], format!("$devices/{device}/events"));
    let login = ["-u", "watched", "--password", &watched.password];
    let publish = ["mqtt", "publish", "-t", "$me/registry/commands", "-m", "x"];
    run(&node, &[&publish[..], &login].concat());
    let unknown = [
        &["session", "list", "--entity", "nobody"][..],
        &["session", "list", "--space", "nobody"],
        &["session", "list", "--space", "pump"],
        &["space", "routes", "$me/device/events", "--as", "nobody"],
        &[&publish[..], &["-u", "nobody", "--password", "x"]].concat(),
    ];
    for command in unknown {
        let error = failed(&call(&node, command));
        assert!(error.contains("has the ID or name"), "{command:?}: {error}");
    }
    json(&node, &["broker", "create", "watched"]);
    let twice = failed(&call(&node, &["session", "list", "--entity", "watched"]));
    assert!(twice.contains("use the ID") && twice.contains(&watched.registry), "{twice}");
    let token = id(&json(&node, &["token", "create", "grafana", "--role", "viewer"]));
    run(&node, &["token", "revoke", "grafana"]);
    assert!(!run(&node, &["token", "list"]).contains(&token));
}
