//! The changes to a device's commands that the log carries.

use std::sync::Arc;

use crate::domain::device_command::{CommandId, CommandKind, CommandReply, MailboxCommand};
use crate::domain::id::DeviceId;
use crate::domain::session::SessionId;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::reason::Reason;

/// A change to one command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MailboxChange {
    pub device: DeviceId,
    pub id: CommandId,
    pub at: Timestamp,
    pub step: MailboxStep,
}

/// A transition of a command. All except the first three are reports, which are ignored if they arrive too late.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MailboxStep {
    /// Accepts the command, unless the device already has a command with this ID.
    Send(Arc<MailboxCommand>),
    /// Stores a command that a quota has rejected as failed. From format 11 on.
    OverQuota(Arc<MailboxCommand>),
    Cancel,
    /// This connection has written the command with QoS 0.
    Written(SessionId),
    /// This connection has not sent the command, and will not send it.
    Skipped(SessionId),
    /// The device has sent PUBACK.
    Acknowledged,
    /// The device has sent PUBACK with an error code.
    Rejected(Reason),
    /// The device has replied; `true` for a failure.
    Replied(CommandReply, bool),
}

impl MailboxStep {
    /// The report of a device's reply, truncated to what a command of this kind keeps.
    pub fn reply(kind: CommandKind, payload: &[u8], has_failed: bool) -> Self {
        Self::Replied(CommandReply::new(payload, kind.reply_bytes_max()), has_failed)
    }
}

impl MailboxChange {
    /// Accepts a command.
    pub fn send(device: DeviceId, command: MailboxCommand) -> Self {
        Self { device, id: command.id, at: command.created_at, step: MailboxStep::Send(Arc::new(command)) }
    }

    /// The change that records this command as failed; `None` unless this change sends a command.
    pub fn over_quota(&self) -> Option<Self> {
        let MailboxStep::Send(command) = &self.step else { return None };
        let step = MailboxStep::OverQuota(Arc::clone(command));
        Some(Self { device: self.device.clone(), id: self.id, at: self.at, step })
    }
}
