//! What a release has stored opens whole: its data directory and its backups, as the real release wrote them, are
//! compared through the API and MQTT with what that release answered. README.md lists the files.

mod queues;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::{Buf as _, BufMut as _, Bytes};
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor, SerializeOptions};
use rookery_harness::paths::{binary, repository};
use rookery_harness::{
    api::{Api, Authorized, Entity},
    certificates::Certificate,
    client::Client,
    fixture::{Fixture, PASSWORD, Role, unique_client_id},
    janitor,
    node::Node,
    packet::Connect,
    runtime::{eventually, run},
    script,
    tls::TlsOptions,
};
use serde::Deserialize;
use serde_json::{Value, json};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Code, Request, Status};

/// The releases without queues. [`queues`] opens the later ones.
const RELEASES: [&str; 2] = ["0.1.0", "0.2.0"];

#[test]
fn data_directories_open_and_open_again() {
    for release in RELEASES {
        let node = Node::start_in(binary(), &unpack(release, "data.tar.gz"), &["--node-name", "alone"]);
        let content = Content::of(release, "data.json");
        run(content.expect_in(&node));
        // Now the log has entries of both versions.
        node.terminate();
        assert!(node.wait().success(), "{release}: {}", node.log().tail(20));
        let node = node.restart();
        run(content.expect_answers(&node));
        run(content.expect_sessions_on_request(&node));
    }
}

/// Earlier releases can hold an older format. Such a directory switches to the newest format before it serves.
#[test]
fn directories_that_held_an_old_format_switch_at_their_start() {
    for format in [2, 4, 9, 10] {
        let archive = format!("format-{format}.tar.gz");
        let directory = unpack("held", &archive);
        let mut held = Node::command(Path::new(binary()), &directory);
        let refused = held.env("ROOKERY_CLUSTER__HOLD_FORMAT", format.to_string()).output().expect("it runs");
        let said = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success() && said.contains("cluster.hold_format must be"), "{said}");
        script::finish(Command::new("diff").arg("-r").arg(&directory).arg(unpack("held", &archive)), "");

        let node = Node::start_in(binary(), &directory, &["--node-name", "n1"]);
        let content = Content::of("held", &format!("format-{format}.json"));
        run(async {
            let api = Api::with_token(&node, Some(&content.tokens["administrator"]));
            let status = call(&api, "rookery.admin.v1.ClusterService/GetStatus", &json!({})).await;
            let status = status.expect("the node answers");
            assert_eq!(status["format"], status["nodes"][0]["newest_format"], "{status}");
            content.expect_in(&node).await;
            let has_database = || directory.join("raft/log/version").exists();
            eventually("the log is in segments", async || (!has_database()).then_some(())).await;
        });
        run(content.expect_answers(&node.kill_and_restart()));
    }
}

#[test]
fn backups_are_restored() {
    for release in RELEASES {
        let node = restore(&file(release, "plain.backup"), None);
        let content = Content::of(release, "data.json");
        run(content.expect_in(&node));
        run(content.expect_sessions_on_request(&node));
    }
}

#[test]
fn encrypted_backups_are_restored() {
    for release in RELEASES {
        let node = restore(&file(release, "sealed.backup"), Some(&file(release, "sealed.passphrase")));
        run(Content::of(release, "sealed.json").expect_in(&node));
    }
}

#[test]
fn a_backup_has_the_setting_and_neither_sessions_nor_wills() {
    let (node, backup) = (Node::start(binary()), janitor::new_directory("backup-").join("sessions.backup"));
    let (broker, sleeper) = run(async {
        let fixture = Fixture::create(&node).await;
        let broker = fixture.entity(Role::B).clone();
        fixture.api.add_password(&broker, PASSWORD).await.expect("the password is added");
        fixture.api.set_session_expiry(&broker, 3600).await;
        let sleeper = Connect::new("sleeper").login(broker.id(), PASSWORD).clean_session(false);
        leave_subscribed(&node, &sleeper, "#").await;
        let with_will = Connect::new("pump").will("status", b"offline", 1, true);
        let mut pump = fixture.connect_with(Role::B, &with_will).await;
        pump.publish("news", b"waits").await;

        let mut command = Command::new(binary());
        command
            .args(["backup", "create", "--queues=false"])
            .arg(&backup)
            .arg("--data-dir")
            .arg(node.data_directory());
        script::finish(command.arg("--endpoint").arg(node.address("api").to_string()), "");
        (broker, sleeper)
    });
    let restored = restore(&backup, None);
    run(async {
        assert!(!leave_subscribed(&restored, &sleeper, "#").await, "no session is present");
        connect(&restored, broker.id(), PASSWORD).await.publish("news", b"new").await;
        assert_eq!(Client::connected_tcp(&restored, &sleeper).await.receive().await.text(), "new");
        subscriber(&restored, broker.id(), PASSWORD, "status").await.expect_nothing().await;
    });
}

