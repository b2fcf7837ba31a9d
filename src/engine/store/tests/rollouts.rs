//! Tests of the log and snapshot encoding of rollouts.

use super::sample;
use crate::domain::catalog::Command;
use crate::domain::device_command::CommandId;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::rollout::change::{
    DeviceStart, RollbackRequest, RolloutAction, RolloutChange, RolloutStep,
};
use crate::domain::rollout::progress::{BulkProgress, PendingCount, Rollout, RolloutState};
use crate::domain::rollout::record::{RolloutStatus, StatusCounts};
use crate::domain::rollout::record_set::RolloutRecords;
use crate::domain::rollout::spec::{Portion, RolloutSpec};
use crate::domain::rollout::tests::{command_spec, patch_spec};
use crate::domain::timestamp::Timestamp;
use crate::store::features::{FORMAT_5, FORMAT_6, FORMAT_7, FORMAT_12};
use crate::store::wire;

const NOW: Timestamp = Timestamp::from_nanoseconds(7_000_000_000_000_000);

fn history(name: &str, spec: RolloutSpec, start: DeviceStart) -> Vec<Command> {
    let (registry, device) = (RegistryId::new("r1"), || DeviceId::new("d1"));
    let spec = RolloutSpec { selector: "online".to_owned(), failures_max: Portion::Share(7), ..spec };
    let pending =
        PendingCount { devices: 3, waiting_for: vec!["x".into()], errors: 2, error: "e".to_owned(), at: NOW };
    let steps = vec![
        RolloutStep::Start(device(), start),
        RolloutStep::Start(device(), DeviceStart::Unchanged { config: None, version: 3, previous: None }),
        RolloutStep::Start(device(), DeviceStart::Unpatchable),
        RolloutStep::Move { device: device(), from: RolloutStatus::Started, to: RolloutStatus::Silent },
        RolloutStep::Count { pending, records: 1 },
        RolloutStep::Advance { wave: 0 },
        RolloutStep::Finish,
        RolloutStep::PauseForQuota,
    ];
    let actions = [
        RolloutAction::Create(Box::new(Rollout::new(9, registry.clone(), name.into(), spec, NOW))),
        RolloutAction::Steps { id: 9, steps },
        RolloutAction::Resume { accept_failures: true },
        RolloutAction::Approve { wave: 0 },
        RolloutAction::Pause,
        RolloutAction::Cancel,
    ];
    let change = |action| RolloutChange { registry: registry.clone(), name: name.into(), at: NOW, action };
    actions.map(change).map(Command::ChangeRollout).into()
}

#[test]
fn every_change_of_a_rollout_and_every_state_reads_back() {
    let mut state = sample::state();
    let patches = history(
        "a",
        patch_spec("1 pause 12.5% 100%"),
        DeviceStart::Patch { config: "{}".into(), version: 0, previous: None },
    );
    let commands = history("b", command_spec("100%"), DeviceStart::Send(CommandId(5)));
    for (command, index) in patches.into_iter().chain(commands).zip(200..) {
        assert_eq!(
            sample::decode_up_to(wire::encode_command(&command, FORMAT_5), FORMAT_5).as_ref(),
            Ok(&command)
        );
        state.apply(index, command, &mut Vec::new()).unwrap();
        let mut bytes = Vec::new();
        wire::write_snapshot(&state, FORMAT_5, &mut bytes).unwrap();
        assert_eq!(wire::read_snapshot(&mut &bytes[..], FORMAT_5).unwrap().0, state, "after entry {index}");
    }
    assert!(state.rollout_record_count() > 0);
}

#[test]
fn bulk_changes_and_archived_rollouts_read_back() {
    let spec = RolloutSpec::bulk_change(command_spec("100%").payload, None);
    let counts = StatusCounts { started: 1, watching: 2, succeeded: 3, failed: 4, skipped: 5 };
    let rollout = Rollout {
        independent_of: vec![3, u64::MAX],
        kept_places: 2,
        bulk: BulkProgress {
            applied_at: Some(NOW),
            has_deferred: true,
            canceled_up_to: Some(DeviceId::new("d1")),
            resumed_index: 0,
        },
        records: RolloutRecords::archive(vec![StatusCounts::default(), counts]),
        ..Rollout::new(9, RegistryId::new("r1"), "a".into(), spec, NOW)
    };
    let applied = RolloutChange::steps(&rollout, NOW, vec![RolloutStep::Applied]);
    let create = RolloutChange { action: RolloutAction::Create(Box::new(rollout)), ..applied.clone() };
    let mut state = sample::state();
    for (command, index) in [create, applied].map(Command::ChangeRollout).into_iter().zip(200..) {
        assert_eq!(
            sample::decode_up_to(wire::encode_command(&command, FORMAT_6), FORMAT_6).as_ref(),
            Ok(&command)
        );
        state.apply(index, command, &mut Vec::new()).unwrap();
    }
    let mut bytes = Vec::new();
    wire::write_snapshot(&state, FORMAT_6, &mut bytes).unwrap();
    assert_eq!(wire::read_snapshot(&mut &bytes[..], FORMAT_6).unwrap().0, state);
}

