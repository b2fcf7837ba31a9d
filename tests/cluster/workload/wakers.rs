//! Devices that sleep long enough to be attached lazily, have small queues and short session expiries, and stay only
//! for a SUBACK and a PUBACK.
//!
//! Each device checks its own history. An acknowledged message must arrive within three wakes at which its partition
//! was serving, and a session must be present until it expires.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use rookery_harness::{
    api::Entity,
    cluster::Cluster,
    fixture::PASSWORD,
    packet::{self, Connect, Message, Packet},
    runtime::let_time_pass,
    wire::Wire,
};
use rookery_proto::rookery::{
    admin::v1::ListSessionsRequest,
    fleet::v1::{QueueLimits, Settings},
};
use tokio::{sync::watch, task::JoinSet, time::timeout};

use super::requests::{PATIENCE, connect, request};

const DEVICES: u32 = 12;
/// Longer than the pause after which a connection counts as a wake.
const SLEEP: Duration = Duration::from_secs(31);
const QUEUE_MESSAGES: usize = 4;
const SESSION_EXPIRY: Duration = Duration::from_secs(150);
/// A slower wake may have used up the wait for its backlog.
const QUICK: Duration = Duration::from_millis(1400);
const WAKES_MAX: u32 = 3;
const FINAL_ATTEMPTS_MAX: usize = 100;
const COMMANDS: &str = "$me/device/commands";

/// The running devices.
pub struct Wakers {
    tasks: JoinSet<usize>,
    is_ending: watch::Sender<bool>,
}

struct Waker {
    cluster: Arc<Cluster>,
    registry: Entity,
    device: Entity,
    /// Counts connections, which go to each node in turn.
    turn: usize,
    /// The start of the last wake that got its SUBACK.
    subscribed_at: Option<Instant>,
    /// Whether the last CONNECT got no CONNACK. It may still have replaced an expired session with an empty one.
    has_missed_connack: bool,
    /// The acknowledged messages that have not arrived, with the number of good wakes that they have missed.
    owed: BTreeMap<String, u32>,
    /// The messages sent since the oldest owed one. No more are sent while another could push that one out.
    sent: usize,
    received: usize,
}

impl Wakers {
    /// Creates the devices and their sessions on a healthy cluster.
    pub async fn start(cluster: &Arc<Cluster>) -> Self {
        let api = cluster.api(0);
        let registry = api.create_registry().await.expect("a registry is created");
        api.add_password(&registry, PASSWORD).await.expect("a password is added");
        let settings = Settings {
            session_expiry_s: u32::try_from(SESSION_EXPIRY.as_secs()).ok(),
            device_queue: Some(QueueLimits { messages: Some(QUEUE_MESSAGES as u64), ..Default::default() }),
            ..Default::default()
        };
        api.change_settings(&registry, settings).await;
        let (is_ending, mut tasks) = (watch::Sender::new(false), JoinSet::new());
        for number in 0..DEVICES {
            let device =
                Entity::Device(api.create_device(&registry, &[]).await.expect("a device is created").id);
            api.add_password(&device, PASSWORD).await.expect("a password is added");
            let mut waker = Waker {
                cluster: Arc::clone(cluster),
                registry: registry.clone(),
                device,
                turn: number as usize,
                subscribed_at: None,
                has_missed_connack: false,
                owed: BTreeMap::new(),
                sent: 0,
                received: 0,
            };
            waker.wake().await;
            tasks.spawn(waker.live(SLEEP * number / DEVICES, is_ending.subscribe()));
        }
        Self { tasks, is_ending }
    }

    /// Lets every device collect its messages on a healed cluster. Panics if a device has found a violation.
    pub async fn finish(self) {
        self.is_ending.send_replace(true);
        let received: usize = self.tasks.join_all().await.into_iter().sum();
        eprintln!("waking devices got {received} messages");
        assert!(received >= DEVICES as usize, "the waking devices have tested too little");
    }
}

impl Waker {
    async fn live(mut self, offset: Duration, mut is_ending: watch::Receiver<bool>) -> usize {
        let mut sleep = SLEEP + offset;
        loop {
            self.send().await;
            if timeout(sleep, is_ending.wait_for(|it| *it)).await.is_ok() {
                break;
            }
            self.wake().await;
            sleep = SLEEP;
        }
        for _ in 0..FINAL_ATTEMPTS_MAX {
            if self.owed.is_empty() {
                return self.received;
            }
            self.wake().await;
            let_time_pass(QUICK / 4).await;
        }
        panic!("{} has never received {:?}", self.device.id(), self.owed);
    }

