//! One client of the fleet: connects, does what its script says, notes everything, and begins again.
//! [`exchanges`] is its part in QoS 2.

mod exchanges;

use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use rookery_harness::{
    fixture::PASSWORD,
    packet::{self, Connect, Message, Packet},
    packet_5,
    tls::TlsOptions,
    wire::Wire,
};
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval, timeout},
};

use self::exchanges::{Breakpoint, Exchange};
use super::{Phase, Shared, script::Script};
use crate::history::{Deed, MessageNumber, SessionNumber, Time};

/// Time for a TCP connection and a TLS handshake.
const OPEN_WAIT: Duration = Duration::from_secs(5);
/// Time for the server to take bytes.
const SEND_WAIT: Duration = Duration::from_secs(5);
/// Messages without PUBACK or PUBCOMP of one session.
const WINDOW: usize = 16;
/// Between two PINGREQ of a client that publishes.
const PING_PAUSE: Duration = Duration::from_millis(500);
/// Pause before the next attempt, in milliseconds.
const PAUSE_MS: std::ops::Range<u64> = 20..400;
/// How long a client waits for its breakpoint before dropping the connection.
const LINGER: Duration = Duration::from_millis(300);
/// MQTT 5 session expiry, longer than any run.
const SESSION_EXPIRY_S: u32 = 24 * 3600;

/// One connection, as chance has decided it.
#[derive(Clone, Copy)]
struct Visit {
    node: usize,
    /// How long, if the client leaves by itself.
    stay: Option<Duration>,
    /// The step at which the client drops the connection without DISCONNECT.
    vanishes_at: Option<Breakpoint>,
}

/// What a client keeps from one connection to the next.
#[derive(Default)]
struct Memory {
    /// It has had a SUBACK, ever.
    has_subscribed: bool,
    /// In the order of their messages. Only persistent sessions publish with QoS 2.
    exchanges: Vec<Exchange>,
}

/// Lives until the fleet ends.
pub async fn live(shared: Arc<Shared>, script: Script, seed: u64) {
    let own = u64::from(script.number) << 32 | script.home as u64;
    let mut random = StdRng::seed_from_u64(seed ^ own);
    let mut phase = shared.phase.clone();
    let mut node = script.home;
    let mut memory = Memory::default();
    let breakpoints = breakpoints(&script);
    while *phase.borrow() != Phase::Ended {
        let stay = script.stay.clone().map(|stay| random.random_range(stay));
        let breakpoint = breakpoints[random.random_range(0..breakpoints.len())];
        let visit =
            Visit { node, stay, vanishes_at: (script.vanishes && random.random()).then_some(breakpoint) };
        one_session(&shared, &script, visit, &mut memory).await;
        if script.roams {
            node = random.random_range(0..shared.cluster.size());
        }
        if let Some(sleep) = script.sleep.clone() {
            // All wake when publishing ends.
            let _ =
                timeout(random.random_range(sleep), phase.wait_for(|phase| *phase != Phase::Running)).await;
        }
        let pause = Duration::from_millis(random.random_range(PAUSE_MS));
        // The end of the fleet ends the pause.
        let _ = timeout(pause, end_of_fleet(&mut phase)).await;
    }
}

/// Where a client can vanish.
fn breakpoints(script: &Script) -> &'static [Breakpoint] {
    if script.publications.iter().any(|(_, quality)| *quality == 2) {
        &Breakpoint::OF_PUBLISHERS
    } else if script.filters.iter().any(|filter| filter.quality == 2) {
        &Breakpoint::OF_SUBSCRIBERS
    } else {
        &[Breakpoint::PublishRead]
    }
}

async fn end_of_fleet(phase: &mut watch::Receiver<Phase>) {
    // A fleet that is dropped has ended as well.
    let _ = phase.wait_for(|phase| *phase == Phase::Ended).await;
}

/// Opens one connection and keeps it as long as it lasts.
async fn one_session(shared: &Shared, script: &Script, visit: Visit, memory: &mut Memory) {
    let number = shared.recorder.connecting(script.number, visit.node);
    let opened = timeout(OPEN_WAIT, open(shared, script, visit.node)).await;
    let Ok(Ok(wire)) = opened else {
        shared.recorder.session(number, Deed::Lost);
        return;
    };
    let mut session = Session {
        shared,
        script,
        number,
        wire,
        visit,
        leaves_at: None,
        memory,
        in_flight: HashMap::new(),
        pings: VecDeque::new(),
        subscribing: None,
        next_identifier: 1,
        next_publication: 0,
        heard_at: Instant::now(),
        last_ping_at: Instant::now(),
    };
    let end = session.connect_and_stay().await.err();
    shared.unacknowledged.fetch_sub(session.in_flight.len(), Ordering::Relaxed);
    if let Some(deed) = end {
        shared.recorder.session(number, deed);
    }
}

