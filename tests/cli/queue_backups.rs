//! Backups with queues, from the file to the clients of a new node.

use std::fs;
use std::io::Read as _;
use std::path::Path;

use rookery_harness::client::Client;
use rookery_harness::cluster::disk::SmallDisk;
use rookery_harness::janitor;
use rookery_harness::node::Node;
use rookery_harness::packet::Connect;
use rookery_harness::runtime::run as block_on;

use crate::operators::{call, json};
use crate::{bare, binary, failed, id, text};

const PASSWORD: &str = "Passw0rdForBroker";
/// Enough for several pieces of one partition.
const MESSAGES: u8 = 12;
const PAYLOAD_BYTES: usize = 200_000;
/// Client identifier, filter and QoS.
const SUBSCRIBERS: [(&str, &str, u8); 3] =
    [("once", "big", 2), ("plain", "big", 1), ("member", "$share/g/big", 1)];

async fn connect(node: &Node, login: &str, client_id: &str) -> Client {
    Client::connected_tcp(node, &Connect::new(client_id).login(login, PASSWORD).persistent(u32::MAX)).await
}

async fn publish(node: &Node, login: &str, numbers: impl Iterator<Item = u8>) {
    let mut publisher = Client::connected_tcp(node, &Connect::new("").login(login, PASSWORD)).await;
    for number in numbers {
        publisher.publish("big", &vec![number; PAYLOAD_BYTES]).await;
    }
}

/// A new node with what a backup of `old` has, and the file of its token.
fn restored(old: &Node, file: &Path) -> Node {
    let data = janitor::new_directory("restored-");
    let output = bare(&["backup", "restore"]).arg(file).arg("--to").arg(&data).output().expect("it starts");
    assert!(output.status.success(), "{}", text(&output.stderr));
    fs::write(data.join("admin.token"), old.admin_token()).expect("it is written");
    Node::start_in(binary(), &data, &[])
}

/// A node with sleeping subscribers and their messages, and the login of their broker.
async fn node_with_backlog() -> (Node, String) {
    let node = Node::start(binary());
    let login = leave_backlog(&node).await;
    (node, login)
}

async fn leave_backlog(node: &Node) -> String {
    let login = id(&json(node, &["broker", "create", "plant", "--password", PASSWORD]));
    for (client_id, filter, qos) in SUBSCRIBERS {
        let mut client = connect(node, &login, client_id).await;
        assert_eq!(client.subscribe(&[(filter, qos)]).await, [qos]);
        client.disconnect().await;
    }
    publish(node, &login, 0..MESSAGES).await;
    login
}

fn back_up(node: &Node, file: &Path) -> serde_json::Value {
    json(node, &["backup", "create", &file.display().to_string()])
}

#[test]
fn sessions_and_groups_get_what_waited_also_from_a_backup_of_what_was_restored() {
    block_on(async {
        let ((node, login), directory) = (node_with_backlog().await, janitor::new_directory("queues-"));
        let (first, second) = (directory.join("first"), directory.join("second"));
        let made = back_up(&node, &first);
        assert_eq!([&made["sessions"], &made["queued_messages"]], [3, 3 * u64::from(MESSAGES)], "{made}");

        let node = restored(&node, &first);
        publish(&node, &login, MESSAGES..MESSAGES + 1).await;
        assert_eq!(back_up(&node, &second)["content_hash"], made["content_hash"]);

        let node = restored(&node, &second);
        publish(&node, &login, MESSAGES + 1..MESSAGES + 2).await;
        let node = node.kill_and_restart();
        for (client_id, ..) in SUBSCRIBERS {
            let mut client = connect(&node, &login, client_id).await;
            assert!(client.session_present(), "{client_id}");
            let mut numbers = Vec::new();
            for _ in 0..MESSAGES + 2 {
                let message = client.receive().await;
                assert_eq!(message.payload.len(), PAYLOAD_BYTES);
                numbers.push(message.payload[0]);
            }
            // A group has no order between its publishers.
            if client_id == "member" {
                numbers.sort_unstable();
            }
            assert_eq!(numbers, Vec::from_iter(0..MESSAGES + 2), "{client_id}");
        }
    });
}

