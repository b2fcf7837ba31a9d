//! Clusters set up as in README.md: separate directories, no token or certificate supplied.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use rookery_harness::{
    cluster::{
        holds_within, name,
        network::{Network, Way},
    },
    janitor,
    node::{Launch, Node},
    ops,
    runtime::WAIT,
};
use serde_json::Value;

use crate::binary;

const PASSWORD: &str = "Correct-Horse-9";

/// Three machines, each with a directory of its own.
struct Machines {
    network: Network,
    directory: PathBuf,
}

impl Machines {
    fn new() -> Self {
        let directory = janitor::new_directory("quick-start-");
        let secret = directory.join("join.secret");
        fs::write(&secret, "a secret for three nodes, 0123456789").expect("the directory is writable");
        Self { network: Network::new(Way::Proxy, 3), directory }
    }

    fn data(&self, number: usize) -> PathBuf {
        self.directory.join(name(number))
    }

    /// As the Quick start has it.
    fn alone(&self, number: usize) -> Node {
        let data = self.data(number);
        Node::start_in(
            binary(),
            &data,
            &["--node-name", &name(number), "--peer", &self.network.peer_listener(number)],
        )
    }

    /// The flags of the cluster in README.md.
    fn flags(&self, number: usize) -> Vec<String> {
        let join: Vec<String> = (0..3).map(|other| self.network.advertised(other)).collect();
        let secret = self.directory.join("join.secret").display().to_string();
        let (own, peer) = (name(number), self.network.peer_listener(number));
        let (advertised, join) = (self.network.advertised(number), join.join(","));
        let flags = ["--node-name", &own, "--peer", &peer, "--advertise-peer", &advertised];
        let of_cluster = ["--join", &join, "--expect-voters", "3", "--join-secret-file", &secret];
        [&flags[..], &of_cluster].concat().into_iter().map(str::to_owned).collect()
    }

    fn start(&self, number: usize, environment: &[(&str, &str)]) -> Node {
        let mut launch = Launch::new(Path::new(binary()), &self.data(number));
        launch.arguments = self.flags(number);
        let own = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        launch.environment = environment.iter().map(own).collect();
        Node::launch(launch)
    }

    fn start_all(&self) -> Vec<Node> {
        let nodes: Vec<Node> = (0..3).map(|number| self.start(number, &[])).collect();
        until_all_vote(&nodes);
        nodes
    }
}

/// Before that, the loss of one node may stop the others.
fn until_all_vote(nodes: &[Node]) {
    until_ready(nodes);
    let all_vote = || succeed(&nodes[0], &["cluster", "members"]).matches("voter").count() == nodes.len();
    assert!(holds_within(WAIT, all_vote), "{}", nodes[0].log().tail(30));
}

fn until_ready(nodes: &[Node]) {
    for node in nodes {
        let is_ready = holds_within(WAIT, || ops::get(node, "/readyz").0 == 200);
        assert!(is_ready, "{}\n{}", ops::get(node, "/readyz?verbose").1, node.log().tail(30));
    }
}

/// A command as on the machine of the node, with nothing but its data directory.
fn command(node: &Node, arguments: &[&str]) -> Output {
    let mut command = Command::new(binary());
    command.args(arguments).env("ROOKERY_DATA_DIR", node.data_directory());
    command.env("ROOKERY_ENDPOINT", node.address("api").to_string());
    command.env("ROOKERY_MQTT_ADDRESS", node.address("mqtts").to_string());
    command.output().expect("the program starts")
}

