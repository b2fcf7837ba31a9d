//! Drives the real catalog, renderer, drafts and reviews with random steps, and compares the alarms with an [`oracle`].
//!
//! The [`world`] plays the rule's queue and its leader, one small step at a time. After every step, each ID has had
//! one `raised` and at most one `cleared`, nothing is active while it is muted, and the events add up to the list.
//! Whenever the work has drained, each key that is bad has an alarm, and no key that is good has one.

mod oracle;
mod world;

use proptest::prelude::{Just, Strategy, any, prop, prop_oneof};
use rookery_engine::domain::timestamp::Timestamp;

use self::oracle::AlarmOracle;
use self::world::{AlarmWorld, RendererCache};
use crate::testing::{for_all, with_deep_stack};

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
    /// If a full output rejects a state, only the rule gets it.
    Publish {
        device: usize,
        readings: Vec<ProbeReading>,
        is_rejected: bool,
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
    Review,
    RunTimers,
    Drain {
        waits_for_timers: bool,
    },
}

fn settings() -> impl Strategy<Value = RuleSettings> {
    (prop::sample::select(&[3_u8, 6][..]), prop::sample::select(&[0_u8, 9][..]), any::<bool>())
        .prop_map(|(limit, for_s, states_key)| RuleSettings { limit, for_s, states_key })
}

fn step() -> impl Strategy<Value = ModelStep> {
    let (device, rarely) = (|| 0..DEVICES.len(), || prop::bool::weighted(0.2));
    let reading = (0..PROBES, 0..10_u8, prop_oneof![0..2_u64, 0..30_u64])
        .prop_map(|(probe, celsius, time_s)| ProbeReading { probe, celsius, time_s });
    let message = (device(), prop::collection::vec(reading, 1..5), rarely());
    let mute = (device(), prop_oneof![Just(0_u64), 1..40_u64]);
    let process = (1..5_usize, rarely(), any::<bool>());
    prop_oneof![
        12 => message.prop_map(|(device, readings, is_rejected)| ModelStep::Publish { device, readings, is_rejected }),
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
        10 => Just(ModelStep::Review),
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
            ModelStep::Publish { device, mut readings, is_rejected } => {
                readings.truncate(if shape.is_batched { usize::MAX } else { 1 });
                readings.iter_mut().for_each(|it| it.time_s = world.now.seconds() - it.time_s);
                last_messages[device].clone_from(&readings);
                ModelStep::Publish { device, readings, is_rejected }
            }
            ModelStep::Repeat(device) if last_messages[device].is_empty() => continue,
            ModelStep::Repeat(device) => {
                ModelStep::Publish { device, readings: last_messages[device].clone(), is_rejected: false }
            }
            other => other,
        };
        let is_idle = world.is_idle();
        let cleared = world.take_step(&step);
        oracle.follow(&step, &cleared, is_idle, world.now);
        oracle.check_events(&world.catalog, std::mem::take(&mut world.events), world.now);
        if let ModelStep::Drain { waits_for_timers } = step {
            oracle.check_drained(&world.catalog, waits_for_timers, world.now);
        }
    }
    oracle.verdicts
}

#[test]
fn alarms_follow_the_readings_through_edits_mutes_pauses_and_failovers() {
    with_deep_stack(|| {
        let renderers = RendererCache::default();
        for (takes_states, is_batched) in [(false, false), (false, true), (true, false), (true, true)] {
            let (shape, verdicts) = (RuleShape { takes_states, is_batched }, std::cell::Cell::new([0, 0]));
            for_all(500, &(settings(), prop::collection::vec(step(), 0..70)), |(first, steps)| {
                let ([bad, good], [more_bad, more_good]) =
                    (verdicts.get(), run(shape, first, steps, &renderers));
                verdicts.set([bad + more_bad, good + more_good]);
            });
            assert!(
                verdicts.get().iter().all(|count| *count > 500),
                "{shape:?} has decided {:?}",
                verdicts.get()
            );
        }
    });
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
        world.edit(RuleSettings { limit: 3, for_s: 0, states_key: false });
        world.take_step(&ModelStep::Drain { waits_for_timers: false });
        assert_eq!(world.batch_sizes, [0, 1], "a claim, and the one hot device with the end of the review");
    });
}
