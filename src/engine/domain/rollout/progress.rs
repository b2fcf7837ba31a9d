//! The state of a whole rollout: its records, waves and failure tally.

use std::sync::Arc;

use smol_str::SmolStr;

use super::overrides::Overrides;
use super::record::{RolloutRecord, RolloutStatus};
use super::record_set::RolloutRecords;
use super::spec::{CommandTemplate, RolloutPayload, RolloutSpec};
use crate::domain::device_command::{CommandId, MailboxCommand};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::timestamp::Timestamp;

/// A device that was created just before a bulk change, but on another node, may have a slightly later time.
const CLOCK_SKEW_MAX_S: u64 = 10;

/// A rollout's state together with the reason for a pause. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RolloutState {
    Running = 1,
    PausedForFailures = 2,
    PausedForApproval = 3,
    PausedByOperator = 4,
    PausedForQuota = 5,
    PausedByRestore = 6,
    Done = 7,
    Canceled = 8,
    Expired = 9,
    /// A canceled bulk command, whose commands are being withdrawn in pieces.
    Canceling = 10,
}

impl RolloutState {
    /// Every state.
    pub const ALL: [Self; 10] = [
        Self::Running,
        Self::PausedForFailures,
        Self::PausedForApproval,
        Self::PausedByOperator,
        Self::PausedForQuota,
        Self::PausedByRestore,
        Self::Done,
        Self::Canceled,
        Self::Expired,
        Self::Canceling,
    ];

    /// The state in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Done => "done",
            Self::Canceled | Self::Canceling => "canceled",
            Self::Expired => "expired",
            _ => "paused",
        }
    }

    /// Why the rollout is paused; otherwise empty.
    pub const fn reason(self) -> &'static str {
        match self {
            Self::PausedForFailures => "failures",
            Self::PausedForApproval => "approval",
            Self::PausedByOperator => "operator",
            Self::PausedForQuota => "quota",
            Self::PausedByRestore => "restored",
            Self::Running | Self::Done | Self::Canceled | Self::Expired | Self::Canceling => "",
        }
    }

    /// Whether the state is final.
    pub const fn is_finished(self) -> bool {
        matches!(self, Self::Done | Self::Canceled | Self::Expired)
    }

    /// Whether the rollout is paused, for any reason.
    pub const fn is_paused(self) -> bool {
        !self.reason().is_empty()
    }

    /// Whether the rollout has paused itself because of a problem.
    pub const fn is_halted(self) -> bool {
        matches!(self, Self::PausedForFailures | Self::PausedForQuota)
    }
}

/// The result of counting the pending devices.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PendingCount {
    /// Decreases with every new record, until the next count.
    pub devices: u64,
    /// The older rollouts that some pending devices must finish first.
    pub waiting_for: Vec<SmolStr>,
    /// The devices for which `where` has no value.
    pub errors: u64,
    /// The first of these errors.
    pub error: String,
    pub at: Timestamp,
}

/// A rollout. Clones are cheap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rollout {
    /// A random number, which distinguishes this rollout from a forgotten one with the same name.
    pub id: u64,
    pub registry: RegistryId,
    pub name: SmolStr,
    pub spec: Arc<RolloutSpec>,
    /// The rollouts that the expressions read, or the family of a rollback. They are kept until this rollout has
    /// finished.
    pub references: Vec<SmolStr>,
    /// Whether this is the bulk change that undoes `references`. From format 12 on.
    pub is_rollback: bool,
    /// The name of the latest rollback of this rollout.
    pub rolled_back_by: Option<SmolStr>,
    /// The IDs of the patches that were unfinished when this patch was created, and that it does not contradict. Any
    /// other older patch of the same part needs this rollout's records until it has finished.
    pub independent_of: Vec<u64>,
    pub created_at: Timestamp,
    /// The log index of the creation, which orders the rollout's commands in mailboxes. 0 before format 7.
    pub created_index: u64,
    pub finished_at: Option<Timestamp>,
    pub state: RolloutState,
    /// The current wave, from 0. While the rollout waits for approval, this is the completed wave.
    pub wave: u8,
    /// The devices that matched at the start, to which percentages of waves refer.
    pub initial_matches: u64,
    pub pending: PendingCount,
    /// The failed devices when failures were last accepted.
    pub accepted_failures: u64,
    /// The succeeded devices at that time.
    pub accepted_successes: u64,
    /// The devices that were given the change and then removed, so that no record fills their place in a wave. The
    /// records cannot tell, because a reused ID loses its record. 0 before format 8.
    pub kept_places: u64,
    pub bulk: BulkProgress,
    pub overrides: Overrides,
    pub records: RolloutRecords,
}

