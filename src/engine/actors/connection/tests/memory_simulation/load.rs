//! The load of one busy tenant: what a seed draws, and its clients.

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use super::client::Series;
use super::node::{STEPS_PER_SECOND, SharedClient, SimulatedNode, Tenant};
use crate::actors::address::slot::LocalSlot;
use crate::mqtt::qos::QoS;

/// These bound the time of a run.
const DELIVERIES_MAX: usize = 200_000;
const DELIVERED_BYTES_MAX: usize = 200_000_000;
const READING_STEPS_MAX: usize = 30 * STEPS_PER_SECOND as usize;
/// What another node sends in a step.
const CHUNK_BYTES: usize = 256 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    /// Each subscriber has its own publisher.
    Pairs,
    /// One backend publishes to all subscribers.
    Broadcast,
    /// The same from another node.
    Forwarded,
    /// The backend uses a new topic for each message, and is taken over.
    TakenOver,
    /// Each client publishes to its partner, and receives from it.
    Mirrors,
    /// Each client publishes to all.
    Common,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Load {
    pub shape: Shape,
    pub subscribers: usize,
    /// Further subscribers of all topics, which never read.
    pub stalled: usize,
    pub payload_bytes: usize,
    pub qos: QoS,
    /// What a subscriber reads in a step.
    pub read_bytes: usize,
    /// How many messages each publisher sends.
    pub messages: u32,
}

impl Load {
    pub fn draw(chance: &mut StdRng) -> Self {
        use Shape::{Broadcast, Common, Forwarded, Mirrors, Pairs, TakenOver};
        let shape = *[Pairs, Broadcast, Forwarded, TakenOver, Mirrors, Common].choose(chance).unwrap();
        let load = Self {
            shape,
            subscribers: *[8, 24, 60].choose(chance).unwrap(),
            stalled: *[0, 0, 1, 5].choose(chance).unwrap(),
            payload_bytes: *[16, 1000, 7000, 20_000, 200_000].choose(chance).unwrap(),
            qos: if chance.random_bool(0.7) { QoS::AtLeastOnce } else { QoS::AtMostOnce },
            read_bytes: *[4000, 30_000, 1 << 20].choose(chance).unwrap(),
            messages: 0,
        };
        Self { messages: load.messages_max(), ..load }
    }

    fn publishers(&self) -> usize {
        match self.shape {
            Shape::Pairs | Shape::Mirrors | Shape::Common => self.subscribers,
            Shape::Broadcast | Shape::Forwarded | Shape::TakenOver => 1,
        }
    }

    fn is_paired(&self) -> bool {
        matches!(self.shape, Shape::Pairs | Shape::Mirrors)
    }

    fn messages_max(&self) -> u32 {
        let packet_bytes = self.payload_bytes + 16;
        let by_node = DELIVERIES_MAX.min(DELIVERED_BYTES_MAX / packet_bytes) / self.subscribers;
        let received = by_node.min(READING_STEPS_MAX * self.read_bytes / packet_bytes);
        let sent = if self.is_paired() { received.min(900) } else { received / self.publishers() };
        sent.max(1) as u32
    }
}

/// A [`Load`] that is under way.
pub(super) struct RunningLoad {
    pub load: Load,
    pub tenant: Tenant,
    pub subscribers: Vec<SharedClient>,
    /// Empty if another node publishes.
    pub publishers: Vec<SharedClient>,
    series: Vec<Series>,
    forwarded: u32,
    last_slot: LocalSlot,
}

impl RunningLoad {
    pub fn connect(node: &mut SimulatedNode, load: Load) -> Self {
        let tenant = node.add_tenant();
        let filter = |number| if load.is_paired() { format!("to/{number}/#") } else { "to/#".to_owned() };
        for client in node.connect(&tenant, vec!["to/#".to_owned(); load.stalled]) {
            client.borrow_mut().read_bytes = 0;
        }
        let subscribers = node.connect(&tenant, (0..load.subscribers).map(filter).collect());
        subscribers.iter().for_each(|it| it.borrow_mut().read_bytes = load.read_bytes);
        let publishers = match load.shape {
            Shape::Mirrors | Shape::Common => subscribers.clone(),
            Shape::Forwarded => Vec::new(),
            _ => node.connect(&tenant, vec!["nothing".to_owned(); load.publishers()]),
        };
        let series = (0..load.publishers() as u32).map(|publisher| Series {
            publisher,
            topic: format!("to/{}", publisher ^ 1),
            has_subtopics: load.shape == Shape::TakenOver,
            payload_bytes: load.payload_bytes,
            qos: load.qos,
        });
        let (series, last_slot) = (series.collect(), node.last_slot());
        Self { load, tenant, subscribers, publishers, series, forwarded: 0, last_slot }
    }

    pub fn step(&mut self, node: &mut SimulatedNode) {
        let messages = self.load.messages;
        if node.steps == 0 {
            for (client, series) in self.publishers.iter().zip(&self.series) {
                client.borrow_mut().publish(series, 0..messages);
            }
        }
        if self.load.shape == Shape::TakenOver && node.steps == 3 {
            node.take_over(self.last_slot);
        }
        if self.load.shape == Shape::Forwarded
            && self.forwarded < messages
            && !node.is_congested(&self.tenant)
        {
            let end = messages.min(self.forwarded + (CHUNK_BYTES / (self.load.payload_bytes + 128)) as u32);
            node.receive(&self.tenant, &self.series[0], std::mem::replace(&mut self.forwarded, end)..end);
        }
        let others = if matches!(self.load.shape, Shape::Mirrors | Shape::Common) {
            &[]
        } else {
            &self.publishers[..]
        };
        self.subscribers.iter().chain(others).for_each(|it| it.borrow_mut().step());
    }

    /// The clients that the node must not close while it has room.
    pub fn healthy_clients(&self) -> impl Iterator<Item = &SharedClient> {
        self.subscribers.iter().chain(self.publishers.iter().filter(|_| self.load.shape != Shape::TakenOver))
    }

    /// Whether everything is sent, and the remaining subscribers have every accepted QoS 1 message.
    pub fn is_finished(&self) -> bool {
        let messages = self.load.messages;
        let is_sent = |client: &SharedClient| {
            let client = client.borrow();
            client.is_closed
                || !client.has_unsent() && (self.load.qos == QoS::AtMostOnce || client.pubacks == messages)
        };
        let has_all = |(number, client): (u32, &SharedClient)| {
            let client = client.borrow();
            let mut sources =
                self.series.iter().filter(|it| !self.load.is_paired() || it.publisher ^ 1 == number);
            client.is_closed
                || sources.all(|series| {
                    let publisher = self.publishers.get(series.publisher as usize);
                    let accepted = publisher.map_or(messages, |it| it.borrow().pubacks);
                    client.received.get(&series.publisher).copied().unwrap_or(0) >= accepted
                })
        };
        self.publishers.iter().all(is_sent)
            && (self.load.shape != Shape::Forwarded || self.forwarded == messages)
            && (self.load.qos == QoS::AtMostOnce || (0..).zip(&self.subscribers).all(has_all))
    }
}
