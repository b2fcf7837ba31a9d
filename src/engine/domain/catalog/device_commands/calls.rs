//! Accepts calls, and keeps their outcomes for retries.

use std::sync::Arc;

use crate::domain::catalog::entity::Device;
use crate::domain::catalog::event::Event;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::state::Catalog;
use crate::domain::device_command::{CommandId, MailboxCommand};
use crate::domain::id::DeviceId;
use crate::domain::not_sent::NotSentCause;
use crate::domain::timestamp::Timestamp;

impl Catalog {
    /// Assigns a call to a connection, or fails it. A failed call is stored too. Otherwise a retry could be reported as
    /// not sent, and a first attempt that was stuck on another node could be delivered afterwards.
    pub(super) fn accept_call(
        &mut self,
        device: &DeviceId,
        call: &Arc<MailboxCommand>,
        events: &mut Vec<Event>,
    ) -> Result<Arc<MailboxCommand>, Rejection> {
        if let Ok(first) = self.require_command(device, call.id) {
            return Ok(Arc::clone(first));
        }
        let owner = self.existing_device(device)?;
        owner.require_own_topics("commands")?;
        let Some(cause) = self.obstacle_to(owner, call) else {
            return self.accept_command(device, call, None, events);
        };
        self.check_command_bytes(device, call.counted_bytes(), 0)?;
        self.put_command(device, call);
        let failed =
            self.change_command(device, call.id, |it| it.finish_unsent(cause, it.created_at), events);
        Ok(failed.expect("the call was pending"))
    }

    fn obstacle_to(&self, device: &Device, call: &Arc<MailboxCommand>) -> Option<NotSentCause> {
        if self.has_recipient(device, call) {
            None
        } else if !device.is_disabled && self.online_since(device).is_some() {
            Some(NotSentCause::NotSubscribed)
        } else if !device.is_disabled && self.reports_via_gateway(device) {
            Some(NotSentCause::ViaGateway)
        } else {
            Some(NotSentCause::Offline)
        }
    }

    /// Deletes a finished command to make room. A call leaves its outcome behind, unless that is old at `now`.
    pub(super) fn displace_command(&mut self, device: &DeviceId, id: CommandId, now: Timestamp) {
        let call = self.mailboxes.get(device, id).filter(|it| it.is_call() && now < it.outcome_kept_until());
        let outcome = call.map(MailboxCommand::outcome_only);
        self.change_commands_of(device, |mailboxes| {
            mailboxes.remove_finished(device, id);
            outcome.into_iter().for_each(|outcome| mailboxes.put_outcome(device, outcome));
        });
    }

    /// Restores the outcome of a call from a snapshot.
    pub(in crate::domain::catalog) fn insert_call_outcome(
        &mut self,
        device: &DeviceId,
        outcome: Arc<MailboxCommand>,
    ) -> Result<(), Rejection> {
        self.check_command_is_new(device, outcome.id)?;
        self.change_commands_of(device, |mailboxes| mailboxes.put_outcome(device, outcome));
        Ok(())
    }
}
