//! Tests of the rules that keep a rollout safe, whatever steps a leader proposes.

use std::assert_matches;

use super::{Fixture, device};
use crate::domain::catalog::{Catalog, Change, Command, Limit, Outcome, Rejection};
use crate::domain::device_command::{CommandId, CommandStatus};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::principal::SpaceId;
use crate::domain::quota::CatalogLimits;
use crate::domain::rollout::change::{DeviceStart, RolloutAction, RolloutChange, RolloutStep};
use crate::domain::rollout::progress::{PendingCount, Rollout, RolloutState};
use crate::domain::rollout::record::RolloutStatus;
use crate::domain::rollout::spec::{CommandTemplate, Portion, RolloutPayload, RolloutSpec};
use crate::domain::rollout::tests::{command_spec, patch_spec};
use crate::domain::timestamp::Timestamp;

fn change(registry: &str, name: &str, action: RolloutAction) -> Command {
    let (registry, name) = (RegistryId::new(registry), name.into());
    Command::ChangeRollout(RolloutChange { registry, name, at: Timestamp::default(), action })
}

/// A rollout with ten pending devices.
fn new_rollout(registry: &str, name: &str, spec: RolloutSpec) -> Rollout {
    let rollout = Rollout::new(1, RegistryId::new(registry), name.into(), spec, Timestamp::default());
    Rollout {
        initial_matches: 10,
        pending: PendingCount { devices: 10, ..PendingCount::default() },
        ..rollout
    }
}

fn create(rollout: Rollout) -> Command {
    change(rollout.registry.clone().as_str(), &rollout.name.clone(), RolloutAction::Create(Box::new(rollout)))
}

fn patch(device: &str) -> RolloutStep {
    RolloutStep::Start(
        DeviceId::new(device),
        DeviceStart::Patch { config: "{}".into(), version: 0, previous: None },
    )
}

fn send(device: &str) -> RolloutStep {
    RolloutStep::Start(DeviceId::new(device), DeviceStart::Send(CommandId(7)))
}

fn skip(device: &str) -> RolloutStep {
    RolloutStep::Start(
        DeviceId::new(device),
        DeviceStart::Unchanged { config: None, version: 0, previous: None },
    )
}

fn finish(device: &str, to: RolloutStatus) -> RolloutStep {
    RolloutStep::Move { device: DeviceId::new(device), from: RolloutStatus::Started, to }
}

/// A command for the test of determinism, selected by number.
pub(super) fn any_change(number: u32) -> Command {
    let name = ["a", "b"][number as usize % 2];
    let steps = |steps| change("r1", name, RolloutAction::Steps { id: 1, steps });
    match number % 7 {
        0 | 1 if name == "a" => create(new_rollout("r1", name, patch_spec("1 pause 100%"))),
        0 | 1 => create(new_rollout("r1", name, command_spec("100%"))),
        2 | 3 => steps(vec![if name == "a" { patch("d1") } else { send("d1") }, skip("d2")]),
        4 => steps(vec![finish("d1", RolloutStatus::Succeeded), RolloutStep::Advance { wave: 0 }]),
        5 => change("r1", name, RolloutAction::Resume { accept_failures: true }),
        _ => change("r1", name, RolloutAction::Cancel),
    }
}

impl Fixture {
    /// Registry `r` also has the devices `e0` to `e9`, and the rollout `a`.
    fn with_rollout(spec: RolloutSpec) -> Self {
        let mut fixture = Self::new();
        for number in 0..10 {
            fixture.done(Change::CreateDevice(device(&format!("e{number}"), "r")));
        }
        fixture.apply(create(new_rollout("r", "a", spec))).unwrap();
        fixture
    }

    /// Also checks that a snapshot preserves the result.
    fn act(&mut self, name: &str, action: RolloutAction) -> Result<Rollout, Rejection> {
        self.apply(change("r", name, action))?;
        assert_eq!(
            Catalog::from_records(self.catalog.stamp(), self.catalog.records()).as_ref(),
            Ok(&self.catalog)
        );
        Ok(Rollout::clone(self.catalog.rollout(&RegistryId::new("r"), name).unwrap()))
    }

