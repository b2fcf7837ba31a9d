//! Measures the shared resources that are outside the catalog, memory and queues, and sets their limits on this node.
//!
//! Every node polls all others, so enforcement depends on no leader. A node that does not answer is left out.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use rookery_engine::actors::environment::Environment;
use rookery_engine::clock;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::fairness::{SharedResource, UsageLedger};
use rookery_engine::domain::memory::{CONNECTION_BYTES, MemoryUse};
use rookery_engine::domain::memory_parts::{MemoryBreakdown, MemoryPart};
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::observe::memory;
use rookery_engine::store::Store;
use rookery_outputs::definition::local::LocalTargetKind;
use rookery_proto::rookery::admin::v1::MemoryPartUsage;
use rookery_proto::rookery::node::v1::{
    AskUsage, JointQueueUsage, NodeUsage, SessionSizeClass, answer, question,
};
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::sleep;

use super::lasting_disks::LastingDisks;
use super::memory_parts;
use super::queue_pressure::{self, PressureGauges};
use crate::api::usage::{ResourceUsage, memory_of};
use crate::app::questions::ask_node;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const ANSWER_WAIT: Duration = Duration::from_secs(2);

/// A fast client can use up the largest reserve between two polls. So while memory is low, growth by this fraction of
/// that reserve renews the reserves.
const RENEWALS_PER_RESERVE: u64 = 4;

/// Estimates of memory use. They only rank the users, and need not add up to the measured total.
const STORED_BYTES_FACTOR: u64 = 2;
const SESSION_BYTES: u64 = 2048;
const SUBSCRIPTION_BYTES: u64 = 1024;

/// The backlogs in the partitions that this node leads.
#[derive(Clone, Default)]
struct QueuedBytes {
    total: HashMap<SpaceId, u64>,
    /// The part that is queued for outputs which publish into their own space. Excludes dead letters.
    of_local_outputs: HashMap<SpaceId, u64>,
    joint_queues: Vec<JointQueueUsage>,
    grown_sessions: Vec<SessionSizeClass>,
}

/// Enforces fair shares of memory and queue disk space on this node.
pub struct SharingMonitor {
    store: Arc<Store>,
    environment: Arc<Environment>,
    configured_memory_bytes: Option<u64>,
    memory: Mutex<MemoryUse>,
    /// The memory in use when the spaces' reserves were last computed.
    used_at_reserves: AtomicU64,
    breakdown: Mutex<MemoryBreakdown>,
    socket_bytes: Mutex<u64>,
    peer_memory: Mutex<Vec<MemoryUse>>,
    queue_bytes: Mutex<QueuedBytes>,
    pressure: Mutex<PressureGauges>,
    disks: Mutex<LastingDisks>,
    reports: Mutex<Arc<Vec<(String, NodeUsage)>>>,
}

impl SharingMonitor {
    /// Takes a first measurement of the memory.
    pub fn new(
        store: Arc<Store>,
        environment: Arc<Environment>,
        configured_memory_bytes: Option<u64>,
    ) -> Self {
        Self {
            store,
            environment,
            configured_memory_bytes,
            memory: Mutex::new(memory::measure(configured_memory_bytes, clock::monotonic()).memory),
            used_at_reserves: AtomicU64::new(0),
            breakdown: Mutex::default(),
            socket_bytes: Mutex::default(),
            peer_memory: Mutex::default(),
            queue_bytes: Mutex::default(),
            pressure: Mutex::default(),
            disks: Mutex::new(LastingDisks::new()),
            reports: Mutex::default(),
        }
    }

