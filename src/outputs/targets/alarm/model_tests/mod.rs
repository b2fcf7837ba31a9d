//! Drives the real catalog, renderer, drafts and reviews with random steps, and compares the alarms with an [`oracle`].
//!
//! The [`world`] plays the rule's queue and its leader, one small step at a time. After every step, each ID has had
//! one `raised` and at most one `cleared`, nothing is active while it is muted, and the events add up to the list.
//! Whenever the work has drained, each key that is bad has an alarm, and no key that is good has one.
//!
//! Without one of these mechanisms, the seed fails: item indexes in marks (4), marks (167), their fencing (217), the
//! timers' wait for the backlog (597), skipping changed facts (937), numbered requests for reviews (43), records of
//! times (44), of manual clears (158), of rejected states (1) and of due reviews (1085), the age rule (527), outdated
//! keys (2) and the timers of mutes (8). No known seed needs a review's claim or its two waits for the backlog.
//!
//! `ROOKERY_ALARM_RUNS` sets the number of seeds, and `ROOKERY_TEST_SEED` the first one.

mod oracle;
mod world;

use std::cell::Cell;
use std::collections::HashMap;

use proptest::prelude::{Just, Strategy, any, prop, prop_oneof};
use proptest::test_runner::{Config, RngSeed, TestRunner};
use rookery_engine::domain::timestamp::Timestamp;

use self::oracle::AlarmOracle;
use self::world::{AlarmWorld, RendererCache};
use crate::testing::with_deep_stack;

const DEVICES: [&str; 2] = ["d0", "d1"];
const PROBES: usize = 2;
/// The time at which every run starts. Readings have whole seconds, and arrivals do not.
const START: Timestamp = Timestamp::from_nanoseconds(500).plus_seconds(1_000_000);

/// How the devices report, which stays the same in one run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct RuleShape {
    /// Otherwise they send events, which no review can see.
    takes_states: bool,
    /// Whether a message has several readings with their own times. Otherwise each probe has a topic.
    is_batched: bool,
}

/// What an edit can change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct RuleSettings {
    limit: u8,
    for_s: u8,
    /// Whether an expression makes the keys that the wildcard would.
    states_key: bool,
    /// Whether all probes have one key, which none had before. The oracle follows only the events from then on.
    merges_keys: bool,
}

/// What becomes of a state. The rule gets its readings in any case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StateFate {
    Stored,
    /// An output is full.
    Rejected,
    /// Stands for a state on another topic of the same key, which expires before any review.
    Expired,
}

#[derive(Debug, Clone, Copy)]
struct ProbeReading {
    probe: usize,
    celsius: u8,
    /// In seconds since 1970 once it is published, and before that in seconds before the message.
    time_s: u64,
}

#[derive(Debug, Clone)]
enum ModelStep {
    Publish {
        device: usize,
        readings: Vec<ProbeReading>,
        fate: StateFate,
    },
    /// The device sends its last message again.
    Repeat(usize),
    Edit(RuleSettings),
    SetLimit(usize, u8),
    /// Moves a device to a region. Region 0 is outside the rule's scope.
    Move(usize, u8),
    Disable(usize, bool),
    /// For 0 seconds, this unmutes.
    Mute(usize, u64),
    Acknowledge(usize),
    Clear(usize),
    Pause(bool),
    /// The leader stores the next readings, or its command is delayed.
    Process {
        count: usize,
        is_late: bool,
        acknowledges: bool,
    },
    DeliverLateCommand,
    ChangeLeader,
    /// The next step of a review, whose results may be delayed.
    Review {
        is_late: bool,
    },
    RunTimers,
    Drain {
        waits_for_timers: bool,
    },
}

fn settings() -> impl Strategy<Value = RuleSettings> {
    (prop::sample::select(&[3_u8, 6][..]), prop::sample::select(&[0_u8, 9][..]), any::<bool>())
        .prop_map(|(limit, for_s, states_key)| RuleSettings { limit, for_s, states_key, merges_keys: false })
}

