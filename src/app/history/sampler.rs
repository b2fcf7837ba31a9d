//! Samples the node's gauges and counters for the charts, and converts the counters to rates.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rookery_engine::actors::environment::Environment;
use rookery_engine::actors::shard::counters::CounterTotals;
use rookery_engine::clock;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::store::queues::Queues;
use smol_str::SmolStr;

use super::ledger::SampledPeriod;
use super::ring::Figures;

/// Messages queued for the sessions, shared subscriptions and outputs of each topic space, excluding dead letters.
pub type SpaceBacklogs = HashMap<SpaceId, u64>;

/// The result of one sample.
pub struct TakenSample {
    pub period: SampledPeriod,
    /// The backlogs in the partitions that this node leads.
    pub backlogs: SpaceBacklogs,
    /// The catalog view that was sampled.
    pub catalog: Catalog,
}

/// Counters since the start of the process.
#[derive(Clone, Copy, PartialEq, Default)]
struct Counted {
    messages: u64,
    refusals: u64,
}

impl Counted {
    /// Stores the new counter values, and returns the rates since the previous ones.
    fn advance(&mut self, now: Self, duration: Duration) -> Figures {
        let before = std::mem::replace(self, now);
        let rate = |now: u64, before: u64| now.saturating_sub(before) as f32 / duration.as_secs_f32();
        Figures {
            messages_per_second: rate(now.messages, before.messages),
            refusals_per_second: rate(now.refusals, before.refusals),
            ..Figures::default()
        }
    }
}

/// Remembers the counters as of the last sample.
pub struct HistorySampler {
    environment: Arc<Environment>,
    queues: Queues,
    taken_at: Instant,
    total: Counted,
    spaces: HashMap<SpaceId, Counted>,
}

impl HistorySampler {
    /// Call this before the node serves clients, because the counters are assumed to be 0.
    pub fn new(environment: Arc<Environment>, queues: Queues) -> Self {
        Self {
            environment,
            queues,
            taken_at: clock::monotonic(),
            total: Counted::default(),
            spaces: HashMap::new(),
        }
    }

    /// Samples the interval since the last sample. Returns `None` if it is shorter than `age_min` or 1 ms.
    pub fn take(&mut self, age_min: Duration) -> Option<TakenSample> {
        let now = clock::monotonic();
        let duration = now.duration_since(self.taken_at);
        if duration < age_min.max(Duration::from_millis(1)) {
            return None;
        }
        self.taken_at = now;
        let (is_served, catalog) = (self.environment.lease.is_valid(), self.environment.catalog.view());
        let (mut total, mut spaces) = (self.total_rates(duration), self.space_rates(duration, &catalog));
        // Without a lease the catalog's sessions are stale, and this node's partitions may have new leaders.
        let backlogs = if is_served { self.backlogs(&catalog) } else { SpaceBacklogs::new() };
        for (space, messages) in &backlogs {
            spaces.entry(SmolStr::new(space.as_str())).or_default().backlog = *messages as f32;
        }
        total.backlog = backlogs.values().sum::<u64>() as f32;
        if is_served {
            count_devices(&catalog, &mut total, &mut spaces);
        }
        let duration_ms = u32::try_from(duration.as_millis()).unwrap_or(u32::MAX);
        Some(TakenSample {
            period: SampledPeriod { duration_ms, is_served, total, spaces },
            backlogs,
            catalog,
        })
    }

    fn total_rates(&mut self, duration: Duration) -> Figures {
        let mut totals = CounterTotals::default();
        self.environment.shards.iter().for_each(|shard| totals.add(&shard.counters));
        let refusals = totals.connects_refused + totals.publishes_refused;
        self.total.advance(Counted { messages: totals.messages_received, refusals }, duration)
    }

    fn space_rates(&mut self, duration: Duration, catalog: &Catalog) -> BTreeMap<SmolStr, Figures> {
        let mut rates = BTreeMap::new();
        self.spaces.retain(|id, _| self.environment.spaces.find(id).is_some());
        for space in self.environment.spaces.all() {
            let now = Counted { messages: space.traffic.messages(), refusals: space.traffic.refusals() };
            if now == self.spaces.get(&space.id).copied().unwrap_or_default() {
                continue;
            }
            let figures = self.spaces.entry(space.id.clone()).or_default().advance(now, duration);
            let id = space.id.as_str();
            if catalog.registry(id).is_some() || catalog.broker(id).is_some() {
                rates.insert(SmolStr::new(id), figures);
            }
        }
        rates
    }

    fn backlogs(&self, catalog: &Catalog) -> SpaceBacklogs {
        let metrics = self.queues.metrics();
        let of_clients = metrics.queued_by_space().into_iter().map(|(space, it)| (space, it.messages));
        let of_outputs = metrics.outputs.lock().clone();
        let of_outputs = catalog
            .outputs()
            .filter_map(|output| Some((output.space.clone(), of_outputs.get(&output.id)?.messages)));
        let mut backlogs = SpaceBacklogs::new();
        for (space, messages) in of_clients.chain(of_outputs).filter(|(_, messages)| *messages > 0) {
            *backlogs.entry(space).or_default() += messages;
        }
        backlogs
    }
}

fn count_devices(catalog: &Catalog, total: &mut Figures, spaces: &mut BTreeMap<SmolStr, Figures>) {
    let mut all_online = 0;
    for registry in catalog.all_registries() {
        let (devices, online) = (catalog.device_count(&registry.id), catalog.devices_online(&registry.id));
        if devices > 0 {
            let figures = spaces.entry(SmolStr::new(registry.id.as_str())).or_default();
            (figures.devices, figures.devices_online) = (devices as f32, online as f32);
            all_online += online;
        }
    }
    (total.devices, total.devices_online) =
        (catalog.device_and_application_totals().0 as f32, all_online as f32);
}