/// The state that only bulk changes have.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BulkProgress {
    /// When the change had reached the devices that matched.
    pub applied_at: Option<Timestamp>,
    /// Whether devices were deferred without a record, as in format 6. In format 7, one more pass records them.
    pub has_deferred: bool,
    /// While the state is [`RolloutState::Canceling`], the last device whose command was withdrawn.
    pub canceled_up_to: Option<DeviceId>,
    /// The log index at which a bulk command was last resumed.
    pub resumed_index: u64,
}

impl Rollout {
    /// A running rollout without records, whose devices have not been counted.
    pub fn new(id: u64, registry: RegistryId, name: SmolStr, spec: RolloutSpec, at: Timestamp) -> Self {
        Self {
            id,
            registry,
            name,
            spec: Arc::new(spec),
            references: Vec::new(),
            is_rollback: false,
            rolled_back_by: None,
            independent_of: Vec::new(),
            created_at: at,
            created_index: 0,
            finished_at: None,
            state: RolloutState::Running,
            wave: 0,
            initial_matches: 0,
            pending: PendingCount::default(),
            accepted_failures: 0,
            accepted_successes: 0,
            kept_places: 0,
            bulk: BulkProgress::default(),
            overrides: Overrides::default(),
            records: RolloutRecords::default(),
        }
    }

    /// Adds or replaces the record of a device.
    pub fn put_record(&mut self, device: &DeviceId, record: RolloutRecord) {
        if let Some(old) = self.records.put(device, record) {
            self.overrides.count(&old, -1);
        }
        self.overrides.count(&record, 1);
    }

    /// Whether this is a patch that a rollback can undo.
    pub fn is_reversible(&self) -> bool {
        self.template().is_none() && !self.is_rollback
    }

    /// Whether this is an unfinished patch that has yet to start or skip a device. A rollback does not count, because
    /// it examines each config itself.
    pub fn may_patch(&self, device: &DeviceId) -> bool {
        !self.state.is_finished() && self.is_reversible() && self.records.stored(device).is_none()
    }

    /// Records that a device's own config change has overridden this patch. The device need not match `where` yet,
    /// because the change itself can make it match.
    pub fn override_device(&mut self, device: &DeviceId, is_whole: bool, at: Timestamp) {
        // A bulk change has only one pass, which would not come back to an unstarted record.
        let status = match (self.spec.bulk, is_whole) {
            (true, true) => RolloutStatus::Overridden,
            (true, false) => RolloutStatus::PartlyOverridden,
            (false, true) => RolloutStatus::Superseded,
            (false, false) => RolloutStatus::PartlySuperseded,
        };
        let overridden_by = self.overrides.number_of("");
        self.put_record(
            device,
            RolloutRecord { overridden_by, ..RolloutRecord::new(status, self.wave, at, 0) },
        );
    }

    /// Whether the change is stored at once and selects by other rollouts, as a rollback does.
    pub fn may_be_rollback(&self) -> bool {
        self.spec.immediate && !self.references.is_empty()
    }

    /// Removes the record of a device, if it has one.
    pub fn remove_record(&mut self, device: &DeviceId) {
        if let Some(old) = self.records.remove(device) {
            self.overrides.count(&old, -1);
        }
    }

    /// The command that the rollout sends; `None` for a patch.
    pub fn template(&self) -> Option<&CommandTemplate> {
        if let RolloutPayload::Command(template) = &self.spec.payload { Some(template) } else { None }
    }

    /// Whether the rollout sends a command with this key, which must not be empty.
    pub fn has_key(&self, key: &str) -> bool {
        self.template().is_some_and(|template| !key.is_empty() && template.key == key)
    }

    /// The copy of the command for a device that starts at `at`. All copies of a bulk command expire together, however
    /// late they enter a mailbox.
    pub fn command(&self, id: CommandId, at: Timestamp) -> Option<MailboxCommand> {
        let created_at = if self.spec.bulk { self.created_at } else { at };
        let command = self.template()?.command(id, created_at, self.spec.timeout_s);
        Some(MailboxCommand { order_index: self.created_index, ..command })
    }

    /// Whether this is a bulk change that sends a command.
    pub fn is_bulk_command(&self) -> bool {
        self.spec.bulk && self.template().is_some()
    }

    /// Whether this is a bulk command whose unsent copies must stay unsent. A pause for a quota only stops the pass.
    pub fn holds_commands(&self) -> bool {
        use RolloutState as State;
        matches!(self.state, State::PausedByOperator | State::PausedByRestore | State::Canceling)
            && self.is_bulk_command()
    }

    /// Whether the leader's pass must record more devices of a bulk change. The pass of a command continues during a
    /// pause, so that `where` is not evaluated hours later.
    pub fn needs_pass(&self) -> bool {
        let is_held = self.state.is_paused() && self.holds_commands();
        (self.is_applying() || self.bulk.has_deferred) && (self.state == RolloutState::Running || is_held)
    }

