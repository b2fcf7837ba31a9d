//! The rollouts and bulk changes in a generated log.

use super::Generator;
use crate::domain::catalog::Command;
use crate::domain::device_command::CommandId;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::principal::SpaceId;
use crate::domain::rollout::change::{DeviceStart, RolloutAction, RolloutChange, RolloutStep};
use crate::domain::rollout::progress::{PendingCount, Rollout};
use crate::domain::rollout::record::RolloutStatus;
use crate::domain::rollout::spec::{CommandTemplate, RolloutPayload, RolloutSpec};
use crate::domain::rollout::tests::{command_spec, patch_spec};

impl Generator {
    pub(super) fn rollout_change(&mut self) -> Option<Command> {
        let registry = RegistryId::new("r1");
        let rollouts = self.catalog.rollouts_of(&registry);
        let unfinished: Vec<_> = rollouts.iter().filter(|it| it.finished_at.is_none()).cloned().collect();
        let (name, action) = if unfinished.len() < 2 || self.one_in(20) {
            let rollout = self.new_rollout(&registry);
            (rollout.name.clone(), RolloutAction::Create(Box::new(rollout)))
        } else {
            let rollout = self.pick_if_any(&unfinished)?;
            let action = match self.below(16) {
                0 => RolloutAction::Pause,
                1..4 => RolloutAction::Resume { accept_failures: !self.one_in(3) },
                4 => RolloutAction::Cancel,
                _ => RolloutAction::Steps { id: rollout.id, steps: self.steps(&rollout) },
            };
            (rollout.name.clone(), action)
        };
        Some(Command::ChangeRollout(RolloutChange { registry, name, at: self.now, action }))
    }

    fn new_rollout(&mut self, registry: &RegistryId) -> Rollout {
        let key = self.pick(&["", "valve"]).into();
        let command = CommandTemplate { payload: "open".into(), key, ..CommandTemplate::default() };
        let spec = match self.below(if self.format >= 6 { 5 } else { 2 }) {
            0 => patch_spec("2 pause 100%"),
            1 => command_spec("100%"),
            2 => RolloutSpec::bulk_change(patch_spec("100%").payload, None),
            _ => RolloutSpec::bulk_change(RolloutPayload::Command(command), None),
        };
        let id = self.next_serial();
        Rollout {
            initial_matches: 12,
            pending: PendingCount { devices: 12, ..PendingCount::default() },
            ..Rollout::new(id.into(), registry.clone(), format!("rollout-{id}").into(), spec, self.now)
        }
    }

    fn steps(&mut self, rollout: &Rollout) -> Vec<RolloutStep> {
        let mut steps: Vec<_> = (0..5).map(|_| self.step(rollout)).collect();
        if self.format < 7 {
            return steps;
        }
        if let Some(RolloutStep::Start(device, _)) = steps.first().cloned() {
            steps.push(RolloutStep::Baseline { device, steady_s: self.pick(&[0, 30]) });
        }
        let device = DeviceId::new(self.any_device());
        if self.one_in(2) {
            steps.push(RolloutStep::Release(device));
        } else if self.one_in(2) {
            let (by, is_whole) = (self.pick(&["newer", "newest"]).into(), self.one_in(2));
            steps.push(RolloutStep::Start(device, DeviceStart::Overridden { by, is_whole }));
        }
        steps
    }

    fn step(&mut self, rollout: &Rollout) -> RolloutStep {
        let device = DeviceId::new(self.any_device());
        match (self.below(14), rollout.records.get(&device)) {
            (0, _) => RolloutStep::Advance { wave: rollout.wave },
            (1, _) => RolloutStep::Finish,
            (2, _) if rollout.spec.bulk => RolloutStep::Applied,
            (3, _) => {
                let pending = PendingCount { devices: self.below(3) as u64, ..PendingCount::default() };
                RolloutStep::Count { pending, records: rollout.records.count() }
            }
            (_, Some(record)) => {
                let to = [RolloutStatus::Watching, RolloutStatus::Succeeded, RolloutStatus::TimedOut];
                RolloutStep::Move { device, from: record.status, to: self.pick(&to) }
            }
            (_, None) => RolloutStep::Start(device.clone(), self.start(rollout, &device)),
        }
    }

    fn start(&mut self, rollout: &Rollout, device: &DeviceId) -> DeviceStart {
        if matches!(rollout.spec.payload, RolloutPayload::Command(_)) {
            return DeviceStart::Send(CommandId(self.next_serial().into()));
        }
        let space = SpaceId::Registry(rollout.registry.clone());
        let config = self.catalog.stored_message(&space, &format!("$devices/{device}/config"));
        let version = config.map_or(0, |it| it.index);
        match self.below(8) {
            0 => DeviceStart::Unpatchable,
            1 => DeviceStart::Unchanged { config: None, version, previous: None },
            _ => DeviceStart::Patch { config: r#"{"v":2}"#.into(), version, previous: None },
        }
    }
}
