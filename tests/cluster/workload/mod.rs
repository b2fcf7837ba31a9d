//! A small fleet that never rests while nodes fail: devices report, back ends command, some clients come and go, some
//! sleep and return on another node, some use QoS 2 or share a subscription, some fight for one identifier, and the
//! catalog is written. Everything is noted in the history.

pub mod alarms;
pub mod children;
mod client;
mod fleet;
pub mod habits;
mod presence;
pub mod probe;
mod requests;
mod revocation;
mod script;
pub mod silence;
pub mod wakers;
mod writers;

use std::sync::{
    Arc, Mutex, MutexGuard, PoisonError,
    atomic::{AtomicUsize, Ordering},
};

use rookery_harness::{
    api::Entity,
    cluster::Cluster,
    runtime::{WAIT, holds_within, until},
};
use tokio::{sync::watch, task::JoinSet};

use crate::{
    checker::{
        Rule, Violation,
        catalog::{self, Reading},
        check, group, queues,
        states::{check_connected_once, check_last},
        view::View,
    },
    history::{Deed, Event, History, Key, Recorder, TopicNumber, What},
};

pub use script::Topics;

/// What the clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Everything.
    Running,
    /// No client publishes or leaves any more; all receive what is pending to them.
    Quiet,
    /// All end.
    Ended,
}

/// Acknowledgements that show that the fleet is at work.
const FLOW: usize = 200;

/// What all clients share.
pub struct Shared {
    /// The nodes.
    pub cluster: Arc<Cluster>,
    /// The history.
    pub recorder: Recorder,
    /// All topics of messages that are counted.
    pub topics: Topics,
    /// What to do now.
    pub phase: watch::Receiver<Phase>,
    /// PUBLISH packets without their PUBACK on open connections, and exchanges of QoS 2 without their PUBCOMP.
    pub unacknowledged: AtomicUsize,
    /// What each key of the catalog is.
    registers: Mutex<Vec<Register>>,
}

/// Something in the catalog that is written during the run.
#[derive(Clone, Debug)]
enum Register {
    /// A device that was created; its value is 1.
    Device(Entity),
    /// The alias of a device; the value is part of the topic.
    Alias(Entity),
    /// A permanent topic; the value is the payload.
    Permanent(String),
}

impl Shared {
    fn registers(&self) -> MutexGuard<'_, Vec<Register>> {
        self.registers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Names a new register.
    fn key(&self, register: Register) -> Key {
        let mut registers = self.registers();
        registers.push(register);
        Key::try_from(registers.len() - 1).expect("there are few")
    }

    /// Whether clients still publish.
    fn is_running(&self) -> bool {
        *self.phase.borrow() == Phase::Running
    }
}

/// A running fleet.
pub struct Workload {
    shared: Arc<Shared>,
    phase: watch::Sender<Phase>,
    clients: JoinSet<()>,
    writers: JoinSet<()>,
    registry: Entity,
    /// Topics of messages that are counted and stored, each with one who may read it.
    stored: Vec<(TopicNumber, Entity)>,
}

impl Workload {
    /// Creates entities and starts all clients. `seed` decides what they do by chance.
    pub async fn start(cluster: Arc<Cluster>, seed: u64) -> Self {
        let entities = fleet::Entities::create(&cluster).await;
        let mut fleet = fleet::clean(&entities, cluster.size());
        fleet.add_sleepers(&entities, cluster.size());
        let fleet::Fleet { scripts, topics, stored } = fleet;
        let (phase, watched) = watch::channel(Phase::Running);
        let shared = Arc::new(Shared {
            cluster,
            recorder: Recorder::new(),
            topics,
            phase: watched,
            unacknowledged: AtomicUsize::new(0),
            registers: Mutex::default(),
        });
        for &(topic, _) in &stored {
            shared.recorder.note(What::Stored { topic, message: None });
        }
        let mut clients = JoinSet::new();
        for script in scripts {
            clients.spawn(client::live(Arc::clone(&shared), script, seed));
        }
        let writers = writers::spawn(&shared, &entities);
        Self { shared, phase, clients, writers, registry: entities.registry, stored }
    }

    /// The history and what else is shared.
    pub fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Waits until something was acknowledged many times from now on: the fleet is at work.
    pub async fn flows(&self) {
        let acknowledged = |event: &Event| {
            matches!(event.what, What::Session(_, Deed::Acknowledged(_)) | What::Written { .. })
        };
        let count = || self.shared.recorder.count(acknowledged);
        let enough = count() + FLOW;
        until("the fleet is at work", || count() >= enough).await;
    }

    /// Ends publishing on a healed cluster, waits until what is pending has arrived, reads the catalog on every node,
    /// ends all clients, and returns the history with all that is wrong with it.
    pub async fn finish(mut self) -> (History, Vec<Violation>) {
        // The last word is the check below; the waits only give everything the time it may take.
        let is_tested = |view: View| queues::demanded(&view).is_some() && group::demanded(&view).is_some();
        holds_within(3 * WAIT, || is_tested(View::of(&self.shared.recorder.history()))).await;
        self.shared.recorder.note(What::Quiet);
        self.phase.send_replace(Phase::Quiet);
        ended(&mut self.writers).await;
        let unacknowledged = || self.shared.unacknowledged.load(Ordering::Relaxed);
        let is_answered = holds_within(WAIT, || unacknowledged() == 0).await;
        for &(topic, ref reader) in &self.stored {
            let message = writers::stored(&self.shared, reader, 0, self.shared.topics.name(topic)).await;
            self.shared.recorder.note(What::Stored { topic, message });
        }
        let is_settled = || unacknowledged() == 0 && check(&self.shared.recorder.history()).is_empty();
        if !is_answered || !holds_within(WAIT, is_settled).await {
            eprintln!("not settled in {WAIT:?}; {} publishes are unanswered", unacknowledged());
        }
        // Hashes of one moment can be compared.
        let states = self.shared.cluster.equal_states();
        let sessions = self.shared.cluster.device_sessions(0);
        let readings = writers::read_all(&self.shared, &self.registry).await;
        let history = self.shared.recorder.history();
        self.phase.send_replace(Phase::Ended);
        ended(&mut self.clients).await;
        let mut violations = check(&history);
        if !is_answered {
            let text = "a healed cluster has left publishes without an answer".to_owned();
            violations.push(Violation {
                rule: Rule::Missed,
                text,
                sessions: Vec::new(),
                messages: Vec::new(),
            });
        }
        violations.extend(check_last(&states));
        violations.extend(check_connected_once(&sessions));
        violations.extend(self.check_catalog(&history, &readings));
        (history, violations)
    }

    fn check_catalog(&self, history: &History, readings: &[Reading]) -> Vec<Violation> {
        let registers = self.shared.registers();
        let mut violations = catalog::check(history, self.shared.cluster.size(), readings);
        for violation in &mut violations {
            let mut keys = registers.iter().enumerate();
            if let Some((_, register)) = keys.find(|(key, _)| violation.text.contains(&format!("key {key},")))
            {
                violation.text += &format!("; the key is {register:?}");
            }
        }
        violations
    }
}

async fn ended(tasks: &mut JoinSet<()>) {
    while let Some(ended) = tasks.join_next().await {
        ended.expect("nobody in the fleet has made a mistake");
    }
}
