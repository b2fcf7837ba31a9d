//! Tests of the state machine of one device.

use proptest::prelude::{any, prop, prop_assert, prop_assert_eq, proptest};

use super::AlarmStepKind::{Cleared, Ended, Muted, Raised, Restarted, Started};
use super::AlarmVerdict::{Clear, End, Exclude, Keep, Raise};
use super::*;
use crate::domain::running_time::{ExpiryPause, PauseChange, RunningTime};

fn at(seconds: u64) -> Timestamp {
    Timestamp::default().plus_seconds(seconds)
}

fn reading(key: &str, second: u64, verdict: AlarmVerdict) -> AlarmObservation {
    AlarmObservation::new(AlarmKey::new(key), at(second), verdict)
}

#[derive(Default)]
struct Door {
    rule: AlarmRule,
    alarms: DeviceAlarms,
    muted_until: Option<Timestamp>,
    running_time: RunningTime,
    is_at_quota: bool,
}

impl Door {
    fn new(for_s: u32) -> Self {
        Self { rule: AlarmRule { for_s, ..AlarmRule::default() }, ..Self::default() }
    }

    /// The steps of a message from `second` that is processed at `now_s`.
    fn late(&mut self, second: u64, verdict: AlarmVerdict, now_s: u64) -> Vec<(AlarmStepKind, u64)> {
        let fields = AlarmFields::new(&format!(r#"{{"second":{second}}}"#));
        self.observe(&AlarmObservation { fields, ..reading("", second, verdict) }, now_s).unwrap()
    }

    fn observe(
        &mut self,
        seen: &AlarmObservation,
        now_s: u64,
    ) -> Result<Vec<(AlarmStepKind, u64)>, TooManyAlarmKeys> {
        let Self { running_time, muted_until, .. } = &*self;
        let context = AlarmContext {
            now: at(now_s),
            running_time,
            muted_until: *muted_until,
            has_keys: true,
            has_room: !self.is_at_quota,
        };
        let Some(effect) = self.alarms.observe(self.rule, seen, &context)? else { return Ok(Vec::new()) };
        self.alarms = effect.alarms;
        Ok(effect.steps.iter().map(|step| (step.kind, step.at.seconds())).collect())
    }

    fn alarm(&self) -> Option<Alarm> {
        self.alarms.alarm(&AlarmKey::default()).cloned()
    }

    fn keyed(&mut self, key: &str, verdict: AlarmVerdict) -> Vec<AlarmStepKind> {
        self.observe(&reading(key, 1, verdict), 1).unwrap().into_iter().map(|(kind, _)| kind).collect()
    }

    /// The steps of a message with readings that have their own times.
    fn upload(&mut self, arrival_s: u64, readings: &[(u64, AlarmVerdict)]) -> Vec<(AlarmStepKind, u64)> {
        let seen = |(second, verdict): &(u64, AlarmVerdict)| AlarmObservation {
            taken_at: Some(at(*second)),
            ..reading("", arrival_s, *verdict)
        };
        readings.iter().flat_map(|it| self.observe(&seen(it), arrival_s).unwrap()).collect()
    }

    fn review(&mut self, second: u64, stored_s: u64, verdict: AlarmVerdict) -> Vec<(AlarmStepKind, u64)> {
        let source = AlarmSource::Review { stored_at: Some(at(stored_s)) };
        self.observe(&AlarmObservation { source, ..reading("", second, verdict) }, second).unwrap()
    }

    fn live(&mut self, second: u64, verdict: AlarmVerdict) -> Vec<(AlarmStepKind, u64)> {
        self.late(second, verdict, second)
    }
}

#[test]
fn every_pair_of_conditions_has_its_effect_on_every_state() {
    let (yes, no) = (Some(true), Some(false));
    for (raise, clear, on_none, on_pending, on_active) in [
        (yes, None, Some(Started), None, None),
        (yes, yes, Some(Started), None, None),
        (yes, no, Some(Started), None, None),
        (no, None, None, Some(Ended), Some(Cleared)),
        (no, yes, None, Some(Ended), Some(Cleared)),
        (no, no, None, Some(Ended), None),
        (None, None, None, None, None),
        (None, yes, None, Some(Ended), Some(Cleared)),
        (None, no, None, None, None),
    ] {
        let after = |earlier: &[(u64, AlarmVerdict)]| {
            let mut door = Door::new(10);
            for (second, verdict) in earlier {
                door.live(*second, *verdict);
            }
            door.live(20, AlarmVerdict::of(raise, clear)).first().map(|(kind, _)| *kind)
        };
        let effects = [after(&[]), after(&[(15, Raise)]), after(&[(0, Raise), (10, Keep)])];
        assert_eq!(effects, [on_none, on_pending, on_active], "{raise:?} {clear:?}");
    }
}

#[test]
fn without_for_an_alarm_is_raised_at_once_and_keeps_its_first_fields_and_severity() {
    let mut door = Door::new(0);
    assert_eq!(door.live(5, Raise), [(Raised, 5)]);
    let raised = door.alarm();
    door.rule = AlarmRule { for_s: 60, severity: AlarmSeverity::Critical, ..door.rule };
    assert_eq!(door.live(6, Raise), []);
    assert_eq!(door.alarm(), raised);
    assert_eq!(raised.unwrap().fields_json(), r#"{"second":5}"#);
}

#[test]
fn a_backlog_raises_only_the_alarms_that_lasted() {
    let mut door = Door::new(600);
    let backlog = [(0, Raise), (300, Clear), (1000, Raise), (1900, Clear)];
    let steps: Vec<_> = backlog.into_iter().flat_map(|(second, it)| door.late(second, it, 9000)).collect();
    assert_eq!(steps, [(Started, 0), (Ended, 300), (Started, 1000), (Raised, 1600), (Cleared, 1900)]);
}

#[test]
fn a_message_that_has_missed_the_timer_still_clears() {
    let mut door = Door::new(20);
    door.live(0, Raise);
    assert_eq!(door.live(23, Keep), [(Raised, 20)]);
    assert_eq!(door.late(19, Clear, 30), [(Cleared, 20)]);
}

#[test]
fn downtime_does_not_count_and_a_pending_alarm_follows_an_edit() {
    let mut door = Door::new(20);
    door.live(0, Raise);
    door.running_time.change(PauseChange::Add(ExpiryPause { from: at(10), to: at(500) }));
    assert_eq!(door.live(509, Raise), []);
    door.rule.for_s = 30;
    assert_eq!(door.live(519, Keep), []);
    assert_eq!(door.live(525, End), [(Raised, 520)]);
}

#[test]
fn times_from_before_a_backward_step_or_a_restore_restart_the_timer() {
    let mut door = Door::new(20);
    door.live(1000, Raise);
    assert_eq!(door.live(950, Keep), [], "the skew between nodes restarts nothing");
    assert_eq!(door.live(100, Keep), [(Restarted, 100)]);
    assert_eq!(door.late(1500, Raise, 110), [], "a queued message from the future raises nothing early");
    let mut restored = door.alarms.series()[0].clone();
    restored.alarm.iter_mut().for_each(Alarm::note_restore);
    door.alarms = [restored].into_iter().collect();
    assert_eq!(door.alarm().unwrap().start_time(), None);
    assert_eq!(door.late(111, Raise, 5000), [(Restarted, 5000)]);
    assert_eq!(door.live(5021, Keep), [(Raised, 5020)]);
}

/// After a crash, the downtime began at the last saved time. A door that was open since then raised nothing.
#[test]
fn messages_from_the_start_of_a_pause_show_that_the_cluster_still_served() {
    for (opened_s, closed_s, expected) in
        [(20, 34, Raised), (20, 27, Ended), (20, 499, Ended), (20, 503, Ended)]
    {
        let mut door = Door::new(8);
        door.running_time.change(PauseChange::Add(ExpiryPause { from: at(10), to: at(500) }));
        door.late(opened_s, Raise, 510);
        assert_eq!(door.late(closed_s, Clear, 510)[0].0, expected, "{closed_s}");
    }
}

#[test]
fn readings_count_between_their_own_times_and_the_timer_from_their_arrival() {
    let mut door = Door::new(20);
    door.running_time.change(PauseChange::Add(ExpiryPause { from: at(5), to: at(900) }));
    let batch = [(0, Clear), (10, Raise), (40, Clear), (50, Raise)];
    assert_eq!(door.upload(1000, &batch), [(Started, 10), (Raised, 30), (Cleared, 40), (Started, 50)]);
    assert_eq!(door.upload(1001, &batch), [], "a repeated batch");
    assert_eq!(door.live(1019, Keep), []);
    assert_eq!(door.live(1020, Keep), [(Raised, 70)]);
    assert_eq!(door.upload(1030, &[(60, Raise), (55, Clear)]), [], "a late reading");
    assert_eq!(door.upload(1040, &[(80, Clear)]), [(Cleared, 80)]);
    assert_eq!(door.upload(1050, &[(79, Raise)]), []);
    assert_eq!(
        door.upload(1060, &[(1000, Raise), (1060, Clear)]),
        [(Started, 1000), (Raised, 1020), (Cleared, 1060)]
    );
}

#[test]
fn readings_with_one_time_give_alarms_with_different_ids() {
    let mut door = Door::new(0);
    door.upload(10, &[(5, Raise)]);
    let first = door.alarm().unwrap().raised_time();
    door.upload(11, &[(5, Clear)]);
    assert_eq!(door.upload(12, &[(5, Raise)]), [(Raised, 5)]);
    assert!(door.alarm().unwrap().raised_time() > first);
}

#[test]
fn keys_are_separate_and_displace_only_records() {
    let mut door = Door::new(0);
    door.upload(1, &[(0, Raise), (1, Clear)]);
    for key in 0..ALARM_KEYS_MAX {
        assert_eq!(door.keyed(&key.to_string(), Raise), [Raised]);
    }
    assert_eq!(door.observe(&reading("more", 1, Raise), 1), Err(TooManyAlarmKeys));
    assert_eq!(
        [door.keyed("more", Clear), door.keyed("7", Clear), door.keyed("more", Raise)],
        [vec![], vec![Cleared], vec![Raised]]
    );
    assert_eq!(door.keyed("", Exclude), [Cleared; ALARM_KEYS_MAX]);
    assert!(door.alarms.series().is_empty());
}

/// Keys that were raised and cleared one after another left records far beyond the quota.
#[test]
fn without_room_a_new_key_displaces_a_record() {
    for (is_at_quota, keys) in [(false, 2), (true, 1)] {
        let mut door = Door { is_at_quota, ..Door::new(0) };
        door.upload(1, &[(0, Raise), (1, Clear)]);
        assert_eq!(door.keyed("other", Raise), [Raised]);
        assert_eq!(door.alarms.series().len(), keys);
    }
}

#[test]
fn an_alarm_whose_key_was_made_differently_takes_the_readings_of_all_keys() {
    let mut door = Door::new(0);
    door.keyed("old", Raise);
    door.keyed("kept", Raise);
    door.rule.key_scheme += 1;
    assert_eq!([door.keyed("kept", Raise), door.keyed("new", Raise)], [vec![], vec![Raised]]);
    assert_eq!(door.keyed("other", Clear), [Cleared]);
    assert_eq!(door.alarms.alarms().map(|(key, _)| key.as_str()).collect::<Vec<_>>(), ["kept", "new"]);
}

#[test]
fn a_muted_alarm_has_no_events_until_its_mute_ends() {
    let mut door = Door { muted_until: Some(at(100)), ..Door::new(10) };
    let steps = [(0, Raise), (15, End), (20, Clear), (30, Raise), (99, Keep)]
        .map(|(second, it)| door.live(second, it));
    assert_eq!(steps.concat(), [(Started, 0), (Muted, 10), (Ended, 20), (Started, 30), (Muted, 40)]);
    door.muted_until = None;
    assert_eq!(door.live(104, Keep), [(Raised, 100)]);
}

#[test]
fn a_review_counts_from_itself_and_ignores_a_state_that_is_older_than_the_alarm() {
    let mut door = Door::new(10);
    assert_eq!(door.review(100, 5, Raise), [(Started, 100)]);
    assert_eq!(door.review(200, 5, Clear), [(Ended, 200)], "the same state, and no overdue alarm");
    door.live(300, Raise);
    assert_eq!([door.review(301, 5, Clear), door.review(302, 300, Clear)], [vec![], vec![(Ended, 302)]]);
}

/// A review raised an alarm again from the stored state, after a rejected state had cleared it.
#[test]
fn a_review_does_not_contradict_a_newer_state_that_was_rejected() {
    let rejected = |second, verdict| AlarmObservation {
        source: AlarmSource::RejectedState,
        ..reading("", second, verdict)
    };
    let mut door = Door::new(0);
    door.live(5, Raise);
    assert_eq!(door.observe(&rejected(6, Raise), 6).unwrap(), []);
    assert_eq!(door.review(7, 5, Clear), []);
    assert_eq!(door.observe(&rejected(8, Clear), 8).unwrap(), [(Cleared, 8)]);
    assert_eq!([door.review(9, 5, Clear), door.review(10, 5, Raise)], [vec![], vec![]]);
    assert_eq!(door.review(12, 11, Raise), [(Raised, 12)], "a newer state counts");
    door.live(13, Clear);
    assert_eq!(door.alarms, DeviceAlarms::default(), "a stored state removes the record");
}

proptest! {
    #[test]
    fn timers_and_delays_change_no_step_and_each_raise_clears_once(
        messages in prop::collection::vec((0..15_u64, 0..4_usize, any::<bool>()), 0..40),
        for_s in 0..20_u32,
    ) {
        let (mut live, mut backlog) = (Door::new(for_s), Door::new(for_s));
        let (mut live_steps, mut backlog_steps, mut second) = (Vec::new(), Vec::new(), 0);
        for (gap_s, verdict, has_timer) in messages {
            if has_timer {
                live_steps.extend(live.live(second + gap_s / 2, Keep));
            }
            second += gap_s;
            let verdict = [Raise, End, Clear, Keep][verdict];
            live_steps.extend(live.live(second, verdict));
            backlog_steps.extend(backlog.late(second, verdict, 10_000));
        }
        prop_assert_eq!(&live_steps, &backlog_steps);
        let events = live_steps.iter().map(|(kind, _)| *kind).filter(|kind| matches!(kind, Raised | Cleared));
        prop_assert!(events.zip([Raised, Cleared].into_iter().cycle()).all(|(got, wanted)| got == wanted));
    }
}
