//! Decides the next status of a started or watched device.

use super::health::ConnectionHistory;
use super::record::{RolloutRecord, RolloutStatus};
use super::spec::{RolloutPayload, RolloutSpec};
use crate::domain::device_command::{CommandEnding, CommandStatus, MailboxCommand};
use crate::domain::timestamp::Timestamp;

/// The longest time that deadlines wait after an election or the loss of a node, while devices reconnect and report.
const GRACE_MAX_S: u32 = 5 * 60;
/// The longest time that a device gets to report its state after it has connected, before it can succeed.
const REPORT_MAX_S: u32 = 10;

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
    /// A newer command with the same key has canceled the command.
    Replaced,
}

impl CommandProgress {
    /// Success means the same as for `rookery command send --wait`.
    pub fn of(command: &MailboxCommand) -> Self {
        match command.status {
            _ if !command.is_done() => Self::Unfinished,
            CommandStatus::Waiting | CommandStatus::Expired => Self::Unfinished,
            CommandStatus::Sent | CommandStatus::Delivered | CommandStatus::Succeeded => Self::Succeeded,
            CommandStatus::Canceled if command.successor().is_some() => Self::Replaced,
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
    /// Whether the device was deleted, or was disabled in a rollout that is not a bulk change.
    pub is_removed: bool,
    pub done: ConditionValue,
    pub failed: ConditionValue,
    pub command: CommandProgress,
    /// When the device last sent a packet, as far as that says anything about its judged connection.
    pub active_at: Option<Timestamp>,
    /// When the device's judged connection was opened; `None` if no such connection is open.
    pub connected_since: Option<Timestamp>,
    pub history: ConnectionHistory,
    /// Set only if the judged connection was brief and ended with DISCONNECT, as that of a separate updater does.
    pub others: Option<OtherConnections>,
}

/// The activity of a device apart from its judged connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OtherConnections {
    pub is_any_open: bool,
    /// When the device last sent any packet.
    pub active_at: Option<Timestamp>,
}

/// The new status of a device, or `None` if the status stays. `elected_at` is when the leader took over.
///
/// A device that has succeeded can still report a failure. Ask about it only while later waves are closed.
pub fn decide(
    spec: &RolloutSpec,
    record: &RolloutRecord,
    device: &DeviceObservation,
    now: Timestamp,
    elected_at: Timestamp,
) -> Option<RolloutStatus> {
    if record.status == RolloutStatus::Succeeded && device.failed == ConditionValue::Holds {
        return Some(RolloutStatus::Reported);
    }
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
    let disturbed_at = elected_at.max(device.history.latest.outage_at.unwrap_or_default());
    let grace_ends_at = disturbed_at.plus_seconds(spec.timeout_s.min(GRACE_MAX_S).into());
    let deadline = |since: Timestamp| since.plus_seconds(spec.timeout_s.into()).max(grace_ends_at);
    let command_decides = matches!(spec.payload, RolloutPayload::Command(_)) && spec.done_when.is_empty();
    let holds = device.done == ConditionValue::Holds;

    if record.status == RolloutStatus::Watching {
        if !command_decides && !holds {
            return Some(RolloutStatus::Reverted);
        }
        let watched_at = record.at.plus_seconds(spec.watch_s.into());
        return judge_health(spec, record, device, deadline(watched_at), now);
    }
    let is_done = if command_decides { device.command == CommandProgress::Succeeded } else { holds };
    match device.command {
        _ if is_done && spec.watch_s == 0 => Some(RolloutStatus::Succeeded),
        _ if is_done => Some(RolloutStatus::Watching),
        CommandProgress::Replaced if command_decides => Some(RolloutStatus::Replaced),
        CommandProgress::Abandoned if command_decides => Some(RolloutStatus::Error),
        _ => (now >= deadline(record.at)).then_some(RolloutStatus::TimedOut),
    }
}

/// A watched device succeeds as soon as it has proved its health. Without proof, the verdict waits for the deadline,
/// and only evidence of a fault fails the device.
fn judge_health(
    spec: &RolloutSpec,
    record: &RolloutRecord,
    device: &DeviceObservation,
    deadline: Timestamp,
    now: Timestamp,
) -> Option<RolloutStatus> {
    let (watched_at, steady_s) = (record.at.plus_seconds(spec.watch_s.into()), record.steady_s);
    let (latest, is_looping) = (device.history.latest, device.history.is_looping());
    let heard_at =
        device.active_at.max(device.connected_since).max(latest.opened_at).max(latest.disconnected_at);
    let is_alive = heard_at >= Some(watched_at);
    let steady_at = device.connected_since.map(|at| at.plus_seconds(steady_s.into()));
    let is_steady = steady_s == 0
        || steady_at.is_some() && heard_at >= steady_at
        || latest.disconnected_at >= Some(watched_at) && !is_looping;
    // A sleeper that has reverted says so only after it has connected.
    let reported_at = device.connected_since.map(|at| at.plus_seconds(spec.watch_s.min(REPORT_MAX_S).into()));
    if is_alive && is_steady && reported_at <= Some(now) {
        return Some(RolloutStatus::Succeeded);
    }
    if now < deadline {
        return None;
    }
    // Other connections count only now, because a sleeper's next wake may still show that it has reverted.
    let is_alive =
        is_alive || device.others.is_some_and(|it| it.is_any_open || it.active_at >= Some(watched_at));
    match device.connected_since {
        // The keep-alive may be longer than the deadline, so an open connection passes.
        Some(_) if !is_looping || steady_at <= Some(now) => Some(RolloutStatus::Succeeded),
        // The connection that is open at the deadline may still turn out to be steady.
        Some(since) if since < deadline => None,
        _ if is_looping => Some(RolloutStatus::Restarting),
        _ => Some(if is_alive { RolloutStatus::Succeeded } else { RolloutStatus::Silent }),
    }
}
