//! Wrong clocks, failed replicas and lost partitions: what survives, and what status, metrics and `cluster wait` say.

use std::fs;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use rookery_harness::client::Client;
use rookery_harness::cluster::{Cluster, Options, name, network::Way};
use rookery_harness::machine::{DiskFault, Effect, Machine, Operation};
use rookery_harness::node::{Launch, Node};
use rookery_harness::packet::Connect;
use rookery_harness::runtime::{let_time_pass, run as block_on, until};
use rookery_harness::{janitor, ops};
use serde_json::Value;

use crate::operators::{call, json, run};
use crate::{bare, binary, failed, id, text};

const PASSWORD: &str = "Passw0rdForBroker";
const CREATE_BROKER: [&str; 5] = ["broker", "create", "plant", "--password", PASSWORD];
const DAY_S: i64 = 86_400;
/// Enough for every node to lead some of their queues.
const SESSIONS: usize = 12;
/// Long enough for expiry to run.
const EXPIRY_ROUND: Duration = Duration::from_secs(3);

/// Offline sessions that subscribe to one topic.
struct Subscribers {
    username: String,
}

impl Subscribers {
    fn create(node: &Node, broker: &Value) -> Self {
        let subscribers = Self { username: id(broker) };
        block_on(async {
            for number in 0..SESSIONS {
                let mut client = subscribers.connect(node, number).await;
                assert_eq!(client.subscribe_one("news").await, 1);
                client.disconnect().await;
            }
        });
        subscribers
    }

    async fn connect(&self, node: &Node, number: usize) -> Client {
        let connect = Connect::new(&number.to_string()).login(&self.username, PASSWORD).persistent(u32::MAX);
        Client::connected_tcp(node, &connect).await
    }

    fn publish(&self, node: &Node, payload: &str) {
        block_on(async {
            let connect = Connect::new("").login(&self.username, PASSWORD);
            Client::connected_tcp(node, &connect).await.publish("news", payload.as_bytes()).await;
        });
    }

    fn expect(&self, node: &Node, payloads: &[&str]) {
        block_on(async {
            for number in 0..SESSIONS {
                let mut client = self.connect(node, number).await;
                assert!(client.session_present(), "session {number} has expired");
                for payload in payloads {
                    assert_eq!(text(&client.receive().await.payload), *payload);
                }
                client.disconnect().await;
            }
        });
    }
}

fn cluster_with_subscribers() -> (Cluster, Subscribers) {
    let cluster = Cluster::start(binary(), Options::three(Way::of_choice()));
    let broker = cluster.run(0, &[&CREATE_BROKER[..], &["--format", "json"]].concat());
    let subscribers =
        Subscribers::create(&cluster.node(0), &serde_json::from_str(&broker).expect("it is JSON"));
    (cluster, subscribers)
}

fn until_status_says(cluster: &Cluster, asked: usize, words: &str) {
    cluster
        .wait_until(words, || text(&cluster.command(asked, &["cluster", "status"]).stdout).contains(words));
}

fn start_on(machine: &Machine, data: &Path) -> Node {
    let mut launch = Launch::new(Path::new(binary()), data);
    launch.environment.extend(machine.environment());
    Node::launch(launch)
}

fn offset_to_1970_s() -> i64 {
    -UNIX_EPOCH.elapsed().expect("1970 has passed").as_secs().cast_signed()
}

fn until_clock_is_followed(node: &Node) {
    block_on(until("the node follows its clock", || {
        ops::metric(node, "rookery_clock_offset_seconds") == Some(0.0)
    }));
}

