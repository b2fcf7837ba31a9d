//! The queues that releases stored deliver everything, once and in order.
//!
//! Resources named `early` are only in the snapshot and the checkpoint, and resources named `late` are only in the
//! logs. The nodes run with the clock of the day on which the files were written, so that nothing has expired.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::UNIX_EPOCH;

use rookery_harness::{
    api::Api,
    client::Client,
    cluster::holds_within,
    janitor,
    machine::Machine,
    node::{Launch, Node},
    packet::{self, Connect, Message, Packet},
    paths::binary,
    runtime::{WAIT, run, until},
    script,
    webhook::Webhook,
};
use serde::Deserialize;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::{Answer, file, is_within, unpack};

/// Each release, with the Unix time an hour after its files were written.
const RELEASES: [(&str, i64); 9] = [
    ("0.3.0", 1_798_409_546),
    ("0.4.0", 1_798_629_089),
    ("0.5.0", 1_798_734_261),
    ("0.6.0", 1_798_799_160),
    ("0.7.0", 1_798_876_819),
    ("0.8.0", 1_798_987_917),
    ("0.9.0", 1_799_072_813),
    ("0.10.0", 1_799_179_189),
    ("0.11.0", 1_799_534_670),
];
/// The addresses that are stored in the files.
const PEERS: [&str; 3] = ["127.56.12.1:28550", "127.56.12.2:28550", "127.56.12.3:28550"];
const WEBHOOK: &str = "127.56.12.9:28551";
/// Payloads of this size or more are recorded as their SHA-256.
const LONG_PAYLOAD_BYTES: usize = 1000;

/// What waited in the cluster when it was killed.
#[derive(Deserialize)]
struct Backlog {
    token: String,
    join_secret: String,
    /// API responses about issuers, authenticators, CAs, settings and rollouts.
    #[serde(default)]
    answers: Vec<Answer>,
    sessions: Vec<Receiver>,
    commands: Vec<Receiver>,
    half_sent: Vec<OpenExchange>,
    outputs: Vec<Output>,
    #[serde(default)]
    broadcasts: Vec<Broadcast>,
    #[serde(default)]
    local_outputs: Vec<LocalOutput>,
}

/// Username, password, client ID and protocol level.
#[derive(Deserialize)]
struct Login(String, String, String, u8);

#[derive(Deserialize)]
struct Receiver {
    login: Login,
    /// The packet ID of a QoS 2 exchange that resumes with PUBREL.
    released: Option<u16>,
    waiting: Vec<Queued>,
    /// A shared subscription has no order across publishers.
    #[serde(default)]
    any_order: bool,
}

#[derive(Deserialize)]
struct Queued {
    topic: Option<String>,
    payload: Option<String>,
    qos: Option<u8>,
    /// The packet ID of a message that was in flight, and is sent again with DUP.
    number: Option<u16>,
    /// Encoded MQTT 5 properties, in hexadecimal.
    #[serde(default)]
    properties: Vec<String>,
}

/// A QoS 2 message with the packet ID of an open exchange: a retransmission, or a new message after a reboot.
#[derive(Deserialize)]
struct OpenExchange {
    login: Login,
    number: u16,
    topic: String,
    payload: String,
}

/// Messages for offline sessions, each of which may receive only the topics that its stored claims allow.
#[derive(Deserialize)]
struct Broadcast {
    login: Login,
    topics: Vec<String>,
}

#[derive(Deserialize)]
struct Output {
    name: String,
    waiting: Vec<Value>,
    dead: Vec<Value>,
}

/// A paused output that publishes in its own registry, with the payload that its waiting message must produce.
#[derive(Deserialize)]
struct LocalOutput {
    /// The registry's own login.
    login: Login,
    name: String,
    filter: String,
    payload: String,
}

/// One test, because all clusters and backups use the same addresses.
#[test]
fn a_cluster_and_its_backup_deliver_their_backlog() {
    let [oldest, .., newest] = RELEASES;
    let is_short = std::env::var_os("ROOKERY_OLDEST_AND_NEWEST_RELEASE").is_some();
    let releases: &[_] = if is_short { &[oldest, newest] } else { &RELEASES };
    for &(release, opened_at_s) in releases {
        let stored = Stored::new(release, opened_at_s);
        stored.expect_backlog(&stored.start_cluster());
        stored.expect_backlog(&[stored.restore_backup()]);
    }
}

