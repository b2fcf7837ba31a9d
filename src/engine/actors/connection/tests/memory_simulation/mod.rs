//! Runs real connections against the memory budget, with simulated time and sockets.
//!
//! The usage comes from a counting allocator, because the weights of the buffer scan are under test. A seed draws the
//! base, which stands for the catalog, and the [`load`] of one or two busy tenants. A quiet tenant sends a message each
//! second. Every run checks that:
//!
//! 1. The peak stays below the limit.
//! 2. Below 90%, only stalled clients are closed. From 80% on, that includes those that read slowly.
//! 3. Every accepted QoS 1 message reaches the remaining subscribers, in order.
//! 4. The quiet tenant's messages arrive in time.
//! 5. Nothing is left waiting once the load ends.
//!
//! Each named test has a load that the node must carry without closing anybody, and fails without one mechanism.
//! `ROOKERY_SIMULATION_RUNS` sets the number of seeds, and `ROOKERY_TEST_SEED` the first one.

mod client;
mod load;
mod node;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use self::client::Series;
use self::load::{Load, RunningLoad, Shape};
use self::node::{LIMIT_BYTES, STEPS_PER_SECOND, SharedClient, SimulatedNode, Tenant};
use super::*;

const RUN_STEPS_MAX: u32 = 300 * STEPS_PER_SECOND;

#[derive(Debug, Clone)]
struct Scenario {
    base_percent: u64,
    loads: Vec<Load>,
    /// A large message needs credit, and a small one does not.
    quiet_payload_bytes: usize,
    quiet_steps_max: u32,
    /// Whether the load may be too much for the node, so that it closes healthy clients near its limit.
    may_overload: bool,
}

impl Scenario {
    fn new(base_percent: u64, loads: Vec<Load>) -> Self {
        Self {
            base_percent,
            loads,
            quiet_payload_bytes: 100,
            quiet_steps_max: STEPS_PER_SECOND,
            may_overload: false,
        }
    }

    fn of_seed(seed: u64) -> Self {
        let chance = &mut StdRng::seed_from_u64(seed);
        let base_percent = chance.random_range(10..=88);
        let loads = (0..chance.random_range(1..=2)).map(|_| Load::draw(chance)).collect();
        let scenario = Self { may_overload: true, ..Self::new(base_percent, loads) };
        match chance.random_bool(0.5) {
            true => scenario,
            // At worst, each tick serves one tenant.
            false => Self { quiet_payload_bytes: 20_000, quiet_steps_max: 5 * STEPS_PER_SECOND, ..scenario },
        }
    }

    /// A thread becomes a shard only once.
    fn check(&self) {
        println!("{self:?}");
        let finished = std::thread::scope(|threads| threads.spawn(|| self.run()).join());
        finished.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    }

    fn run(&self) {
        let mut node = SimulatedNode::new();
        let mut quiet = QuietTenant::connect(&mut node, self.quiet_payload_bytes);
        let mut loads: Vec<_> = self.loads.iter().map(|it| RunningLoad::connect(&mut node, *it)).collect();
        let tenants: Vec<Tenant> = loads.iter().map(|it| it.tenant.clone()).collect();
        node.start(self.base_percent);
        let mut measured_percent = 0;
        while node.steps == 0 || !loads.iter().all(RunningLoad::is_finished) || !node.is_drained(&tenants) {
            assert!(node.steps < RUN_STEPS_MAX, "messages are lost, or wait forever");
            loads.iter_mut().for_each(|it| it.step(&mut node));
            quiet.step(node.steps, self.quiet_steps_max);
            node.step();
            assert!(
                node.peak_bytes < LIMIT_BYTES,
                "the node takes {} bytes at step {}",
                node.peak_bytes,
                node.steps
            );
            measured_percent = measured_percent.max(node.memory().used_bytes * 100 / LIMIT_BYTES);
            for running in &loads {
                let closes_from = if running.load.read_bytes < 1 << 20 { 80 } else { 90 };
                let closed = running.healthy_clients().filter(|it| it.borrow().is_closed).count();
                assert!(
                    closed == 0 || self.may_overload && measured_percent >= closes_from,
                    "{closed} clients are closed at {measured_percent}%"
                );
            }
        }
    }
}

