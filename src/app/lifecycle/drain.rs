//! Takes the node out of service: refuses new sessions, transfers leadership, and ends its sessions at a bounded rate,
//! so that the fleet moves without a reconnect storm. A stopping node raises the rate as far as its grace period
//! requires. Can also end only some sessions, to spread clients over new nodes.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_engine::actors::address::slot::OutboxSlot;
use rookery_engine::actors::close::CloseReason;
use rookery_engine::actors::environment::Environment;
use rookery_engine::actors::shard::Control;
use rookery_engine::domain::catalog::{Catalog, PageRequest, SessionFilter};
use rookery_engine::domain::plain_text;
use rookery_engine::domain::principal::Principal;
use rookery_engine::domain::session::{Session, SessionId};
use rookery_engine::store::{ClusterMember, MemberRole, Store};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, timeout};

use crate::api::rebalance::is_movable;
use crate::config::{self, Config};

/// Log filters name this target, so it does not follow the module path.
const LOG_TARGET: &str = "rookery::app::drain";

/// How long a stopping node tries to transfer leadership.
const LEADERSHIP_MAX: Duration = Duration::from_secs(3);

/// The default number of disconnects per second when rebalancing. The rate is low because rebalancing is not urgent.
const SHED_RATE: u32 = 50;

/// How often a stopping node checks whether clients are left.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Sessions are ended in this many steps per second, if the rate is high enough.
const STEPS_PER_SECOND: u32 = 50;

/// Maximum sessions read from the catalog at a time.
const LISTED_MAX: usize = 5_000;

/// The end of the grace period is left for the last connections to close: a tenth, but at most this long.
const CLOSING_TIME_MAX: Duration = Duration::from_secs(1);

/// Drains a node, one drain at a time.
pub struct Drain {
    store: Arc<Store>,
    environment: Arc<Environment>,
    runtime: Handle,
    /// Sessions ended per second by default.
    rate: u32,
    /// The grace period, and the time of a supervisor's hook before it.
    stop_time: Duration,
    running: Mutex<Option<JoinHandle<()>>>,
    shedding: Mutex<Option<JoinHandle<()>>>,
    /// The last note that was logged.
    note: Mutex<String>,
}

impl Drain {
    /// Drains run on `runtime`.
    pub fn new(store: Arc<Store>, environment: Arc<Environment>, runtime: Handle, config: &Config) -> Self {
        let (rate, stop_time) =
            (config.node.drain_rate, config.node.grace_period.saturating_add(config::pre_stop_time()));
        let (running, shedding, note) = Default::default();
        Self { store, environment, runtime, rate, stop_time, running, shedding, note }
    }

    /// Describes the shortfall if a stop would now have to exceed the configured rate.
    pub fn rate_shortfall(&self) -> Option<String> {
        let (sessions, covered) =
            (sessions_left(&self.environment), sessions_within(self.rate, self.stop_time));
        (sessions > covered && self.has_successor()).then(|| {
            format!(
                "{sessions} sessions, but node.drain_rate {} covers only {covered} in the {} s of a stop",
                self.rate,
                self.stop_time.as_secs()
            )
        })
    }

    /// Whether another node can take the clients.
    fn has_successor(&self) -> bool {
        let own_node = u64::from(own_node(&self.environment));
        let serves = |member: &ClusterMember| member.node_id != own_node && member.epoch.is_some();
        self.store.members().borrow().iter().any(serves)
    }

    /// Logs a progress note from the caller of the drain, unless it repeats the previous note. The caller may be a
    /// Kubernetes hook, whose own output is not visible.
    pub fn log_note(&self, note: &str) {
        if !note.is_empty() && std::mem::replace(&mut *self.note.lock(), note.to_owned()) != note {
            tracing::info!(target: LOG_TARGET, "draining: {}", plain_text::one_line(note));
        }
    }