/// Subscribes and disconnects; returns whether a session was present.
async fn leave_subscribed(node: &Node, connect: &Connect, filter: &str) -> bool {
    let mut client = Client::connected_tcp(node, connect).await;
    assert_eq!(client.subscribe_one(filter).await, 1);
    let was_present = client.session_present();
    client.disconnect().await;
    was_present
}

/// Names the file in the output, which a failed test shows.
fn file(release: &str, name: &str) -> PathBuf {
    println!("{release}/{name}");
    repository().join("tests/releases").join(release).join(name)
}

fn unpack(release: &str, archive: &str) -> PathBuf {
    let directory = janitor::new_directory("release-");
    let mut tar = Command::new("tar");
    script::finish(tar.arg("-xzf").arg(file(release, archive)).arg("-C").arg(&directory), "");
    directory
}

fn restore(backup: &Path, key: Option<&Path>) -> Node {
    let directory = janitor::new_directory("restored-").join("data");
    let mut command = Command::new(binary());
    command.args(["backup", "restore", "--pause-outputs=false"]).arg(backup).arg("--to").arg(&directory);
    if let Some(key) = key {
        command.arg("--key-file").arg(key);
    }
    script::finish(&mut command, "");
    Node::start_in(binary(), &directory, &[])
}

/// What a release has answered about its data.
#[derive(Deserialize)]
struct Content {
    /// Where the certificates of the logins are.
    #[serde(skip)]
    certificates: PathBuf,
    tokens: BTreeMap<String, String>,
    answers: Vec<Answer>,
    codes: Vec<Verdict>,
    logins: Vec<Login>,
    stored: Vec<Stored>,
    deliveries: Vec<Delivery>,
}

#[derive(Deserialize)]
struct Answer {
    method: String,
    request: Value,
    answer: Value,
}

impl Answer {
    async fn expect_from(&self, api: &Api) {
        let Self { method, request, answer } = self;
        let mut answer = answer.clone();
        // The switch to format 11 makes default queue limits `auto` and monitoring private, and changes nothing else.
        if replace_default_limits(&mut answer) {
            let is_switched = async || {
                is_within(&answer["device_queue"], &call(api, method, request).await.ok()?["device_queue"])
                    .then_some(())
            };
            eventually("default limits are auto", is_switched).await;
        }
        if answer["private_monitoring"] == false {
            answer["private_monitoring"] = Value::Bool(true);
            let is_private =
                async || (call(api, method, request).await.ok()?["private_monitoring"] == true).then_some(());
            eventually("monitoring is private", is_private).await;
        }
        let found = call(api, method, request).await;
        let found = found.unwrap_or_else(|status| panic!("{method} {request}: {status}"));
        assert!(is_within(&answer, &found), "{method} {request}\nbefore: {answer}\nnow:    {found}");
    }
}

/// Replaces each queue limit that has the default of earlier releases by `auto`. Returns whether there was one.
fn replace_default_limits(settings: &mut Value) -> bool {
    let defaults = [
        ("device_queue", "messages", json!("65536"), "auto_messages"),
        ("device_queue", "bytes", json!("16777216"), "auto_bytes"),
        ("device_queue", "age_s", json!(604_800), "auto_age"),
        ("backend_queue", "messages", json!("0"), "auto_messages"),
        ("backend_queue", "bytes", json!("1073741824"), "auto_bytes"),
        ("backend_queue", "age_s", json!(604_800), "auto_age"),
    ];
    let mut has_replaced = false;
    for (queue, limit, default, auto) in defaults {
        let limits = settings.get_mut(queue).and_then(Value::as_object_mut);
        if let Some(limits) = limits.filter(|it| it.get(limit) == Some(&default)) {
            limits.remove(limit);
            limits.insert(auto.to_owned(), Value::Bool(true));
            has_replaced = true;
        }
    }
    has_replaced
}

