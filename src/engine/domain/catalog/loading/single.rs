//! Checks one record against the earlier ones, and inserts it.

use std::sync::Arc;

use crate::domain::catalog::entity::{Export, Owner, Resource};
use crate::domain::catalog::record::Record;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::state::{Catalog, NameScope, not_found};
use crate::domain::credential::Password;
use crate::domain::running_time::PauseChange;
use crate::domain::token::ApiToken;

impl Catalog {
    pub(super) fn insert_record(&mut self, record: Record) -> Result<(), Rejection> {
        match record {
            Record::Limits(limits) => self.limits = limits,
            Record::Format4 => self.enter_format(4),
            Record::Format5 => self.enter_format(5),
            Record::Format6 => self.enter_format(6),
            Record::Format7 => self.enter_format(7),
            Record::Format8 => self.enter_format(8),
            Record::Format9 => self.enter_format(9),
            Record::Format10 => self.enter_format(10),
            Record::Format11 => self.enter_format(11),
            Record::Format12 => self.enter_format(12),
            Record::Quotas(folder, quotas) => drop(self.usage.quotas.insert(folder, quotas)),
            Record::Registry(registry) => {
                self.check_id_is_free(registry.id.as_str())?;
                let scope = NameScope::Registries(registry.attributes.folder_id.clone());
                self.check_name_is_free(scope, &registry.attributes.name, registry.id.as_str())?;
                self.insert_registry(&registry);
                self.update_registry_timers(None, &registry);
            }
            Record::Broker(broker) => {
                self.check_id_is_free(broker.id.as_str())?;
                let scope = NameScope::Brokers(broker.attributes.folder_id.clone());
                self.check_name_is_free(scope, &broker.attributes.name, broker.id.as_str())?;
                self.insert_broker(&broker);
            }
            Record::Password { owner, password } => self.insert_checked_password(&owner, password)?,
            Record::Export(export) => self.insert_checked_export(&export)?,
            Record::Rules { registry, rules } => {
                self.existing_registry(&registry)?;
                self.index.labels.set_keys(&registry, rules.rules.condition_keys());
                self.rules.insert(registry, rules);
            }
            Record::Idempotency(record) => {
                let is_new = !self.idempotency.contains_key(&(record.subject.clone(), record.key.clone()));
                check_new(is_new, Resource::Operation, record.operation_id.as_str())?;
                self.insert_key(record);
            }
            Record::RestorableCertificate(folder, digest) => self.restorable.insert(folder, digest),
            Record::Tombstone(folder, key, at) => self.tombstones.insert(&folder, key, at),
            Record::Writers(item) => self.writers.insert(item),
            Record::Pruned(pruned) => self.pruned.insert(pruned),
            Record::ClearedTopic(digest, written) => self.messages.cleared.insert(digest, written),
            Record::Token(token) => self.insert_checked_token(&token)?,
            Record::Silence(item) => self.insert_silence_item(item)?,
            Record::Epoch { node, epoch } => self.insert_epoch(node, epoch)?,
            Record::Sweep(sweep) => Arc::make_mut(&mut self.endings.sweeps).push(*sweep),
            Record::Spared { id, opened } => drop(self.endings.spared.insert(id, opened)),
            Record::Session(session) => self.insert_session(session)?,
            Record::DeferredClose { id, close } => self.insert_deferred_close(id, close)?,
            Record::CertificatesAreClean => self.certificates_are_clean = true,
            Record::Part(part) => drop(self.parts.insert((part.command, part.number), part)),
            Record::Partitions { taken, placements } => {
                (self.spool.taken, self.placements) = (taken, placements)
            }
            Record::LastBackup(backup) => self.last_backup = Some(backup),
            Record::Pause(pause) => self.running_time.change(PauseChange::Add(pause)),
            Record::DataLoss(loss) => drop(self.losses.insert(loss.partition, loss)),
            Record::Evacuation { node, until } => drop(self.evacuations.insert(node, until)),
            Record::Storage { node, settings } => drop(self.storage.insert(node, settings)),
            Record::ExpiryCap { space, cap } => self.persistent.caps.entry(space).or_default().push(cap),
            Record::Group(group) => self.insert_shared_subscription(group)?,
            Record::Output(output) => self.insert_output(output)?,
            Record::Alarm(item) => self.insert_alarm_item(item)?,
            Record::Issuer(issuer) => self.insert_issuer(issuer)?,
            Record::IssuerDiscovery(discovery) => self.insert_discovery(discovery)?,
            Record::Authenticator(authenticator) => self.insert_authenticator(authenticator)?,
            Record::Command { device, command } => self.insert_command(&device, &command)?,
            Record::CallOutcome { device, outcome } => self.insert_call_outcome(&device, outcome)?,
            Record::Rollout(rollout) => self.insert_rollout(&rollout)?,
            Record::RolloutRecords { registry, name, records } => {
                self.insert_rollout_records(&registry, &name, &records)?
            }
            Record::Onboarding { registry, item } => self.insert_provisioning(&registry, item)?,
            Record::Revocations(batch) => self.revocations.store(batch),
            Record::LastWill(index) => self.wills.last_index = index,
            Record::Will(will) => self.insert_will(will),
            Record::Spooled { stamp, entry } => self.spool.insert(stamp, entry),
            Record::Device(_)
            | Record::Certificate { .. }
            | Record::Operation(_)
            | Record::Message { .. }
            | Record::Monitoring { .. }
            | Record::PersistentSession { .. } => {
                unreachable!("these records are loaded in runs")
            }
        }
        Ok(())
    }

    fn insert_checked_password(&mut self, owner: &Owner, password: Password) -> Result<(), Rejection> {
        let result = self.change_credentials(owner, |held| {
            let is_new = held.passwords.iter().all(|held| held.id != password.id);
            check_new(is_new, Resource::Password, password.id.as_str())?;
            held.add_password(password);
            Ok(())
        });
        result.unwrap_or_else(|| Err(not_found(owner.resource(), owner.id())))
    }

    fn insert_checked_token(&mut self, token: &Arc<ApiToken>) -> Result<(), Rejection> {
        check_new(!self.tokens.contains_key(&token.id), Resource::Token, token.id.as_str())?;
        if token.hash().is_some_and(|hash| self.token_by_hash(hash).is_some()) {
            return Err(Rejection::TokenTaken);
        }
        self.insert_token(token);
        Ok(())
    }

    fn insert_checked_export(&mut self, export: &Arc<Export>) -> Result<(), Rejection> {
        let folder = self.existing_registry(&export.registry_id)?.attributes.folder_id.clone();
        self.check_name_is_free(NameScope::Exports(folder), &export.name, export.id.as_str())?;
        let is_new = !self.index.export_of_registry.contains_key(&export.registry_id)
            && !self.exports.contains_key(&export.id);
        check_new(is_new, Resource::Export, export.id.as_str())?;
        self.insert_export(export);
        Ok(())
    }
}

pub(super) fn check_new(is_new: bool, resource: Resource, id: &str) -> Result<(), Rejection> {
    if is_new { Ok(()) } else { Err(Rejection::IdTaken { resource, id: id.into() }) }
}
