//! What the alarms must be, judged only by what devices and people have done.

use std::collections::{BTreeMap, BTreeSet};

use rookery_engine::domain::alarm::event::{AlarmClearReason, AlarmEventKind};
use rookery_engine::domain::alarm::{AlarmLabels, AlarmState};
use rookery_engine::domain::catalog::{AlarmFilter, Catalog, ChangedAlarm, Event};
use rookery_engine::domain::timestamp::Timestamp;

use super::{DEVICES, ModelStep, PROBES, ProbeReading, RuleSettings, RuleShape, StateFate};

/// What a key must have once the work has drained.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Expectation {
    /// It depends on a race, or on a reading that the rule cannot evaluate again.
    Unknown,
    Alarm,
    #[default]
    NoAlarm,
    /// The key is still bad, but a person has cleared its alarm.
    Dismissed,
}

#[derive(Debug, Clone, Copy, Default)]
struct OracleKey {
    expected: Expectation,
    newest: Option<ProbeReading>,
    /// Whether the stored state has the newest reading.
    is_stored: bool,
    /// Whether the rule certainly knows that the stored state is stale, so that no review changes the alarm.
    is_state_stale: bool,
    /// Whether a review has raised the alarm for the newest reading, and nothing has changed since.
    is_raised_by_review: bool,
    /// Whether the rule has certainly had an alarm for the key, and must ignore late readings.
    has_had_alarm: bool,
    /// Whether a person has cleared the alarm, and no later reading has certainly counted.
    is_cleared: bool,
}

#[derive(Debug, Clone, Copy, Default)]
struct OracleDevice {
    limit: Option<u8>,
    is_outside: bool,
    is_disabled: bool,
    muted_until: Timestamp,
    /// Whether something has changed since the work last drained, so that a review may still come.
    has_changed: bool,
    keys: [OracleKey; PROBES],
}

pub(super) struct AlarmOracle {
    shape: RuleShape,
    settings: RuleSettings,
    is_paused: bool,
    devices: [OracleDevice; DEVICES.len()],
    /// The set of a client that watches the events, with the labels of each ID.
    watched: BTreeMap<String, AlarmLabels>,
    raised_ids: BTreeSet<String>,
    /// How often an alarm was required, and how often none.
    pub verdicts: [usize; 2],
}

impl AlarmOracle {
    pub fn new(shape: RuleShape, settings: RuleSettings) -> Self {
        let devices = [OracleDevice { has_changed: true, ..OracleDevice::default() }; DEVICES.len()];
        let (watched, raised_ids, verdicts) = Default::default();
        Self { shape, settings, is_paused: false, devices, watched, raised_ids, verdicts }
    }

    /// `is_idle` says whether the rule had finished its queue before the step.
    pub fn follow(&mut self, step: &ModelStep, cleared: &[ChangedAlarm], is_idle: bool, now: Timestamp) {
        match *step {
            ModelStep::Publish { device, ref readings, fate } => self.publish(device, readings, fate),
            ModelStep::Edit(settings) => {
                let has_other_keys =
                    !self.shape.is_batched && settings.states_key != self.settings.states_key;
                self.settings = settings;
                (0..DEVICES.len()).for_each(|device| self.change(device, is_idle && !has_other_keys, false));
            }
            ModelStep::SetLimit(device, limit) => {
                self.devices[device].limit = Some(limit);
                self.change(device, is_idle, false);
            }
            ModelStep::Move(device, region) => {
                let was_outside = std::mem::replace(&mut self.devices[device].is_outside, region == 0);
                self.change(device, is_idle, was_outside || region == 0);
            }
            ModelStep::Disable(device, stays_disabled) => {
                self.devices[device].is_disabled = stays_disabled;
                self.change(device, is_idle, true);
            }
            ModelStep::Mute(device, seconds) => self.devices[device].muted_until = now.plus_seconds(seconds),
            ModelStep::Clear(device) => {
                let is_settled = is_idle && !self.devices[device].has_changed;
                for alarm in cleared {
                    let key = &mut self.devices[device].keys[alarm.key.as_str().parse::<usize>().unwrap()];
                    (key.is_cleared, key.is_state_stale, key.is_raised_by_review) = (true, false, false);
                    if key.expected == Expectation::Alarm {
                        key.expected = if is_settled { Expectation::Dismissed } else { Expectation::Unknown };
                    }
                }
            }
            ModelStep::Pause(is_paused) => self.pause(is_paused),
            ModelStep::Drain { .. } => self.pause(false),
            _ => {}
        }
    }

