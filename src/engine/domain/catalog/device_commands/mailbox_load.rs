//! Backpressure for device commands: finds full mailboxes, and decides when a publisher should wait for room.

use std::sync::Arc;

use crate::domain::catalog::state::Catalog;
use crate::domain::device_command::{CommandStatus, MailboxCommand};
use crate::domain::id::DeviceId;
use crate::domain::timestamp::Timestamp;

/// A device that has acknowledged no command for this many seconds is stalled.
const STALLED_AFTER_S: u64 = 5;
/// A device that takes longer than this many seconds to work through its commands is too slow to wait for.
const BACKLOG_MAX_S: u64 = 30;

impl Catalog {
    /// The devices that accept no further command, with the number of pending commands.
    pub fn full_mailboxes(&self) -> impl Iterator<Item = (&DeviceId, usize)> {
        self.mailboxes.with_pending(self.limits.commands_per_device_max)
    }

    /// Whether a publisher should wait before proposing a command. `proposed` counts this node's commands for the
    /// device that are not applied yet. A quarter of the quota is reserved for the proposals of other nodes.
    pub fn delays_command(&self, device: &DeviceId, proposed: u64, now: Timestamp) -> bool {
        let max = self.limits.commands_per_device_max;
        let commands = self.mailboxes.of(device);
        let pending = self.mailboxes.pending(device).count() as u64;
        let is_nearly_full = pending + proposed >= max - max / 4;
        if !is_nearly_full && proposed < (max / 8).max(1) {
            return false;
        }
        // Whether an online device consumes the proposed commands is known only when they are applied.
        let is_online = || self.devices.get(device).is_some_and(|it| self.online_since(it).is_some());
        self.is_consuming(commands, now) || proposed > 0 && pending < max && is_online()
    }

    fn is_consuming(&self, commands: &[Arc<MailboxCommand>], now: Timestamp) -> bool {
        let sent = commands.iter().filter_map(|command| {
            Some(self.sessions.get(command.carrier?.connection)?.opened_at.max(command.created_at))
        });
        let Some(oldest_sent_at) = sent.clone().min() else { return false };
        // A few commands that the device never acknowledges do not make it slow.
        let overdue = sent.clone().filter(|at| at.plus_seconds(BACKLOG_MAX_S) <= now).count();
        let consumed = commands.iter().filter_map(|command| match command.status {
            CommandStatus::Sent | CommandStatus::Failed if command.attempts > 0 => {
                command.done_at.filter(|at| *at < command.expires_at)
            }
            _ => command.delivered_at,
        });
        let progress_at = consumed.fold(oldest_sent_at, Timestamp::max);
        now < progress_at.plus_seconds(STALLED_AFTER_S) && overdue <= sent.count() / 4
    }
}
