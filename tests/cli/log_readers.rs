//! A node's log output in a container, under systemd and on first start.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rookery_harness::cluster::holds_within;
use rookery_harness::node::{Launch, Node};
use rookery_harness::runtime::WAIT;
use rookery_harness::{janitor, ops};
use serde_json::Value;

use crate::rotation::file_with;
use crate::{bare, binary, failed, node};

fn launch(flags: &[&str], environment: &[(&str, &str)]) -> Launch {
    let mut launch = Launch::new(Path::new(binary()), &janitor::new_directory("node-"));
    launch.arguments = flags.iter().map(|&flag| flag.to_owned()).collect();
    launch.environment =
        environment.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
    launch
}

/// The log of a pod had plain lines among those of JSON, and `ready` while the pod was not.
#[test]
fn a_node_can_write_nothing_but_json() {
    let launch = launch(&[], &[("ROOKERY_LOG_ONLY", "true"), ("ROOKERY_LOG__FORMAT", "json")]);
    let node = Node::spawn(launch.clone());
    node.wait_for_log(|line| line.contains("this node serves clients"), "that it serves");
    node.wait_for_log(|line| line.contains(r#""listener":"api""#), "the address of the API");
    let second = Node::spawn(launch);
    assert_eq!(second.wait().code(), Some(1));
    second.wait_for_log(|line| line.contains("ERROR") && line.contains("in use"), "why it ends");
    node.terminate();
    for node in [node, second] {
        assert_eq!((node.output().wait_for(|_| true), node.log().wait_for(|_| false)), (None, None));
        for line in node.log().all() {
            assert!(serde_json::from_str::<Value>(&line).is_ok_and(|line| line.is_object()), "{line}");
        }
    }
}

/// `journalctl -p warning` showed none of a node's errors.
#[test]
fn only_the_journal_gets_log_priorities() {
    let token = file_with("short");
    let logged = |is_journal: bool| {
        let directory = janitor::new_directory("journal-");
        let stream = File::create(directory.join("log")).expect("the directory is writable");
        let found = stream.metadata().expect("it is open");
        let journal = format!("{}:{}", found.dev(), found.ino() + u64::from(!is_journal));
        // The node warns about the token, and then fails because its CA has no key.
        fs::create_dir_all(directory.join("data/pki")).expect("the directory is writable");
        fs::write(directory.join("data/pki/ca.pem"), "").expect("the directory is writable");
        let mut command = Node::command(Path::new(binary()), &directory.join("data"));
        command.arg("--admin-token-file").arg(&token);
        let ended = command.env("JOURNAL_STREAM", journal).stderr(stream).status().expect("it starts");
        assert_eq!(ended.code(), Some(1));
        fs::read_to_string(directory.join("log")).expect("it was written")
    };
    let log = logged(true);
    for (priority, word) in [("<6>", " INFO "), ("<4>", "can be guessed"), ("<3>", "error: certificates")] {
        assert!(log.lines().any(|line| line.starts_with(priority) && line.contains(word)), "{word}: {log}");
    }
    let log = logged(false);
    assert!(log.contains("can be guessed") && !log.lines().any(|line| line.starts_with('<')), "{log}");
}

/// A first installation warned that the cluster was gone, and `cluster status` only said that there was no leader.
#[test]
fn a_node_that_waits_for_the_other_founders_says_so_and_warns_of_nothing() {
    let secret = file_with("a secret for three nodes").display().to_string();
    // Something listens there, but no peer.
    let other = node().address("ops").to_string();
    let flags = ["--peer", "127.0.0.1:0", "--join", &other, "--expect-voters", "3"];
    let files = ["--join-secret-file", &secret, "--admin-token-file", &secret];
    let waiting =
        Node::launch(launch(&[&flags[..], &files].concat(), &[("ROOKERY_CLUSTER__FENCED_DROP_S", "0")]));
    waiting.wait_for_log(|line| line.contains("belongs to no cluster yet"), "what it waits for");
    let mut status = bare(&["cluster", "status", "--retry", "1", "--token-file", &secret]);
    status
        .env("ROOKERY_ENDPOINT", waiting.address("api").to_string())
        .env("ROOKERY_CA_FILE", waiting.ca_path());
    let said = failed(&status.output().expect("the program starts"));
    assert!(said.contains("1 of 3 expected nodes found"), "{said}");
    assert!(holds_within(WAIT, || ops::get(&waiting, "/readyz").1.contains("1 of 3")));
    let warnings: Vec<_> = waiting.log().all().into_iter().filter(|line| line.contains(" WARN ")).collect();
    // The limit on open files is that of the machine.
    assert!(warnings.iter().all(|line| line.contains("descriptors")), "{warnings:?}");
}
