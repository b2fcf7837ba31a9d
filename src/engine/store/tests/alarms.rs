//! The encoding of alarms in the log and in snapshots.

use std::sync::Arc;

use super::persistent::output;
use super::sample;
use crate::domain::alarm::{
    Alarm, AlarmFields, AlarmId, AlarmKey, AlarmMute, AlarmObservation, AlarmRule, AlarmSeverity,
    AlarmSource, AlarmVerdict,
};
use crate::domain::catalog::{
    AlarmAction, AlarmBatch, AlarmChange, AlarmMark, AlarmMuteChange, Catalog, Command, ManualAlarmChange,
    OutputChange, SpoolItem,
};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::output::{Intake, Output};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::store::wire;

fn at(seconds: u64) -> Timestamp {
    Timestamp::default().plus_seconds(2_000_000_000 + seconds)
}

fn apply_and_read_back(commands: impl IntoIterator<Item = Command>, format: u32) -> Catalog {
    let mut state = sample::state();
    state.enter_format(if format >= 12 { format } else { 0 });
    for (command, index) in commands.into_iter().zip(200..) {
        assert_eq!(
            sample::decode_up_to(wire::encode_command(&command, format), format).as_ref(),
            Ok(&command)
        );
        state.apply(index, command, &mut Vec::new()).unwrap();
        let mut bytes = Vec::new();
        wire::write_snapshot(&state, format, &mut bytes).unwrap();
        assert!(wire::read_snapshot(&mut &bytes[..], format).unwrap().0 == state, "command {index}");
    }
    state
}

#[test]
fn every_command_state_and_event_reads_back() {
    let alarm = Some(AlarmRule { for_s: 1, severity: AlarmSeverity::Info, ..AlarmRule::default() });
    let rule = Arc::new(Output { alarm, ..Output::clone(&output()) });
    let observe = |version, verdict| {
        let fields = AlarmFields::new(r#"{"a":1}"#);
        let seen =
            AlarmObservation { fields, ..AlarmObservation::new(AlarmKey::default(), at(version), verdict) };
        Command::ChangeAlarms(AlarmChange::Observe(AlarmBatch {
            output: rule.id,
            revision: 1,
            at: at(9),
            marks: vec![(1, AlarmMark { version, end: 7, item_end: 0, at: at(8) })],
            observations: vec![(DeviceId::new("d1"), seen)],
            reviewed: None,
            refused_partitions: 0,
        }))
    };
    let by_hand = |action| {
        let (registry, devices) = (RegistryId::new("r1"), vec![DeviceId::new("d1")]);
        let change = ManualAlarmChange {
            registry,
            name: rule.name.clone(),
            devices,
            ids: Vec::new(),
            action,
            at: at(9),
        };
        Command::ChangeAlarms(AlarmChange::Manual(change))
    };
    let commands = [
        Command::ChangeOutput(OutputChange::Put { output: Arc::clone(&rule), partitions: 2 }),
        observe(1, AlarmVerdict::Raise),
        observe(2, AlarmVerdict::Keep),
        by_hand(AlarmAction::Acknowledge { by: "alice".into() }),
        observe(3, AlarmVerdict::Clear),
        observe(4, AlarmVerdict::Raise),
        observe(5, AlarmVerdict::End),
        by_hand(AlarmAction::Clear),
        observe(6, AlarmVerdict::Raise),
        Command::ChangeOutput(OutputChange::Delete(rule.id)),
    ];
    let state = apply_and_read_back(commands, 11);
    let states = state.spool_after(Stamp::default()).filter_map(|(_, item)| match &**item {
        SpoolItem::Lifecycle(event) => Some(event.alarm.as_ref()?.kind.as_str()),
        _ => None,
    });
    assert_eq!(states.collect::<Vec<_>>(), ["raised", "acknowledged", "cleared", "raised", "cleared"]);
}

#[test]
fn keys_labels_times_reviews_and_mutes_read_back() {
    let alarm = Some(AlarmRule { has_keys: true, key_scheme: 3, ..AlarmRule::default() });
    let intake = Intake::Topics(vec!["$lifecycle/#".into()]);
    let rule = Arc::new(Output { alarm, intake, ..Output::clone(&output()) });
    let (registry, device, key) = (RegistryId::new("r1"), DeviceId::new("d1"), AlarmKey::new("probe/1"));
    let observe = |version, verdict, source| {
        let labels = [("region".into(), "north".into())].into_iter().collect();
        let seen = AlarmObservation {
            taken_at: Some(at(version)),
            source,
            labels,
            ..AlarmObservation::new(key.clone(), at(8), verdict)
        };
        Command::ChangeAlarms(AlarmChange::Observe(AlarmBatch {
            output: rule.id,
            revision: 1,
            at: at(9),
            marks: vec![(1, AlarmMark { version, end: 7, item_end: 2, at: at(8) })],
            observations: vec![(device.clone(), seen)],
            reviewed: Some((1, version)),
            refused_partitions: version & 2,
        }))
    };
    let mute = |mute| {
        let (registry, devices) = (registry.clone(), vec![device.clone()]);
        Command::ChangeAlarms(AlarmChange::Mute(AlarmMuteChange {
            registry,
            name: rule.name.clone(),
            devices,
            mute,
            at: at(9),
        }))
    };
    let (fields, labels) = Default::default();
    let stale = AlarmId::of(
        &rule.name,
        &device,
        &key,
        &Alarm { start: at(0), arrival: None, fields, labels, activation: None },
    );
    let clear = ManualAlarmChange {
        registry: registry.clone(),
        name: rule.name.clone(),
        devices: vec![device.clone()],
        ids: vec![stale],
        action: AlarmAction::Clear,
        at: at(9),
    };
    let commands = [
        Command::ChangeOutput(OutputChange::Put { output: Arc::clone(&rule), partitions: 2 }),
        observe(1, AlarmVerdict::Raise, AlarmSource::Queue),
        mute(Some(AlarmMute { end: at(99), muted_by: "alice".into(), comment: "repair".into() })),
        Command::ChangeAlarms(AlarmChange::Manual(clear)),
        mute(None),
        observe(2, AlarmVerdict::Raise, AlarmSource::RejectedState),
        observe(3, AlarmVerdict::Exclude, AlarmSource::Review { stored_at: Some(at(9)) }),
    ];
    let state = apply_and_read_back(commands, 12);
    let events = state.spool_after(Stamp::default()).filter_map(|(_, item)| match &**item {
        SpoolItem::Lifecycle(event) => {
            Some(event.alarm.as_ref()?.kind.clearing().map_or("raised", |(it, _)| it.as_str()))
        }
        _ => None,
    });
    assert_eq!(events.collect::<Vec<_>>(), ["raised", "muted", "raised", "excluded"]);
}