#[test]
fn a_backup_whose_queues_are_changed_or_cut_off_is_refused() {
    let ((node, _), directory) = (block_on(node_with_backlog()), janitor::new_directory("queues-"));
    let file = directory.join("backup");
    back_up(&node, &file);
    let whole = fs::read(&file).expect("it is there");
    let mut changed = whole.clone();
    changed[whole.len() / 2] ^= 1;
    for damaged in [&changed[..], &whole[..whole.len() - 1], &whole[..whole.len() / 2]] {
        fs::write(&file, damaged).expect("it is written");
        let data = directory.join("data");
        let output = bare(&["backup", "restore"]).arg(&file).arg("--to").arg(&data).output();
        let said = failed(&output.expect("it starts"));
        assert!(said.contains("does not match") && !data.exists(), "{said}");
    }
}

/// Queues must not fill the disk of a node, and the catalog must be saved all the same.
#[test]
fn queues_that_do_not_fit_are_left_out_and_the_last_complete_backup_stays() {
    let Some(disk) = SmallDisk::mount(2) else { return };
    let node = Node::start(binary());
    let complete = disk.path().join("rookery-20010101T000000Z.backup");
    back_up(&node, &complete);
    block_on(leave_backlog(&node));
    let directory = disk.path().display().to_string();
    let output = call(&node, &["backup", "create", "--directory", &directory, "--keep", "1", "-o", "json"]);
    let said = text(&output.stderr);
    assert_eq!(output.status.code(), Some(4), "{said}");
    assert!(said.contains("everything but the sessions and queues") && complete.exists(), "{said}");
    let made: serde_json::Value = serde_json::from_slice(&output.stdout).expect("it prints JSON");
    assert!(made["brokers"] == 1 && made.get("sessions").is_none(), "{made}");
    assert_eq!(fs::read_dir(disk.path()).expect("it is there").count(), 2);
    assert_eq!(json(&node, &["status"])["last_backup"]["incomplete"], true);
}

/// A restore wrote until the disk was full, needed a decrypted copy of the queues too, and named no way out.
#[test]
fn a_restore_needs_room_only_for_its_data_and_otherwise_names_the_ways_out() {
    let Some(disk) = SmallDisk::mount(16) else { return };
    let (node, directory) = (Node::start(binary()), janitor::new_directory("queues-"));
    let (key, file) = (directory.join("key"), directory.join("backup").display().to_string());
    fs::write(&key, "k".repeat(32)).expect("it is written");
    let key = format!("--key-file={}", key.display());
    block_on(async {
        let login = id(&json(&node, &["broker", "create", "plant", "--password", PASSWORD]));
        let mut sleeper = connect(&node, &login, "sleeper").await;
        assert_eq!(sleeper.subscribe(&[("big", 1)]).await, [1]);
        sleeper.disconnect().await;
        let mut publisher = Client::connected_tcp(&node, &Connect::new("").login(&login, PASSWORD)).await;
        let mut noise = fs::File::open("/dev/urandom").expect("it is there");
        for _ in 0..48 {
            let mut payload = vec![0; PAYLOAD_BYTES];
            noise.read_exact(&mut payload).expect("it is read");
            publisher.publish("big", &payload).await;
        }
    });
    json(&node, &["backup", "create", &file, &key]);
    let data = disk.path().join("data");
    let restore = |flags: &[&str]| {
        let mut command = bare(&["backup", "restore", &file, &key, "--replace", "--to"]);
        command.arg(&data).args(flags).output().expect("it starts")
    };
    let output = restore(&[]);
    assert!(output.status.success(), "{}", text(&output.stderr));

    let names =
        || fs::read_dir(&data).expect("it is there").flatten().map(|it| it.file_name()).collect::<Vec<_>>();
    let before = names();
    let said = failed(&restore(&[]));
    for words in ["need at least", "nothing was changed", "existing data", "--queues=false", "restore.queues"]
    {
        assert!(said.contains(words), "{said}");
    }
    assert_eq!(names(), before);
    assert!(restore(&["--queues=false"]).status.success());
}
