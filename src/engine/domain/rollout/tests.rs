//! Tests of specifications and of the decision about one device.

use super::decision::{CommandProgress, ConditionValue, DeviceObservation, decide};
use super::health::{BlamelessEnd, ConnectionNews};
use super::record::{RolloutRecord, RolloutStatus};
use super::spec::{CommandTemplate, Portion, RolloutPayload, RolloutSpec, check_name, parse_waves};
use crate::domain::timestamp::Timestamp;

fn entries(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

/// A patch with a timeout of 100 s and a watch of 10 s.
pub(crate) fn patch_spec(waves: &str) -> RolloutSpec {
    let payload = RolloutPayload::Patch { part: "".into(), patch: r#"{"v":2}"#.to_owned() };
    let waves = parse_waves(&entries(waves)).unwrap();
    RolloutSpec { waves, timeout_s: 100, watch_s: 10, ..RolloutSpec::new(payload, false) }
}

pub(crate) fn command_spec(waves: &str) -> RolloutSpec {
    let command = CommandTemplate { payload: "reboot".into(), attempts_max: 1, ..CommandTemplate::default() };
    RolloutSpec { payload: RolloutPayload::Command(command), ..patch_spec(waves) }
}

fn at(seconds: u64) -> Timestamp {
    Timestamp::default().plus_seconds(seconds)
}

/// The device got its status at 1000 s.
fn record(status: RolloutStatus) -> RolloutRecord {
    RolloutRecord::new(status, 0, at(1000), 1)
}

fn next(
    spec: &RolloutSpec,
    from: RolloutStatus,
    device: DeviceObservation,
    now: u64,
) -> Option<RolloutStatus> {
    decide(spec, &record(from), &device, at(now), at(0))
}

fn done() -> DeviceObservation {
    DeviceObservation { done: ConditionValue::Holds, ..DeviceObservation::default() }
}

#[test]
fn portions_round_trip_and_round_up() {
    for text in ["0", "5", "10%", "0.25%", "12.5%", "100%"] {
        assert_eq!(Portion::parse(text).unwrap().to_string(), text);
    }
    for text in ["", "%", "-1", "1.5", "101%", "0.125%", ".5%", "+5%", "ten"] {
        assert_eq!(Portion::parse(text), None, "{text}");
    }
    let tenth = Portion::parse("10%").unwrap();
    assert_eq!([0, 1, 10, 11].map(|total| tenth.of(total)), [0, 1, 1, 2]);
    assert_eq!([9, 10].map(|total| tenth.is_exceeded(1, total)), [true, false]);
}

#[test]
fn an_invalid_wave_is_named() {
    assert_eq!(patch_spec("5 pause 10% 100%").wave_entries(), entries("5 pause 10% 100%"));
    for (waves, key) in [
        ("", "waves"),
        ("0 100%", "waves[0]"),
        ("pause 100%", "waves[0]"),
        ("1 pause pause 100%", "waves[2]"),
        ("100% pause", "waves[1]"),
        ("5 10% 5 100%", "waves[2]"),
        ("100% 5 100%", "waves[1]"),
        ("1 50%", "waves[1]"),
        ("1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 100%", "waves"),
    ] {
        assert_eq!(parse_waves(&entries(waves)).unwrap_err().key, key, "{waves}");
    }
}

#[test]
fn contradictory_keys_are_named() {
    let one_wave = || patch_spec("100%");
    for (spec, key) in [
        (command_spec("1 100%"), "command"),
        (RolloutSpec { immediate: true, ..command_spec("100%") }, "immediate"),
        (RolloutSpec { immediate: true, ..patch_spec("1 100%") }, "waves"),
        (RolloutSpec { immediate: true, done_when: "in_sync".to_owned(), ..one_wave() }, "done_when"),
        (RolloutSpec { keep_open: true, ..RolloutSpec::bulk_change(one_wave().payload, None) }, "keep_open"),
        (RolloutSpec { timeout_s: 0, ..one_wave() }, "timeout"),
        (RolloutSpec { expires_s: 366 * 86_400, ..one_wave() }, "expires"),
        (RolloutSpec { parallel: 0, ..one_wave() }, "parallel"),
    ] {
        assert_eq!(spec.check().unwrap_err().key, key);
    }
    assert_eq!(RolloutSpec { done_when: "in_sync".to_owned(), ..command_spec("1 100%") }.check(), Ok(()));
    assert_eq!(
        ["v2.1_a-b", "", "..", "a/b", "a:b"].map(|it| check_name(it).is_ok()),
        [true, false, false, false, false]
    );
}

#[test]
fn a_started_device_reports_or_times_out() {
    let (spec, from) = (patch_spec("100%"), RolloutStatus::Started);
    assert_eq!(next(&spec, from, DeviceObservation::default(), 1099), None);
    assert_eq!(next(&spec, from, DeviceObservation::default(), 1100), Some(RolloutStatus::TimedOut));
    assert_eq!(next(&spec, from, done(), 1001), Some(RolloutStatus::Watching));
    assert_eq!(next(&RolloutSpec { watch_s: 0, ..spec }, from, done(), 1001), Some(RolloutStatus::Succeeded));
}

#[test]
fn failure_wins_over_success_and_a_final_status_stays() {
    let spec = patch_spec("100%");
    for (device, status) in [
        (DeviceObservation { failed: ConditionValue::Holds, ..done() }, RolloutStatus::Reported),
        (DeviceObservation { failed: ConditionValue::Error, ..done() }, RolloutStatus::Error),
        (DeviceObservation { is_removed: true, ..done() }, RolloutStatus::Removed),
    ] {
        for from in RolloutStatus::ALL {
            let is_late_failure = (from, status) == (RolloutStatus::Succeeded, RolloutStatus::Reported);
            assert_eq!(
                next(&spec, from, device, 1001),
                (from.is_active() || is_late_failure).then_some(status)
            );
        }
    }
}

#[test]
fn a_watched_device_must_be_heard_after_the_watch() {
    let (spec, from) = (patch_spec("100%"), RolloutStatus::Watching);
    let connected = |seconds| DeviceObservation { active_at: Some(at(seconds)), ..done() };
    assert_eq!(next(&spec, from, connected(1009), 1109), None);
    assert_eq!(next(&spec, from, connected(1009), 1110), Some(RolloutStatus::Silent));
    assert_eq!(next(&spec, from, connected(1010), 1010), Some(RolloutStatus::Succeeded));
    let reverted = DeviceObservation { done: ConditionValue::DoesNotHold, ..connected(1010) };
    assert_eq!(next(&spec, from, reverted, 1010), Some(RolloutStatus::Reverted));
}

#[test]
fn a_quiet_device_passes_at_the_deadline_even_if_its_node_has_just_stopped() {
    let (spec, from) = (patch_spec("100%"), RolloutStatus::Watching);
    let open = DeviceObservation { connected_since: Some(at(0)), ..done() };
    assert_eq!([1109, 1110].map(|now| next(&spec, from, open, now)), [None, Some(RolloutStatus::Succeeded)]);
    let mut cut_off = done();
    cut_off.history.note(&ConnectionNews::ended(at(0), BlamelessEnd::Outage, at(1109)), 0);
    assert_eq!([1208, 1209].map(|now| next(&spec, from, cut_off, now)), [None, Some(RolloutStatus::Silent)]);
}

#[test]
fn only_reconnects_after_a_possible_crash_are_a_boot_loop() {
    let (spec, watching) =
        (patch_spec("100%"), RolloutRecord { steady_s: 10, ..record(RolloutStatus::Watching) });
    for end in [None, Some(BlamelessEnd::Orderly), Some(BlamelessEnd::Outage), Some(BlamelessEnd::Closed)] {
        let mut device = done();
        let verdict = (1000..1300).find_map(|second| {
            if let Some(end) = end.filter(|_| second < 1150) {
                device.history.note(&ConnectionNews::ended(at(second - 1), end, at(second)), 10);
            }
            if second < 1150 {
                device.history.note(&ConnectionNews::opened(at(second)), 10);
                device.connected_since = Some(at(second));
            }
            decide(&spec, &watching, &device, at(second), at(0))
        });
        let expected = if end.is_some() { RolloutStatus::Succeeded } else { RolloutStatus::Restarting };
        assert_eq!(verdict, Some(expected), "{end:?}");
    }
}

#[test]
fn a_command_decides_unless_there_is_a_condition() {
    let plain = command_spec("100%");
    let conditional = RolloutSpec { done_when: "in_sync".to_owned(), ..plain.clone() };
    for (command, without, with) in [
        (CommandProgress::Unfinished, None, None),
        (CommandProgress::Succeeded, Some(RolloutStatus::Watching), None),
        (CommandProgress::Abandoned, Some(RolloutStatus::Error), None),
        (CommandProgress::Replaced, Some(RolloutStatus::Replaced), None),
        (CommandProgress::Rejected, Some(RolloutStatus::Reported), Some(RolloutStatus::Reported)),
    ] {
        let device = DeviceObservation { command, ..DeviceObservation::default() };
        let found = [&plain, &conditional].map(|spec| next(spec, RolloutStatus::Started, device, 1001));
        assert_eq!(found, [without, with], "{command:?}");
    }
    // The catalog may evict a finished command while its device is watched.
    assert_eq!(next(&plain, RolloutStatus::Watching, DeviceObservation::default(), 1001), None);
}

#[test]
fn deadlines_wait_after_an_election() {
    for (timeout_s, grace_s) in [(100, 100), (3600, 300)] {
        let spec = RolloutSpec { timeout_s, ..patch_spec("100%") };
        for (from, device) in
            [(RolloutStatus::Started, DeviceObservation::default()), (RolloutStatus::Watching, done())]
        {
            let has_failed = |now| decide(&spec, &record(from), &device, at(now), at(9000)).is_some();
            assert_eq!([8999 + grace_s, 9000 + grace_s].map(has_failed), [false, true]);
        }
    }
}