struct Stored {
    release: &'static str,
    backlog: Backlog,
    machine: Machine,
}

impl Stored {
    fn new(release: &'static str, opened_at_s: i64) -> Self {
        let text = fs::read_to_string(file(release, "backlog.json")).expect("the file exists");
        let machine = Machine::healthy();
        let now_s = UNIX_EPOCH.elapsed().expect("1970 has passed").as_secs().cast_signed();
        machine.set_clock_offset(opened_at_s - now_s);
        Self { release, backlog: serde_json::from_str(&text).expect("the file has these fields"), machine }
    }

    fn start(&self, directory: &Path, arguments: &[&str]) -> Node {
        let mut launch = Launch::new(Path::new(binary()), directory);
        launch.arguments = arguments.iter().map(|&it| it.to_owned()).collect();
        launch.environment = self.machine.environment().to_vec();
        Node::spawn(launch)
    }

    fn start_cluster(&self) -> Vec<Node> {
        let secret = secret_file(&self.backlog.join_secret);
        let secret = secret.path().to_str().expect("the path is UTF-8");
        let peers = PEERS.join(",");
        let start = |(number, peer)| {
            let name = format!("n{number}");
            let arguments =
                ["--node-name", &name, "--peer", peer, "--join", &peers, "--join-secret-file", secret];
            self.start(&unpack(self.release, &format!("{name}.tar.gz")), &arguments)
        };
        (1..).zip(PEERS).map(start).collect()
    }

    fn restore_backup(&self) -> Node {
        let directory = janitor::new_directory("restored-").join("data");
        let mut restore = self.command();
        restore
            .args(["backup", "restore", "--pause-outputs=false"])
            .arg(file(self.release, "sealed.backup"))
            .arg("--to")
            .arg(&directory);
        script::finish(restore.arg("--key-file").arg(file(self.release, "sealed.passphrase")), "");
        // A backup does not contain the key of the outputs' secrets.
        let key = "pki/secrets.key";
        fs::create_dir_all(directory.join("pki")).expect("the directory is writable");
        fs::copy(unpack(self.release, "n1.tar.gz").join(key), directory.join(key))
            .expect("the node has the key");
        self.start(&directory, &[])
    }

    fn command(&self) -> Command {
        let mut command = Command::new(binary());
        command.envs(self.machine.environment());
        command
    }

    /// Repeats a client command until it succeeds: partitions elect their leaders after the nodes have started.
    fn run_at(&self, node: &Node, arguments: &[&str]) {
        let mut command = self.command();
        command
            .args(arguments)
            .env("ROOKERY_ENDPOINT", node.address("api").to_string())
            .env("ROOKERY_CA_FILE", node.ca_path())
            .env("ROOKERY_TOKEN_FILE", secret_file(&self.backlog.token).path());
        if !holds_within(WAIT, || command.output().is_ok_and(|output| output.status.success())) {
            script::finish(&mut command, "");
        }
    }

    fn expect_backlog(&self, nodes: &[Node]) {
        nodes.iter().for_each(Node::wait_until_listening);
        self.run_at(&nodes[0], &["cluster", "status"]);
        run(async {
            let api = Api::with_token(&nodes[0], Some(&self.backlog.token));
            for answer in &self.backlog.answers {
                answer.expect_from(&api).await;
            }
            for exchange in &self.backlog.half_sent {
                let mut publisher = exchange.login.resume(&nodes[0]).await;
                let message = Message::new(&exchange.topic, exchange.payload.as_bytes(), 2);
                publisher
                    .begin_exchange(&Message {
                        duplicate: true,
                        packet_identifier: exchange.number,
                        ..message
                    })
                    .await;
                publisher.release(exchange.number).await;
                publisher.disconnect().await;
            }
            for Broadcast { login: Login(username, password, client_id, _), topics } in
                &self.backlog.broadcasts
            {
                let connect = Connect::new(client_id).login(username, password);
                let mut publisher = Client::connected_tcp(&nodes[0], &connect).await;
                for topic in topics {
                    publisher.publish(topic, b"now").await;
                }
                publisher.disconnect().await;
            }
            let receivers = self.backlog.sessions.iter().chain(&self.backlog.commands);
            for (receiver, node) in receivers.zip(nodes.iter().cycle()) {
                receiver.expect_messages(node).await;
            }
            let webhook = Webhook::start(WEBHOOK.parse().expect("the address is valid")).await;
            for output in &self.backlog.outputs {
                for action in [&["pause"][..], &["dead", "retry"], &["resume"]] {
                    self.run_at(&nodes[0], &[&["output"], action, &[&output.name]].concat());
                }
                output.expect_records(&webhook).await;
            }
            for output in &self.backlog.local_outputs {
                self.expect_local_output(&nodes[0], output).await;
            }
        });
    }

