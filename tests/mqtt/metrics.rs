//! The manual's metric descriptions match those that a node exports.

use std::collections::BTreeSet;
use std::process::Command;

use rookery_harness::fixture::Role;
use rookery_harness::runtime::{eventually, run};
use rookery_harness::{janitor, ops};

fn run_command(arguments: &[&str]) {
    let node = crate::node();
    let mut command = Command::new(crate::binary());
    command.args(arguments).arg("--data-dir").arg(node.data_directory());
    let output =
        command.arg(format!("--endpoint={}", node.address("api"))).output().expect("the binary starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Outputs, alarm rules, authenticators, quotas and backups have metrics only if they exist. No client uses these.
async fn add_resources() {
    let (fixture, node) = (crate::fixture().await, crate::node());
    run_command(&[
        "output",
        "create",
        "idle",
        "--http=http://localhost/",
        "--broker-id",
        fixture.id(Role::B),
    ]);
    let (url, registry) = (format!("--url=http://{}/", node.address("ops")), fixture.id(Role::R));
    run_command(&[
        "authenticator",
        "create",
        "idle",
        &url,
        "--username-prefix=idle:",
        "--registry-id",
        registry,
    ]);
    let fleet = janitor::new_directory("metrics-").join("fleet.yaml");
    let text = "registries: [{name: idle, outputs: [{name: idle, topics: [a], alarm: {raise: json.on}}]}]";
    std::fs::write(&fleet, text).expect("the directory is writable");
    run_command(&["apply", &format!("--file={}", fleet.display())]);
    run_command(&["quota", "set", "unused", "--outputs=1"]);
    let backups = janitor::new_directory("metrics-");
    run_command(&["backup", "create", "--queues=false", &format!("--directory={}", backups.display())]);
    let is_counted = async || ops::get(node, "/metrics").1.contains("rookery_output_messages").then_some(());
    eventually("the counters of the output", is_counted).await;
}

#[test]
fn the_manual_lists_every_metric_with_its_own_help() {
    run(add_resources());
    let (_, scraped) = ops::get(crate::node(), "/metrics");
    let row = |line: &str| {
        let (name, help) = line.strip_prefix("# HELP rookery_")?.split_once(' ')?;
        let declaration = format!("# TYPE rookery_{name} ");
        let kind = scraped.lines().find_map(|line| line.strip_prefix(&declaration)).expect("it has a type");
        let suffix = if kind == "counter" { "_total" } else { "" };
        Some(format!("| `rookery_{name}{suffix}` | {kind} | {help} |"))
    };
    let served: BTreeSet<String> = scraped.lines().filter_map(row).collect();
    let manual = include_str!("../../docs/reference/metrics.md").lines();
    let listed: BTreeSet<String> =
        manual.filter(|it| it.starts_with("| `rookery_")).map(Into::into).collect();
    let missing: Vec<_> = served.difference(&listed).collect();
    let outdated: Vec<_> = listed.difference(&served).collect();
    assert!(
        missing.is_empty() && outdated.is_empty(),
        "docs/reference/metrics.md: add {missing:#?}, remove {outdated:#?}"
    );
}