    fn steps(&mut self, steps: impl Into<Vec<RolloutStep>>) -> Rollout {
        self.act("a", RolloutAction::Steps { id: 1, steps: steps.into() }).unwrap()
    }

    fn has_config(&self, device: &str) -> bool {
        let space = SpaceId::Registry(RegistryId::new("r"));
        self.catalog.stored_message(&space, &format!("$devices/{device}/config")).is_some()
    }

    fn rollout_names(&self) -> Vec<&str> {
        self.catalog.rollouts_of(&RegistryId::new("r")).iter().map(|it| it.name.as_str()).collect()
    }
}

#[test]
fn no_device_starts_twice_and_no_wave_is_exceeded() {
    let mut fixture = Fixture::with_rollout(command_spec("2 100%"));
    let again = RolloutStep::Start(DeviceId::new("e0"), DeviceStart::Send(CommandId(8)));
    // `d3` belongs to another registry.
    let rollout = fixture.steps([send("d3"), send("e0"), again, skip("e9"), send("e1"), send("e2")]);
    assert_eq!((rollout.records.total().started, rollout.pending.devices), (2, 7));
    let commands = ["d3", "e0", "e1", "e2"].map(|it| fixture.catalog.commands_of(&DeviceId::new(it)).len());
    assert_eq!(commands, [0, 1, 1, 0]);

    let advance = || RolloutStep::Advance { wave: 0 };
    assert_eq!(fixture.steps([finish("e0", RolloutStatus::Succeeded), advance()]).wave, 0);
    assert_eq!(fixture.steps([finish("e1", RolloutStatus::Succeeded), advance(), advance()]).wave, 1);
    assert_eq!(fixture.steps([RolloutStep::Finish]).state, RolloutState::Running, "devices are pending");
}

#[test]
fn a_start_needs_a_free_slot_and_the_expected_config_version() {
    let mut fixture = Fixture::with_rollout(RolloutSpec { parallel: 1, ..patch_spec("100%") });
    fixture.set_permanent("$devices/e0/config", "{}").unwrap();
    let rollout = fixture.steps([patch("e0"), patch("e1"), patch("e2")]);
    assert_eq!(rollout.records.after("").map(|(id, _)| id.as_str()).collect::<Vec<_>>(), ["e1"]);
    assert_eq!(["e1", "e2"].map(|it| fixture.has_config(it)), [true, false]);
    fixture.steps([finish("e1", RolloutStatus::Watching), patch("e2")]);
    assert!(fixture.has_config("e2"));
}

#[test]
fn failures_stop_the_same_batch_and_must_be_accepted() {
    let mut fixture =
        Fixture::with_rollout(RolloutSpec { failures_max: Portion::Count(1), ..patch_spec("100%") });
    fixture.steps(["e0", "e1", "e2"].map(patch));
    let failed = |device| finish(device, RolloutStatus::Reported);
    assert_eq!(
        fixture.steps([failed("e0"), failed("e1"), patch("e3")]).state,
        RolloutState::PausedForFailures
    );
    assert!(!fixture.has_config("e3"));
    fixture.act("a", RolloutAction::Pause).unwrap();
    let refused = fixture.act("a", RolloutAction::Resume { accept_failures: false });
    assert_matches!(refused, Err(Rejection::FailuresNotAccepted { failed: 2, .. }));
    fixture.act("a", RolloutAction::Resume { accept_failures: true }).unwrap();
    assert_eq!(fixture.steps([failed("e2"), patch("e3")]).state, RolloutState::Running);
    fixture.act("a", RolloutAction::Pause).unwrap();
    assert_eq!(fixture.steps([failed("e3")]).state, RolloutState::PausedForFailures);
}

