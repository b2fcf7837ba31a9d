//! The encoding of alarms in the log and in snapshots.

use std::sync::Arc;

use super::persistent::output;
use super::sample;
use crate::domain::alarm::{AlarmFields, AlarmObservation, AlarmRule, AlarmSeverity, AlarmVerdict};
use crate::domain::catalog::{
    AlarmAction, AlarmBatch, AlarmChange, AlarmMark, Command, ManualAlarmChange, OutputChange, SpoolItem,
};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::output::Output;
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::store::wire;

fn at(seconds: u64) -> Timestamp {
    Timestamp::default().plus_seconds(2_000_000_000 + seconds)
}

#[test]
fn every_command_state_and_event_reads_back() {
    let alarm = Some(AlarmRule { for_s: 1, severity: AlarmSeverity::Info });
    let rule = Arc::new(Output { alarm, ..Output::clone(&output()) });
    let observe = |version, verdict| {
        let seen = AlarmObservation { at: at(version), verdict, fields: AlarmFields::new(r#"{"a":1}"#) };
        Command::ChangeAlarms(AlarmChange::Observe(AlarmBatch {
            output: rule.id,
            revision: 1,
            at: at(9),
            marks: vec![(1, AlarmMark { version, end: 7, at: at(8) })],
            observations: vec![(DeviceId::new("d1"), seen)],
        }))
    };
    let by_hand = |action| {
        let (registry, devices) = (RegistryId::new("r1"), vec![DeviceId::new("d1")]);
        let change = ManualAlarmChange { registry, name: rule.name.clone(), devices, action, at: at(9) };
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
    let mut state = sample::state();
    for (command, index) in commands.into_iter().zip(200..) {
        assert_eq!(sample::decode_up_to(wire::encode_command(&command, 11), 11).as_ref(), Ok(&command));
        state.apply(index, command, &mut Vec::new()).unwrap();
        let mut bytes = Vec::new();
        wire::write_snapshot(&state, 11, &mut bytes).unwrap();
        assert!(wire::read_snapshot(&mut &bytes[..], 11).unwrap().0 == state, "command {index}");
    }
    let states = state.spool_after(Stamp::default()).filter_map(|(_, item)| match &**item {
        SpoolItem::Lifecycle(event) => Some(event.alarm.as_ref()?.kind.as_str()),
        _ => None,
    });
    assert_eq!(states.collect::<Vec<_>>(), ["raised", "acknowledged", "cleared", "raised", "cleared"]);
}
