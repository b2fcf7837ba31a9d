//! The deployment files: valid manifests, packages that work, and the chart on a real Kubernetes.
//!
//! The work is done by Python programs beside this file, because their tools are: the schemas of Kubernetes
//! come from PyPI, and the devices are Paho's.

use std::process::Command;

use rookery_harness::paths::{binary, repository};
use rookery_harness::{janitor, script};

fn python(program: &str, arguments: &[&str]) {
    let root = repository();
    let program = root.join("tests/deploy").join(program);
    println!("{}", script::finish(script::python(root).arg(program).args(arguments), "").output);
}

fn path(relative: &str) -> String {
    repository().join(relative).display().to_string()
}

/// Any change, even of a comment, makes dpkg ask operators who have edited the file. An unattended upgrade then fails.
#[test]
fn the_packaged_settings_are_those_of_earlier_releases() {
    let mut command = Command::new("git");
    command.args(["hash-object", "--no-filters", &path("deploy/systemd/rookery.toml")]);
    assert_eq!(script::finish(&mut command, "").output.trim(), "d443193cb41fa12a745d13022a58fb81ec26171d");
}

#[test]
fn the_manifests_are_valid_and_agree_with_each_other() {
    python("manifests.py", &[&path("deploy/helm/rookery"), &path("deploy/kustomize"), &path(".")]);
}

#[test]
fn the_chart_checks_and_applies_its_values() {
    python("chart_values.py", &[]);
}

#[test]
fn prometheus_accepts_the_alert_rules_and_fires_them() {
    script::finish(Command::new("promtool").args(["test", "rules", &path("tests/deploy/alerts.yaml")]), "");
}

#[test]
fn the_packages_install_outside_of_the_checkout_and_work() {
    let directory = janitor::new_directory("packages-").display().to_string();
    python("packages.py", &[binary(), &path("."), &directory]);
}

#[test]
fn docker_compose_and_the_release_scripts_work_on_a_real_engine() {
    let directory = janitor::new_directory("docker-").display().to_string();
    python("docker/main.py", &[binary(), &directory]);
}

#[test]
fn a_device_outlives_its_node_in_a_cluster_on_fresh_machines() {
    let directory = janitor::new_directory("fresh-").display().to_string();
    python("fresh.py", &[binary(), &directory]);
}

#[test]
fn the_commands_of_the_manual_work_on_a_real_kubernetes_and_lose_nothing() {
    python("kubernetes/main.py", &[binary()]);
}

#[test]
fn the_package_works_under_systemd() {
    python("platforms/systemd.py", &[binary()]);
}

#[test]
fn the_demo_runs_on_arm64() {
    python("platforms/cross.py", &["arm64"]);
}