    async fn expect_local_output(&self, node: &Node, output: &LocalOutput) {
        let Login(registry, password, client_id, _) = &output.login;
        let mut reader =
            Client::connected_tcp(node, &Connect::new(client_id).login(registry, password)).await;
        reader.subscribe_one(&output.filter).await;
        self.run_at(node, &["output", "resume", &output.name, "--registry-id", registry]);
        let mut message = reader.receive().await;
        while message.retain {
            message = reader.receive().await;
        }
        assert_eq!(message.text(), output.payload, "output {} of {registry}", output.name);
    }
}

/// The janitor removes the file.
fn secret_file(secret: &str) -> tempfile::NamedTempFile {
    let file = tempfile::Builder::new().disable_cleanup(true).tempfile_in(janitor::directory());
    let file = file.expect("the directory is writable");
    fs::write(&file, secret).expect("the file is writable");
    file
}

impl Login {
    async fn resume(&self, node: &Node) -> Client {
        let Self(username, password, client_id, level) = self;
        let connect =
            Connect::new(client_id).login(username, password).version_5(*level == 5).persistent(3600);
        let client = Client::connected_tcp(node, &connect).await;
        assert!(client.session_present(), "the session {client_id} of {username} is present");
        client
    }
}

impl Receiver {
    async fn expect_messages(&self, node: &Node) {
        let mut client = self.login.resume(node).await;
        if let Some(packet_id) = self.released {
            client.acknowledges = false;
            assert_eq!(client.next().await, Some(Packet::PubRel(packet_id)));
            client.send(&packet::acknowledgement(packet::PUBCOMP, packet_id)).await;
            client.acknowledges = true;
        }
        let mut received = client.receive_exactly(self.waiting.len()).await;
        for queued in &self.waiting {
            let position = received.iter().position(|message| queued.matches(message));
            let Some(position) = position.filter(|position| *position == 0 || self.any_order) else {
                panic!("session {} expected {:?}, got {:?}", self.login.2, queued.payload, received[0]);
            };
            received.remove(position);
        }
        client.disconnect().await;
    }
}

impl Queued {
    fn matches(&self, message: &Message) -> bool {
        let is_long = message.payload.len() >= LONG_PAYLOAD_BYTES;
        let payload = if is_long { hexadecimal(&Sha256::digest(&message.payload)) } else { message.text() };
        self.payload.as_ref().is_none_or(|expected| *expected == payload)
            && self.topic.as_ref().is_none_or(|topic| *topic == message.topic)
            && self.number.is_none_or(|number| message.duplicate && number == message.packet_identifier)
            && self.qos.is_none_or(|qos| qos == message.quality)
            && self.properties.iter().all(|property| hexadecimal(&message.properties).contains(property))
    }
}

impl Output {
    async fn expect_records(&self, webhook: &Webhook) {
        let expected: Vec<_> = self.waiting.iter().chain(&self.dead).collect();
        // Webhooks get each record at least once.
        let mut records: Vec<Value> = Vec::new();
        until(&format!("output {} has sent its backlog", self.name), || {
            for line in webhook.bodies(&format!("/{}", self.name)).iter().flat_map(|body| body.lines()) {
                let record: Value = serde_json::from_str(line).expect("each line is JSON");
                if records.iter().all(|known| known["id"] != record["id"]) {
                    records.push(record);
                }
            }
            records.len() >= expected.len()
        })
        .await;
        assert_eq!(records.len(), expected.len(), "{records:?}");
        for (expected, record) in expected.into_iter().zip(&records) {
            assert!(is_within(expected, record), "output {} expected {expected}, got {record}", self.name);
        }
    }
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