/// A maintenance window that ran `resume` from cron approved a wave of firmware.
#[test]
fn resuming_approves_no_wave() {
    let mut fixture = Fixture::with_rollout(patch_spec("1 pause 100%"));
    fixture.steps([patch("e0"), finish("e0", RolloutStatus::Succeeded), RolloutStep::Advance { wave: 0 }]);
    fixture.act("a", RolloutAction::Pause).unwrap();
    for accept_failures in [false, true] {
        let rejection = fixture.act("a", RolloutAction::Resume { accept_failures }).unwrap_err();
        assert_eq!(rejection, Rejection::WaveNotApproved { name: "a".into(), wave: 2 });
    }
    assert_eq!(fixture.act("a", RolloutAction::Approve { wave: 1 }).unwrap().wave, 1);
}

#[test]
fn in_format_11_resuming_a_pause_for_approval_opens_the_next_wave() {
    let mut fixture = Fixture::with_rollout(patch_spec("1 pause 100%")).in_format(11);
    let resume = || RolloutAction::Resume { accept_failures: false };
    fixture.steps([patch("e0"), finish("e0", RolloutStatus::Succeeded)]);
    fixture.act("a", RolloutAction::Pause).unwrap();
    assert_eq!(fixture.act("a", resume()).unwrap().room(), 0);
    assert_eq!(fixture.steps([RolloutStep::Advance { wave: 0 }]).state, RolloutState::PausedForApproval);
    assert_eq!(fixture.act("a", resume()).unwrap().wave, 1);
    assert_eq!(fixture.act("a", resume()).unwrap().wave, 1);
}

/// A double click approved two waves, because the first had finished before the second request arrived.
#[test]
fn a_repeated_approval_does_not_open_the_next_wave() {
    let mut fixture = Fixture::with_rollout(patch_spec("1 pause 2 pause 100%"));
    let approve = |wave| RolloutAction::Approve { wave };
    fixture.steps([patch("e0"), finish("e0", RolloutStatus::Succeeded)]);
    assert_matches!(fixture.act("a", approve(1)), Err(Rejection::WaveNotAwaited { wave: 2, .. }));
    fixture.steps([RolloutStep::Advance { wave: 0 }]);
    assert_matches!(fixture.act("a", approve(2)), Err(Rejection::WaveNotAwaited { current: 1, .. }));
    assert_eq!(fixture.act("a", approve(1)).unwrap().wave, 1);
    fixture.steps([patch("e1"), finish("e1", RolloutStatus::Succeeded), RolloutStep::Advance { wave: 1 }]);
    let repeated = fixture.act("a", approve(1)).unwrap();
    assert_eq!((repeated.wave, repeated.state), (1, RolloutState::PausedForApproval));
    assert_eq!(fixture.act("a", approve(2)).unwrap().wave, 2);
}

#[test]
fn canceling_freezes_the_records_and_cancels_commands() {
    let mut fixture = Fixture::with_rollout(command_spec("100%"));
    fixture.steps([send("e0")]);
    let canceled = fixture.act("a", RolloutAction::Cancel).unwrap();
    assert_eq!(fixture.catalog.commands_of(&DeviceId::new("e0"))[0].status, CommandStatus::Canceled);
    assert_eq!(fixture.steps([finish("e0", RolloutStatus::Error), send("e1")]), canceled);
    assert_matches!(fixture.act("a", RolloutAction::Pause), Err(Rejection::RolloutFinished { .. }));
}

#[test]
fn a_full_mailbox_fails_one_device_and_a_shared_quota_pauses() {
    let mut fixture =
        Fixture::with_rollout(RolloutSpec { failures_max: Portion::ALL, ..command_spec("100%") });
    fixture
        .apply(Command::SetLimits(CatalogLimits { commands_per_device_max: 0, ..CatalogLimits::default() }))
        .unwrap();
    assert_eq!(fixture.steps([send("e0")]).records.total().failed, 1);
    fixture
        .apply(Command::SetLimits(CatalogLimits { command_bytes_max: 0, ..CatalogLimits::default() }))
        .unwrap();
    let rollout = fixture.steps([send("e1")]);
    assert_eq!((rollout.state, rollout.records.count()), (RolloutState::PausedForQuota, 1));
}