fn step() -> impl Strategy<Value = ModelStep> {
    let (device, rarely) = (|| 0..DEVICES.len(), || prop::bool::weighted(0.2));
    let reading = (0..PROBES, 0..10_u8, prop_oneof![0..2_u64, 0..30_u64])
        .prop_map(|(probe, celsius, time_s)| ProbeReading { probe, celsius, time_s });
    let fate = prop_oneof![7 => Just(StateFate::Stored), 2 => Just(StateFate::Rejected), 1 => Just(StateFate::Expired)];
    let message = (device(), prop::collection::vec(reading, 1..5), fate);
    let mute = (device(), prop_oneof![Just(0_u64), 1..40_u64]);
    let process = (1..5_usize, rarely(), any::<bool>());
    prop_oneof![
        12 => message.prop_map(|(device, readings, fate)| ModelStep::Publish { device, readings, fate }),
        2 => device().prop_map(ModelStep::Repeat),
        2 => settings().prop_map(ModelStep::Edit),
        2 => (device(), 2..8_u8).prop_map(|(device, limit)| ModelStep::SetLimit(device, limit)),
        2 => (device(), 0..3_u8).prop_map(|(device, region)| ModelStep::Move(device, region)),
        1 => (device(), rarely()).prop_map(|(device, stays)| ModelStep::Disable(device, stays)),
        2 => mute.prop_map(|(device, seconds)| ModelStep::Mute(device, seconds)),
        1 => device().prop_map(ModelStep::Acknowledge),
        2 => device().prop_map(ModelStep::Clear),
        2 => any::<bool>().prop_map(ModelStep::Pause),
        10 => process.prop_map(|(count, is_late, acknowledges)| ModelStep::Process { count, is_late, acknowledges }),
        2 => Just(ModelStep::DeliverLateCommand),
        2 => Just(ModelStep::ChangeLeader),
        12 => rarely().prop_map(|is_late| ModelStep::Review { is_late }),
        2 => Just(ModelStep::RunTimers),
        6 => any::<bool>().prop_map(|waits_for_timers| ModelStep::Drain { waits_for_timers }),
    ]
}

/// Returns for how many keys the oracle has required an alarm, and for how many none.
fn run(
    shape: RuleShape,
    first: RuleSettings,
    steps: Vec<ModelStep>,
    renderers: &RendererCache,
) -> [usize; 2] {
    let (mut world, mut oracle) =
        (AlarmWorld::new(shape, &DEVICES, renderers), AlarmOracle::new(shape, first));
    world.edit(first);
    let mut last_messages = [const { Vec::new() }; DEVICES.len()];
    for step in steps.into_iter().chain([ModelStep::Drain { waits_for_timers: true }]) {
        world.pass(2);
        let step = match step {
            ModelStep::Publish { device, mut readings, fate } => {
                readings.truncate(if shape.is_batched { usize::MAX } else { 1 });
                readings.iter_mut().for_each(|it| it.time_s = world.now.seconds() - it.time_s);
                last_messages[device].clone_from(&readings);
                let is_possible = shape.takes_states && !(shape.is_batched && fate == StateFate::Expired);
                ModelStep::Publish {
                    device,
                    readings,
                    fate: if is_possible { fate } else { StateFate::Stored },
                }
            }
            ModelStep::Repeat(device) if last_messages[device].is_empty() => continue,
            ModelStep::Repeat(device) => ModelStep::Publish {
                device,
                readings: last_messages[device].clone(),
                fate: StateFate::Stored,
            },
            other => other,
        };
        let is_idle = world.is_idle();
        let cleared = world.take_step(&step);
        oracle.follow(&step, &cleared, is_idle, world.now);
        oracle.check_causes(&step, &world.events);
        oracle.check_events(&world.catalog, std::mem::take(&mut world.events), world.now);
        if let ModelStep::Drain { waits_for_timers } = step {
            oracle.check_drained(&world.catalog, waits_for_timers, world.now);
        }
    }
    recover_under_new_keys(&mut world, shape, first);
    oracle.check_events(&world.catalog, std::mem::take(&mut world.events), world.now);
    AlarmOracle::check_no_alarms(&world.catalog);
    oracle.verdicts
}

