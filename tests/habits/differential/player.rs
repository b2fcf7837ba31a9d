//! Plays a script on a broker, with a backend and two observers.
//!
//! Nothing waits for a fixed time. The device's last packet before it leaves is a *marker*, which tells the connected
//! observer that the broker has processed the rest. On Rookery, observers also wait for as many messages as they had on
//! the reference, and any further message arrives before the final marker. If Rookery is the reference itself, they
//! wait for as many as the script sends.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    time::{Duration, Instant},
};

use rookery_harness::{
    api::Entity,
    client::{Client, Outcome as PublishOutcome},
    cluster::Cluster,
    latency::Latency,
    packet::{self, Connect, Message, Packet},
    runtime::let_time_pass,
};

use super::{
    outcome::{Deliveries, Outcome, Seen},
    script::{Conditions, Ending, Publication, Script, Step, Visit},
    usual_latency,
};
use crate::{connection::Connection, login};

/// Rookery's responses wait at least this long for a backlog.
const BACKLOG_WAIT: Duration = Duration::from_millis(1500);
const DISCONNECT_WITH_WILL: [u8; 3] = [0xe0, 1, 0x04];
/// The topics of the marker after each connection, and of the final one.
const MARKER: &str = "marker";
const END: &str = "end";
/// The backend's marker for a device that reads everything.
const SYNC: &str = "sync";

#[derive(Clone, Copy)]
pub enum Broker<'a> {
    Mosquitto(SocketAddr),
    Rookery(&'a Cluster, Logins<'a>),
}

#[derive(Clone, Copy)]
pub struct Logins<'a> {
    /// A broker namespace or a registry.
    pub space: &'a Entity,
    /// The script's device, if the space is a registry.
    pub device: Option<&'a Entity>,
}

impl Broker<'_> {
    pub fn connect(self, client_id: &str, is_persistent: bool) -> Connect {
        let connect = match self {
            Self::Mosquitto(_) => Connect::new(client_id).keep_alive_s(600),
            Self::Rookery(_, logins) => login(logins.space, client_id),
        };
        if is_persistent { connect.persistent(3600) } else { connect }
    }

    /// The same broker, for the device's connections.
    fn for_device(self) -> Self {
        match self {
            Self::Rookery(cluster, Logins { device: Some(space), .. }) => {
                Self::Rookery(cluster, Logins { space, device: None })
            }
            _ => self,
        }
    }

    /// A script's topic or filter. In a registry, most are built-in topics of the device, and the rest custom topics.
    fn topic(self, seed: u64, relative: &str) -> String {
        let Self::Rookery(_, Logins { device: Some(device), .. }) = self else {
            return format!("{seed}/{relative}");
        };
        let kind = match relative.split('/').collect::<Vec<_>>()[..] {
            ["out", "#"] => "+",
            ["out", "stored", _] | ["out", _, "b"] => "state",
            ["out", ..] => "events",
            ["in", "a"] => "commands",
            ["in", "b", ..] => "config",
            _ => return format!("{seed}/{relative}"),
        };
        format!("$devices/{}/{kind}/{relative}", device.id())
    }

    pub fn address(self, node: usize) -> SocketAddr {
        match self {
            Self::Mosquitto(address) => address,
            Self::Rookery(cluster, _) => cluster.node(node).address("mqtt"),
        }
    }

    /// A client that waits for every response.
    pub async fn client(self, node: usize, client_id: &str, is_persistent: bool) -> Client {
        let mut client = Client::tcp(self.address(node)).await;
        assert_eq!(
            client.connect(&self.connect(client_id, is_persistent)).await,
            0,
            "CONNACK of {client_id}"
        );
        client
    }
}

struct Player<'a> {
    script: &'a Script,
    broker: Broker<'a>,
    backend: Client,
    observer: Client,
    outcome: Outcome,
    /// Packet IDs are never reused, because the device does not resend what it has left unanswered.
    last_identifier: u16,
}

/// The device's side of one connection.
struct Device {
    connection: Connection,
    unwritten: Vec<Vec<u8>>,
    /// The packet IDs of the unanswered requests, and the number of unanswered PINGREQs.
    unanswered: BTreeSet<u16>,
    pings: usize,
    /// The packet IDs of the QoS 2 messages that await their PUBREL.
    unreleased: BTreeSet<u16>,
    opened_at: Instant,
    has_connack: bool,
    has_response: bool,
    has_sync: bool,
    received: Vec<Message>,
    seen: Seen,
}