#[test]
fn overridden_and_deferred_devices_read_back() {
    let (registry, device) = (RegistryId::new("r1"), || DeviceId::new("d1"));
    let new = |name: &str, spec| Rollout::new(9, registry.clone(), name.into(), spec, NOW);
    let bulk = |name| new(name, RolloutSpec::bulk_change(command_spec("100%").payload, None));
    let send = |id| RolloutStep::Start(device(), DeviceStart::Send(CommandId(id)));
    let overridden =
        RolloutStep::Start(device(), DeviceStart::Overridden { by: "fix".into(), is_whole: false });
    let mut state = sample::state();
    state.enter_format(7);
    let mut index = 200;
    for (rollout, steps) in [
        (
            new("patch", patch_spec("100%")),
            vec![overridden, RolloutStep::Baseline { device: device(), steady_s: 7 }],
        ),
        (Rollout { records: RolloutRecords::with_discarded_successes(3), ..bulk("sent") }, vec![send(1)]),
        (
            Rollout { state: RolloutState::PausedByOperator, ..bulk("held") },
            vec![send(2), RolloutStep::Release(device())],
        ),
    ] {
        let steps = RolloutChange::steps(&rollout, NOW, steps);
        let create = RolloutChange { action: RolloutAction::Create(Box::new(rollout)), ..steps.clone() };
        let resume =
            RolloutChange { action: RolloutAction::Resume { accept_failures: false }, ..steps.clone() };
        for command in [create, steps, resume].map(Command::ChangeRollout) {
            assert_eq!(
                sample::decode_up_to(wire::encode_command(&command, FORMAT_7), FORMAT_7).as_ref(),
                Ok(&command)
            );
            index += 1;
            state.apply(index, command, &mut Vec::new()).unwrap();
        }
    }
    let rollout = |name| state.rollout(&registry, name).unwrap();
    assert_eq!((rollout("patch").overrides.all()[0].partly, rollout("held").deferred_devices()), (1, 1));
    let mut bytes = Vec::new();
    wire::write_snapshot(&state, FORMAT_7, &mut bytes).unwrap();
    assert_eq!(wire::read_snapshot(&mut &bytes[..], FORMAT_7).unwrap().0, state);
}

#[test]
fn previous_values_and_rollbacks_read_back() {
    let (registry, device) = (RegistryId::new("r1"), DeviceId::new("d1"));
    let rollout = Rollout::new(9, registry.clone(), "a".into(), patch_spec("100%"), NOW);
    let previous = Some(r#"{"v":1}"#.into());
    let start = DeviceStart::Patch { config: r#"{"v":2}"#.into(), version: 0, previous: previous.clone() };
    let steps = RolloutChange::steps(&rollout, NOW, vec![RolloutStep::Start(device.clone(), start)]);
    let request = RollbackRequest { id: 10, config: Some(r#"{"v":0}"#.to_owned()), devices: 1 };
    let create = RolloutChange { action: RolloutAction::Create(Box::new(rollout)), ..steps.clone() };
    let rollback = RolloutChange { action: RolloutAction::Rollback(request), ..steps.clone() };
    let mut state = sample::state();
    state.enter_format(FORMAT_12);
    for (command, index) in [create, steps, rollback].map(Command::ChangeRollout).into_iter().zip(200..) {
        assert_eq!(
            sample::decode_up_to(wire::encode_command(&command, FORMAT_12), FORMAT_12).as_ref(),
            Ok(&command)
        );
        state.apply(index, command, &mut Vec::new()).unwrap();
    }
    let records = &state.rollout(&registry, "a").unwrap().records;
    assert_eq!(records.previous_values_of(records.get(&device).unwrap()), previous.as_ref());
    assert!(state.rollout(&registry, "a-rollback").unwrap().is_rollback);
    let mut bytes = Vec::new();
    wire::write_snapshot(&state, FORMAT_12, &mut bytes).unwrap();
    assert_eq!(wire::read_snapshot(&mut &bytes[..], FORMAT_12).unwrap().0, state);
}