/// One wrong clock ended all offline sessions, or emptied the queues that its node led.
#[test]
fn neither_the_leaders_clock_nor_that_of_a_starting_node_expires_anything() {
    let (cluster, subscribers) = cluster_with_subscribers();
    cluster.run(0, &["cluster", "wait"]);
    let sick = cluster.leader(0);
    let healthy = (sick + 1) % 3;
    subscribers.publish(&cluster.node(healthy), "before");

    cluster.machine(sick).set_clock_offset(365 * DAY_S);
    until_status_says(
        &cluster,
        healthy,
        &format!("warning: {}: the system clock is 31536000 s ahead", name(sick)),
    );
    assert_eq!(ops::metric(&cluster.node(sick), "rookery_node_problems{kind=\"clock_offset\"}"), Some(1.0));
    assert_eq!(ops::metric(&cluster.node(healthy), "rookery_clock_offset_seconds"), Some(0.0));
    subscribers.publish(&cluster.node(sick), "ahead");
    block_on(let_time_pass(EXPIRY_ROUND));

    for (offset_s, payload) in [(-30 * DAY_S, "started behind"), (3650 * DAY_S, "started ahead")] {
        cluster.stop(sick);
        cluster.machine(sick).set_clock_offset(offset_s);
        cluster.restart(sick);
        cluster.wait_until_ready(sick);
        subscribers.publish(&cluster.node(sick), payload);
    }
    cluster.wait_until("the node's certificate is valid", || cluster.status(sick).is_ok());
    subscribers.expect(&cluster.node(sick), &["before", "ahead", "started behind", "started ahead"]);
}

/// A single node ignored a correction for 15 minutes, and then expired its sessions.
#[test]
fn a_single_node_follows_steps_of_its_clock_and_keeps_its_queues() {
    let machine = Machine::healthy();
    let node = start_on(&machine, &janitor::new_directory("clock-"));
    let subscribers = Subscribers::create(&node, &json(&node, &CREATE_BROKER));
    subscribers.publish(&node, "before");
    for (days, payload) in [(10, "ahead"), (0, "back"), (30, "ahead again")] {
        machine.set_clock_offset(days * DAY_S);
        until_clock_is_followed(&node);
        subscribers.publish(&node, payload);
    }
    block_on(let_time_pass(EXPIRY_ROUND));
    subscribers.expect(&node, &["before", "ahead", "back", "ahead again"]);
}

/// The first start after a holiday deleted all sessions, and all messages in their queues.
#[test]
fn downtime_expires_nothing_but_running_time_does() {
    let (machine, data) = (Machine::healthy(), janitor::new_directory("holiday-"));
    let node = start_on(&machine, &data);
    let subscribers = Subscribers::create(&node, &json(&node, &CREATE_BROKER));
    subscribers.publish(&node, "before");
    node.terminate();
    node.wait();

    machine.set_clock_offset(8 * DAY_S);
    let node = start_on(&machine, &data);
    subscribers.publish(&node, "after");
    block_on(let_time_pass(EXPIRY_ROUND));
    let dropped = || ops::metric(&node, "rookery_queue_dropped_total{reason=\"age\"}");
    assert_eq!(dropped(), Some(0.0));

    run(&node, &["broker", "update", "plant", "--device-queue", "age=1s", "--discard"]);
    block_on(until("the messages are dropped", || dropped() == Some(2.0 * SESSIONS as f64)));
    run(&node, &["broker", "update", "plant", "--session-expiry", "1s"]);
    block_on(until("the sessions expire", || ops::metric(&node, "rookery_sessions_offline") == Some(0.0)));
}

/// A backup that was restored after eight days lost its sessions at the first start, and later still their messages.
#[test]
fn the_time_since_a_backup_expires_commands_and_tokens_but_no_queue() {
    let (machine, folder) = (Machine::healthy(), janitor::new_directory("late-restore-"));
    let (old, data, backups) = (Node::start(binary()), folder.join("data"), folder.display().to_string());
    let subscribers = Subscribers::create(&old, &json(&old, &CREATE_BROKER));
    subscribers.publish(&old, "before");
    run(&old, &["registry", "create", "depot"]);
    run(&old, &["device", "create", "pump", "--registry-name", "depot"]);
    let command = id(&json(&old, &["command", "send", "pump", "-m", "open", "--expires", "2d"]));
    let token = json(&old, &["token", "create", "guest", "--role", "viewer", "--expires", "2d"]);
    run(&old, &["backup", "create", "--directory", &backups]);

    // The restore and the first start are each a week late.
    machine.set_clock_offset(8 * DAY_S);
    let output =
        bare(&["backup", "restore", &backups, "--to"]).arg(&data).envs(machine.environment()).output();
    assert!(output.as_ref().is_ok_and(|it| it.status.success()), "{output:?}");
    fs::write(data.join("admin.token"), old.admin_token()).expect("it is written");
    machine.set_clock_offset(16 * DAY_S);
    let node = start_on(&machine, &data);
    block_on(let_time_pass(EXPIRY_ROUND));
    subscribers.expect(&node, &["before"]);

    let token_file = folder.join("guest.token");
    fs::write(&token_file, token["secret"].as_str().expect("it is a text")).expect("it is written");
    let late = |words: &[&str]| {
        let mut command = bare(words);
        command.arg("--data-dir").arg(&data).arg(format!("--endpoint={}", node.address("api")));
        command.envs(machine.environment()).output().expect("it starts")
    };
    let said = failed(&late(&["registry", "list", "--token-file", &token_file.display().to_string()]));
    assert!(said.contains("UNAUTHENTICATED"), "{said}");
    let shown = late(&["command", "get", "pump", &command]);
    assert!(
        text(&shown.stdout).contains("status: expired") || failed(&shown).contains("NOT_FOUND"),
        "{shown:?}"
    );
}