/// `expected` is the outcome on the reference.
pub async fn play(script: &Script, broker: Broker<'_>, expected: Option<&Outcome>) -> Outcome {
    let name = |role: &str| format!("{role}-{}", script.seed);
    let [outgoing, end] = ["out/#", END].map(|it| broker.topic(script.seed, it));
    let filters = [(outgoing.as_str(), 2), (end.as_str(), 2)];
    let mut archive = broker.client(0, &name("archive"), true).await;
    archive.subscribe(&filters).await;
    archive.disconnect().await;
    let (observer, backend) = connect_peers(script, broker).await;
    let mut player =
        Player { script, broker, backend, observer, outcome: Outcome::default(), last_identifier: 0 };
    for visit in &script.visits {
        player.visit(visit, expected).await;
    }
    let mut archive = broker.client(0, &name("archive"), true).await;
    let mut queued = Deliveries::default();
    let sent = player.sent(script.visits.len()).filter(|quality| *quality > 0).count();
    while queued.count() < expected.map_or(sent, |it| it.queued.count()) {
        Some(archive.receive().await).iter().filter(|it| it.quality > 0).for_each(|it| queued.add(it));
    }
    let mut late = broker.client(2, &name("late"), false).await;
    late.subscribe(&filters).await;
    // QoS 2 messages may be slower than any others, so the final marker is one too.
    player.backend.try_publish_message(Message::new(&end, b"", 2)).await;
    let Player { mut outcome, mut observer, .. } = player;
    read_to_marker(&mut observer, &end).await.iter().for_each(|it| outcome.live.add(it));
    read_to_marker(&mut late, &end).await.iter().for_each(|it| outcome.retained.add(it));
    read_to_marker(&mut archive, &end).await.iter().filter(|it| it.quality > 0).for_each(|it| queued.add(it));
    Outcome { queued, ..outcome }
}

/// Connects the observer and the backend. The observer skips the messages that are stored already.
async fn connect_peers(script: &Script, broker: Broker<'_>) -> (Client, Client) {
    let [outgoing, end, marker] = ["out/#", END, MARKER].map(|it| broker.topic(script.seed, it));
    let mut observer = broker.client(1, &format!("observer-{}", script.seed), false).await;
    observer.subscribe(&[(&outgoing, 2), (&end, 2), (&marker, 2)]).await;
    let mut backend = broker.client(2, &format!("backend-{}", script.seed), false).await;
    backend.publish(&marker, b"").await;
    read_to_marker(&mut observer, &marker).await;
    (observer, backend)
}

pub async fn read_to_marker(client: &mut Client, marker: &str) -> Vec<Message> {
    let mut messages = Vec::new();
    loop {
        match client.receive().await {
            message if message.topic == marker => return messages,
            message => messages.push(message),
        }
    }
}

