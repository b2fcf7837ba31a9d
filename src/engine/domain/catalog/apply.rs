//! Applies commands to the catalog by dispatching each to its handler.

use super::command::{Change, Command, LogPosition, Mutation};
use super::entity::Resource;
use super::event::{Event, Outcome};
use super::gates::Gate;
use super::rejection::Rejection;
use super::resources::registries::Changed;
use super::state::Catalog;
use crate::domain::timestamp::Timestamp;

impl Catalog {
    /// Applies one command, in log order. Appends the side effects that the node must carry out to `events`.
    ///
    /// # Errors
    /// [`Rejection`] if a rule forbids the command. The catalog and `events` are then unchanged, except that a rejected
    /// connect may have removed sessions that were already over.
    pub fn apply(
        &mut self,
        position: impl Into<LogPosition>,
        command: Command,
        events: &mut Vec<Event>,
    ) -> Result<Outcome, Rejection> {
        let position = position.into();
        self.enter(self.stamp.term, position.index);
        let result = self.dispatch_outside(position, command, Timestamp::default(), events);
        self.finish_sweeps_of_reused_ids(events);
        result
    }

    pub(super) fn dispatch(
        &mut self,
        position: LogPosition,
        command: Command,
        events: &mut Vec<Event>,
    ) -> Result<Outcome, Rejection> {
        match command {
            Command::Mutate(mutation) => return self.mutate(mutation, events),
            Command::CreateToken(new) => return self.create_token(new, events).map(Outcome::Token),
            Command::RevokeToken { id } => return self.revoke_token(&id, events).map(Outcome::Token),
            Command::OpenSession(input) => {
                self.forget_old_parts(input.at);
                return self.open_session(position, input, events);
            }
            Command::ChangeSubscriptions(input) => {
                return self.change_subscriptions(position, &input, events);
            }
            Command::Put(put) => return self.put(put, events).map(Outcome::Put),
            Command::Attributed(change) => return self.apply_attributed(position, *change, events),
            Command::Part(part) => return self.add_part(part),
            Command::ChangeMailbox(change) => return self.change_mailbox(change, events),
            Command::ChangeAlarms(change) => return self.change_alarms(change, events),
            Command::ChangeRollout(change) => return self.change_rollout(position, change, events),
            Command::ChangeOnboarding(registry, change) => {
                self.change_provisioning(&registry, change, events)?
            }
            Command::ChangeRevocations(change) => self.change_revocations(change, events)?,
            Command::ReplaceStored(message, version) => {
                return self.replace_stored(position, message, version, events);
            }
            Command::OverrideConfig(message, version, rollouts) => {
                return self.override_config(position, (message, version), &rollouts, events);
            }
            Command::ResendConfigs(resend) => return self.resend_configs(position, &resend, events),
            Command::DiscardOperations(ids) => self.operations.discard_plain_updates(&ids),
            Command::TokenUsed { id, at } => self.note_token_use(&id, at),
            Command::SetPermanent(message) => self.set_permanent(position, message, events)?,
            Command::StoreDelayed(message, delay) => self.store_delayed(position, message, delay, events)?,
            Command::LastSeen(batch) => self.last_seen(batch, events),
            Command::ChangeSilence(change) => self.change_silence(change, events),
            Command::SetLimits(limits) => self.limits = limits,
            Command::ChangeLimits(limits, keys) => {
                self.limits =
                    self.limits.merged(limits.in_format(self.has(Gate::MORE_RETAINED_TOPICS)), &keys);
            }
            Command::ChangeQuotas(folder, changes) => self.change_quotas(folder, changes)?,
            Command::CloseSession(input) => self.close_session(position, &input, events),
            Command::CleanCertificates(input) => self.clean_certificates(input),
            Command::DecideStrictness(decisions) => self.provisioning.decide_strictness(&decisions),
            Command::DeleteSession { id } => self.delete_session(id, events)?,
            Command::ChangeOutput(change) => self.change_output(change, events)?,
            Command::ChangeIdentity(change) => self.change_identity(change, events)?,
            Command::Tick { now } => self.tick(position, now, events),
            Command::ChangePauses(change) => self.running_time.change(change),
            Command::RecordBackup(backup) => self.last_backup = Some(backup),
            Command::SpoolTaken(reports) => self.take_spool(&reports, events),
            Command::DiscardSpooled(stamps) => self.discard_spooled(&stamps, events),
            Command::Place(changes) => self.place(changes, events),
            Command::PlaceAfterLoss(changes, at) => self.place_after_loss(changes, at, events),
            Command::AcknowledgeLosses(seen) => self.acknowledge_losses(&seen),
            Command::SettlePartitions(reports) => self.settle_partitions(&reports, events),
            Command::Evacuate { node, until } => self.evacuate(node, until, events),
            Command::SetStorage { node, settings } => self.set_storage(node, settings, events),
        }
        Ok(Outcome::Done)
    }

    fn mutate(&mut self, mutation: Mutation, events: &mut Vec<Event>) -> Result<Outcome, Rejection> {
        let Mutation { at, operation_id, subject, idempotency_key, change } = mutation;
        if let Some(key) = &idempotency_key
            && let Some(first) = self.operation_of_key(&subject, key, at)
        {
            return Ok(Outcome::Operation(first));
        }
        if self.operation(&operation_id).is_some() {
            let id = operation_id.as_str().into();
            return Err(Rejection::IdTaken { resource: Resource::Operation, id });
        }
        let removal = self.removal_by_change(&change);
        let (metadata, response) = self.change(at, change, events)?;
        let response = response.with_removal(removal);
        let operation = self.record_operation(at, operation_id, subject, idempotency_key, metadata, response);
        Ok(Outcome::Operation(operation))
    }

    /// Every arm checks all its rules before it changes anything.
    fn change(&mut self, at: Timestamp, change: Change, events: &mut Vec<Event>) -> Changed {
        match change {
            Change::CreateRegistry(input) => self.create_registry(at, input, events),
            Change::UpdateRegistry(input) => self.update_registry(at, input, events),
            Change::DeleteRegistry { id } => self.delete_registry(id, events),
            Change::DisableRegistry { id } => self.disable_registry(id, events),
            Change::EnableRegistry { id } => self.enable_registry(id),
            Change::CreateDevice(input) => self.create_device(at, input, events),
            Change::CreateDisabledDevice(input) => self.create_disabled_device(at, input, events),
            Change::UpdateDevice(input) => self.update_device_by_operator(input, events),
            Change::DeleteDevice { id } => self.delete_device(at, id, events),
            Change::PruneDevice { id } => self.prune_device(at, id, events),
            Change::CreateBroker(input) => self.create_broker(at, input, events),
            Change::UpdateBroker(input) => self.update_broker(input, events),
            Change::DeleteBroker { id } => self.delete_broker(id, events),
            Change::AddCertificate { owner, certificate } => self.add_certificate(at, owner, certificate),
            Change::DeleteCertificate { owner, fingerprint } => {
                self.delete_certificate(owner, fingerprint, events)
            }
            Change::AddPassword { owner, password } => self.add_password(at, owner, password),
            Change::DeletePassword { owner, id } => self.delete_password(owner, id, events),
            Change::AddExport(input) => self.add_export(at, input, events),
            Change::DeleteExport { registry_id, id } => self.delete_export(registry_id, id, events),
            Change::SetRules(input) => self.set_rules(input, events),
        }
    }
}
