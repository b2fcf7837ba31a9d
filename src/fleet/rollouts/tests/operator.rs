//! What an operator does: changes, their control, and changes to devices.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt as _;
use rookery_engine::domain::catalog::{AttributesPatch, Change, Command, MailboxChange, UpdateDevice};
use rookery_engine::domain::device_command::CommandId;
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::quota::CatalogLimits;
use rookery_engine::domain::rollout::change::RolloutAction;
use rookery_engine::domain::rollout::progress::RolloutState;
use rookery_engine::domain::rollout::spec::{
    CommandTemplate, Portion, RolloutPayload, RolloutSpec, parse_waves,
};
use rookery_engine::domain::timestamp::Timestamp;

use super::World;
use super::checker::{ExpectedCommand, Property};
use super::cluster::labels;
use super::devices::stored_message;
use crate::fleet::rollouts::overlap::overtaken_by_command;

pub const WATCH_S: u32 = 9;
const LIFETIME_S: u32 = 3600;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    Single,
    Bulk,
    Rollout,
}

/// A patch or a command, as the operator has asked for it.
pub struct OperatorChange {
    pub name: String,
    pub scope: Scope,
    /// The last log index before the change.
    pub previous_index: u64,
    /// Empty for a command.
    pub keys: &'static [&'static str],
    pub has_boot_loop: bool,
    pub command: CommandTemplate,
    pub expires_at: Timestamp,
    pub selects_all: bool,
    /// The devices that matched at the start. In a rollout, only those that have matched ever since.
    pub targets: BTreeSet<usize>,
    /// The older rollouts that the CLI has warned about.
    pub named: Vec<String>,
    pub is_paused: bool,
    pub is_canceled: bool,
}

impl World {
    pub fn operate(&mut self) {
        let present: Vec<_> = (0..self.devices.len()).filter(|it| !self.devices[*it].is_deleted).collect();
        let device = self.pick(&present);
        match self.random.random_range(0..30) {
            0..3 => self.start(Scope::Rollout, true),
            3..5 => self.start(Scope::Rollout, false),
            5..7 => self.start(Scope::Bulk, true),
            7..14 => self.start(Scope::Bulk, false),
            14 => self.patch_device(device),
            15..18 => self.send_to_device(device),
            18..20 => self.control_any(RolloutAction::Pause),
            20..23 => self.control_any(RolloutAction::Resume { accept_failures: true }),
            23 => self.control_any(RolloutAction::Cancel),
            24..26 => {
                self.update_device(device, !self.devices[device].is_pump, self.devices[device].is_disabled)
            }
            26 => self.update_device(device, self.devices[device].is_pump, !self.devices[device].is_disabled),
            27 => self.replace_device(device),
            _ => self.elect(),
        }
        self.observe();
    }