    /// This node's latest measurements.
    pub fn report(&self) -> NodeUsage {
        let memory = *self.memory.lock();
        let status = self.store.status().borrow().clone();
        let storage = &self.environment.queues.metrics().storage;
        let known = |value: u64| Some(value).filter(|it| *it < u64::MAX);
        // Fair shares follow the disks of a majority, so a fuller disk in the minority reports no use.
        let is_in_minority = self.environment.queues.disk().is_some_and(|disk| disk.is_in_minority);
        let if_limiting = |bytes: u64| if is_in_minority { 0 } else { bytes };
        let queued = self.queue_bytes.lock().clone();
        let entry = |(space, bytes): (SpaceId, u64)| (space.as_str().to_owned(), bytes);
        let parts = self.breakdown.lock().ranked(memory.used_bytes);
        NodeUsage {
            queue_bytes: queued.total.into_iter().map(entry).collect(),
            local_output_bytes: queued.of_local_outputs.into_iter().map(entry).collect(),
            joint_queues: queued.joint_queues,
            grown_sessions: queued.grown_sessions,
            disk_room_bytes: known(self.environment.queues.disk_room(u64::MAX)),
            disk_used_bytes: if_limiting(status.disk_total_bytes.saturating_sub(status.disk_free_bytes)),
            lasting_disk: self.disks.lock().report(),
            connections_max: self.environment.spaces.connections_max.get().copied().unwrap_or_default(),
            memory_used_bytes: memory.used_bytes,
            memory_limit_bytes: known(memory.limit_bytes),
            memory_parts: parts
                .map(|(part, bytes)| MemoryPartUsage { name: part.as_str().to_owned(), bytes })
                .into(),
            compaction_bytes: if_limiting(storage.uncompacted_bytes.load(Ordering::Relaxed)),
        }
    }

    /// The latest measurement of the memory.
    pub fn memory(&self) -> MemoryUse {
        *self.memory.lock()
    }

    /// The part of the used memory that the kernel holds for sockets.
    pub fn socket_bytes(&self) -> u64 {
        *self.socket_bytes.lock()
    }

    /// The reports of the latest poll, with the names of the peers. This node's own report has an empty name.
    pub fn reports(&self) -> Arc<Vec<(String, NodeUsage)>> {
        Arc::clone(&self.reports.lock())
    }

    /// How much the kernel may take of backlogs that would be shed. Only a configured limit leaves sockets out, and
    /// then they get half of what the container or machine has beyond that limit.
    pub(super) fn spill_bytes(&self, memory: MemoryUse) -> u64 {
        self.configured_memory_bytes.map_or(0, |limit_bytes| {
            memory::available_bytes().saturating_sub(limit_bytes.saturating_sub(memory.used_bytes)) / 2
        })
    }

    /// Measures the node's memory, and informs the memory guard. This call blocks.
    pub(super) fn measure_memory(&self, needs_purge: impl FnOnce(MemoryUse) -> bool) -> MemoryUse {
        let measurement = memory::measure(self.configured_memory_bytes, clock::monotonic());
        if let Some(limit) = measurement.receive_limit() {
            self.environment.budget().propose_receive_limit(limit);
        }
        let mut memory = measurement.memory;
        if needs_purge(memory) {
            // The allocator holds freed pages for about a second, so a burst can look like a shortage.
            mimalloc::collect(true);
            memory = memory::measure(self.configured_memory_bytes, clock::monotonic()).memory;
        }
        *self.memory.lock() = memory;
        let grown_bytes = memory.used_bytes.saturating_sub(self.used_at_reserves.load(Ordering::Relaxed));
        if memory.is_low() && grown_bytes > memory.reserve_bytes_max() / RENEWALS_PER_RESERVE {
            self.renew_reserves(&self.environment.catalog.view());
        }
        self.environment.catalog.memory().set_use(memory, &self.peer_memory.lock());
        memory
    }

