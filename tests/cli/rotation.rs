//! Rotating secrets and certificates in their files invalidates the old ones.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use rookery_harness::cluster::network::Way;
use rookery_harness::cluster::{Cluster, Options, holds_within};
use rookery_harness::node::Node;
use rookery_harness::runtime::WAIT;
use rookery_harness::{certificates, janitor};
use serde_json::Value;

use crate::{bare, binary, field, text};

const OLD: &str = "the-token-that-came-first";
const NEW: &str = "the-token-that-came-second";

pub(super) fn file_with(secret: &str) -> PathBuf {
    let path = janitor::new_directory("secret-").join("secret");
    replace(&path, secret);
    path
}

pub(super) fn replace(path: &Path, secret: &str) {
    fs::write(path, format!("{secret}\n")).expect("the directory is writable");
}

fn call_with(node: &Node, token: &str, arguments: &[&str]) -> Output {
    let mut command = bare(arguments);
    command
        .env("ROOKERY_ENDPOINT", node.address("api").to_string())
        .env("ROOKERY_CA_FILE", node.ca_path())
        .env("ROOKERY_TOKEN_FILE", file_with(token));
    command.output().expect("the program starts")
}

fn wait_until_valid(node: &Node, token: &str) {
    let is_valid = || call_with(node, token, &["token", "list"]).status.success();
    assert!(holds_within(WAIT, is_valid), "{token} is refused:\n{}", node.log().tail(20));
}

fn wait_until_ended(node: &Node, token: &str) {
    let has_ended = || text(&call_with(node, token, &["token", "list"]).stderr).contains("UNAUTHENTICATED");
    assert!(holds_within(WAIT, has_ended), "{token} is valid:\n{}", node.log().tail(20));
}

pub(super) fn node_with_token_file(file: &Path) -> Node {
    let flags = ["--admin-token-file", file.to_str().expect("the path is text")];
    Node::start_in(binary(), &janitor::new_directory("node-"), &flags)
}

/// A changed file counted only after a restart, and its earlier token stayed valid for ever.
#[test]
fn a_new_token_in_the_file_ends_the_earlier_one_and_none_that_a_person_made() {
    let file = file_with(OLD);
    let node = node_with_token_file(&file);
    let made =
        call_with(&node, OLD, &["token", "create", "administrator", "--role", "admin", "--format", "json"]);
    let own = field(&serde_json::from_slice(&made.stdout).expect("a token is made"), "secret");

    replace(&file, "");
    node.wait_for_log(|line| line.contains("the old one stays"), "that an empty file is no token");
    wait_until_valid(&node, OLD);
    replace(&file, &own);
    wait_until_ended(&node, OLD);
    replace(&file, NEW);
    wait_until_valid(&node, NEW);

    node.kill();
    replace(&file, "the-token-that-came-while-the-node-was-down");
    let node = node.restart();
    wait_until_ended(&node, NEW);
    let listed = call_with(&node, &own, &["token", "list", "--format", "json"]);
    let listed: Value = serde_json::from_slice(&listed.stdout).expect("the person's token is valid");
    assert_eq!(listed.as_array().map(Vec::len), Some(2), "{listed}");
    let history = fs::read_to_string(node.data_directory().join("token-file.history")).expect("it is kept");
    assert!(![history, node.log().all().join("\n")].concat().contains("the-token-that"));
}

#[test]
fn the_earlier_token_ends_when_the_last_node_that_runs_has_the_new_one() {
    let cluster = Cluster::start(binary(), Options::three(Way::Proxy));
    let old = cluster.node(0).admin_token();
    let files = [file_with(&old), file_with(&old)];
    let [slow, dead] = files.each_ref().map(|file| {
        let file = file.to_str().expect("the path is text");
        cluster.add(&["--join", &cluster.network().advertised(0), "--admin-token-file", file])
    });
    cluster.wait_until_all_ready();
    cluster.kill(dead);

    replace(&cluster.token_path(), NEW);
    for node in 0..3 {
        let waits = |line: &str| line.ends_with("stays valid for now: n4 has it in its file");
        cluster.node(node).wait_for_log(waits, "the node that has the old token");
    }
    for token in [&old, NEW] {
        wait_until_valid(&cluster.node(slow), token);
    }
    replace(&files[0], NEW);
    wait_until_ended(&cluster.node(0), &old);
    wait_until_valid(&cluster.node(slow), NEW);
}

#[test]
fn a_new_join_secret_admits_nodes_and_the_old_one_no_more() {
    let (file, old) = (file_with(OLD), file_with(OLD));
    let start = |secret: &Path, more: &[&str]| {
        let flags =
            ["--peer", "127.0.0.1:0", "--join-secret-file", secret.to_str().expect("the path is text")];
        Node::start_in(binary(), &janitor::new_directory("node-"), &[&flags, more].concat())
    };
    let member = start(&file, &["--node-name", "member"]);
    replace(&file, NEW);
    member.wait_for_log(|line| line.contains("a new join secret is in use"), "the new secret");
    let newcomer = start(&old, &["--node-name", "newcomer", "--join", &member.address("peer").to_string()]);
    newcomer.wait_for_log(|line| line.contains("join secret differs"), "the refusal of the old secret");
    replace(&old, NEW);
    newcomer.wait_for_log(|line| line.ends_with("this node serves clients"), "its admission");
}

/// A pod trusts its own certificate file, and its commands failed until the node had read the renewed one.
#[test]
fn a_command_that_trusts_the_renewed_certificate_waits_for_the_node() {
    let directory = janitor::new_directory("renewed-");
    let path = |name: &str| directory.join(name).display().to_string();
    certificates::issue_for_server(&directory.join("mounted"));
    let flags = ["--tls-cert", &path("mounted/server.pem"), "--tls-key", &path("mounted/server.key")];
    let node = Node::start_in(binary(), &directory.join("data"), &flags);
    certificates::issue_for_server(&directory.join("new"));
    fs::rename(path("mounted"), path("old")).expect("the directory is writable");
    fs::rename(path("new"), path("mounted")).expect("the directory is writable");
    let mut status =
        bare(&["node", "status", "--data-dir", &path("data"), "--ca-file", &path("mounted/server.pem")]);
    let status = status.env("ROOKERY_ENDPOINT", node.address("api").to_string()).output().expect("it starts");
    assert!(status.status.success(), "{}", text(&status.stderr));
}
