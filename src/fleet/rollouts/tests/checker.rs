//! The properties, checked against what the devices are sent and what the rollouts report.

use std::collections::BTreeMap;
use std::sync::Arc;

use rookery_engine::domain::catalog::Event;
use rookery_engine::domain::device_command::{CommandStatus, Handover, MailboxCommand};
use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::rollout::progress::{Rollout, RolloutState};
use rookery_engine::domain::rollout::record::RolloutStatus;

use super::World;
use super::devices::Habit;
use super::operator::{Scope, WATCH_S};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Property {
    /// Every targeted device is in exactly one count, and an overridden one names the newer change.
    Counted,
    /// `--wait` exits with 0 only if every targeted device has the change, or newer changes have replaced all of it.
    ExitCode,
    /// No device is sent a part of a patch.
    WholePatch,
    /// A bulk command reaches only the devices that matched when it was sent.
    SameDevices,
    /// Commands are first sent in the order of their acceptance. Only a paused one can be passed.
    SameOrder,
    /// A bulk command ends only by delivery, expiry, cancellation, replacement or removal, and the record says which.
    SameEnd,
    /// A paused or canceled bulk command is not sent.
    Paused,
    /// An older change never silently follows a newer one.
    NewerWins,
    /// Neither client IDs nor other connections change the verdict about a device's health.
    OneConnection,
    /// Open bulk commands give up their records before a named rollout does.
    History,
    /// The open waves bound the number of devices that have received the change, whatever became of them.
    WaveBound,
    /// A rollout that selects the changed devices reaches each one that has received the change and was not removed.
    Rollback,
    /// With all devices online, every change finishes.
    Finishes,
}

/// A command in a device's unlimited mailbox.
#[derive(Debug, Default)]
pub struct ExpectedCommand {
    change: usize,
    /// Until the pass of a bulk command has ended, the command may or may not have reached the device.
    is_accepted: bool,
    is_sent: bool,
    is_delivered: bool,
    is_withdrawn: bool,
    /// Whether a newer command with the same key was accepted before this one was withdrawn or its change had finished.
    has_successor: bool,
}

impl ExpectedCommand {
    pub fn new(change: usize) -> Self {
        Self { change, ..Self::default() }
    }
}

fn change_of(command: &MailboxCommand) -> usize {
    str::from_utf8(&command.payload).unwrap().parse().unwrap()
}

/// As the CLI decides.
fn exits_with_0(rollout: &Rollout) -> bool {
    rollout.state == RolloutState::Done
        && rollout.records.total().failed + rollout.pending.errors == 0
        && rollout.overrides.all().iter().all(|it| it.partly == 0)
}

impl World {
    pub fn violate(&mut self, property: Property, text: String) {
        self.violations.push((property, text));
    }

    pub fn require(&mut self, holds: bool, property: Property, text: impl FnOnce() -> String) {
        if !holds {
            self.violate(property, text());
        }
    }

    pub fn number_of(&self, name: &str) -> usize {
        self.changes.iter().position(|it| it.name == name).unwrap()
    }

    fn device_with(&self, id: &DeviceId) -> usize {
        self.devices.iter().rposition(|it| it.id == *id).unwrap()
    }

    pub fn expected(&self, device: usize, change: usize) -> Option<&ExpectedCommand> {
        self.devices[device].commands.iter().find(|it| it.change == change)
    }

    fn update_expected(&mut self, device: usize, change: usize, update: impl FnOnce(&mut ExpectedCommand)) {
        if let Some(expected) = self.devices[device].commands.iter_mut().find(|it| it.change == change) {
            update(expected);
        }
    }

    /// A command has entered the unlimited mailbox.
    pub fn accept_command(&mut self, device: usize, change: usize) {
        self.update_expected(device, change, |it| it.is_accepted = true);
        let key = &self.changes[change].command.key;
        for older in self.devices[device].commands.iter_mut().filter(|it| it.change < change) {
            let theirs = &self.changes[older.change];
            // The round that finishes a rollout can also delete it.
            let is_finished = theirs.scope != Scope::Single
                && self.cluster.rollout(&theirs.name).is_none_or(|it| it.state.is_finished());
            let is_open = !older.is_withdrawn && !is_finished;
            older.has_successor |= is_open && !key.is_empty() && theirs.command.key == *key;
        }
    }

    /// Checks what has happened since the last call.
    pub fn observe(&mut self) {
        let events = std::mem::take(&mut self.cluster.events);
        // A rollout's command enters the unlimited mailbox when its device starts.
        for event in &events {
            let Event::CommandSent(handover) = event else { continue };
            let (device, number) = (self.device_with(&handover.device), change_of(&handover.command));
            if self.changes[number].scope == Scope::Rollout && self.expected(device, number).is_none() {
                self.devices[device].commands.push(ExpectedCommand::new(number));
            }
        }
        for event in events {
            match event {
                Event::CommandSent(handover) => self.observe_command(&handover),
                Event::CommandDone { device, command } if command.status == CommandStatus::Delivered => {
                    self.update_expected(self.device_with(&device), change_of(&command), |it| {
                        it.is_delivered = true
                    });
                }
                Event::CommandDone { device, command } if command.status == CommandStatus::Canceled => {
                    self.update_expected(self.device_with(&device), change_of(&command), |it| {
                        it.is_withdrawn = true
                    });
                }
                Event::PermanentSet { topic, payload, .. } if topic.kind() == Some(Kind::Config) => {
                    let device = self.device_with(topic.device().unwrap());
                    self.observe_config(device, &serde_json::from_slice(&payload).unwrap());
                }
                _ => {}
            }
        }
        for rollout in std::mem::take(&mut self.cluster.finished) {
            self.check_finished(&rollout);
        }
    }