    fn is_bad(&self, device: usize, reading: ProbeReading) -> bool {
        reading.celsius > self.devices[device].limit.unwrap_or(self.settings.limit)
    }

    fn publish(&mut self, number: usize, readings: &[ProbeReading], fate: StateFate) {
        let (RuleShape { takes_states, is_batched }, device) = (self.shape, self.devices[number]);
        if device.is_disabled {
            return;
        }
        for (probe, mut key) in device.keys.into_iter().enumerate() {
            key.is_raised_by_review = false;
            // A batch replaces the stored state of all probes, perhaps before a review has seen it.
            if key.is_stored && is_batched && fate == StateFate::Stored {
                key.is_stored = false;
                key.expected = if device.has_changed { Expectation::Unknown } else { key.expected };
            }
            let own = || readings.iter().filter(|it| it.probe == probe).copied();
            if let Some(reading) = own().max_by_key(|it| (it.time_s, it.celsius)) {
                let newest_s = key.newest.filter(|_| is_batched).map(|it| it.time_s);
                if newest_s.is_none_or(|newest_s| reading.time_s >= newest_s) {
                    let is_bad = self.is_bad(number, reading);
                    let settled = (!device.has_changed).then_some(key.expected);
                    let starts_alarm = is_bad && settled == Some(Expectation::NoAlarm);
                    // A review may find the state before an expired one, and a repeated reading undoes no clear.
                    let is_open = device.is_outside
                        || (fate == StateFate::Expired && !starts_alarm)
                        || (is_bad && key.is_cleared && newest_s == Some(reading.time_s));
                    key.is_state_stale = !is_open
                        && fate != StateFate::Stored
                        && (is_bad || key.is_state_stale || settled == Some(Expectation::Alarm));
                    key.expected = match is_bad {
                        _ if is_open
                            && settled == Some(Expectation::Dismissed)
                            && fate != StateFate::Expired =>
                        {
                            key.expected
                        }
                        _ if is_open => Expectation::Unknown,
                        true => Expectation::Alarm,
                        false => Expectation::NoAlarm,
                    };
                    (key.newest, key.is_stored) = (Some(reading), takes_states && fate == StateFate::Stored);
                } else if key.expected == Expectation::NoAlarm
                    && !key.has_had_alarm
                    && own().any(|it| self.is_bad(number, it))
                {
                    key.expected = Expectation::Unknown;
                }
            }
            self.devices[number].keys[probe] = key;
        }
    }

    /// A setting has changed. Events that were evaluated before keep their effect if `is_settled`.
    fn change(&mut self, number: usize, is_settled: bool, may_end_alarms: bool) {
        self.devices[number].has_changed = true;
        for (probe, mut key) in self.devices[number].keys.into_iter().enumerate() {
            let Some(reading) = key.newest else { continue };
            key.has_had_alarm &= !may_end_alarms;
            key.is_state_stale &= is_settled && !may_end_alarms;
            key.is_raised_by_review = false;
            key.expected = match (key.is_stored, self.is_bad(number, reading)) {
                (true, false) => Expectation::NoAlarm,
                (true, true) if !key.is_cleared => Expectation::Alarm,
                (true, true) if key.expected == Expectation::Dismissed && !may_end_alarms => key.expected,
                _ if key.is_state_stale => key.expected,
                _ if !self.shape.takes_states && is_settled && !may_end_alarms => key.expected,
                _ => Expectation::Unknown,
            };
            self.devices[number].keys[probe] = key;
        }
    }

    /// A resumed rule reviews the stored states, which may be older than a rejected one.
    fn pause(&mut self, is_paused: bool) {
        if std::mem::replace(&mut self.is_paused, is_paused) && !is_paused && self.shape.takes_states {
            for device in &mut self.devices {
                device.has_changed = true;
                let outdated = device
                    .keys
                    .iter_mut()
                    .filter(|it| it.newest.is_some() && !it.is_stored && !it.is_state_stale);
                outdated
                    .filter(|it| it.expected == Expectation::NoAlarm)
                    .for_each(|it| it.expected = Expectation::Unknown);
            }
        }
    }