/// The status code of a call with a token: what is deleted stays so, and roles hold.
#[derive(Deserialize)]
struct Verdict {
    token: String,
    method: String,
    request: Value,
    code: String,
}

#[derive(Deserialize)]
struct Login {
    what: String,
    id: String,
    password: Option<String>,
    certificate: Option<String>,
    connack: u8,
}

/// All messages that a new subscription gets, in Base64 by topic.
#[derive(Deserialize)]
struct Stored {
    id: String,
    password: String,
    filter: String,
    messages: BTreeMap<String, String>,
}

/// A message that aliases or topic rules carry from one login to another.
#[derive(Deserialize)]
struct Delivery {
    from: (String, String),
    topic: String,
    to: (String, String),
    filter: String,
    arrives: String,
}

impl Content {
    fn of(release: &str, name: &str) -> Self {
        let text = fs::read_to_string(file(release, name)).expect("the file is there");
        let content = serde_json::from_str(&text).expect("it has these fields");
        Self { certificates: unpack(release, "certificates.tar.gz"), ..content }
    }

    async fn expect_in(&self, node: &Node) {
        self.expect_answers(node).await;
        for Verdict { token, method, request, code } in &self.codes {
            let answer = call(&Api::with_token(node, Some(&self.tokens[token])), method, request).await;
            let found = answer.map_or_else(|status| status.code(), |_| Code::Ok);
            assert_eq!(format!("{found:?}"), *code, "{method} {request} as {token}");
        }
        for Stored { id, password, filter, messages } in &self.stored {
            let received = subscriber(node, id, password, filter).await.receive_exactly(messages.len()).await;
            assert!(received.iter().all(|message| message.retain), "{filter}");
            let found = received.into_iter().map(|it| (it.topic, BASE64_STANDARD.encode(it.payload)));
            assert_eq!(found.collect::<BTreeMap<_, _>>(), *messages, "{filter}");
        }
        for Delivery { from, topic, to, filter, arrives } in &self.deliveries {
            let mut subscriber = subscriber(node, &to.0, &to.1, filter).await;
            connect(node, &from.0, &from.1).await.publish(topic, b"live").await;
            let mut message = subscriber.receive().await;
            while message.retain {
                message = subscriber.receive().await;
            }
            assert_eq!((&message.topic, message.text().as_str()), (arrives, "live"));
        }
        for login in &self.logins {
            assert_eq!(self.connack(node, login).await, login.connack, "{}", login.what);
        }
    }

    async fn expect_answers(&self, node: &Node) {
        let api = Api::with_token(node, Some(&self.tokens["administrator"]));
        for answer in &self.answers {
            answer.expect_from(&api).await;
        }
    }

    /// Registries and brokers of a release keep no sessions until they are told to, and new ones do.
    async fn expect_sessions_on_request(&self, node: &Node) {
        let api = Api::with_token(node, Some(&self.tokens["administrator"]));
        let spaces = self.spaces();
        for space in &spaces {
            assert_eq!(api.settings(space).await.session_expiry_s, Some(0), "{space:?}");
        }
        let new = api.create_broker().await.expect("a broker is created");
        assert_eq!(api.settings(&new).await.session_expiry_s, Some(7 * 24 * 3600));

        let sleeper = |(id, password): &(String, String)| {
            Connect::new("sleeper").login(id, password).clean_session(false)
        };
        for Delivery { to, filter, .. } in &self.deliveries {
            leave_subscribed(node, &sleeper(to), filter).await;
            assert!(!leave_subscribed(node, &sleeper(to), filter).await, "{to:?} has no session");
        }
        for space in &spaces {
            api.set_session_expiry(space, 3600).await;
        }
        for Delivery { from, topic, to, filter, arrives } in &self.deliveries {
            leave_subscribed(node, &sleeper(to), filter).await;
            let text = unique_client_id();
            connect(node, &from.0, &from.1).await.publish(topic, text.as_bytes()).await;
            let mut client = Client::connected_tcp(node, &sleeper(to)).await;
            assert!(client.session_present(), "{to:?} has a session");
            let mut message = client.receive().await;
            while message.text() != text {
                message = client.receive().await;
            }
            assert_eq!(&message.topic, arrives);
        }
    }