/// A cluster that booted in the past deleted its sessions and messages as soon as NTP set the clocks.
#[test]
fn a_cluster_keeps_its_queues_across_downtime_and_boots_in_the_past() {
    let (cluster, subscribers) = cluster_with_subscribers();
    subscribers.publish(&cluster.node(0), "before");
    let boots = [(8 * DAY_S, 8, "holiday"), (offset_to_1970_s(), 16, "1970"), (0, 24, "behind")];
    for (at_boot_s, corrected_days, payload) in boots {
        (0..3).for_each(|node| cluster.kill(node));
        for node in 0..3 {
            cluster.machine(node).set_clock_offset(at_boot_s);
            cluster.restart(node);
        }
        cluster.wait_until_all_ready();
        subscribers.publish(&cluster.node(0), payload);
        (0..3).for_each(|node| cluster.machine(node).set_clock_offset(corrected_days * DAY_S));
        (0..3).for_each(|node| until_clock_is_followed(&cluster.node(node)));
    }
    block_on(let_time_pass(EXPIRY_ROUND));
    subscribers.expect(&cluster.node(1), &["before", "holiday", "1970", "behind"]);
}

/// The node that kept running expired the sessions as soon as the cluster had a quorum again.
#[test]
fn a_long_loss_of_quorum_expires_nothing() {
    let (cluster, subscribers) = cluster_with_subscribers();
    subscribers.publish(&cluster.node(0), "before");
    cluster.run(0, &["broker", "update", "plant", "--session-expiry", "1m", "--device-queue", "age=1m"]);
    (1..3).for_each(|node| cluster.kill(node));
    block_on(let_time_pass(Duration::from_secs(75)));
    cluster.heal();
    block_on(let_time_pass(EXPIRY_ROUND));
    subscribers.expect(&cluster.node(0), &["before"]);
}

#[test]
fn a_single_node_ignores_and_reports_a_clock_that_is_not_set() {
    let machine = Machine::healthy();
    let node = start_on(&machine, &janitor::new_directory("clock-"));
    let subscribers = Subscribers::create(&node, &json(&node, &CREATE_BROKER));
    subscribers.publish(&node, "before");
    machine.set_clock_offset(offset_to_1970_s());
    block_on(until("the doctor reports the offset", || {
        let doctor = bare(&["doctor"]).env("ROOKERY_DATA_DIR", node.data_directory()).output();
        text(&doctor.expect("the program starts").stdout).contains("s behind the cluster time")
    }));
    block_on(let_time_pass(EXPIRY_ROUND));
    assert!(run(&node, &["status"]).contains("the system clock is"));
    subscribers.expect(&node, &["before"]);

    run(&node, &["cluster", "wait", "--allow-no-redundancy"]);
    assert!(failed(&call(&node, &["cluster", "wait", "--timeout", "3"])).contains("not safe to continue"));
}

