//! `rookery demo --nodes N`: its failover, its last screen, and the end of its processes.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rookery_harness::{cluster::holds_within, janitor, runtime::WAIT};
use serde_json::Value;

use crate::binary;
use crate::demo::{Running, pasted, shell};

/// The scripted steps take about half a minute on idle cores.
const STEPS_MAX: Duration = Duration::from_secs(400);

fn demo(temporary: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.arg("demo").args(arguments).env("TMPDIR", temporary);
    command
}

/// The number of processes that have `directory` in their arguments.
fn processes_in(directory: &Path) -> usize {
    let processes = fs::read_dir("/proc").expect("this is Linux").flatten();
    let commands = processes.filter_map(|it| fs::read_to_string(it.path().join("cmdline")).ok());
    commands.filter(|it| it.contains(&format!("{}/", directory.display()))).count()
}

fn expect_nothing_left(directory: &Path) {
    assert_eq!(processes_in(directory), 0);
    assert_eq!(fs::read_dir(directory).expect("the directory exists").count(), 0);
}

fn loses_nothing(nodes: usize) {
    let directory = janitor::new_directory("demo-");
    let mut command = demo(&directory, &["--nodes", &nodes.to_string(), "--once"]);
    // Settings of the user's own node must not reach the demo's nodes.
    let output = command.env("ROOKERY_CLUSTER__VOTE", "false").output().expect("the binary starts");
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(0), "{text}{}", String::from_utf8_lossy(&output.stderr));
    for expected in ["6 of 6 lamps run 2.1", "received on n3", "killed with SIGKILL", "is elected leader"] {
        assert!(text.contains(expected), "{expected} is missing:\n{text}");
    }
    assert!(text.starts_with("This demo runs a cluster"), "{text}");
    let count = text.lines().find_map(|line| line.trim().split_once(" acknowledged, ")).expect("a tally").0;
    assert!(count.parse::<u32>().expect("a number") >= 180, "{text}");
    assert!(text.contains(&format!("{count} received, 0 lost; longest pause ")), "{text}");
    assert_eq!(text.matches("  pid ").count(), nodes, "{text}");
    expect_nothing_left(&directory);
}

#[test]
fn three_nodes_lose_nothing() {
    loses_nothing(3);
}

#[test]
fn five_nodes_lose_nothing() {
    loses_nothing(5);
}

#[test]
fn the_last_screen_works_and_a_killed_node_returns() {
    let directory = janitor::new_directory("demo-");
    let mut demo = Running::start(&mut demo(&directory, &["--nodes", "3"]));
    let line = |text: &str| demo.output.all().into_iter().find(|line| line.contains(text));
    assert!(holds_within(STEPS_MAX, || line("  token: ").is_some()), "{}", demo.output.tail(40));
    let printed = |text: &str| line(text).unwrap_or_else(|| panic!("{}", demo.output.tail(40)));
    assert!(demo.output.tail(20).contains("killed with SIGKILL"), "{}", demo.output.tail(40));

    assert!(pasted(&printed(" cluster status ")).contains("n3"));
    let status: Value =
        serde_json::from_str(&pasted(&format!("env {}", printed(" grpcurl ")))).expect("JSON");
    assert_eq!(status["nodes"].as_array().map(Vec::len), Some(3), "{status}");

    // The connections of n1, n2 and n3. The command also prints the status of an unhealthy cluster.
    let connections = || -> Option<[u64; 3]> {
        let output = shell(&format!("{} --format json", printed(" cluster status "))).output().ok()?;
        let status: Value = serde_json::from_slice(&output.stdout).ok()?;
        let nodes = status["nodes"].as_array()?;
        let of = |name: &str| nodes.iter().find(|it| it["name"] == name)?["connections"].as_u64();
        Some(["n1", "n2", "n3"].map(|name| of(name).unwrap_or_default()))
    };
    // Six lamps, six meters and their backend, eight sensors and the boiler stay connected.
    let is_whole = |counts: [u64; 3]| counts.iter().sum::<u64>() >= 22;
    assert!(holds_within(WAIT, || connections().is_some_and(|it| is_whole(it) && !it.contains(&0))));
    let kill = printed("kill -9 ");
    let member = printed(&format!("  pid {} ", kill.trim().trim_start_matches("kill -9 ")));
    let victim = ["n1", "n2", "n3"].iter().position(|it| member.trim().starts_with(it)).expect("a member");
    let seen = demo.output.all().len();
    let later = |text: &str| demo.output.all().split_off(seen).iter().any(|line| line.contains(text));
    pasted(&kill);
    assert!(holds_within(WAIT, || connections().is_some_and(|it| is_whole(it) && it[victim] == 0)));
    let election = if member.contains(" leader ") { "is elected leader" } else { "is still the leader" };
    for expected in [election, " received, 0 lost; longest pause ", " restarted with pid "] {
        assert!(holds_within(WAIT, || later(expected)), "{expected}:\n{}", demo.output.tail(40));
    }
    pasted(&printed(" cluster status ").replace(" cluster status ", " cluster wait --timeout 120 "));

    pasted(&format!("kill -s INT {}", demo.child.id()));
    assert_eq!(demo.wait().code(), Some(0));
    expect_nothing_left(&directory);
}

#[test]
fn no_node_outlives_a_killed_demo() {
    let directory = janitor::new_directory("demo-");
    let mut demo = Running::start(&mut demo(&directory, &["--nodes", "3"]));
    assert!(demo.output.wait_for(|line| line.contains("formed a cluster")).is_some());
    assert_eq!(processes_in(&directory), 3);
    demo.child.kill().expect("the demo runs");
    assert!(holds_within(WAIT, || processes_in(&directory) == 0));
}

#[test]
fn invalid_sizes_and_taken_ports_are_named() {
    let directory = janitor::new_directory("demo-");
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = taken.local_addr().expect("the socket is bound").to_string();
    for (arguments, code, cause) in
        [(&["--nodes", "2"][..], 2, "1, 3, 5"), (&["--nodes", "3", "--api", &address], 1, &address)]
    {
        let output = demo(&directory, arguments).output().expect("the binary starts");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(code) && error.contains(cause), "{error}");
        expect_nothing_left(&directory);
    }
}