    /// Returns a connection to the current node, and whether its session was present.
    async fn connect(&self, login: &Connect) -> Option<(Wire, bool)> {
        connect(&self.cluster, self.turn % self.cluster.size(), login).await
    }

    /// Has the backend send one message, if the device has subscribed and its queue has room.
    async fn send(&mut self) {
        self.sent = if self.owed.is_empty() { 0 } else { self.sent };
        if self.subscribed_at.is_none() || self.sent == QUEUE_MESSAGES {
            return;
        }
        (self.sent, self.turn) = (self.sent + 1, self.turn + 1);
        let (topic, payload) = (format!("$devices/{}/commands", self.device.id()), self.turn.to_string());
        let message = Message { packet_identifier: 1, ..Message::new(&topic, payload.as_bytes(), 1) };
        let connect = Connect::new("").login(self.registry.id(), PASSWORD);
        let publish = async {
            let (mut wire, _) = self.connect(&connect).await?;
            wire.send(&message.encode()).await.ok()?;
            wire.next().await
        };
        if timeout(PATIENCE, publish).await == Ok(Some(Packet::PubAck(1))) {
            self.owed.insert(payload, 0);
        }
    }

    /// Whether the leader of the device's partition answers the node of the next connection.
    async fn is_queue_serving(&self) -> bool {
        let node = self.turn % self.cluster.size();
        if !self.cluster.node(node).is_listening() {
            return false;
        }
        let request =
            ListSessionsRequest { entity_id: self.device.id().into(), offline: true, ..Default::default() };
        let mut sessions = self.cluster.api(node).session_service();
        let Ok(Ok(response)) = timeout(QUICK, sessions.list(request)).await else { return false };
        response
            .into_inner()
            .sessions
            .into_iter()
            .any(|it| it.persistence.is_some_and(|it| it.queue.is_some()))
    }

    async fn wake(&mut self) {
        self.turn += 1;
        let is_serving = self.is_queue_serving().await;
        let began = Instant::now();
        let is_complete = timeout(PATIENCE, self.exchange(began)).await == Ok(Some(()));
        if is_serving && is_complete && began.elapsed() < QUICK {
            for (payload, missed) in &mut self.owed {
                *missed += 1;
                assert!(
                    *missed < WAKES_MAX,
                    "{} has missed message {payload} in {missed} wakes",
                    self.device.id()
                );
            }
        }
    }

    async fn exchange(&mut self, began: Instant) -> Option<()> {
        let connect = Connect::new("waker").login(self.device.id(), PASSWORD).clean_session(false);
        let had_missed_connack = std::mem::replace(&mut self.has_missed_connack, true);
        let (mut wire, is_present) = self.connect(&connect).await?;
        self.has_missed_connack = false;
        let may_be_new =
            had_missed_connack && self.subscribed_at.is_some_and(|at| at.elapsed() >= SESSION_EXPIRY);
        if (!is_present || may_be_new)
            && let Some(at) = self.subscribed_at.take()
        {
            assert!(
                at.elapsed() >= SESSION_EXPIRY,
                "{} has lost its session after {:?}",
                self.device.id(),
                at.elapsed()
            );
            self.owed.clear();
        }
        let answer = self.request(&mut wire, &packet::subscribe(1, &[(COMMANDS, 1)])).await?;
        matches!(answer, Packet::SubAck { codes, .. } if codes == [1]).then_some(())?;
        self.subscribed_at = Some(began);
        let reading = Message { packet_identifier: 2, ..Message::new("$me/device/events", b"21.5", 1) };
        self.request(&mut wire, &reading.encode()).await?;
        wire.send(&packet::DISCONNECT).await.ok()
    }

    /// Sends a packet, and returns the next packet that is not a message.
    async fn request(&mut self, wire: &mut Wire, packet: &[u8]) -> Option<Packet> {
        let note =
            |message: Message| self.received += usize::from(self.owed.remove(&message.text()).is_some());
        request(wire, packet, note).await
    }
}
