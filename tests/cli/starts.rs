//! How `serve` derives the node's name and certificate from its directory and flags.

use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use rookery_harness::janitor;
use rookery_harness::node::Node;

use crate::operators::json;
use crate::{bare, binary, failed, field};

fn name(node: &Node) -> String {
    field(&json(node, &["cluster", "members"])[0], "name")
}

fn again(node: &Node, flags: &[&str]) -> Node {
    node.terminate();
    node.wait();
    Node::start_in(binary(), node.data_directory(), flags)
}

/// All nodes without a name were `rookery-0`, and could make no cluster.
#[test]
fn a_new_node_is_called_like_its_machine_and_any_other_keeps_its_name() {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").expect("Linux has it");
    let node = Node::start(binary());
    assert_eq!(name(&node), host.trim().to_lowercase());
    let node = again(&node, &["--node-name", "rookery-0", "--peer", "127.0.0.1:0"]);
    let has_new_name = || name(&node) == "rookery-0";
    assert!(rookery_harness::cluster::holds_within(rookery_harness::runtime::WAIT, has_new_name));
    let node = again(&node, &["--peer", "127.0.0.1:0"]);
    assert_eq!(name(&node), "rookery-0");
}

/// The directory was a cluster of its own by then, and later joined no other one.
#[test]
fn a_first_start_that_finds_its_address_taken_makes_no_cluster() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = taken.local_addr().expect("it is bound").to_string();
    let data = janitor::new_directory("taken-").join("data");
    let mut command = bare(&["serve", "--mqtts", &address, "--data-dir", &data.display().to_string()]);
    let refused = failed(&command.output().expect("the program starts"));
    assert!(refused.contains(&address) && refused.contains("--mqtts"), "{refused}");
    assert!(!data.join("raft/identity.json").exists());
}

fn is_valid_for(directory: &Path, kind: &str, name: &str) -> bool {
    let mut verify = Command::new("openssl");
    verify.args(["verify", "-CAfile", "ca.pem", kind, name, "server.pem"]);
    verify.current_dir(directory.join("pki")).output().expect("openssl is installed").status.success()
}

/// No device on another machine could verify the node: its certificate had neither its address nor a flag for more
/// names.
#[test]
fn the_certificate_covers_where_others_reach_the_node_and_gets_further_names_from_the_same_ca() {
    let directory = janitor::new_directory("names-");
    let node = Node::start_in(
        binary(),
        &directory,
        &["--peer", "127.0.0.9:0", "--advertise-peer", "n1.example.com:8550"],
    );
    assert!(is_valid_for(&directory, "-verify_ip", "127.0.0.9"));
    assert!(is_valid_for(&directory, "-verify_hostname", "n1.example.com"));
    assert!(!is_valid_for(&directory, "-verify_hostname", "mqtt.example.com"));
    let authority = node.ca_pem();
    let node = again(&node, &["--tls-names", "mqtt.example.com,2001:DB8:0::1"]);
    assert!(is_valid_for(&directory, "-verify_hostname", "mqtt.example.com"));
    assert!(is_valid_for(&directory, "-verify_ip", "2001:db8::1"));
    assert_eq!(node.ca_pem(), authority, "devices that trust it notice nothing");
}