    /// Keeps the limits of every registry and broker current for as long as the node runs.
    pub async fn watch_shares(self: Arc<Self>) -> Result<(), JoinError> {
        loop {
            let peers = self.poll_peers().await;
            let monitor = Arc::clone(&self);
            spawn_blocking(move || monitor.update(peers)).await?;
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn poll_peers(&self) -> Vec<(String, NodeUsage)> {
        let own_id = self.store.status().borrow().node_id;
        let members = Arc::clone(&self.store.members().borrow());
        let peers = members.iter().filter(|member| member.node_id != own_id);
        let asked: Vec<_> = peers.map(|member| self.ask(member.node_id, member.name.clone())).collect();
        join_all(asked).await.into_iter().flatten().collect()
    }

    async fn ask(&self, node_id: u64, name: String) -> Option<(String, NodeUsage)> {
        let question = question::Question::Usage(AskUsage {});
        match ask_node(&self.store, node_id, question, ANSWER_WAIT).await?.answer? {
            answer::Answer::Usage(usage) => Some((name, usage)),
            _ => None,
        }
    }

    fn update(&self, mut reports: Vec<(String, NodeUsage)>) {
        self.environment.forget_deleted_spaces();
        let catalog = self.environment.catalog.view();
        *self.peer_memory.lock() = reports.iter().map(|(_, node)| memory_of(node)).collect();
        self.count_queues(&catalog);
        let mut breakdown = memory_parts::estimate(&catalog, &self.environment, &self.store);
        let socket_bytes = memory::measure(self.configured_memory_bytes, clock::monotonic()).socket_bytes;
        breakdown.add(MemoryPart::Connections, socket_bytes);
        *self.socket_bytes.lock() = socket_bytes;
        *self.breakdown.lock() = breakdown;
        self.disks.lock().measure(&self.store);
        reports.push((String::new(), self.report()));
        self.limit_queues(&catalog, &reports);
        self.renew_reserves(&catalog);
        *self.reports.lock() = Arc::new(reports);
    }

    /// Adds up the partitions that this node leads.
    fn count_queues(&self, catalog: &Catalog) {
        let metrics = self.environment.queues.metrics();
        let outputs = metrics.outputs.lock().clone();
        let of_outputs = outputs
            .iter()
            .filter_map(|(id, backlog)| Some((catalog.output_of_queue(*id)?.space.clone(), backlog.bytes)));
        let of_clients = metrics.queued_by_space().into_iter().map(|(space, it)| (space, it.stored_bytes));
        let total = sum_by_space(of_clients.chain(of_outputs));
        let local = outputs.iter().filter(|(_, backlog)| backlog.bytes > 0).filter_map(|(id, backlog)| {
            let output = catalog.output_of_queue(*id).filter(|output| output.id == *id)?;
            LocalTargetKind::of(output).map(|_| (output.space.clone(), backlog.bytes))
        });
        *self.queue_bytes.lock() = QueuedBytes {
            total,
            of_local_outputs: sum_by_space(local),
            joint_queues: queue_pressure::joint_queues(metrics),
            grown_sessions: queue_pressure::grown_sessions(metrics),
        };
    }

    fn limit_queues(&self, catalog: &Catalog, reports: &[(String, NodeUsage)]) {
        let whole = ResourceUsage::new(SharedResource::QueueBytes, catalog, reports);
        let draining = whole.without_local_outputs(catalog, reports);
        let is_trimming = self.pressure.lock().is_trimming;
        let room =
            self.disks.lock().update((&self.store, catalog), reports, whole.ledger.total(), is_trimming);
        self.pressure.lock().update(
            &self.environment.spaces,
            catalog,
            &whole,
            &whole.with_room(room),
            reports,
        );
        for space in self.environment.spaces.all() {
            let Some(folder) = catalog.folder_of_space(&space.id) else { continue };
            for (allowance, usage) in
                [(&*space.queue_allowance, &whole), (&space.draining_allowance, &draining)]
            {
                allowance.begin_interval(catalog.competitors(folder).exist());
                allowance.set_limit(usage.queue_limit(catalog, folder, &space.id));
            }
        }
    }

    fn renew_reserves(&self, catalog: &Catalog) {
        self.used_at_reserves.store(self.memory.lock().used_bytes, Ordering::Relaxed);
        self.environment.catalog.memory().set_reserves(self.memory_reserves(catalog));
    }

    fn memory_reserves(&self, catalog: &Catalog) -> HashMap<SpaceId, u64> {
        let mut ledger = UsageLedger::default();
        for (folder, id) in catalog.all_spaces() {
            let used = |resource| catalog.used_by(&id, resource);
            let of_data = STORED_BYTES_FACTOR
                * (used(SharedResource::StoredBytes) + used(SharedResource::CommandBytes));
            let of_clients = self.environment.spaces.find(&id).map_or(0, |space| {
                space.traffic.connections() * CONNECTION_BYTES
                    + space.subscriptions() as u64 * SUBSCRIPTION_BYTES
                    + space.filter_level_bytes()
            });
            ledger.add(
                folder,
                &id,
                of_data + of_clients + used(SharedResource::PersistentSessions) * SESSION_BYTES,
            );
        }
        let mut reserves = HashMap::new();
        for (folder, _) in ledger.folders() {
            let competitors = catalog.competitors(folder);
            for space in catalog.spaces_in(folder) {
                let reserve = competitors.reserve(ledger.holding(folder, &space));
                reserves.insert(space, reserve);
            }
        }
        reserves
    }
}

fn sum_by_space(amounts: impl Iterator<Item = (SpaceId, u64)>) -> HashMap<SpaceId, u64> {
    let mut sums = HashMap::new();
    for (space, amount) in amounts.filter(|(_, amount)| *amount > 0) {
        *sums.entry(space).or_default() += amount;
    }
    sums
}
