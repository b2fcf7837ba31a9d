//! Decides which outputs run on this node.
//!
//! A node delivers from the partitions that it leads. So the load follows partition leadership, reads are local, and
//! delivery resumes after a node failure as soon as new leaders are elected. A bridge has only one connection in the
//! cluster: its ID selects a partition, whose leader reads all partitions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_background::task;
use rookery_engine::domain::output::Output;
use rookery_engine::domain::queue::QueueId;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::definition::split::target_of;
use crate::health::OutputHealth;
use crate::host::OutputHost;
use crate::runner::{self, RunnerAssignment, RunnerOrders, RunnerSchedule};

/// How often partition leadership is polled while any output exists.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The health of each output, by output ID.
pub(crate) type HealthTable = Arc<Mutex<BTreeMap<QueueId, Arc<OutputHealth>>>>;

/// An output's current revision and its runner.
struct Supervised {
    output: Arc<Output>,
    is_bridge: bool,
    /// The node epoch in which the runner started, and the runner's control channel.
    orders: Option<(u64, watch::Sender<RunnerOrders>)>,
    /// The last runner, which may be stopping.
    runner: Option<JoinHandle<()>>,
}

struct Supervisor {
    host: Arc<OutputHost>,
    health: HealthTable,
    schedule: Arc<RunnerSchedule>,
    outputs: BTreeMap<QueueId, Supervised>,
}

/// Runs until `is_stopping` is set, and then waits for the runners.
pub(crate) async fn supervise(
    host: Arc<OutputHost>,
    health: HealthTable,
    mut is_stopping: watch::Receiver<bool>,
) {
    let mut changes = host.environment.catalog.watch_outputs();
    let mut supervisor = Supervisor { host, health, schedule: Arc::default(), outputs: BTreeMap::new() };
    supervisor.follow_catalog();
    loop {
        supervisor.assign();
        let pause = if supervisor.outputs.is_empty() { Duration::MAX } else { LEADER_POLL_INTERVAL };
        tokio::select! {
            changed = timeout(pause, changes.changed()) => match changed {
                Ok(Ok(())) => supervisor.follow_catalog(),
                Ok(Err(_closed)) => break,
                Err(_elapsed) => {}
            },
            _ = is_stopping.changed() => break,
        }
    }
    let runners: Vec<_> = supervisor.outputs.into_values().filter_map(|it| it.runner).collect();
    futures::future::join_all(runners).await;
}

impl Supervisor {
    fn follow_catalog(&mut self) {
        let (catalog, mut health) = (self.host.environment.catalog.view(), self.health.lock());
        self.outputs.retain(|id, _| catalog.output_of_queue(*id).is_some());
        health.retain(|id, _| catalog.output_of_queue(*id).is_some());
        for output in catalog.outputs() {
            // A bridge that has only finished with a removed filter keeps its connection.
            let has_same_settings =
                |it: &Output| (it.revision, it.is_paused) == (output.revision, output.is_paused);
            if let Some(known) = self.outputs.get_mut(&output.id).filter(|it| has_same_settings(&it.output)) {
                known.output = Arc::clone(output);
            } else {
                let keys = output.settings();
                let is_bridge = target_of(&keys).is_some_and(|(name, _)| name == "mqtt");
                let runner = self.outputs.remove(&output.id).and_then(|known| known.runner);
                self.outputs.insert(
                    output.id,
                    Supervised { output: Arc::clone(output), is_bridge, orders: None, runner },
                );
                health.entry(output.id).or_insert_with(|| Arc::new(OutputHealth::new(output)));
            }
        }
    }

    fn assign(&mut self) {
        if self.outputs.is_empty() {
            return;
        }
        let environment = &self.host.environment;
        let (views, own) = (environment.queues.partitions(), environment.own_node.get().map(u64::from));
        let led = (0..).zip(&views).filter(|(_, it)| own.is_some() && it.leader_node == own);
        let led = led.fold(0_u64, |all, (partition, _): (u32, _)| all | 1 << partition);
        let partitions_of = |it: &Supervised| match it.is_bridge {
            _ if it.output.is_paused || led == 0 => 0,
            true if led >> (it.output.id.0 / 2 % views.len() as u64) & 1 == 1 => {
                u64::MAX >> (64 - views.len())
            }
            true => 0,
            false => led,
        };
        let running = self.outputs.values().filter(|it| partitions_of(it) != 0).count();
        self.host.memory.fit_into(environment.catalog.memory().latest());
        let memory_bytes = self.host.memory.total() / running.max(1);
        // There is no epoch during a catalog election. Runners pause, and usually resume in the same epoch.
        let epoch = environment.lease.epoch();
        for it in self.outputs.values_mut() {
            let wanted = RunnerOrders { partitions: partitions_of(it), memory_bytes };
            it.orders.take_if(|(begun, _)| wanted.partitions == 0 || epoch.is_some_and(|now| now != *begun));
            match (&it.orders, epoch) {
                (Some((_, orders)), _) => {
                    orders.send_if_modified(|it| std::mem::replace(it, wanted) != wanted);
                }
                (None, Some(epoch)) if wanted.partitions != 0 => {
                    let (sender, orders) = watch::channel(wanted);
                    let (host, output) = (Arc::clone(&self.host), Arc::clone(&it.output));
                    let health = Arc::clone(&self.health.lock()[&output.id]);
                    let (schedule, before) = (Arc::clone(&self.schedule), it.runner.take());
                    it.orders = Some((epoch, sender));
                    it.runner = Some(tokio::spawn(task::essential("output", async move {
                        if let Some(before) = before {
                            let _ended = before.await;
                        }
                        runner::run(RunnerAssignment { host, output, epoch, health, schedule, orders }).await;
                    })));
                }
                (None, _) => {}
            }
        }
    }
}