impl Player<'_> {
    fn topic(&self, relative: &str) -> String {
        self.broker.topic(self.script.seed, relative)
    }

    /// The QoS of each message that the first `visits` send to observers. Empty for Mosquitto, which needs no waiting.
    fn sent(&self, visits: usize) -> impl Iterator<Item = u8> {
        let visits = if matches!(self.broker, Broker::Mosquitto(_)) { 0 } else { visits };
        self.script.visits[..visits].iter().flat_map(Visit::observable)
    }

    /// Restarts the visit's node, and sets the time of an fsync.
    async fn prepare(&mut self, conditions: &Conditions) {
        let Broker::Rookery(cluster, _) = self.broker else { return };
        if let Some(node) = conditions.restart {
            cluster.stop(node);
            cluster.restart(node);
            cluster.wait_until_all_ready();
            cluster.run(node, &["cluster", "wait"]);
            (self.observer, self.backend) = connect_peers(self.script, self.broker).await;
        }
        if let Some(milliseconds) = conditions.fsync_ms {
            cluster.set_latency(Latency { fsync: Duration::from_millis(milliseconds), ..usual_latency() });
        }
    }

    fn message(&self, publication: &Publication) -> Message {
        let Publication { topic, payload, quality, retain } = publication;
        Message { retain: *retain, ..Message::new(&self.topic(topic), payload.as_bytes(), *quality) }
    }

    async fn visit(&mut self, visit: &Visit, expected: Option<&Outcome>) {
        let number = self.outcome.visits.len();
        self.prepare(&visit.conditions).await;
        for publication in &visit.before {
            self.publish_to_device(publication).await;
        }
        let mut device = self.connect(visit).await;
        for step in &visit.steps {
            self.step(&mut device, visit, step).await;
        }
        if visit.reads_all {
            self.step(&mut device, visit, &Step::Subscribe(vec![(SYNC, 2)])).await;
            device.wait(visit).await;
            self.backend.try_publish_message(Message::new(&self.topic(SYNC), b"", 2)).await;
            // The marker can overtake the later pages of a persistent subscription's retained messages.
            let last = expected.filter(|_| number + 1 == self.script.visits.len());
            let due: Vec<_> = last.iter().flat_map(|it| it.kept.difference(&self.outcome.kept)).collect();
            while !device.has_sync || !device.unreleased.is_empty() || !device.has_received(&due) {
                device.read(visit).await;
            }
        }
        if !visit.conditions.returns_at_once {
            device.unwritten.push(Message::new(&self.topic(MARKER), b"", 0).encode());
        }
        match visit.ending {
            Ending::Disconnect => device.unwritten.push(packet::DISCONNECT.into()),
            Ending::DisconnectWithWill => device.unwritten.push(DISCONNECT_WITH_WILL.into()),
            Ending::Close => {}
        }
        device.write().await;
        let Device { connection, received, mut seen, .. } = device;
        match self.broker {
            Broker::Mosquitto(_) => connection.close_patiently().await,
            Broker::Rookery(..) if visit.conditions.closes_patiently => connection.close_patiently().await,
            Broker::Rookery(..) => drop(connection),
        }
        for message in received {
            if self.script.is_persistent && message.quality > 0 {
                if self.outcome.kept.insert((message.topic.clone(), message.text())) {
                    self.outcome.kept_order.entry(message.topic.clone()).or_default().push(message.text());
                }
            } else if !self.script.is_persistent && visit.reads_all {
                seen.messages.add(&message);
            }
        }
        if !visit.conditions.returns_at_once {
            self.observe(expected.map(|it| it.visits[number].observed)).await;
        }
        if let (Broker::Rookery(cluster, _), Some(_)) = (self.broker, visit.conditions.fsync_ms) {
            cluster.set_latency(usual_latency());
        }
        self.outcome.visits.push(Seen { observed: self.outcome.live.count(), ..seen });
    }

    /// Returns once the broker has processed the message.
    async fn publish_to_device(&mut self, publication: &Publication) {
        let mut message = self.message(publication);
        if message.quality == 0 {
            self.backend.send(&message.encode()).await;
            message = Message { retain: true, ..Message::new(&self.topic("unobserved"), b"1", 1) };
        }
        assert_eq!(self.backend.try_publish_message(message).await, PublishOutcome::Acknowledged);
    }

    async fn connect(&self, visit: &Visit) -> Device {
        let name = format!("device-{}", self.script.seed);
        let client_id = self.script.client_id.of(&name, self.outcome.visits.len());
        let mut connect = self.broker.for_device().connect(&client_id, self.script.is_persistent);
        connect = connect.version_5(self.script.speaks_5);
        if let Some(will) = visit.will.as_ref().map(|will| self.message(will)) {
            connect = connect.will(&will.topic, &will.payload, will.quality, will.retain);
        }
        let connection = match self.broker {
            Broker::Mosquitto(address) => Connection::open_tcp(address, &connect).await,
            Broker::Rookery(cluster, _) => {
                Connection::open(&cluster.node(visit.node), visit.transport, &connect).await
            }
        };
        Device::new(connection)
    }

    async fn step(&mut self, device: &mut Device, visit: &Visit, step: &Step) {
        self.last_identifier += 1;
        let identifier = self.last_identifier;
        let packet = match step {
            Step::Subscribe(filters) => {
                let filters: Vec<_> =
                    filters.iter().map(|(it, quality)| (self.topic(it), *quality)).collect();
                let filters: Vec<_> = filters.iter().map(|(it, quality)| (it.as_str(), *quality)).collect();
                packet::subscribe(identifier, &filters)
            }
            Step::Unsubscribe(filter) => packet::unsubscribe(identifier, &[&self.topic(filter)]),
            Step::Publish(it) if it.quality == 0 => return device.unwritten.push(self.message(it).encode()),
            Step::Publish(it) => Message { packet_identifier: identifier, ..self.message(it) }.encode(),
            Step::Burst(burst) => {
                for publication in burst.publications() {
                    Box::pin(self.step(device, visit, &Step::Publish(publication))).await;
                }
                return;
            }
            Step::Ping => {
                device.pings += 1;
                return device.unwritten.push(packet::PINGREQ.into());
            }
            Step::Pause(milliseconds) => {
                device.write().await;
                return let_time_pass(Duration::from_millis(*milliseconds)).await;
            }
            Step::Wait => return device.wait(visit).await,
        };
        device.unanswered.insert(identifier);
        device.unwritten.push(packet);
    }

    /// Reads the messages of the connection that has just ended, including its will.
    async fn observe(&mut self, expected: Option<usize>) {
        let marker = self.topic(MARKER);
        let mut messages = read_to_marker(&mut self.observer, &marker).await;
        if matches!(self.broker, Broker::Mosquitto(_)) {
            self.backend.try_publish_message(Message::new(&marker, b"", 2)).await;
            messages.extend(read_to_marker(&mut self.observer, &marker).await);
        }
        messages.iter().for_each(|it| self.outcome.live.add(it));
        let sent = self.sent(self.outcome.visits.len() + 1).count();
        while self.outcome.live.count() < expected.unwrap_or(sent) {
            self.outcome.live.add(&self.observer.receive().await);
        }
    }
}

