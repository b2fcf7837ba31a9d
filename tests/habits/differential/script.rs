//! Generates what one device does over a few connections, and what its backend publishes in between.
//!
//! Topics are relative to a prefix of the script. The device publishes below `out/` and to `echo`, and the backend
//! below `in/`.

use std::fmt;

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use crate::connection::Transport;

/// Filters that do not overlap, because brokers differ in how many copies they send for overlapping ones.
const FILTERS: [&str; 4] = ["in/a", "in/b/#", "in/c/+/x", "in/never"];
const INCOMING: [&str; 4] = ["in/a", "in/b/1", "in/b/2", "in/c/1/x"];
pub const ECHO: &str = "echo";
/// The start of the last level of a burst's topics.
pub const BURST: &str = "burst-";

#[derive(Clone, Debug)]
pub struct Publication {
    pub topic: String,
    /// Unique in the script, and starts with the number of its visit.
    pub payload: String,
    pub quality: u8,
    pub retain: bool,
}

/// Messages that the device sends without a break. They alternate between two topics, and keep their order across both.
#[derive(Clone, Debug)]
pub struct Burst {
    pub visit: usize,
    pub count: usize,
    /// The payloads are padded with spaces to this size.
    pub bytes: usize,
    pub quality: u8,
    pub retain: bool,
}

impl Burst {
    pub fn publications(&self) -> impl Iterator<Item = Publication> {
        let kind = if self.retain { "stored" } else { "plain" };
        (0..self.count).map(move |number| Publication {
            topic: format!("out/{kind}/{BURST}{}", number % 2),
            payload: format!("{:1$}", format!("{}-burst-{number}", self.visit), self.bytes),
            quality: self.quality,
            retain: self.retain,
        })
    }
}

#[derive(Clone, Debug)]
pub enum Step {
    Subscribe(Vec<(&'static str, u8)>),
    Unsubscribe(&'static str),
    Publish(Publication),
    Burst(Burst),
    Ping,
    /// Writes the packets so far, and lets this many milliseconds pass without reading.
    Pause(u64),
    /// Reads, and acknowledges messages, until every request so far is answered.
    Wait,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Disconnect,
    /// MQTT 5 only.
    DisconnectWithWill,
    /// The socket is closed without DISCONNECT.
    Close,
}

/// How a client chooses its client ID. Only a fixed ID can have a persistent session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientId {
    Fixed,
    /// A new ID for each connection.
    Random,
    Empty,
}

impl ClientId {
    pub const ALL: [Self; 3] = [Self::Fixed, Self::Random, Self::Empty];

    pub fn of(self, client: &str, connection: usize) -> String {
        match self {
            Self::Fixed => client.to_owned(),
            Self::Random => format!("{client}-{connection}"),
            Self::Empty => String::new(),
        }
    }
}

/// One connection of the device.
#[derive(Debug)]
pub struct Visit {
    /// What the backend publishes before the device connects.
    pub before: Vec<Publication>,
    pub node: usize,
    pub transport: Transport,
    pub will: Option<Publication>,
    pub steps: Vec<Step>,
    /// Whether the device reads everything that is due to it before it leaves.
    pub reads_all: bool,
    pub ending: Ending,
    pub conditions: Conditions,
}

/// What only Rookery can play. See [`super::disruptions`].
#[derive(Debug, Default)]
pub struct Conditions {
    /// The node that is restarted before the visit.
    pub restart: Option<usize>,
    /// The time of an fsync on all nodes during the visit.
    pub fsync_ms: Option<u64>,
    /// Whether the device lets the broker read everything, because its kernel would discard a large unsent rest.
    pub closes_patiently: bool,
    /// Whether the next visit begins before the broker has noticed the end of this one.
    pub returns_at_once: bool,
}

impl Visit {
    /// The QoS of each message that an observer gets from this connection, including its last will.
    pub fn observable(&self) -> impl Iterator<Item = u8> {
        let published = self.steps.iter().flat_map(|step| match step {
            Step::Publish(it) if it.topic.starts_with("out/") => vec![it.quality],
            Step::Burst(it) => vec![it.quality; it.count],
            _ => Vec::new(),
        });
        published.chain(self.will.iter().filter(|_| self.ending != Ending::Disconnect).map(|it| it.quality))
    }
}

#[derive(Debug)]
pub struct Script {
    pub seed: u64,
    pub speaks_5: bool,
    pub is_persistent: bool,
    pub client_id: ClientId,
    pub visits: Vec<Visit>,
}

struct Generator {
    chance: StdRng,
    visit: usize,
    messages: usize,
}

impl Generator {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.chance).expect("there are choices")
    }