#[test]
fn the_quota_archives_finished_rollouts_first_and_leaves_a_fair_share() {
    let mut fixture = Fixture::with_rollout(command_spec("100%"));
    fixture
        .apply(Command::SetLimits(CatalogLimits { rollout_records_max: 10, ..CatalogLimits::default() }))
        .unwrap();
    fixture.apply(create(new_rollout("r", "old", patch_spec("100%")))).unwrap();
    fixture.act("old", RolloutAction::Steps { id: 1, steps: vec![skip("e0"), skip("e1")] }).unwrap();
    fixture.act("old", RolloutAction::Cancel).unwrap();
    let rollout = fixture.steps((0..10).map(|number| skip(&format!("e{number}"))).collect::<Vec<_>>());
    assert_eq!((rollout.state, rollout.records.count()), (RolloutState::PausedForQuota, 9));
    assert_eq!(fixture.rollout_names(), ["a", "old"]);
    assert_eq!(fixture.catalog.rollout_record_count(), 9, "the archived rollout has no records");

    fixture.apply(create(new_rollout("r2", "small", patch_spec("100%")))).unwrap();
    fixture.apply(change("r2", "small", RolloutAction::Steps { id: 1, steps: vec![skip("d3")] })).unwrap();
    assert_eq!(fixture.catalog.rollout_record_count(), 10);
    fixture.done(Change::DeleteDevice { id: DeviceId::new("d3") });
    fixture.done(Change::DeleteRegistry { id: RegistryId::new("r2") });
    assert_eq!(
        (fixture.catalog.rollout_record_count(), fixture.catalog.unfinished_rollouts().count()),
        (9, 1)
    );
}

#[test]
fn names_are_unique_and_the_number_of_rollouts_is_limited() {
    let mut fixture = Fixture::with_rollout(patch_spec("100%"));
    let new = |name: &str| new_rollout("r", name, patch_spec("100%"));
    assert_matches!(fixture.apply(create(Rollout { id: 2, ..new("a") })), Ok(Outcome::Rollout(it)) if it.id == 1);
    let different = fixture.apply(create(new_rollout("r", "a", patch_spec("1 100%"))));
    assert_matches!(different, Err(Rejection::RolloutExists { .. }));

    fixture.apply(create(Rollout { references: vec!["a".into()], ..new("retry") })).unwrap();
    fixture.act("a", RolloutAction::Cancel).unwrap();
    for name in (0..101).map(|number| format!("f{number}")) {
        fixture.apply(create(new(&name))).unwrap();
        fixture.apply(change("r", &name, RolloutAction::Cancel)).unwrap();
    }
    assert_eq!(fixture.rollout_names()[..3], ["a", "retry", "f0"]);
    let all = fixture.catalog.rollouts.of(&RegistryId::new("r"));
    let archived = all.iter().filter(|it| it.records.is_archived()).map(|it| it.name.as_str());
    assert_eq!(archived.collect::<Vec<_>>(), ["f0"]);

    let results: Vec<_> =
        (0..20).map(|number| fixture.apply(create(new(&format!("u{number}")))).err()).collect();
    assert_eq!(results[18..], [None, Some(Rejection::TooMany { limit: Limit::UnfinishedRollouts, max: 20 })]);
}

fn bulk_command(key: &str) -> RolloutSpec {
    let command = CommandTemplate { payload: "open".into(), key: key.into(), ..CommandTemplate::default() };
    RolloutSpec::bulk_change(RolloutPayload::Command(command), None)
}

impl Fixture {
    /// Creates a rollout, gives it one record, and cancels it.
    fn run_through(&mut self, rollout: Rollout) {
        let name = rollout.name.clone();
        self.apply(create(rollout)).unwrap();
        self.apply(change("r", &name, RolloutAction::Steps { id: 1, steps: vec![skip("e0")] })).unwrap();
        self.apply(change("r", &name, RolloutAction::Cancel)).unwrap();
    }