/// One client that publishes to itself.
struct QuietTenant {
    client: SharedClient,
    series: Series,
    sent: u32,
    sent_step: u32,
}

impl QuietTenant {
    fn connect(node: &mut SimulatedNode, payload_bytes: usize) -> Self {
        let tenant = node.add_tenant();
        let client = node.connect(&tenant, vec!["quiet/#".to_owned()]).remove(0);
        let series = Series {
            publisher: 0,
            topic: "quiet".to_owned(),
            has_subtopics: false,
            payload_bytes,
            qos: QoS::AtLeastOnce,
        };
        Self { client, series, sent: 0, sent_step: 0 }
    }

    fn step(&mut self, step: u32, steps_max: u32) {
        let (client, waited_steps) = (&mut *self.client.borrow_mut(), step - self.sent_step);
        if client.received.get(&0).copied().unwrap_or(0) < self.sent {
            assert!(waited_steps <= steps_max, "the quiet tenant waits since step {}", self.sent_step);
        } else if waited_steps > STEPS_PER_SECOND {
            client.publish(&self.series, self.sent..self.sent + 1);
            (self.sent, self.sent_step) = (self.sent + 1, step);
        }
        client.step();
    }
}

#[test]
fn the_budget_holds_under_any_load() {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let first = number("ROOKERY_TEST_SEED", 1);
    for seed in first..first + number("ROOKERY_SIMULATION_RUNS", 2) {
        println!("seed {seed}");
        Scenario::of_seed(seed).check();
    }
}

/// What a subscriber reads in a step: 200 kB or 50 MB a second.
const SLOW: usize = 4000;
const FAST: usize = 1 << 20;

fn load(shape: Shape, subscribers: usize, read_bytes: usize, messages: u32, payload_bytes: usize) -> Load {
    Load { shape, subscribers, stalled: 0, payload_bytes, qos: QoS::AtLeastOnce, read_bytes, messages }
}

#[test]
fn small_messages_stop_at_the_overdraft() {
    Scenario::new(80, vec![load(Shape::Pairs, 60, 8 * SLOW, 100, 7000)]).check();
}

#[test]
fn a_lagging_tenant_waits_with_its_small_messages() {
    Scenario::new(60, vec![load(Shape::Pairs, 24, SLOW, 500, 7000)]).check();
}

#[test]
fn spare_credit_serves_a_quiet_tenant() {
    let busy = Scenario::new(76, vec![load(Shape::Pairs, 60, SLOW, 3, 200_000)]);
    Scenario { quiet_payload_bytes: 20_000, quiet_steps_max: 15, ..busy }.check();
}

#[test]
fn refills_of_a_lagging_tenant_are_tolerated() {
    Scenario::new(70, vec![load(Shape::Broadcast, 8, SLOW / 4, 28, 200_000)]).check();
}

#[test]
fn publishers_are_read_on_to_their_acknowledgements() {
    Scenario::new(65, vec![load(Shape::Common, 20, FAST, 400, 1000)]).check();
}

#[test]
fn deferred_lists_of_a_closing_publisher_are_merged() {
    let burst = Load { qos: QoS::AtMostOnce, ..load(Shape::TakenOver, 200, FAST, 5000, 16) };
    Scenario::new(88, vec![burst]).check();
}

/// Their acknowledgements were behind their own messages, which waited for the memory that only those could free.
#[test]
fn resend_copies_are_dropped_for_sites_that_mirror_each_other() {
    Scenario::new(20, vec![load(Shape::Mirrors, 24, FAST, 400, 20_000)]).check();
}

/// The backlog of a client that waited to publish did not count as under way, so the credit never ran out.
#[test]
fn slow_sites_that_mirror_each_other_use_up_the_credit() {
    Scenario::new(50, vec![load(Shape::Mirrors, 24, SLOW, 29, 200_000)]).check();
}