    /// Starts draining unless that is under way, and returns how many sessions are left.
    pub fn start(&self, sessions_per_second: u32) -> u64 {
        let rate = if sessions_per_second == 0 { self.rate } else { sessions_per_second };
        let mut running = self.running.lock();
        if running.is_none() {
            self.stop_shedding();
            self.environment.gate.set_draining(true);
            let (store, environment) = (Arc::clone(&self.store), Arc::clone(&self.environment));
            *running = Some(self.runtime.spawn(async move {
                give_up_leadership(&store).await;
                end_sessions(&environment, Pace::of(rate)).await;
            }));
        }
        sessions_left(&self.environment)
    }

    /// Drains before shutdown, if another node can take the clients. Returns when all clients have disconnected, or
    /// when this node loses its lease. Drops `handover` as soon as no transfer of leadership is under way. The last
    /// session is ended by `deadline`.
    pub async fn finish(&self, handover: oneshot::Sender<()>, deadline: Instant) {
        if !self.has_successor() || !self.environment.lease.is_valid() {
            return;
        }
        if let Some(running) = self.running.lock().take() {
            running.abort();
        }
        self.stop_shedding();
        self.environment.gate.set_draining(true);
        // Stopping a leader costs an election, but the node does not wait long for a successor.
        let _ = timeout(LEADERSHIP_MAX, give_up_leadership(&self.store)).await;
        drop(handover);
        tokio::select! {
            () = end_sessions(&self.environment, Pace { deadline: Some(deadline), ..Pace::of(self.rate) }) => {}
            () = until_empty_or_fenced(&self.environment) => {}
        }
    }

    /// Starts ending up to `sessions` sessions while the node stays in service, and cancels any previous shedding.
    /// Returns how many were selected, or 0 during a drain, which ends all sessions anyway.
    pub fn shed(&self, sessions: u32, sessions_per_second: u32) -> u64 {
        let rate = if sessions_per_second == 0 { SHED_RATE } else { sessions_per_second };
        self.stop_shedding();
        if sessions == 0 || self.environment.gate.is_draining() {
            return 0;
        }
        let ids = sessions_to_move(&self.environment, usize::try_from(sessions).unwrap_or(usize::MAX));
        let (environment, count) = (Arc::clone(&self.environment), ids.len() as u64);
        let shedding = self.runtime.spawn(async move {
            end_paced(&environment, &ids, &mut Pace::of(rate), &CloseReason::Kicked).await;
            tracing::info!(target: LOG_TARGET, sessions = count, "sessions were ended to spread clients");
        });
        if let Some(meanwhile) = self.shedding.lock().replace(shedding) {
            meanwhile.abort();
        }
        count
    }

    /// Cancels the shedding in progress when a drain or new shedding replaces it: the two rates must not add up.
    fn stop_shedding(&self) {
        if let Some(shedding) = self.shedding.lock().take() {
            shedding.abort();
        }
    }

    /// Cancels the drain, and accepts clients again.
    pub fn end(&self) {
        if let Some(running) = self.running.lock().take() {
            running.abort();
            self.environment.gate.set_draining(false);
        }
    }
}

/// The part of the grace period in which a stopping node paces its disconnects.
pub fn drain_time(grace_period: Duration) -> Duration {
    grace_period - (grace_period / 10).min(CLOSING_TIME_MAX)
}

/// How many sessions a stop can end at `rate`.
fn sessions_within(rate: u32, grace_period: Duration) -> u64 {
    let (sessions, every) = step(rate);
    (drain_time(grace_period).div_duration_f64(every) as u64).saturating_mul(sessions as u64)
}

fn own_node(environment: &Environment) -> u32 {
    environment.own_node.get().unwrap_or_default()
}

fn sessions_left(environment: &Environment) -> u64 {
    environment.catalog.sessions_of_node_count(own_node(environment))
}