    /// Timers and reviews must not overtake the queue. The list would end up right, but somebody would be paged.
    pub fn check_causes(&mut self, step: &ModelStep, events: &[Event]) {
        for event in events {
            let Event::Alarm(notice) = event else { continue };
            let device =
                &mut self.devices[DEVICES.iter().position(|id| *id == notice.device.as_str()).unwrap()];
            let key = &mut device.keys[notice.key.as_str().parse::<usize>().unwrap()];
            match (notice.kind, step) {
                (AlarmEventKind::Raised, ModelStep::RunTimers) => {
                    let is_good = key.expected == Expectation::NoAlarm && !device.has_changed;
                    assert!(!is_good, "a timer has raised a good key: {notice:?}");
                }
                (AlarmEventKind::Raised, ModelStep::Review { .. }) => {
                    key.is_raised_by_review =
                        key.expected == Expectation::Alarm && key.is_stored && !self.shape.is_batched;
                }
                (AlarmEventKind::Cleared(AlarmClearReason::Condition, _), _) => {
                    assert!(!key.is_raised_by_review, "an older reading has undone a review: {notice:?}");
                }
                _ => {}
            }
        }
    }

    pub fn check_no_alarms(catalog: &Catalog) {
        let states = alarm_states(catalog);
        assert!(states.is_empty(), "good readings have left {states:?}");
    }

    pub fn check_events(&mut self, catalog: &Catalog, events: Vec<Event>, now: Timestamp) {
        for event in events {
            let Event::Alarm(notice) = event else { continue };
            let (id, labels) = (notice.id().to_string(), &notice.alarm.labels);
            match notice.kind {
                AlarmEventKind::Raised => {
                    assert!(self.raised_ids.insert(id.clone()), "raised twice: {notice:?}");
                    self.watched.insert(id, labels.clone());
                }
                AlarmEventKind::Acknowledged => assert_eq!(self.watched.get(&id), Some(labels), "{notice:?}"),
                AlarmEventKind::Cleared(..) => {
                    assert_eq!(self.watched.remove(&id).as_ref(), Some(labels), "{notice:?}")
                }
            }
            let device = DEVICES.iter().position(|id| *id == notice.device.as_str()).unwrap();
            let is_muted = now < self.devices[device].muted_until;
            assert!(!is_muted || notice.kind != AlarmEventKind::Raised, "raised while muted: {notice:?}");
        }
        let listed = catalog.selected_alarms(&AlarmFilter::default(), |_| true);
        let listed: BTreeMap<_, _> =
            listed.map(|it| (it.id().to_string(), it.alarm.labels.clone())).collect();
        assert_eq!(listed, self.watched, "the watch differs from the list");
    }

    pub fn check_drained(&mut self, catalog: &Catalog, has_waited_for_timers: bool, now: Timestamp) {
        let states = alarm_states(catalog);
        for (id, device) in DEVICES.into_iter().zip(&mut self.devices) {
            device.has_changed = false;
            let (is_muted, is_excluded) = (now < device.muted_until, device.is_outside || device.is_disabled);
            for (probe, key) in device.keys.iter_mut().enumerate() {
                let state = states.get(&(id.to_owned(), probe.to_string())).copied();
                let is_right = match (if is_excluded { Expectation::NoAlarm } else { key.expected }, state) {
                    (Expectation::NoAlarm | Expectation::Dismissed, state) => state.is_none(),
                    (expected, None) => expected == Expectation::Unknown,
                    (_, Some(AlarmState::Pending)) => !has_waited_for_timers,
                    (_, Some(state)) => (state == AlarmState::Muted) == is_muted,
                };
                assert!(
                    is_right,
                    "{id} {probe} has {state:?}: {key:?}, muted: {is_muted}, excluded: {is_excluded}"
                );
                if !is_excluded && key.newest.is_some() && key.expected != Expectation::Unknown {
                    self.verdicts[usize::from(state.is_none())] += 1;
                    key.has_had_alarm |= key.expected == Expectation::Alarm;
                    key.is_cleared &= key.expected != Expectation::Alarm;
                }
            }
        }
        let loaded = Catalog::from_records(catalog.stamp(), catalog.records()).unwrap();
        assert!(loaded == *catalog, "a snapshot has lost something");
    }
}

/// By device and key.
fn alarm_states(catalog: &Catalog) -> BTreeMap<(String, String), AlarmState> {
    let mut states = BTreeMap::new();
    for state in [AlarmState::Pending, AlarmState::Raised, AlarmState::Acknowledged, AlarmState::Muted] {
        let listed =
            catalog.selected_alarms(&AlarmFilter { state: Some(state), ..AlarmFilter::default() }, |_| true);
        states.extend(listed.map(|it| ((it.device.id.to_string(), it.key.to_string()), state)));
    }
    states
}
