//! The status of one device in a rollout. A pending device has no record, or an *unstarted* one.

use crate::domain::device_command::CommandId;
use crate::domain::timestamp::Timestamp;

/// A device's status together with its reason. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RolloutStatus {
    /// The device was given the change.
    Started = 1,
    /// The device has reported success, which must last.
    Watching = 2,
    Succeeded = 3,
    /// `failed_when` holds, or the device has rejected the command.
    Reported = 4,
    /// The device has not reported success in time.
    TimedOut = 5,
    /// `done_when` stopped holding while the device was watched.
    Reverted = 6,
    /// The device sent nothing after it had been watched.
    Silent = 7,
    /// An expression failed, or the change could not be made.
    Error = 8,
    /// The device had already reported the patch's values.
    Unchanged = 9,
    /// The device was deleted or disabled after its start.
    Removed = 10,
    /// The device kept reconnecting, although its connection used to last.
    Restarting = 11,
    /// A newer command with the same key has replaced the command that the device was given.
    Replaced = 12,
    /// An operator has canceled the device's copy of a bulk command. This and the following exist from format 7 on.
    Canceled = 13,
    /// The device took newer changes that replace all of this change, before it started. In format 7, also before a
    /// patch succeeded.
    Overridden = 14,
    /// As `Overridden`, but a part of the patch was not replaced. The device lacks that part.
    PartlyOverridden = 15,
    /// Unstarted: a bulk command is meant for the device, but is not in the device's mailbox yet.
    Deferred = 16,
    /// Unstarted: the device was sent a newer command with the rollout's key, or newer values for all keys of the
    /// patch. Becomes `Overridden` if the device matches `where`, which only the leader can tell.
    Superseded = 17,
    /// Unstarted: as `Superseded`, but for only some keys of the patch. From format 11 on.
    PartlySuperseded = 18,
}

impl RolloutStatus {
    /// Every status.
    pub const ALL: [Self; 18] = [
        Self::Started,
        Self::Watching,
        Self::Succeeded,
        Self::Reported,
        Self::TimedOut,
        Self::Reverted,
        Self::Silent,
        Self::Error,
        Self::Unchanged,
        Self::Removed,
        Self::Restarting,
        Self::Replaced,
        Self::Canceled,
        Self::Overridden,
        Self::PartlyOverridden,
        Self::Deferred,
        Self::Superseded,
        Self::PartlySuperseded,
    ];

    /// The status in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Started => "started",
            Self::Watching => "watching",
            Self::Succeeded => "succeeded",
            Self::Unchanged | Self::Removed | Self::Overridden | Self::PartlyOverridden => "skipped",
            Self::Deferred | Self::Superseded | Self::PartlySuperseded => "pending",
            _ => "failed",
        }
    }

    /// The value of `rollout("NAME")`. A removed device was given the change, so a rollback must be able to tell it
    /// from the other skipped devices.
    pub const fn in_expressions(self) -> &'static str {
        if matches!(self, Self::Removed) { self.reason() } else { self.as_str() }
    }

    /// Why the device has failed or was skipped; otherwise empty.
    pub const fn reason(self) -> &'static str {
        match self {
            Self::Started | Self::Watching | Self::Succeeded => "",
            Self::Deferred | Self::Superseded | Self::PartlySuperseded => "",
            Self::Reported => "reported",
            Self::TimedOut => "timeout",
            Self::Reverted => "reverted",
            Self::Silent => "silent",
            Self::Error => "error",
            Self::Unchanged => "unchanged",
            Self::Removed => "removed",
            Self::Restarting => "restarting",
            Self::Replaced => "replaced",
            Self::Canceled => "canceled",
            Self::Overridden => "overridden",
            Self::PartlyOverridden => "partly_overridden",
        }
    }

    /// Whether the device has failed, for any reason.
    pub fn is_failed(self) -> bool {
        self.as_str() == "failed"
    }

    /// Whether the device counts as skipped, for any reason.
    pub fn is_skipped(self) -> bool {
        self.as_str() == "skipped"
    }

    /// Whether the device has yet to succeed or fail.
    pub const fn is_active(self) -> bool {
        matches!(self, Self::Started | Self::Watching)
    }

    /// Whether the record only stores a fact about a device that has not started.
    pub const fn is_unstarted(self) -> bool {
        matches!(self, Self::Deferred) || self.is_superseded()
    }

    /// Whether a newer change has reached a device that has not started.
    pub const fn is_superseded(self) -> bool {
        matches!(self, Self::Superseded | Self::PartlySuperseded)
    }

    /// Whether a newer change has taken the place of this one.
    pub const fn is_overridden(self) -> bool {
        matches!(self, Self::Overridden | Self::PartlyOverridden | Self::Replaced)
    }
}

/// What a rollout stores about one device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RolloutRecord {
    pub status: RolloutStatus,
    /// The wave in which the device started, from 0.
    pub wave: u8,
    /// When the device got this status.
    pub at: Timestamp,
    /// The log index of the start. Only states with a higher index are evaluated. 0 if the device was overridden
    /// before it started, or if another device has taken its ID during a bulk patch.
    pub start_index: u64,
    /// The device's command. In a rollout of a patch, the number of the device's
    /// [previous values](super::previous_values), or 0.
    pub command: CommandId,
    /// How long one connection must last for the device to succeed. See [`super::health::steady_s`].
    pub steady_s: u32,
    /// The newer change, as a number from [`super::overrides::Overrides::number_of`]; 0 if there is none.
    pub overridden_by: u16,
}

impl RolloutRecord {
    /// The first record of a device, without a command.
    pub const fn new(status: RolloutStatus, wave: u8, at: Timestamp, start_index: u64) -> Self {
        Self { status, wave, at, start_index, command: CommandId(0), steady_s: 0, overridden_by: 0 }
    }
}

/// The number of records with each status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StatusCounts {
    pub started: u64,
    pub watching: u64,
    pub succeeded: u64,
    pub failed: u64,
    pub skipped: u64,
}

impl StatusCounts {
    /// The devices whose records fill waves.
    pub fn unskipped(self) -> u64 {
        self.started + self.watching + self.succeeded + self.failed
    }

    pub(super) fn of(&mut self, status: RolloutStatus) -> &mut u64 {
        use RolloutStatus as Status;
        match status {
            Status::Started => &mut self.started,
            Status::Watching => &mut self.watching,
            Status::Succeeded => &mut self.succeeded,
            Status::Unchanged | Status::Removed | Status::Overridden | Status::PartlyOverridden => {
                &mut self.skipped
            }
            _ => &mut self.failed,
        }
    }
}