    fn record_count_of(&self, name: &str) -> Option<u64> {
        self.catalog.rollout(&RegistryId::new("r"), name).map(|it| it.records.count())
    }
}

#[test]
fn a_success_can_still_fail_until_the_last_wave_opens() {
    // A first wave that reported a failure while it awaited approval stayed `succeeded`.
    let late = |device| RolloutStep::Move {
        device: DeviceId::new(device),
        from: RolloutStatus::Succeeded,
        to: RolloutStatus::Reported,
    };
    let mut fixture =
        Fixture::with_rollout(RolloutSpec { failed_when: "x".to_owned(), ..patch_spec("2 pause 100%") })
            .in_format(5);
    let advance = || RolloutStep::Advance { wave: 0 };
    fixture.steps(["e0", "e1"].map(patch));
    fixture.steps(["e0", "e1"].map(|it| finish(it, RolloutStatus::Succeeded)));
    assert_eq!(fixture.steps([advance(), late("e0")]).state, RolloutState::PausedForApproval, "format 5");
    fixture.catalog.enter_format(6);
    assert_eq!(fixture.steps([late("e0")]).state, RolloutState::PausedForFailures);
    fixture.act("a", RolloutAction::Resume { accept_failures: true }).unwrap();
    assert_eq!(fixture.steps([advance()]).state, RolloutState::PausedForApproval);
    fixture.act("a", RolloutAction::Resume { accept_failures: false }).unwrap();
    assert_eq!(fixture.steps([late("e1")]).records.total().failed, 1);
}

#[test]
fn a_device_that_reuses_an_id_is_pending_again() {
    // It stayed `succeeded`, without a config.
    let mut fixture = Fixture::with_rollout(patch_spec("100%"));
    fixture.steps([patch("e0"), finish("e0", RolloutStatus::Succeeded)]);
    fixture.done(Change::DeleteDevice { id: DeviceId::new("e0") });
    fixture.done(Change::CreateDevice(device("e0", "r")));
    assert_eq!(fixture.steps([]).records.total().succeeded, 0);
    fixture.steps([patch("e0")]);
    assert!(fixture.has_config("e0"));
}

#[test]
fn bulk_changes_neither_use_up_the_limit_nor_push_out_named_rollouts() {
    // Twenty open bulk commands blocked every rollout, and a hundred finished ones erased the history.
    let mut fixture = Fixture::with_rollout(command_spec("100%"));
    fixture.run_through(new_rollout("r", "firmware", patch_spec("100%")));
    for number in 0..25 {
        fixture.apply(create(new_rollout("r", &format!("open{number}"), bulk_command("")))).unwrap();
    }
    for number in 0..105 {
        fixture.run_through(new_rollout("r", &format!("twin-{number:012x}"), patch_spec("100%")));
    }
    assert_eq!(fixture.record_count_of("firmware"), Some(1));
    assert_eq!(fixture.rollout_names().len(), 2 + 25 + 100);
}

#[test]
fn an_archived_rollout_does_not_run_again() {
    // The name of a discarded rollout was free, so repeating its file downgraded the fleet.
    let mut fixture = Fixture::with_rollout(command_spec("100%"));
    let new = |name: &str| new_rollout("r", name, patch_spec("100%"));
    (0..101).for_each(|number| fixture.run_through(new(&format!("v{number}"))));
    let again = fixture.act("v0", RolloutAction::Create(Box::new(new("v0")))).unwrap();
    assert_eq!(
        (again.state, again.records.count(), again.records.total().skipped),
        (RolloutState::Canceled, 0, 1)
    );
    let rollback = fixture.apply(create(Rollout { references: vec!["v0".into()], ..new("rollback") }));
    assert_matches!(rollback, Err(Rejection::NotFound { .. }));

    fixture.apply(create(new_rollout("r", "v0", patch_spec("1 100%")))).unwrap();
    assert_eq!(fixture.rollout_names()[100..], ["v100", "v0"]);
}

