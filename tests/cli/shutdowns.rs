//! The snapshot that a graceful shutdown takes.

use std::fs;
use std::path::Path;

use rookery_harness::client::{Client, Outcome};
use rookery_harness::machine::{DiskFault, Effect, Machine, Operation};
use rookery_harness::node::{Launch, Node};
use rookery_harness::packet::{Connect, Message};
use rookery_harness::runtime::{run as block_on, until};
use rookery_harness::{janitor, ops};

use crate::operators::json;
use crate::{binary, id};

const PASSWORD: &str = "Passw0rdForBroker";
const PAYLOAD_BYTES: usize = 200_000;
/// With these, the log exceeds the 16 MiB from which a shutdown takes a snapshot.
const MESSAGES: u8 = 90;
const HANGING_SNAPSHOTS: DiskFault =
    DiskFault { operation: Operation::Fsync, effect: Effect::Hangs, path: "raft/snapshots" };

fn start(machine: &Machine, data: &Path, grace_s: u32) -> Node {
    machine.heal();
    let mut launch = Launch::new(Path::new(binary()), data);
    launch.environment.extend(machine.environment());
    launch.environment.push(("ROOKERY_NODE__GRACE_PERIOD_S".to_owned(), grace_s.to_string()));
    Node::launch(launch)
}

fn stop(node: &Node) -> Option<i32> {
    node.terminate();
    node.wait().code()
}

fn snapshot_files(data: &Path) -> Vec<String> {
    let files = fs::read_dir(data.join("raft/snapshots")).expect("the directory exists");
    files.map(|file| file.expect("it is readable").file_name().to_string_lossy().into_owned()).collect()
}

/// A graceful shutdown took no snapshot, so each step of a rolling upgrade replayed the whole log.
#[test]
fn a_shutdown_replaces_a_long_replay_by_a_snapshot_unless_the_disk_hangs() {
    let (machine, data) = (Machine::healthy(), janitor::new_directory("shutdown-snapshot-").join("data"));
    let node = start(&machine, &data, 60);
    let broker = json(&node, &["broker", "create", "plant", "--password", PASSWORD]);
    let connect = Connect::new("").login(&id(&broker), PASSWORD);
    assert_eq!((stop(&node), snapshot_files(&data)), (Some(0), vec![]), "a short log needs no snapshot");

    let node = start(&machine, &data, 3);
    block_on(async {
        let mut client = Client::connected_tcp(&node, &connect).await;
        for number in 1..=MESSAGES {
            let payload = vec![number; PAYLOAD_BYTES];
            let message = Message { retain: true, ..Message::new("firmware", &payload, 1) };
            assert_eq!(client.try_publish_message(message).await, Outcome::Acknowledged);
        }
        client.disconnect().await;
    });
    machine.break_disk(HANGING_SNAPSHOTS);
    assert_eq!((stop(&node), snapshot_files(&data)), (Some(0), vec![]), "the deadline abandons the snapshot");

    // From here on, the replayed log makes the snapshot due.
    let node = start(&machine, &data, 60);
    machine.break_disk(HANGING_SNAPSHOTS);
    node.terminate();
    block_on(until("the snapshot begins", || !snapshot_files(&data).is_empty()));
    assert_eq!((stop(&node), snapshot_files(&data)), (Some(130), vec![]), "so does a second signal");

    assert_eq!(stop(&start(&machine, &data, 60)), Some(0));
    let files = snapshot_files(&data);
    assert!(files.len() == 1 && files[0].ends_with(".snap"), "{files:?}");
    let index: f64 = files[0][..20].parse().expect("the name starts with the index");

    let node = start(&machine, &data, 60);
    block_on(until("the snapshot is in use", || {
        ops::metric(&node, "rookery_raft_snapshot_index") == Some(index)
    }));
    block_on(async {
        let mut client = Client::connected_tcp(&node, &connect).await;
        assert_eq!(client.subscribe_one("firmware").await, 1);
        assert_eq!(client.receive().await.payload.last(), Some(&MESSAGES));
        client.disconnect().await;
    });
    assert_eq!((stop(&node), snapshot_files(&data)), (Some(0), files), "the long log was not replayed again");
}
