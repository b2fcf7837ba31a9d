//! Tests of the state machine of one alarm.

use proptest::prelude::{any, prop, prop_assert, prop_assert_eq, proptest};

use super::AlarmStepKind::{Cleared, Ended, Raised, Restarted, Started};
use super::AlarmVerdict::{Clear, End, Keep, Raise};
use super::*;
use crate::domain::running_time::{ExpiryPause, PauseChange};

fn at(seconds: u64) -> Timestamp {
    Timestamp::default().plus_seconds(seconds)
}

#[derive(Default)]
struct Door {
    rule: AlarmRule,
    alarm: Option<Alarm>,
    running_time: RunningTime,
}

impl Door {
    fn new(for_s: u32) -> Self {
        Self { rule: AlarmRule { for_s, ..AlarmRule::default() }, ..Self::default() }
    }

    /// The steps of a message from `second` that is processed at `now_s`.
    fn late(&mut self, second: u64, verdict: AlarmVerdict, now_s: u64) -> Vec<(AlarmStepKind, u64)> {
        let fields = AlarmFields::new(&format!(r#"{{"second":{second}}}"#));
        let seen = AlarmObservation { at: at(second), verdict, fields };
        let steps = self.rule.advance(&mut self.alarm, &seen, at(now_s), &self.running_time);
        steps.iter().map(|step| (step.kind, step.at.seconds())).collect()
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
    let raised = door.alarm.clone();
    door.rule = AlarmRule { for_s: 60, severity: AlarmSeverity::Critical };
    assert_eq!(door.live(6, Raise), []);
    assert_eq!(door.alarm, raised);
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
    door.alarm.iter_mut().for_each(Alarm::note_restore);
    assert_eq!(door.alarm.as_ref().unwrap().start_time(), None);
    assert_eq!(door.late(111, Raise, 5000), [(Restarted, 5000)]);
    assert_eq!(door.live(5021, Keep), [(Raised, 5020)]);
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