async fn open(shared: &Shared, script: &Script, node: usize) -> std::io::Result<Wire> {
    let node = shared.cluster.node(node);
    if script.tls {
        return Wire::tls(node.address("mqtts"), &node.ca_pem(), &TlsOptions::default()).await;
    }
    Wire::tcp(node.address("mqtt")).await
}

struct Session<'a> {
    shared: &'a Shared,
    script: &'a Script,
    number: SessionNumber,
    wire: Wire,
    visit: Visit,
    leaves_at: Option<Instant>,
    memory: &'a mut Memory,
    in_flight: HashMap<u16, (MessageNumber, Time)>,
    pings: VecDeque<Time>,
    /// SUBSCRIBE without its SUBACK.
    subscribing: Option<(u16, Time)>,
    next_identifier: u16,
    next_publication: usize,
    heard_at: Instant,
    last_ping_at: Instant,
}

impl Session<'_> {
    /// An error is what to note about its end; there is none at the end of the fleet.
    async fn connect_and_stay(&mut self) -> Result<(), Deed> {
        self.connect().await?;
        self.resume_exchanges().await?;
        if self.script.sleep.is_none() || self.script.subscribes_again || !self.memory.has_subscribed {
            self.subscribe().await?;
        }
        let mut phase = self.shared.phase.clone();
        let mut turns = interval(self.script.pace);
        turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.leaves_at = self.visit.stay.map(|stay| Instant::now() + stay);
        loop {
            tokio::select! {
                packet = self.wire.next() => self.take(packet.ok_or(Deed::Lost)?).await?,
                _ = turns.tick() => self.turn().await?,
                () = end_of_fleet(&mut phase) => return Ok(()),
            }
        }
    }

    async fn connect(&mut self) -> Result<(), Deed> {
        let is_persistent = self.script.sleep.is_some();
        let mut connect = Connect::new(&self.script.client_id)
            .login(&self.script.login, PASSWORD)
            .version_5(self.script.speaks_5);
        if self.script.speaks_5 {
            self.wire.expect_version_5();
        }
        if is_persistent {
            connect = connect.persistent(SESSION_EXPIRY_S);
            self.note(Deed::Resuming);
        }
        if self.script.is_member() {
            self.note(Deed::Sharing);
        }
        if let Some(topic) = self.script.will {
            let message = self.shared.recorder.next_message();
            connect = connect.will(self.shared.topics.name(topic), message.to_string().as_bytes(), 1, false);
            self.note(Deed::Will { message, topic });
        }
        self.send(&connect.encode()).await?;
        let is_present = match timeout(self.script.patience, self.wire.next()).await {
            Ok(Some(Packet::ConnAck { code: 0, session_present })) => session_present,
            Ok(Some(Packet::ConnAck { code, .. })) => return Err(Deed::Refused(code)),
            _ => return Err(Deed::Lost),
        };
        self.note(Deed::Connected);
        if is_persistent {
            self.note(Deed::Resumed { is_present });
        }
        Ok(())
    }

    /// Whether it should have left so long ago. A client whose QoS 2 window is full stays: if responses take longer
    /// than its visits, it would otherwise never publish again. A subscriber stays until its first SUBACK, because no
    /// message is promised to it before.
    fn is_overdue(&self, by: Duration) -> bool {
        self.memory.exchanges.len() < WINDOW
            && (self.memory.has_subscribed || self.script.filters.is_empty())
            && self.shared.is_running()
            && self.leaves_at.is_some_and(|leaves_at| Instant::now() > leaves_at + by)
    }

    /// Ends the connection if this is the place and the time to vanish.
    fn pass(&self, breakpoint: Breakpoint) -> Result<(), Deed> {
        let vanishes = self.visit.vanishes_at == Some(breakpoint) && self.is_overdue(Duration::ZERO);
        if vanishes { Err(Deed::Left) } else { Ok(()) }
    }

    /// Runs the client's periodic actions.
    async fn turn(&mut self) -> Result<(), Deed> {
        let (now, is_running) = (Instant::now(), self.shared.is_running());
        let vanishes = self.visit.vanishes_at.is_some();
        if now - self.heard_at > self.script.patience || vanishes && self.is_overdue(LINGER) {
            return Err(Deed::Left);
        }
        if !vanishes && self.is_overdue(Duration::ZERO) {
            self.note(Deed::Disconnecting);
            self.send(&packet::DISCONNECT).await?;
            return Err(Deed::Left);
        }
        let publishes = is_running && !self.script.publications.is_empty();
        if publishes
            && self.in_flight.len() + self.memory.exchanges.len() < WINDOW
            && self.shared.recorder.has_room()
        {
            self.publish().await?;
        }
        // Answers to PINGREQ show that the session lives.
        if self.script.publications.is_empty() || now - self.last_ping_at > PING_PAUSE {
            self.last_ping_at = now;
            self.pings.push_back(self.shared.recorder.now());
            self.send(&packet::PINGREQ).await?;
        }
        Ok(())
    }

    async fn subscribe(&mut self) -> Result<(), Deed> {
        if self.script.filters.is_empty() {
            return Ok(());
        }
        let identifier = self.identifier();
        let mut asked_at = 0;
        for filter in &self.script.filters {
            asked_at = self.note(Deed::Subscribing(Arc::clone(&filter.topics)));
        }
        self.subscribing = Some((identifier, asked_at));
        let filters: Vec<_> =
            self.script.filters.iter().map(|filter| (filter.text.as_str(), filter.quality)).collect();
        self.send(&packet::subscribe(identifier, &filters)).await
    }

    async fn publish(&mut self) -> Result<(), Deed> {
        let publications = &self.script.publications;
        let (topic, quality) = publications[self.next_publication % publications.len()];
        self.next_publication += 1;
        let message = self.shared.recorder.next_message();
        let name = self.shared.topics.name(topic);
        let mut packet = Message::new(name, message.to_string().as_bytes(), quality);
        let sent_at = self.note(Deed::Publishing { message, topic, quality });
        if quality == 2 {
            return self.begin_exchange(message, packet).await;
        }
        if quality == 1 {
            packet.packet_identifier = self.identifier();
            self.in_flight.insert(packet.packet_identifier, (message, sent_at));
            self.shared.unacknowledged.fetch_add(1, Ordering::Relaxed);
        }
        self.send(&packet.encode()).await
    }

    async fn take(&mut self, packet: Packet) -> Result<(), Deed> {
        self.heard_at = Instant::now();
        match packet {
            Packet::Publish(message) => self.receive(message).await?,
            Packet::PubAck(identifier) => {
                let (message, sent_at) =
                    self.in_flight.remove(&identifier).expect("a PUBACK has its PUBLISH");
                self.shared.unacknowledged.fetch_sub(1, Ordering::Relaxed);
                self.note(Deed::Acknowledged(message));
                self.note(Deed::Answered(sent_at));
            }
            Packet::PubRec(identifier) => self.take_pubrec(identifier).await?,
            Packet::PubRel(identifier) => self.take_pubrel(identifier).await?,
            Packet::PubComp(identifier) | Packet::PubCompNotFound(identifier) => {
                self.take_pubcomp(identifier)?
            }
            // A disk is full. Of the clients of MQTT 5 only those with QoS 2 publish.
            Packet::Refused { packet_identifier, .. } => self.end_exchange(packet_identifier, false),
            Packet::Disconnect(_) => return Err(Deed::Lost),
            Packet::SubAck { packet_identifier, codes } => {
                let (identifier, asked_at) = self.subscribing.take().expect("a SUBACK has its SUBSCRIBE");
                assert_eq!(packet_identifier, identifier, "the SUBACK's packet identifier");
                // A node that cannot store grants nothing. The client looks for another one.
                if codes.iter().any(|code| *code >= 0x80) {
                    return Err(Deed::Left);
                }
                for filter in &self.script.filters {
                    self.note(Deed::Subscribed(Arc::clone(&filter.topics)));
                }
                self.memory.has_subscribed = true;
                self.note(Deed::Answered(asked_at));
            }
            Packet::PingResp => {
                let asked_at = self.pings.pop_front().expect("a PINGRESP has its PINGREQ");
                self.note(Deed::Answered(asked_at));
            }
            other => panic!("client {} got {other:?}", self.script.client_id),
        }
        Ok(())
    }

    async fn receive(&mut self, message: Message) -> Result<(), Deed> {
        let (quality, duplicate, identifier) =
            (message.quality, message.duplicate, message.packet_identifier);
        let topic = self.shared.topics.number(&message.topic);
        // A non-numeric payload is not from the workload. It maps to 0, which is never assigned.
        let number = message.text().parse().unwrap_or(0);
        let stays = self.pass(Breakpoint::PublishRead);
        // A message that a member leaves unacknowledged must be redelivered to the shared subscription.
        if stays.is_ok() || quality == 0 || !self.script.is_member() {
            self.note(Deed::Received { message: number, topic, quality, duplicate, identifier });
        }
        stays?;
        match quality {
            0 => Ok(()),
            1 => self.send(&packet::puback(identifier)).await,
            _ => self.send_pubrec(identifier).await,
        }
    }

    /// Sends a packet of MQTT 3.1.1 in the client's version.
    async fn send(&mut self, bytes: &[u8]) -> Result<(), Deed> {
        let newer = self.script.speaks_5.then(|| packet_5::with_properties(bytes, &[]));
        match timeout(SEND_WAIT, self.wire.send(newer.as_deref().unwrap_or(bytes))).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(Deed::Lost),
        }
    }

    fn note(&self, deed: Deed) -> Time {
        self.shared.recorder.session(self.number, deed)
    }

    fn identifier(&mut self) -> u16 {
        loop {
            let identifier = self.next_identifier;
            self.next_identifier = identifier.checked_add(1).unwrap_or(1);
            let is_exchanged = self.memory.exchanges.iter().any(|open| open.identifier() == identifier);
            if !is_exchanged && !self.in_flight.contains_key(&identifier) {
                return identifier;
            }
        }
    }
}