/// An edit changes how keys are made, and then every probe is good.
fn recover_under_new_keys(world: &mut AlarmWorld<'_>, shape: RuleShape, settings: RuleSettings) {
    world.edit(RuleSettings { merges_keys: true, ..settings });
    world.pass(2);
    let time_s = world.now.seconds();
    let good: Vec<_> = (0..PROBES).map(|probe| ProbeReading { probe, celsius: 0, time_s }).collect();
    for device in 0..DEVICES.len() {
        for readings in good.chunks(if shape.is_batched { PROBES } else { 1 }) {
            world.take_step(&ModelStep::Publish {
                device,
                readings: readings.to_vec(),
                fate: StateFate::Stored,
            });
        }
    }
    world.take_step(&ModelStep::Drain { waits_for_timers: true });
}

/// Returns the shape that the seed has drawn, and the result of [`run`]. A failure is shrunk to a few steps.
fn run_seed(seed: u64, renderers: &RendererCache) -> (RuleShape, [usize; 2]) {
    let shape = RuleShape { takes_states: !seed.is_multiple_of(3), is_batched: seed.is_multiple_of(2) };
    let config =
        Config { cases: 1, rng_seed: RngSeed::Fixed(seed), failure_persistence: None, ..Config::default() };
    let verdicts = Cell::new([0, 0]);
    let inputs = (settings(), prop::collection::vec(step(), 0..70));
    let outcome = TestRunner::new(config).run(&inputs, |(first, steps)| {
        verdicts.set(run(shape, first, steps, renderers));
        Ok(())
    });
    if let Err(error) = outcome {
        panic!("seed {seed} failed with {shape:?}: {error}");
    }
    (shape, verdicts.get())
}

#[test]
fn alarms_follow_the_readings_through_edits_mutes_pauses_and_failovers() {
    let variable = |name, default: u64| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let (first, runs) = (variable("ROOKERY_TEST_SEED", 0), variable("ROOKERY_ALARM_RUNS", 2000));
    with_deep_stack(move || {
        let (renderers, mut verdicts) = (RendererCache::default(), HashMap::<_, [usize; 2]>::new());
        for seed in (0..runs).map(|run| first.wrapping_add(run)) {
            let (shape, [bad, good]) = run_seed(seed, &renderers);
            let counts = verdicts.entry(shape).or_default();
            *counts = [counts[0] + bad, counts[1] + good];
        }
        let has_decided = verdicts.values().flatten().all(|count| *count as u64 >= runs / 6);
        assert!(has_decided || runs < 1000, "the oracle has decided only {verdicts:?}");
    });
}

/// A review raised an alarm again from the stored state, after a rejected state had cleared it.
#[test]
fn a_stale_state_does_not_raise_an_alarm_again() {
    let settings = RuleSettings { limit: 3, for_s: 0, states_key: false, merges_keys: false };
    let publish = |celsius, fate| {
        let readings = vec![ProbeReading { probe: 0, celsius, time_s: 0 }];
        [ModelStep::Publish { device: 0, readings, fate }, ModelStep::Drain { waits_for_timers: true }]
    };
    let reviews = [ModelStep::Edit(settings), ModelStep::Move(0, 2)];
    let steps = [publish(9, StateFate::Stored), publish(1, StateFate::Rejected), reviews].concat();
    let shape = RuleShape { takes_states: true, is_batched: false };
    assert_eq!(with_deep_stack(|| run(shape, settings, steps, &RendererCache::default())), [1, 2]);
}

#[test]
fn a_review_of_healthy_devices_writes_no_observation() {
    with_deep_stack(|| {
        let ids: Vec<_> = (0..100_000).map(|number| format!("d{number}")).collect();
        let (ids, renderers) = (ids.iter().map(String::as_str).collect::<Vec<_>>(), RendererCache::default());
        let mut world =
            AlarmWorld::new(RuleShape { takes_states: true, is_batched: false }, &ids, &renderers);
        for id in ids {
            let celsius = if id == "d99999" { 9 } else { 1 };
            world.store(&format!("$devices/{id}/state/0"), format!(r#"{{"celsius":{celsius}}}"#));
        }
        world.edit(RuleSettings { limit: 3, for_s: 0, states_key: false, merges_keys: false });
        world.take_step(&ModelStep::Drain { waits_for_timers: false });
        assert_eq!(world.batch_sizes, [0, 1], "a claim, and the one hot device with the end of the review");
    });
}