    /// The registries and brokers that the release has listed.
    fn spaces(&self) -> Vec<Entity> {
        let ids = |key: &'static str| {
            let listed = self.answers.iter().filter_map(move |it| it.answer[key].as_array()).flatten();
            listed.map(|space| space["id"].as_str().expect("it has an id").to_owned())
        };
        let (registries, brokers) =
            (ids("registries").map(Entity::Registry), ids("brokers").map(Entity::Broker));
        let spaces: Vec<_> = registries.chain(brokers).collect();
        assert!(spaces.len() > 1 && !self.deliveries.is_empty(), "there is something to check");
        spaces
    }

    async fn connack(&self, node: &Node, login: &Login) -> u8 {
        let certificate = login.certificate.as_ref().map(|name| {
            let path = self.certificates.join(name);
            let pem = fs::read_to_string(&path).expect("the archive has it");
            Certificate { key_pem: pem.clone(), pem, key_path: path.clone(), path }
        });
        let options = TlsOptions { certificate, ..TlsOptions::default() };
        let mut connect = Connect::new(&unique_client_id());
        if let Some(password) = &login.password {
            connect = connect.login(&login.id, password);
        }
        let client = Client::tls(node.address("mqtts"), &node.ca_pem(), &options).await;
        client.expect("the handshake succeeds").connect(&connect).await
    }
}

/// Whether `now` is `before`, but for fields that were added. A list has the same entries in the same order.
fn is_within(before: &Value, now: &Value) -> bool {
    match (before, now) {
        (Value::Object(before), Value::Object(_)) => before.iter().all(|(key, it)| is_within(it, &now[key])),
        (Value::Array(before), Value::Array(now)) => {
            before.len() == now.len() && before.iter().zip(now).all(|(before, now)| is_within(before, now))
        }
        _ => before == now,
    }
}

async fn connect(node: &Node, id: &str, password: &str) -> Client {
    Client::connected_tcp(node, &Connect::new(&unique_client_id()).login(id, password)).await
}

async fn subscriber(node: &Node, id: &str, password: &str, filter: &str) -> Client {
    let mut client = connect(node, id, password).await;
    assert_eq!(client.subscribe_one(filter).await, 1, "{id} subscribes to {filter}");
    client
}

/// Calls `package.Service/Method`, with request and answer as JSON.
async fn call(api: &Api, path: &str, request: &Value) -> Result<Value, Status> {
    let method = method(path);
    let request = DynamicMessage::deserialize(method.input(), request).expect("the request is still valid");
    let (channel, bearer) = api.parts();
    let mut client = tonic::client::Grpc::new(Authorized::new(channel, bearer));
    client.ready().await.expect("the channel is lazy, so always ready");
    let path = format!("/{path}").parse().expect("it is a path");
    let answer = client.unary(Request::new(request), path, Dynamic(method.output())).await?.into_inner();
    let options = SerializeOptions::new().use_proto_field_name(true);
    Ok(answer.serialize_with_options(serde_json::value::Serializer, &options).expect("it has a JSON form"))
}

fn method(path: &str) -> MethodDescriptor {
    static POOL: LazyLock<DescriptorPool> =
        LazyLock::new(|| DescriptorPool::decode(rookery_proto::FILE_DESCRIPTOR_SET).expect("they are valid"));
    let (service, name) = path.split_once('/').expect("a service and a method");
    let method = POOL.get_service_by_name(service).and_then(|it| it.methods().find(|it| it.name() == name));
    method.unwrap_or_else(|| panic!("{path} is gone"))
}

/// The codec of a call whose answer has this type.
#[derive(Clone)]
struct Dynamic(MessageDescriptor);

impl Codec for Dynamic {
    type Encode = DynamicMessage;
    type Decode = DynamicMessage;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        self.clone()
    }

    fn decoder(&mut self) -> Self {
        self.clone()
    }
}

impl Encoder for Dynamic {
    type Item = DynamicMessage;
    type Error = Status;

    fn encode(&mut self, message: DynamicMessage, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message.encode_to_vec());
        Ok(())
    }
}

impl Decoder for Dynamic {
    type Item = DynamicMessage;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<DynamicMessage>, Status> {
        let bytes: Bytes = buffer.copy_to_bytes(buffer.remaining());
        let message = DynamicMessage::decode(self.0.clone(), bytes);
        message.map(Some).map_err(|error| Status::internal(error.to_string()))
    }
}
