//! [`CatalogHandle`] methods for device commands, live views of devices, and the last-use time of tokens.

use std::sync::Arc;
use std::time::Duration;

use rookery_cluster::Urgency;

use super::catalog::{CatalogHandle, unexpected};
use crate::clock;
use crate::domain::catalog::{Command, MailboxChange, MailboxStep, Outcome, Rejection};
use crate::domain::device_command::{CommandId, MailboxCommand};
use crate::domain::id::DeviceId;
use crate::domain::token::ApiToken;
use crate::store::error::StoreError;

/// Minimum seconds between updates of a token's last-use time, so that API reads rarely add log entries.
const TOKEN_USE_S: u64 = 600;

impl CatalogHandle {
    /// Sends or cancels a device command, and returns its new state.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn change_command(&self, change: MailboxChange) -> Result<Arc<MailboxCommand>, StoreError> {
        match self.propose_user_change(&Command::ChangeMailbox(change)).await? {
            Outcome::Command(command) => Ok(command),
            outcome => Err(unexpected(&outcome)),
        }
    }

    /// Sends a command, or returns the one that has its ID.
    ///
    /// # Errors
    /// [`Rejection::IdempotencyKeyReused`] if that is another command, or any other [`StoreError`].
    pub async fn send_command(
        &self,
        device: &DeviceId,
        command: MailboxCommand,
    ) -> Result<Arc<MailboxCommand>, StoreError> {
        let first = self.change_command(MailboxChange::send(device.clone(), command.clone())).await?;
        check_repeated(first, &command)
    }

    /// Makes a call, or joins the one with its ID, and waits for it to finish. Returns its latest state, which is
    /// pending if `at_most` has passed or the device was deleted.
    ///
    /// # Errors
    /// [`StoreError`] if the call was not accepted, or if that is unknown.
    pub async fn call_device(
        &self,
        device: &DeviceId,
        call: MailboxCommand,
        at_most: Duration,
    ) -> Result<Arc<MailboxCommand>, StoreError> {
        let (begun, id) = (clock::monotonic(), call.id);
        let ended = self.waits().commands.wait(id);
        let find = || self.read(|catalog| catalog.require_command(device, id).ok().cloned());
        let accepted = match find() {
            Some(first) => check_repeated(first, &call)?,
            None => self.send_command(device, call).await?,
        };
        if accepted.is_done() {
            return Ok(accepted);
        }
        let finished = tokio::time::timeout(at_most.saturating_sub(begun.elapsed()), ended).await;
        Ok(finished.ok().flatten().or_else(find).unwrap_or(accepted))
    }

    /// Proposes a change to a device command, without waiting. See [`Self::set_permanent_async`] for
    /// `on_done`. Status reports may use the disk reserve, so that commands can finish on a nearly full disk.
    pub fn change_mailbox_async(
        &self,
        change: MailboxChange,
        urgency: Urgency,
        on_done: impl FnOnce(Result<(), StoreError>) + Send + 'static,
    ) {
        match change.step {
            MailboxStep::Send(_) | MailboxStep::OverQuota(_) => {
                self.submit(&Command::ChangeMailbox(change), urgency, on_done)
            }
            _ => self.submit_essential(&Command::ChangeMailbox(change), urgency, |result| {
                on_done(result.map(drop))
            }),
        }
    }

    /// Waits up to `at_most` for a device command to finish, and returns its latest state.
    ///
    /// # Errors
    /// [`StoreError::Rejected`] if there is no such command.
    pub async fn await_command(
        &self,
        device: &DeviceId,
        id: CommandId,
        at_most: Duration,
    ) -> Result<Arc<MailboxCommand>, StoreError> {
        let find = || self.read(|catalog| catalog.require_command(device, id).cloned());
        if at_most.is_zero() {
            return Ok(find()?);
        }
        // Register before the lookup, so that completion is not missed. The notification carries the command, because
        // the catalog may delete a finished command immediately.
        let ended = self.waits().commands.wait(id);
        let known = find()?;
        if known.is_done() {
            return Ok(known);
        }
        match tokio::time::timeout(at_most, ended).await {
            Ok(Some(command)) => Ok(command),
            _ => Ok(find()?),
        }
    }

    /// Updates a token's last-use time, unless it is recent. Failures are ignored.
    pub fn note_token_use(&self, token: &ApiToken) {
        let at = clock::now();
        if token.last_used_at.is_none_or(|last| last.plus_seconds(TOKEN_USE_S) <= at) {
            self.submit(&Command::TokenUsed { id: token.id.clone(), at }, Urgency::Background, drop);
        }
    }
}

/// The catalog ignores a command whose ID it knows, so its caller must not be told the outcome of another request.
fn check_repeated(
    first: Arc<MailboxCommand>,
    new: &MailboxCommand,
) -> Result<Arc<MailboxCommand>, StoreError> {
    match first.difference_from(new) {
        Some(field) => Err(Rejection::IdempotencyKeyReused { id: first.id, field }.into()),
        None => Ok(first),
    }
}