    fn publication(&mut self, topic: String, quality: u8, may_retain: bool) -> Publication {
        self.messages += 1;
        let payload = format!("{}-{}", self.visit, self.messages);
        Publication { topic, payload, quality, retain: may_retain && self.chance.random_ratio(1, 3) }
    }

    fn incoming(&mut self) -> Publication {
        let (topic, quality) = (self.pick(&INCOMING), self.pick(&[0, 1, 1, 2]));
        self.publication(topic.to_owned(), quality, true)
    }

    fn step(&mut self) -> Step {
        let quality = self.pick(&[0, 1, 1, 2]);
        match self.chance.random_range(0..20) {
            0..=4 => Step::Subscribe(vec![(self.pick(&FILTERS), quality)]),
            5 => Step::Subscribe(vec![(FILTERS[0], quality), (FILTERS[1], 1)]),
            6 => Step::Subscribe(vec![(ECHO, 1)]),
            7 => Step::Unsubscribe(self.pick(&FILTERS)),
            8..=13 => {
                let topic = format!("out/{quality}/{}", self.pick(&["a", "b"]));
                Step::Publish(self.publication(topic, quality, true))
            }
            14 => Step::Publish(self.publication(ECHO.to_owned(), 1, false)),
            15 => Step::Ping,
            16 | 17 => Step::Pause(self.pick(&[0, 1, 5, 20])),
            _ => Step::Wait,
        }
    }

    fn visit(&mut self, speaks_5: bool, is_last: bool) -> Visit {
        self.visit += 1;
        let before = (0..self.chance.random_range(0..5)).map(|_| self.incoming()).collect();
        let quality = self.pick(&[0, 1, 2]);
        let will =
            self.chance.random_ratio(2, 3).then(|| self.publication("out/will".to_owned(), quality, true));
        let mut steps: Vec<Step> = (0..self.chance.random_range(0..14)).map(|_| self.step()).collect();
        let reads_all = is_last || self.chance.random_ratio(1, 4);
        // The device sends PUBREL only while it waits.
        let unanswered = steps.iter_mut().rev().take_while(|step| !reads_all && !matches!(step, Step::Wait));
        for step in unanswered {
            if let Step::Publish(publication @ Publication { quality: 2, .. }) = step {
                publication.topic = "unreleased".to_owned();
            }
        }
        let with_will = if speaks_5 { Ending::DisconnectWithWill } else { Ending::Close };
        Visit {
            before,
            node: self.chance.random_range(0..3),
            transport: self.pick(&Transport::ALL),
            will,
            steps,
            reads_all,
            ending: self.pick(&[Ending::Disconnect, Ending::Disconnect, Ending::Close, with_will]),
            conditions: Conditions::default(),
        }
    }
}

impl Script {
    pub fn generate(seed: u64) -> Self {
        let mut generator = Generator { chance: StdRng::seed_from_u64(seed), visit: 0, messages: 0 };
        let (speaks_5, is_persistent) = (generator.chance.random(), generator.chance.random_ratio(2, 3));
        let count = generator.chance.random_range(2..=4);
        let visits = (1..=count).map(|number| generator.visit(speaks_5, number == count)).collect();
        let client_id = if is_persistent { ClientId::Fixed } else { generator.pick(&ClientId::ALL) };
        Self { seed, speaks_5, is_persistent, client_id, visits }
    }
}

impl fmt::Display for Script {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let version = if self.speaks_5 { "5" } else { "3.1.1" };
        let session = if self.is_persistent { "persistent" } else { "clean" };
        writeln!(
            formatter,
            "script {}: MQTT {version}, {session} session, {:?} ID",
            self.seed, self.client_id
        )?;
        for Visit { before, node, transport, will, steps, reads_all, ending, conditions } in &self.visits {
            writeln!(formatter, "  {conditions:?}")?;
            before.iter().try_for_each(|it| writeln!(formatter, "  backend: {it:?}"))?;
            writeln!(formatter, "  connect to node {node} over {transport:?}, with the will {will:?}")?;
            steps.iter().try_for_each(|it| writeln!(formatter, "    {it:?}"))?;
            writeln!(formatter, "    {}{ending:?}", if *reads_all { "read everything, " } else { "" })?;
        }
        Ok(())
    }
}