    fn new_change(&mut self, scope: Scope, is_patch: bool) -> OperatorChange {
        let number = self.changes.len();
        let keys: [&'static [&'static str]; 3] = [&["version", "interval"], &["version"], &["interval"]];
        let command = CommandTemplate {
            payload: number.to_string().into(),
            subtopic: self.pick(&["", "ota"]).into(),
            key: self.pick(&["", "", "valve"]).into(),
            ..CommandTemplate::default()
        };
        OperatorChange {
            name: format!("change-{number}"),
            scope,
            previous_index: self.cluster.catalog.applied_index(),
            keys: if is_patch { self.pick(&keys) } else { &[] },
            has_boot_loop: false,
            command: if is_patch { CommandTemplate::default() } else { command },
            expires_at: self.cluster.now.plus_seconds(LIFETIME_S.into()),
            selects_all: self.chance(2),
            targets: BTreeSet::new(),
            named: Vec::new(),
            is_paused: false,
            is_canceled: false,
        }
    }

    fn spec_of(&mut self, change: &mut OperatorChange) -> RolloutSpec {
        let is_patch = !change.keys.is_empty();
        let values: BTreeMap<_, _> = change.keys.iter().map(|key| (key, self.changes.len())).collect();
        let payload = match is_patch {
            true => RolloutPayload::Patch { part: "".into(), patch: serde_json::to_string(&values).unwrap() },
            false => RolloutPayload::Command(change.command.clone()),
        };
        if change.scope == Scope::Bulk {
            let lifetime_s = if !is_patch && self.chance(6) { 8 } else { LIFETIME_S };
            change.expires_at = self.cluster.now.plus_seconds(lifetime_s.into());
            return RolloutSpec::bulk_change(payload, Some(lifetime_s));
        }
        let waves = if is_patch { self.pick(&["100%", "100%", "1 100%", "1 pause 100%"]) } else { "100%" };
        let is_watched = is_patch && self.chance(2);
        change.has_boot_loop = is_watched && change.keys.contains(&"version") && self.chance(2);
        RolloutSpec {
            waves: parse_waves(&waves.split(' ').map(str::to_owned).collect::<Vec<_>>()).unwrap(),
            watch_s: if is_watched { WATCH_S } else { 0 },
            // The byte quota can evict a finished command before the leader sees it. Its device then times out.
            timeout_s: if is_patch { 10 } else { 40 },
            failures_max: self.pick(&[Portion::ALL, Portion::Count(0)]),
            ..RolloutSpec::new(payload, false)
        }
    }

    fn start(&mut self, scope: Scope, is_patch: bool) {
        let mut change = self.new_change(scope, is_patch);
        let mut spec = self.spec_of(&mut change);
        if !change.selects_all {
            spec.selector = r#"device.labels.role == "pump""#.to_owned();
        }
        change.named = self.cluster.start(&change.name, spec).unwrap();
        let number = self.changes.len();
        for (position, device) in self.devices.iter_mut().enumerate() {
            if !device.is_deleted && !device.is_disabled && (change.selects_all || device.is_pump) {
                change.targets.insert(position);
                device
                    .commands
                    .extend((scope == Scope::Bulk && !is_patch).then(|| ExpectedCommand::new(number)));
            }
        }
        self.changes.push(change);
        if scope == Scope::Bulk {
            self.wait_until_applied(number);
        }
    }

    /// The CLI returns when the pass has ended. Meanwhile the leader can change, and a colleague can pause a command.
    fn wait_until_applied(&mut self, number: usize) {
        let name = self.changes[number].name.clone();
        for round in 0..200 {
            let Some(rollout) = self.cluster.rollout(&name).filter(|it| it.is_applying()) else {
                for device in self.changes[number].targets.clone() {
                    self.accept_command(device, number);
                }
                return;
            };
            if rollout.state == RolloutState::PausedForQuota || rollout.state.is_paused() && round > 10 {
                self.raise_record_quota(8);
                self.control(number, RolloutAction::Resume { accept_failures: false });
            } else if self.chance(15) {
                self.elect();
            } else if rollout.is_bulk_command() && self.chance(20) {
                self.control(number, RolloutAction::Pause);
            }
            self.lead();
        }
        self.violate(Property::Finishes, format!("the pass of {name} does not end"));
    }

    fn raise_record_quota(&mut self, records: u64) {
        let limits = self.cluster.catalog.limits().clone();
        let limits = CatalogLimits { rollout_records_max: limits.rollout_records_max + records, ..limits };
        self.cluster.apply(Command::SetLimits(limits)).unwrap();
    }

    fn patch_device(&mut self, device: usize) {
        let change = self.new_change(Scope::Single, true);
        let mut config = self.devices[device].config.clone();
        config.extend(change.keys.iter().map(|key| ((*key).to_owned(), self.changes.len())));
        self.changes.push(change);
        let message = stored_message(&self.devices[device].id, Kind::Config, &config, self.cluster.now);
        self.cluster.apply(Command::SetPermanent(message)).unwrap();
    }

    fn send_to_device(&mut self, device: usize) {
        let (mut change, number) = (self.new_change(Scope::Single, false), self.changes.len());
        let id = self.devices[device].id.clone();
        let command = change.command.command(CommandId(number as u64), self.cluster.now, LIFETIME_S);
        if self
            .cluster
            .apply(Command::ChangeMailbox(MailboxChange::send(id.clone(), command.clone())))
            .is_ok()
        {
            let catalog = &self.cluster.catalog;
            change.named = overtaken_by_command(catalog, catalog.device(id.as_str()).unwrap(), &command);
            self.changes.push(change);
            self.devices[device].commands.push(ExpectedCommand::new(number));
            self.accept_command(device, number);
        }
    }

    fn control_any(&mut self, action: RolloutAction) {
        let wants_paused = matches!(action, RolloutAction::Resume { .. });
        let open =
            self.cluster.catalog.unfinished_rollouts().filter(|it| !wants_paused || it.state.is_paused());
        let numbers: Vec<_> = open.map(|it| self.number_of(&it.name)).collect();
        if !numbers.is_empty() {
            let number = self.pick(&numbers);
            self.control(number, action);
        }
    }

    fn control(&mut self, number: usize, action: RolloutAction) {
        let change = &mut self.changes[number];
        let action = match self
            .cluster
            .rollout(&change.name)
            .filter(|_| matches!(action, RolloutAction::Resume { .. }))
        {
            Some(it) if it.state == RolloutState::PausedForApproval => {
                RolloutAction::Approve { wave: it.wave + 1 }
            }
            _ => action,
        };
        let (is_pause, is_cancel) = (action == RolloutAction::Pause, action == RolloutAction::Cancel);
        if self.cluster.control(&change.name, action).is_ok() {
            (change.is_paused, change.is_canceled) = (is_pause, is_cancel);
        }
    }

    fn update_device(&mut self, number: usize, is_pump: bool, is_disabled: bool) {
        let device = &mut self.devices[number];
        (device.is_pump, device.is_disabled) = (is_pump, is_disabled);
        if is_disabled {
            device.lose_connections();
        }
        self.cluster.mutate(Change::UpdateDevice(UpdateDevice {
            id: device.id.clone(),
            attributes: AttributesPatch { labels: Some(labels(is_pump)), ..AttributesPatch::default() },
            topic_aliases: None,
            disabled: Some(is_disabled),
        }));
        self.leave_rollouts(number, |change| is_disabled || !change.selects_all && !is_pump);
    }

    /// Deletes a device, and creates another one with the same ID or a new one.
    fn replace_device(&mut self, number: usize) {
        let id = self.devices[number].id.clone();
        self.devices[number].is_deleted = true;
        self.devices[number].lose_connections();
        self.cluster.mutate(Change::DeleteDevice { id: id.clone() });
        self.leave_rollouts(number, |_| true);
        self.observe();
        let id = if self.chance(2) { id.to_string() } else { format!("d{}", self.devices.len()) };
        self.create_device(&id);
    }

    fn leave_rollouts(&mut self, device: usize, leaves: impl Fn(&OperatorChange) -> bool) {
        for change in self.changes.iter_mut().filter(|it| it.scope == Scope::Rollout && leaves(it)) {
            change.targets.remove(&device);
        }
    }

    /// Lets every unfinished change reach its devices.
    pub fn remove_obstacles(&mut self) {
        self.raise_record_quota(1000);
        for number in 0..self.devices.len() {
            let device = &mut self.devices[number];
            device.settle_down();
            if device.is_disabled && !device.is_deleted {
                self.update_device(number, self.devices[number].is_pump, false);
            }
        }
    }

    pub fn resume_all(&mut self) {
        let paused = self.cluster.catalog.unfinished_rollouts().filter(|it| it.state.is_paused());
        for number in paused.map(|it| self.number_of(&it.name)).collect::<Vec<_>>() {
            self.control(number, RolloutAction::Resume { accept_failures: true });
        }
    }
}