    fn observe_command(&mut self, handover: &Handover) {
        let (device, number) = (self.device_with(&handover.device), change_of(&handover.command));
        if self.devices[device].connection.is_some_and(|(id, _)| id == handover.carrier.connection) {
            self.devices[device].unacknowledged.push_back(handover.command.id);
        }
        let change = &self.changes[number];
        let (scope, is_stopped) = (change.scope, change.is_paused || change.is_canceled);
        let sent = format!("command {number} was sent to {}", handover.device);
        self.require(scope != Scope::Bulk || !is_stopped, Property::Paused, || {
            format!("{sent} after a pause or cancel")
        });
        match self.expected(device, number) {
            Some(expected) if expected.is_sent => return,
            Some(_) => {}
            None => return self.violate(Property::SameDevices, format!("{sent}, which did not match")),
        }
        self.accept_command(device, number);
        self.update_expected(device, number, |it| it.is_sent = true);
        let change = &self.changes[number];
        // A repeated proposal can start an offline device, whose command then waits ahead of newer ones.
        let rollout = self.cluster.rollout(&change.name);
        let start_index = rollout.and_then(|it| Some(it.records.get(&handover.device)?.start_index));
        let violations = self.devices[device].commands.iter().filter_map(|other| {
            let theirs = &self.changes[other.change];
            // A successor counts even if its own pass or handover is still in progress.
            let is_replaced = self.newer_changes(device, other.change).next().is_some();
            let is_stopped = theirs.is_paused || theirs.is_canceled;
            let is_due = theirs.scope != Scope::Rollout && !other.is_sent && !is_replaced && !is_stopped;
            if other.change < number && is_due && self.cluster.now < theirs.expires_at {
                return Some((Property::SameOrder, format!("{sent} before command {}", other.change)));
            }
            let has_same_key = !change.command.key.is_empty() && theirs.command.key == change.command.key;
            let is_unnamed = scope == Scope::Rollout
                && start_index.is_none_or(|index| index > theirs.previous_index)
                && theirs.command.subtopic == change.command.subtopic
                && !theirs.named.contains(&change.name);
            (other.change > number && other.is_accepted && (has_same_key || is_unnamed))
                .then(|| (Property::NewerWins, format!("{sent} after command {}", other.change)))
        });
        let violations: Vec<_> = violations.collect();
        self.violations.extend(violations);
    }

    fn observe_config(&mut self, number: usize, config: &BTreeMap<String, usize>) {
        let before = std::mem::replace(&mut self.devices[number].config, config.clone());
        for (key, &value) in config.iter().filter(|(key, value)| before.get(*key) != Some(*value)) {
            let is_whole = self.changes[value].keys.iter().all(|key| config.get(*key) == Some(&value));
            self.require(is_whole, Property::WholePatch, || {
                format!("{config:?} has a part of patch {value}")
            });
            // `twin set` for one device only warns.
            let is_undone =
                before.get(key).is_some_and(|old| *old > value && self.changes[*old].scope != Scope::Single);
            self.require(!is_undone, Property::NewerWins, || format!("{config:?} has replaced {before:?}"));
            let device = &mut self.devices[number];
            device.taken.insert(value);
            if key == "version" {
                let lasts_until = device.connection.map(|(_, at)| at.plus_seconds(3 * u64::from(WATCH_S)));
                let has_lasted = device.habit == Habit::AlwaysConnected
                    && lasts_until.is_some_and(|at| at < self.cluster.now);
                device.must_fail_in = (has_lasted && self.changes[value].has_boot_loop).then_some(value);
            }
        }
    }

    pub fn check_open_rollouts(&mut self) {
        for rollout in self.cluster.catalog.unfinished_rollouts().cloned().collect::<Vec<_>>() {
            self.check_progress(&rollout);
        }
    }

    fn check_progress(&mut self, rollout: &Rollout) {
        let (number, total) = (self.number_of(&rollout.name), rollout.records.total());
        if rollout.spec.bulk {
            let counted = total.unskipped() + total.skipped + rollout.pending_devices();
            let targets = self.changes[number].targets.len() as u64;
            return self.require(counted == targets, Property::Counted, || {
                format!("{targets} targets: {rollout:?}")
            });
        }
        self.check_wave_bound(rollout);
        for (id, record) in rollout.records.after("") {
            let device = &self.devices[self.device_with(id)];
            let is_wrong = match record.status {
                RolloutStatus::Silent | RolloutStatus::Restarting => !device.was_unhealthy,
                RolloutStatus::Succeeded => device.must_fail_in == Some(number),
                _ => false,
            };
            self.require(!is_wrong, Property::OneConnection, || {
                format!("{id} in {}: {record:?}", rollout.name)
            });
        }
    }