fn succeed(node: &Node, arguments: &[&str]) -> String {
    let output = command(node, arguments);
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn created(node: &Node, arguments: &[&str]) -> String {
    let made = succeed(node, &[arguments, &["--password", PASSWORD, "--format", "json"]].concat());
    let made: Value = serde_json::from_str(&made).expect("the output is JSON");
    made["id"].as_str().expect("it has an id").to_owned()
}

/// A device that knows this CA sends a message to this node.
fn publishes(device: &str, authority: &Path, node: &Node) -> bool {
    let authority = authority.display().to_string();
    let login = ["--ca-file", &authority, "-u", device, "-P", PASSWORD];
    let message = ["-t", "$me/device/events", "-m", "21.5", "-q", "1"];
    let output = command(node, &[&["mqtt", "publish"], &login[..], &message].concat());
    eprint!("{}", String::from_utf8_lossy(&output.stderr));
    output.status.success()
}

fn read(node: &Node, file: &str) -> String {
    fs::read_to_string(node.data_directory().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

/// The files below a directory that hold `secret`, one a line.
fn files_with(directory: &Path, secret: &str) -> String {
    let found =
        Command::new("grep").args(["-rlF", "-e", secret]).arg(directory).output().expect("grep is installed");
    String::from_utf8_lossy(&found.stdout).into_owned()
}

/// Each node made a CA of its own, so a device could use one node only; and the commands worked on the first alone.
#[test]
fn devices_and_commands_find_one_cluster_on_every_node() {
    // Trace logging is expensive enough to cost a node its lease beside other clusters. HTTP/2 flow control writes most
    // of the lines; the modules that decode headers and frames stay at trace level.
    let environment = [("ROOKERY_LOG__FILTER", "trace,h2::proto=debug")];
    let machines = Machines::new();
    let mut nodes: Vec<Node> = (0..3).rev().map(|number| machines.start(number, &environment)).collect();
    until_all_vote(&nodes);
    for file in ["pki/ca.pem", "pki/ca.key", "admin.token"] {
        assert!(nodes.iter().all(|node| read(node, file) == read(&nodes[0], file)), "{file}");
    }
    let key_line = read(&nodes[0], "pki/ca.key").lines().nth(1).expect("a key has several lines").to_owned();
    let token = nodes[0].admin_token();
    let secrets = [key_line.as_str(), token.rsplit('.').next().expect("a text has a last part")];
    succeed(&nodes[0], &["node", "snapshot"]);
    for node in &nodes {
        assert!(node.log().all().iter().any(|line| line.contains("TRACE")), "the log tells everything");
        let mode =
            fs::metadata(node.data_directory().join("admin.token")).expect("it is there").permissions();
        assert_eq!(mode.mode() & 0o777, 0o600);
        for secret in secrets {
            assert_eq!(files_with(&node.data_directory().join("raft"), secret), "", "it is in the log");
            assert_ne!(files_with(node.data_directory(), secret), "", "it is looked for rightly");
            assert!(!node.log().all().iter().any(|line| line.contains(secret)), "a secret was logged");
        }
    }
    let registry = created(&nodes[0], &["registry", "create", "plant-7"]);
    let device = created(&nodes[1], &["device", "create", "pump-1", "--registry-id", &registry]);
    let authority = machines.directory.join("ca.pem");
    fs::copy(nodes[0].ca_path(), &authority).expect("the directory is writable");
    // Trace logging on a busy machine can make a CONNECT time out, and a device would then retry.
    for node in &nodes {
        assert!(holds_within(WAIT, || publishes(&device, &authority, node)), "{}", node.log().tail(20));
    }
    nodes.remove(0).kill();
    assert!(holds_within(WAIT, || publishes(&device, &authority, &nodes[1])), "it fails over");
}

/// `--join` was ignored without a word: three clusters of one, each of them ready.
#[test]
fn nodes_that_were_tried_alone_say_that_they_are_no_cluster_and_how_they_become_one() {
    let machines = Machines::new();
    for number in 0..3 {
        let node = machines.alone(number);
        succeed(&node, &["registry", "create", &name(number)]);
        node.terminate();
        node.wait();
    }
    let mut nodes: Vec<Node> = (0..3).map(|number| machines.start(number, &[])).collect();
    for (number, node) in nodes.iter().enumerate() {
        let way_out = format!("rookery node rejoin --data-dir {}", machines.data(number).display());
        let said = node.wait_for_log(|line| line.contains(&way_out), &way_out);
        assert!(said.contains("WARN"), "{said}");
        let status = command(node, &["cluster", "status"]);
        assert_eq!(status.status.code(), Some(1));
        assert!(String::from_utf8_lossy(&status.stdout).contains(&way_out), "{status:?}");
        let flags = machines.flags(number);
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        let looked = command(node, &[&["doctor"], &flags[..]].concat());
        assert!(String::from_utf8_lossy(&looked.stdout).contains(&way_out), "{looked:?}");
    }
    for (number, node) in nodes.iter().enumerate().skip(1) {
        let data = machines.data(number).display().to_string();
        succeed(node, &["node", "rejoin", "--data-dir", &data]);
        node.terminate();
        node.wait();
    }
    nodes.truncate(1);
    nodes.extend((1..3).map(|number| machines.start(number, &[])));
    until_ready(&nodes);
    let registries = succeed(&nodes[2], &["registry", "list"]);
    assert!(registries.contains(" n1 ") && !registries.contains(" n3 "), "{registries}");
    assert_eq!(read(&nodes[2], "pki/ca.pem"), read(&nodes[0], "pki/ca.pem"));
    assert!(machines.data(2).join("pki/ca.aside-1.key").exists(), "devices may have trusted it");
    let is_healthy = || command(&nodes[0], &["cluster", "status"]).status.success();
    assert!(holds_within(WAIT, is_healthy), "{:?}", command(&nodes[0], &["cluster", "status"]));
}

/// Compose, Helm and systemd give a node the flags of its first start for ever.
#[test]
fn a_member_that_is_started_again_with_the_same_flags_is_quiet() {
    let machines = Machines::new();
    let mut nodes = machines.start_all();
    nodes.pop().expect("there are three").kill();
    let node = nodes.pop().expect("there are two more");
    node.terminate();
    let node = node.restart();
    until_ready(std::slice::from_ref(&node));
    let said = node.log().all();
    assert!(!said.iter().any(|line| line.contains("--join")), "{}", said.join("\n"));
    assert!(succeed(&node, &["cluster", "members"]).contains("n3"));
}

/// Clusters of earlier releases have a CA for each node, and devices that trust them.
#[test]
fn a_node_keeps_the_ca_that_devices_trust_and_new_devices_trust_both() {
    let machines = Machines::new();
    let mut nodes = machines.start_all();
    let registry = created(&nodes[0], &["registry", "create", "plant-7"]);
    let device = created(&nodes[0], &["device", "create", "pump-1", "--registry-id", &registry]);
    let other = Node::start(binary());
    let old = machines.directory.join("old.pem");
    fs::copy(other.ca_path(), &old).expect("the directory is writable");
    let last = nodes.pop().expect("there are three");
    last.terminate();
    last.wait();
    for file in ["ca.pem", "ca.key", "server.pem", "server.key"] {
        let from = other.data_directory().join("pki").join(file);
        fs::copy(from, last.data_directory().join("pki").join(file)).expect("the directory is writable");
    }
    fs::remove_file(last.data_directory().join("admin.token")).expect("it had one");
    nodes.push(last.restart());
    until_ready(&nodes);
    assert!(publishes(&device, &old, &nodes[2]), "{}", nodes[2].log().tail(20));
    let knows_both = || nodes.iter().all(|node| publishes(&device, &nodes[0].ca_path(), node));
    assert!(holds_within(WAIT, knows_both), "{}", read(&nodes[0], "pki/ca.pem"));
    let has_token = || nodes[2].data_directory().join("admin.token").exists();
    assert!(holds_within(WAIT, has_token), "{}", nodes[2].log().tail(20));
    succeed(&nodes[2], &["cluster", "members"]);
}