/// With all replicas of one node failed, the status said that the queues survive the loss of another.
#[test]
fn failed_replicas_and_a_hanging_node_are_named_and_do_not_count() {
    let (cluster, subscribers) = cluster_with_subscribers();
    cluster.run(0, &["cluster", "wait"]);
    cluster.machine(2).break_disk(DiskFault {
        operation: Operation::Fsync,
        effect: Effect::Fails,
        path: "raft/queues",
    });
    subscribers.publish(&cluster.node(0), "during");
    until_status_says(&cluster, 0, "problem: n3: its replicas of queues have failed");
    until_status_says(&cluster, 0, "24 under-replicated; they cannot survive the loss of a node");
    cluster.wait_until("the gauge agrees", || {
        ops::metric(&cluster.node(0), "rookery_partitions_under_replicated") == Some(24.0)
    });
    assert!(
        failed(&cluster.command(0, &["cluster", "wait", "--timeout", "6"])).contains("not safe to continue")
    );

    cluster.machine(2).heal();
    cluster.run(0, &["cluster", "wait"]);
    cluster.pause(1);
    until_status_says(&cluster, 0, "problem: n2: the cluster runs without this node");
    subscribers.expect(&cluster.node(2), &["during"]);
}

/// A snapshot that took longer than 5 s was reported as UNAVAILABLE, and each retry wrote another one.
#[test]
fn a_slow_snapshot_is_awaited_and_written_once() {
    let machine = Machine::healthy();
    let node = start_on(&machine, &janitor::new_directory("slow-snapshot-").join("data"));
    let effect = Effect::Slow(Duration::from_secs(4));
    // A snapshot takes two fsyncs: one for the file and one for its directory.
    machine.break_disk(DiskFault { operation: Operation::Fsync, effect, path: "raft/snapshots" });
    let snapshots = || -> Vec<String> {
        let files = fs::read_dir(node.data_directory().join("raft/snapshots")).expect("the directory exists");
        files.map(|it| it.expect("it is readable").file_name().to_string_lossy().into_owned()).collect()
    };
    let answer = std::thread::scope(|scope| {
        let command = scope.spawn(|| json(&node, &["node", "snapshot", "--retry", "1"]));
        block_on(until("the snapshot begins", || !snapshots().is_empty()));
        run(&node, &["registry", "create", "meanwhile"]);
        command.join().expect("the command succeeds")
    });
    let index = answer["index"].as_u64().expect("it is a number");
    assert_eq!(answer, serde_json::json!({ "index": index }));
    assert_eq!(snapshots(), [format!("{index:020}-0000000001.snap")]);

    // The response to a slow backup begins before its snapshot is complete.
    let file = janitor::new_directory("slow-backup-").join("backup").display().to_string();
    assert_eq!(json(&node, &["backup", "create", &file])["registries"], 1);
}

/// Partitions without any replica restarted empty, and the status was healthy.
#[test]
fn a_lost_partition_is_reported_until_an_operator_acknowledges_it() {
    let (cluster, _) = cluster_with_subscribers();
    cluster.run(0, &["node", "evacuate", "n1", "n2"]);
    cluster.run(0, &["cluster", "wait", "--allow-no-redundancy"]);
    cluster.stop(2);
    fs::remove_dir_all(cluster.node(2).data_directory()).expect("the directory exists");
    cluster.restart(2);
    until_status_says(&cluster, 0, "partitions lost all replicas");
    cluster.wait_until_all_ready();

    cluster.run(0, &["node", "snapshot"]);
    cluster.kill(0);
    cluster.restart(0);
    cluster.wait_until_all_ready();
    let lost = || ops::metric(&cluster.node(0), "rookery_partitions_with_data_loss");
    assert!(lost() > Some(0.0));
    for command in ["status", "wait"] {
        let output = cluster.command(0, &["cluster", command]);
        assert!(!output.status.success() && text(&output.stderr).contains("partition acknowledge-loss"));
    }
    cluster.run(0, &["partition", "acknowledge-loss"]);
    assert_eq!(lost(), Some(0.0));
    cluster.run(0, &["cluster", "wait", "--allow-no-redundancy"]);
}

/// `cluster wait` failed at once if the node had not written its CA yet. The cluster tutorial covers the success.
#[test]
fn cluster_wait_names_missing_files_and_keeps_its_timeout() {
    let directory = janitor::new_directory("unstarted-");
    let output = bare(&["cluster", "wait", "--timeout", "1"]).env("ROOKERY_DATA_DIR", &directory).output();
    let error = failed(&output.expect("the program starts"));
    let files = format!("{0}/pki/ca.pem and {0}/admin.token", directory.display());
    assert!(error.contains(&format!("waiting up to 1 s for the node to write {files}")), "{error}");
}