#[test]
fn a_patch_keeps_its_records_while_an_older_patch_could_undo_it() {
    // Without the records, the older rollout set devices back.
    let mut fixture = Fixture::with_rollout(patch_spec("100%"));
    let new = |name: &str| new_rollout("r", name, patch_spec("100%"));
    fixture.run_through(new("fix"));
    for number in 0..101 {
        fixture.run_through(Rollout { independent_of: vec![1], ..new(&format!("v{number}")) });
    }
    assert_eq!(["fix", "v0"].map(|it| fixture.record_count_of(it)), [Some(1), Some(0)]);
    fixture
        .apply(Command::SetLimits(CatalogLimits { rollout_records_max: 1, ..CatalogLimits::default() }))
        .unwrap();
    assert_eq!(fixture.steps([skip("e1")]).state, RolloutState::PausedForQuota);
    assert_eq!(fixture.catalog.rollout_record_count(), 1);
    assert_eq!(fixture.record_count_of("fix"), Some(1));
}

#[test]
fn a_bulk_command_is_canceled_in_pieces() {
    let mut fixture = Fixture::with_rollout(bulk_command(""));
    let devices: Vec<_> = (0..300).map(|number| format!("m{number:03}")).collect();
    for id in &devices {
        fixture.done(Change::CreateDevice(device(id, "r")));
    }
    fixture.steps(devices.iter().map(|it| send(it)).collect::<Vec<_>>());
    assert_eq!(fixture.act("a", RolloutAction::Cancel).unwrap().state, RolloutState::Canceling);
    assert_eq!(fixture.catalog.command_totals().0, 50);
    assert!(fixture.act("a", RolloutAction::Resume { accept_failures: false }).is_err());
    assert_eq!(fixture.steps([send("e0")]).state, RolloutState::Canceled);
    assert_eq!(fixture.catalog.command_totals().0, 0);
}

/// Disabling, recreating or overriding a broken device made the rollout give the change to another one.
#[test]
fn a_started_device_keeps_its_place_in_the_wave_from_format_8_on() {
    for format in [7, 8] {
        let mut fixture = Fixture::with_rollout(patch_spec("3 100%")).in_format(format);
        fixture.steps(["e0", "e1", "e2"].map(patch));
        let overridden = DeviceStart::Overridden { by: "fix".into(), is_whole: true };
        fixture.steps([
            finish("e0", RolloutStatus::Removed),
            RolloutStep::Start(DeviceId::new("e2"), overridden),
        ]);
        for id in ["e0", "e1"] {
            fixture.done(Change::DeleteDevice { id: DeviceId::new(id) });
            fixture.done(Change::CreateDevice(device(id, "r")));
        }
        let rollout = fixture.steps(["e3", "e4", "e5"].map(patch));
        assert_eq!(["e3", "e4", "e5"].map(|it| fixture.has_config(it)), [format == 7; 3]);
        assert_eq!(rollout.kept_places, if format == 7 { 0 } else { 2 });
    }
}

#[test]
fn a_wave_needs_approval_if_all_its_devices_were_removed() {
    let after_first_wave = |second: RolloutStatus| {
        // Of ten devices, 10% add none to the first wave.
        let mut fixture = Fixture::with_rollout(patch_spec("2 10% 100%"));
        fixture.steps([patch("e0"), patch("e1"), finish("e0", RolloutStatus::Removed), finish("e1", second)]);
        (fixture.steps([RolloutStep::Advance { wave: 0 }]), fixture)
    };
    assert_eq!(after_first_wave(RolloutStatus::Succeeded).0.wave, 1);
    let (rollout, mut fixture) = after_first_wave(RolloutStatus::Removed);
    assert_eq!((rollout.state, rollout.wave), (RolloutState::PausedForApproval, 0));
    fixture.act("a", RolloutAction::Approve { wave: 1 }).unwrap();
    assert_eq!(fixture.steps([RolloutStep::Advance { wave: 1 }]).wave, 2, "an empty wave needs no approval");
}