impl Device {
    fn new(connection: Connection) -> Self {
        Self {
            connection,
            unwritten: Vec::new(),
            unanswered: BTreeSet::new(),
            pings: 0,
            unreleased: BTreeSet::new(),
            opened_at: Instant::now(),
            has_connack: false,
            has_response: false,
            has_sync: false,
            received: Vec::new(),
            seen: Seen::default(),
        }
    }

    /// Whether all these topics and payloads have arrived.
    fn has_received(&self, messages: &[&(String, String)]) -> bool {
        let has = |(topic, text): &&(String, String)| {
            self.received.iter().any(|it| it.topic == *topic && it.text() == *text)
        };
        messages.iter().all(has)
    }

    async fn write(&mut self) {
        if !self.unwritten.is_empty() {
            self.connection.send(&std::mem::take(&mut self.unwritten)).await;
        }
    }

    async fn wait(&mut self, visit: &Visit) {
        self.write().await;
        while !self.has_connack || !self.unanswered.is_empty() || self.pings > 0 {
            self.read(visit).await;
        }
    }

    /// Handles one packet as a client library would.
    async fn read(&mut self, visit: &Visit) {
        let packet = self.connection.next().await;
        let is_response = matches!(packet, Packet::SubAck { .. } | Packet::PubAck(_) | Packet::PingResp);
        if is_response && !std::mem::replace(&mut self.has_response, true) {
            let is_new =
                |it: &Publication| !it.retain && self.received.iter().any(|got| got.text() == it.payload);
            self.seen.had_new_backlog_first = visit.before.iter().any(is_new);
            self.seen.had_backlog_first |= self.opened_at.elapsed() > BACKLOG_WAIT;
        }
        self.seen.had_backlog_first |=
            !self.has_response && matches!(packet, Packet::Publish(_) | Packet::PubRel(_));
        let answer = |first_byte, identifier| packet::acknowledgement(first_byte, identifier);
        match packet {
            Packet::ConnAck { session_present, code: 0 } => {
                (self.has_connack, self.seen.session_present) = (true, session_present);
            }
            Packet::Publish(message) => self.receive(message),
            Packet::PubRel(identifier) => {
                self.unreleased.remove(&identifier);
                self.unwritten.push(answer(packet::PUBCOMP, identifier));
            }
            Packet::PubRec(identifier) if self.unanswered.contains(&identifier) => {
                self.unwritten.push(answer(packet::PUBREL, identifier));
            }
            Packet::PubRec(_) => {}
            Packet::PubAck(identifier) | Packet::PubComp(identifier) => {
                assert!(self.unanswered.remove(&identifier), "{packet:?} answers nothing");
            }
            Packet::SubAck { packet_identifier: identifier, .. } | Packet::UnsubAck(identifier) => {
                assert!(self.unanswered.remove(&identifier), "{packet:?} answers nothing");
                self.seen.subscriptions.push(packet);
            }
            Packet::PingResp => self.pings -= 1,
            other => panic!("the device has received {other:?}"),
        }
        self.write().await;
    }

    fn receive(&mut self, message: Message) {
        let identifier = message.packet_identifier;
        match message.quality {
            0 => {}
            1 => self.unwritten.push(packet::puback(identifier)),
            _ => {
                self.unreleased.insert(identifier);
                self.unwritten.push(packet::acknowledgement(packet::PUBREC, identifier));
            }
        }
        if message.topic.ends_with(SYNC) {
            self.has_sync = true;
        } else {
            self.received.push(message);
        }
    }
}