/// A drained node should not lead, since it may be stopped next. If no other node can lead, it stays the leader.
async fn give_up_leadership(store: &Store) {
    let status = store.status().borrow().clone();
    if !status.is_leader() {
        return;
    }
    let members = store.members().borrow().as_ref().clone();
    let others = members.iter().filter(|member| {
        member.node_id != status.node_id && member.role == MemberRole::Voter && member.epoch.is_some()
    });
    for member in others {
        match store.transfer_leader(member.node_id).await {
            Ok(_) => return,
            Err(error) => {
                tracing::warn!(target: LOG_TARGET, %error, node = member.name, "leadership was not transferred")
            }
        }
    }
}

/// Waits until no client is connected, or the node has lost its lease and cannot record disconnects in the log.
async fn until_empty_or_fenced(environment: &Environment) {
    let open = || environment.shards.iter().map(|shard| shard.counters.connections_open.get()).sum::<u64>();
    while open() > 0 && environment.lease.is_valid() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Up to `max` sessions of this node.
fn sessions_here(environment: &Environment, max: usize) -> Vec<SessionId> {
    let filter = SessionFilter { node: Some(own_node(environment)), ..SessionFilter::default() };
    let sessions = environment.catalog.view().sessions(&filter, &PageRequest::first(max)).items;
    sessions.iter().map(|session| session.id).collect()
}

/// Selects up to `max` local sessions that a reconnect disrupts least. The oldest come first, so that repeated rounds
/// do not disconnect the same clients.
fn sessions_to_move(environment: &Environment, max: usize) -> Vec<SessionId> {
    let (catalog, node) = (environment.catalog.view(), own_node(environment));
    let here =
        catalog.all_sessions().filter(|session| session.id.node == node && !catalog.is_ending(session));
    let mut movable: Vec<_> =
        here.filter_map(|it| Some((rebalance_priority(it, &catalog)?, it.opened_at, it.id))).collect();
    movable.sort_unstable();
    movable.into_iter().take(max).map(|(_, _, id)| id).collect()
}

/// The priority for rebalancing; lower values move first. `None` for a session that stays.
fn rebalance_priority(session: &Session, catalog: &Catalog) -> Option<u8> {
    match session.principal {
        _ if !is_movable(session) => None,
        Principal::Device { .. } | Principal::Registry(_) => Some(0),
        // All clients of a broker share one username. Wildcard or shared subscriptions suggest a backend.
        Principal::Broker(_) => {
            let mut filters = catalog.subscriber_of(session.id)?.subscriptions.iter();
            let is_wide =
                filters.any(|(filter, _)| filter.contains(['+', '#']) || filter.starts_with("$share/"));
            Some(1 + u8::from(is_wide))
        }
    }
}

fn close(environment: &Environment, id: SessionId, reason: CloseReason) {
    let slot = OutboxSlot::from(id);
    if let Some(shard) = environment.shards.get(usize::from(slot.shard)) {
        shard.control(Control::Close(slot.into(), reason));
    }
}

/// Limits the disconnect rate by ending a few sessions per timer tick.
struct Pace {
    sessions: usize,
    steps: Interval,
    /// The steps grow if that is needed to end all sessions by then.
    deadline: Option<Instant>,
}

impl Pace {
    fn of(rate: u32) -> Pace {
        let (sessions, every) = step(rate);
        let mut steps = interval(every);
        // Catching up on a late step would cause the burst that the rate is meant to prevent.
        steps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Delay the first step too: it may directly follow the last step of a drain that this one replaces.
        steps.reset();
        Pace { sessions, steps, deadline: None }
    }

    /// How many of the `left` sessions to end in this step.
    fn step_size(&self, left: u64) -> usize {
        let Some(deadline) = self.deadline else { return self.sessions };
        let steps_left =
            (deadline - tokio::time::Instant::now()).div_duration_f64(self.steps.period()) as u64 + 1;
        self.sessions.max(usize::try_from(left.div_ceil(steps_left)).unwrap_or(usize::MAX))
    }
}

/// How many sessions to end in a step, and the time between two steps, so that no window of one second has more than
/// `rate` of them. A small rate can be exceeded by the one step at the start of the window.
fn step(rate: u32) -> (usize, Duration) {
    let rate = rate.max(1);
    let sessions = (rate / STEPS_PER_SECOND).max(1);
    let per_second = if rate < STEPS_PER_SECOND { rate } else { rate - sessions };
    let every = (u64::from(sessions) * 1_000_000_000).div_ceil(u64::from(per_second));
    (usize::try_from(sessions).unwrap_or(usize::MAX), Duration::from_nanos(every))
}

/// Ends these sessions, some in each step. Sessions that have already ended do not count.
async fn end_paced(environment: &Environment, ids: &[SessionId], pace: &mut Pace, reason: &CloseReason) {
    let mut ids = ids.iter();
    loop {
        pace.steps.tick().await;
        let size = pace.step_size(sessions_left(environment));
        let catalog = environment.catalog.view();
        let are_left = ids.by_ref().filter(|id| catalog.session(**id).is_some());
        let step: Vec<SessionId> = are_left.take(size).copied().collect();
        drop(catalog);
        if step.is_empty() {
            return;
        }
        step.into_iter().for_each(|id| close(environment, id, reason.clone()));
    }
}

/// Ends the node's sessions, some in each step, until none is left.
async fn end_sessions(environment: &Environment, mut pace: Pace) {
    let sessions = sessions_left(environment);
    while sessions_left(environment) > 0 {
        // Sessions that are still open from the previous round are asked to end again.
        let ids = sessions_here(environment, LISTED_MAX);
        end_paced(environment, &ids, &mut pace, &CloseReason::ShuttingDown).await;
    }
    tracing::info!(target: LOG_TARGET, sessions, "the node is drained");
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A drain that outlasted the grace period had left the remaining clients without a DISCONNECT.
    #[tokio::test(start_paused = true)]
    async fn a_stop_keeps_the_rate_while_it_suffices_and_otherwise_spreads_the_sessions_evenly() {
        let grace_period = Duration::from_secs(10);
        let covered = sessions_within(500, grace_period);
        assert_eq!(covered, 4400);
        for (sessions, largest_step) in [(covered - 100, 10), (10 * covered, 102), (200_000, 460)] {
            let deadline = Instant::now() + drain_time(grace_period);
            let (mut pace, mut left) = (Pace { deadline: Some(deadline), ..Pace::of(500) }, sessions);
            while left > 0 {
                pace.steps.tick().await;
                let size = pace.step_size(left);
                assert!(size <= largest_step, "{size} of {sessions} in one step");
                left = left.saturating_sub(size as u64);
            }
            assert!(Instant::now() <= deadline + Duration::from_millis(1), "{sessions}");
        }
        assert_eq!(sessions_within(500, Duration::ZERO), 0);
        assert!(sessions_within(100_000, Duration::MAX) > 0);
    }

    #[test]
    fn no_second_has_more_sessions_than_the_rate_and_few_have_less() {
        assert_eq!(step(500), (10, Duration::from_nanos(20_408_164)));
        assert_eq!(step(4), (1, Duration::from_millis(250)));
        assert_eq!(step(0), step(1), "a rate of nothing would never end");
        for rate in (1..2_000).chain([99_999, u32::MAX]) {
            let (sessions, every) = step(rate);
            let steps_in_a_second = (1.0 / every.as_secs_f64()).floor() + 1.0;
            let most = if rate < STEPS_PER_SECOND { rate + 1 } else { rate };
            assert!(
                steps_in_a_second * sessions as f64 <= f64::from(most),
                "{rate}: {sessions} every {every:?}"
            );
            let on_average = sessions as f64 / every.as_secs_f64();
            assert!(on_average >= f64::from(rate) * 0.95, "{rate}: {on_average}");
        }
    }
}