    /// The devices that a bulk command has deferred with a record.
    pub fn deferred_devices(&self) -> u64 {
        if self.spec.bulk { self.records.unstarted_count() } else { 0 }
    }

    /// The devices that have yet to get the change.
    pub fn pending_devices(&self) -> u64 {
        self.pending.devices + self.deferred_devices()
    }

    /// The record of a device, unless the record belongs to an earlier device with the same ID. The catalog removes
    /// such records from unfinished rollouts.
    pub fn record_of(&self, device: &DeviceId, created_at: Timestamp) -> Option<&RolloutRecord> {
        let is_earlier = |it: &RolloutRecord| self.finished_at.is_some_and(|at| at.max(it.at) < created_at);
        self.records.get(device).filter(|it| !is_earlier(it))
    }

    /// Whether this is a bulk change, or another rollout whose name was generated. Nobody repeats such a name. A
    /// request for a rollback can be repeated, so a rollback counts as named.
    pub fn is_unnamed(&self) -> bool {
        let is_generated = |(kind, number): (&str, &str)| {
            ["twin", "command", "rollout"].contains(&kind)
                && number.len() == 12
                && number.bytes().all(|it| it.is_ascii_hexdigit())
        };
        self.spec.bulk && !self.is_rollback || self.name.split_once('-').is_some_and(is_generated)
    }

    /// Whether a bulk change has yet to reach the devices that matched.
    pub fn is_applying(&self) -> bool {
        self.spec.bulk && self.bulk.applied_at.is_none() && !self.state.is_finished()
    }

    /// Whether a device that was created at this time can be pending. A bulk change takes no later devices.
    pub fn admits_device(&self, created_at: Timestamp) -> bool {
        let latest = self.created_at.plus_seconds(CLOCK_SKEW_MAX_S);
        match self.bulk.applied_at {
            None => !self.spec.bulk || created_at <= latest,
            Some(at) => self.bulk.has_deferred && created_at <= at.min(latest),
        }
    }

    /// Whether a device that has succeeded still fails if `failed_when` holds: until the last wave opens.
    pub fn rechecks_successes(&self) -> bool {
        !self.spec.failed_when.is_empty() && usize::from(self.wave) + 1 < self.spec.waves.len()
    }

    /// When the rollout expires, unless it finishes earlier.
    pub fn expires_at(&self) -> Timestamp {
        self.created_at.plus_seconds(self.spec.expires_s.into())
    }

    /// The number of devices in the first `waves` waves together. The last wave also takes any further devices.
    pub fn size_of_waves(&self, waves: usize) -> u64 {
        let sizes = self.spec.waves.iter().take(waves).map(|wave| wave.size.of(self.initial_matches).max(1));
        sizes.max().unwrap_or(0)
    }

    fn room_in_wave(&self) -> u64 {
        let opened = usize::from(self.wave) + 1;
        if opened >= self.spec.waves.len() {
            return u64::MAX;
        }
        self.size_of_waves(opened).saturating_sub(self.records.total().unskipped() + self.kept_places)
    }

    /// How many devices may start now.
    pub fn room(&self) -> u64 {
        if self.state != RolloutState::Running {
            return 0;
        }
        if self.spec.bulk {
            return u64::MAX;
        }
        self.room_in_wave().min(u64::from(self.spec.parallel).saturating_sub(self.records.total().started))
    }

    /// Whether the current wave is full and final, and the next wave has devices to expect.
    pub fn can_advance(&self) -> bool {
        self.is_idle() && self.room_in_wave() == 0 && (self.pending.devices > 0 || self.spec.keep_open)
    }

    /// Whether all devices of the current wave, which must be full, were removed. Such a wave says nothing about the
    /// change: an operator may have disabled the devices because the change broke them.
    pub fn is_wave_untested(&self) -> bool {
        let wave = usize::from(self.wave);
        self.kept_places > 0
            && self.size_of_waves(wave + 1) > self.size_of_waves(wave)
            && self.records.of_wave(wave).unskipped() == 0
    }

    /// Whether the rollout is done, provided that no device is pending.
    pub fn can_finish(&self) -> bool {
        self.is_idle() && !self.spec.keep_open && !self.is_applying() && self.deferred_devices() == 0
    }

    fn is_idle(&self) -> bool {
        self.state == RolloutState::Running && !self.records.has_active()
    }

    /// Whether the failures that nobody has accepted exceed `failures_max`. Devices that were started or watched when
    /// failures were last accepted belong to the new tally.
    pub fn has_too_many_failures(&self) -> bool {
        let total = self.records.total();
        let failed = total.failed.saturating_sub(self.accepted_failures);
        let started = total.unskipped().saturating_sub(self.accepted_failures + self.accepted_successes);
        // A device whose success was part of the old tally can fail later.
        self.spec.failures_max.is_exceeded(failed, started.max(failed))
    }
}