    fn check_finished(&mut self, rollout: &Rollout) {
        let number = self.number_of(&rollout.name);
        self.check_progress(rollout);
        self.check_rollback(rollout);
        for device in self.changes[number].targets.clone() {
            let id = self.devices[device].id.clone();
            let describe = || format!("{id} in {rollout:?}");
            let record = rollout.records.stored(&id);
            if rollout.is_bulk_command() {
                let is_right = self.has_right_end(rollout, device, record.map(|it| it.status));
                let expected = format!("{:?}", self.expected(device, number));
                self.require(is_right, Property::SameEnd, || format!("{expected} of {}", describe()));
            } else if rollout.state == RolloutState::Done {
                self.require(rollout.records.get(&id).is_some(), Property::Counted, describe);
            }
            if let Some(record) = record.filter(|it| it.status.is_overridden()) {
                let is_right = self.is_overridden_by(device, number, rollout.overrides.name_for(record));
                self.require(is_right, Property::Counted, describe);
            }
            let has_worked = self.devices[device].is_deleted || self.has_change_or_newer(device, number);
            self.require(has_worked || !exits_with_0(rollout), Property::ExitCode, describe);
        }
        let named: u64 = rollout.overrides.all().iter().map(|it| it.devices).sum();
        let overridden = rollout.records.after("").filter(|(_, it)| it.status.is_overridden()).count() as u64;
        self.require(named == overridden, Property::Counted, || {
            format!("{overridden} overridden: {rollout:?}")
        });
    }

    fn has_right_end(&self, rollout: &Rollout, device: usize, status: Option<RolloutStatus>) -> bool {
        let Some(expected) = self.expected(device, self.number_of(&rollout.name)) else { return false };
        let is_deleted = self.devices[device].is_deleted;
        match status {
            None => expected.is_delivered && rollout.records.discarded_successes() > 0,
            Some(RolloutStatus::Succeeded) => expected.is_delivered,
            _ if expected.is_delivered => false,
            Some(RolloutStatus::Replaced) => self.newer_changes(device, expected.change).next().is_some(),
            Some(RolloutStatus::Removed) => is_deleted,
            Some(RolloutStatus::Started | RolloutStatus::Deferred) => {
                rollout.state != RolloutState::Done
                    && !is_deleted
                    && (expected.is_sent || !expected.has_successor)
            }
            Some(_) => false,
        }
    }

    /// The newer changes that a device has taken, and that have something in common with this one.
    fn newer_changes(&self, device: usize, number: usize) -> impl Iterator<Item = usize> {
        let (device, key) = (&self.devices[device], &self.changes[number].command.key);
        let commands = device.commands.iter().map(|it| it.change);
        let commands = commands.filter(move |it| !key.is_empty() && self.changes[*it].command.key == *key);
        let patches = device.taken.iter().copied().filter(move |_| !self.changes[number].keys.is_empty());
        commands.chain(patches).filter(move |it| *it > number)
    }

    fn is_overridden_by(&self, device: usize, number: usize, name: &str) -> bool {
        self.newer_changes(device, number).map(|it| &self.changes[it]).any(|newer| match newer.scope {
            Scope::Single => name.is_empty(),
            _ => newer.name == name,
        })
    }

    fn has_change_or_newer(&self, device: usize, number: usize) -> bool {
        let keys = self.changes[number].keys;
        if keys.is_empty() {
            let is_delivered = self.expected(device, number).is_some_and(|it| it.is_delivered);
            return is_delivered || self.newer_changes(device, number).next().is_some();
        }
        let is_replaced =
            |key| self.newer_changes(device, number).any(|it| self.changes[it].keys.contains(key));
        self.devices[device].taken.contains(&number) || keys.iter().all(is_replaced)
    }

    /// `before` has the rollouts as they were before the leader's round.
    pub fn check_history(&mut self, before: &[Arc<Rollout>]) {
        let now = |it: &Rollout| self.cluster.rollout(&it.name);
        let is_archived = |it: &Rollout| it.records.is_archived();
        let has_spare_records = |it: &Rollout| {
            it.is_bulk_command()
                && !it.state.is_finished()
                && !it.is_applying()
                && it.records.recorded_successes() > 0
        };
        let archived =
            before.iter().find(|it| !is_archived(it) && now(it).is_some_and(|it| is_archived(&it)));
        let spare = before
            .iter()
            .find(|it| has_spare_records(it) && now(it).is_some_and(|it| has_spare_records(&it)));
        if let Some((archived, spare)) = archived.zip(spare) {
            self.violate(Property::History, format!("{} was archived for {}", archived.name, spare.name));
        }
    }
}
