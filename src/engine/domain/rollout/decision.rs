//! Decides the next status of a started or watched device.

use super::record::{RolloutRecord, RolloutStatus};
use super::spec::{RolloutPayload, RolloutSpec};
use crate::domain::device_command::{CommandEnding, CommandStatus, MailboxCommand};
use crate::domain::timestamp::Timestamp;

/// The longest time that deadlines wait after an election, while devices reconnect and report.
const ELECTION_GRACE_MAX_S: u32 = 5 * 60;

/// The value of `done_when` or `failed_when`, or of the default condition of a patch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ConditionValue {
    Holds,
    /// The condition is false or not set, a key is missing, or no state has been stored since the start.
    #[default]
    DoesNotHold,
    Error,
}

/// What has become of a device's command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum CommandProgress {
    /// The command is pending or has expired, or the rollout sends no command.
    #[default]
    Unfinished,
    Succeeded,
    /// The device has replied with a failure, or has sent an error in PUBACK.
    Rejected,
    /// The command has used up its attempts, or was canceled. The device may have executed it.
    Abandoned,
}

impl CommandProgress {
    /// Success means the same as for `rookery command send --wait`.
    pub fn of(command: &MailboxCommand) -> Self {
        match command.status {
            _ if !command.is_done() => Self::Unfinished,
            CommandStatus::Waiting | CommandStatus::Expired => Self::Unfinished,
            CommandStatus::Sent | CommandStatus::Delivered | CommandStatus::Succeeded => Self::Succeeded,
            CommandStatus::Canceled => Self::Abandoned,
            CommandStatus::Failed if command.ending.as_deref() == Some(&CommandEnding::OutOfAttempts) => {
                Self::Abandoned
            }
            CommandStatus::Failed => Self::Rejected,
        }
    }
}

/// What the leader knows about a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DeviceObservation {
    /// Whether the device was deleted or disabled.
    pub is_removed: bool,
    pub done: ConditionValue,
    pub failed: ConditionValue,
    pub command: CommandProgress,
    /// The latest time at which the device is known to have been connected.
    pub connected_at: Option<Timestamp>,
}

/// The new status of a device, or `None` if the status stays. `elected_at` is when the leader took over.
pub fn decide(
    spec: &RolloutSpec,
    record: &RolloutRecord,
    device: &DeviceObservation,
    now: Timestamp,
    elected_at: Timestamp,
) -> Option<RolloutStatus> {
    if !record.status.is_active() {
        return None;
    }
    if device.is_removed {
        return Some(RolloutStatus::Removed);
    }
    if device.failed == ConditionValue::Holds || device.command == CommandProgress::Rejected {
        return Some(RolloutStatus::Reported);
    }
    if device.failed == ConditionValue::Error || device.done == ConditionValue::Error {
        return Some(RolloutStatus::Error);
    }
    let grace_ends_at = elected_at.plus_seconds(spec.timeout_s.min(ELECTION_GRACE_MAX_S).into());
    let is_overdue = |since: Timestamp| now >= since.plus_seconds(spec.timeout_s.into()).max(grace_ends_at);
    let command_decides = matches!(spec.payload, RolloutPayload::Command(_)) && spec.done_when.is_empty();
    let holds = device.done == ConditionValue::Holds;

    if record.status == RolloutStatus::Watching {
        let watched_at = record.at.plus_seconds(spec.watch_s.into());
        return if !command_decides && !holds {
            Some(RolloutStatus::Reverted)
        } else if device.connected_at.is_some_and(|at| at >= watched_at) {
            Some(RolloutStatus::Succeeded)
        } else {
            is_overdue(watched_at).then_some(RolloutStatus::Silent)
        };
    }
    let is_done = if command_decides { device.command == CommandProgress::Succeeded } else { holds };
    if is_done {
        Some(if spec.watch_s == 0 { RolloutStatus::Succeeded } else { RolloutStatus::Watching })
    } else if command_decides && device.command == CommandProgress::Abandoned {
        Some(RolloutStatus::Error)
    } else {
        is_overdue(record.at).then_some(RolloutStatus::TimedOut)
    }
}
