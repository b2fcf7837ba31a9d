//! Converts the catalog to and from a sequence of records, which are used for snapshots and for the state hash.

use std::sync::Arc;

use smol_str::SmolStr;

use super::command::CommandPart;
use super::entity::{Broker, Device, Export, Owner, Registry, RegistryRules, Resource, StoredMessage};
use super::provisioning::provisioning_table::ProvisioningItem;
use super::queues::spool_table::SpoolEntry;
use super::rejection::Rejection;
use super::resources::operation::{IdempotencyRecord, Operation, OperationResponse};
use super::session_state::persistent_table::ExpiryCap;
use super::session_state::shared_subscription_table::SharedSubscription;
use super::session_state::will_table::PendingWill;
use super::state::{Catalog, NameScope};
use crate::domain::credential::{Certificate, Password};
use crate::domain::device_command::MailboxCommand;
use crate::domain::fairness::FolderQuotas;
use crate::domain::id::{DeviceId, FolderId, RegistryId};
use crate::domain::identity::{HttpAuthenticator, Issuer, IssuerDiscovery};
use crate::domain::monitoring::MonitoringRecord;
use crate::domain::output::Output;
use crate::domain::placement::{DataLoss, Placement, StorageSettings};
use crate::domain::principal::SpaceId;
use crate::domain::queue::once::Seen;
use crate::domain::quota::CatalogLimits;
use crate::domain::rollout::progress::{Rollout, RolloutRecords};
use crate::domain::rollout::record::RolloutRecord;
use crate::domain::running_time::{ExpiryPause, PauseChange};
use crate::domain::session::{Persistence, Session};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::domain::token::ApiToken;

/// The payload size that takes about as long to encode and hash as one small record.
const BYTES_PER_RECORD: u64 = 2048;
/// The most device records in one [`Record::RolloutRecords`].
const ROLLOUT_RECORDS_PER_ITEM: usize = 1000;

/// One item of the state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    /// The limits in force.
    Limits(CatalogLimits),
    /// Commands are applied by the rules of format 4.
    Format4,
    /// Commands are applied by the rules of format 5.
    Format5,
    /// Commands are applied by the rules of format 6.
    Format6,
    /// The quotas of a folder.
    Quotas(FolderId, FolderQuotas),
    Registry(Arc<Registry>),
    Device(Arc<Device>),
    Broker(Arc<Broker>),
    Certificate {
        owner: Owner,
        certificate: Arc<Certificate>,
    },
    Password {
        owner: Owner,
        password: Arc<Password>,
    },
    /// A data stream export.
    Export(Arc<Export>),
    /// The topic rules of a registry.
    Rules {
        registry: RegistryId,
        rules: Arc<RegistryRules>,
    },
    Operation(Arc<Operation>),
    /// An idempotency key.
    Idempotency(Arc<IdempotencyRecord>),
    Token(Arc<ApiToken>),
    /// A stored message.
    Message {
        space: SpaceId,
        message: Arc<StoredMessage>,
    },
    /// When a device was last seen.
    Monitoring {
        device: DeviceId,
        monitoring: Arc<MonitoringRecord>,
    },
    /// The epoch of a serving node.
    Epoch {
        /// The node's Raft ID.
        node: u32,
        epoch: u64,
    },
    Session(Arc<Session>),
    /// The stored PEM texts are known to contain only certificates.
    CertificatesAreClean,
    /// A part of a large command whose last part has not arrived yet.
    Part(Arc<CommandPart>),
    /// The partitions, by their number.
    Partitions {
        /// How far each partition has consumed the spool.
        taken: Arc<Vec<Stamp>>,
        /// The replicas of each partition; empty before the first plan.
        placements: Arc<Vec<Placement>>,
    },
    /// A node that is being evacuated.
    Evacuation {
        node: u32,
        /// When the evacuation expires.
        until: Timestamp,
    },
    /// A period that does not count toward expiry.
    Pause(ExpiryPause),
    /// An unacknowledged data loss.
    DataLoss(DataLoss),
    /// A node's replica settings.
    Storage {
        node: u32,
        settings: StorageSettings,
    },
    PersistentSession {
        /// The identity and subscriptions.
        session: Arc<Session>,
        /// The connection and expiry state.
        state: Arc<Persistence>,
        /// The session's QoS 2 messages that the catalog has stored, for deduplication.
        seen: Option<Arc<Seen>>,
    },
    /// A lowered session expiry that some sessions of the space do not have yet.
    ExpiryCap {
        space: SpaceId,
        cap: ExpiryCap,
    },
    /// A shared subscription.
    Group(Arc<SharedSubscription>),
    Output(Arc<Output>),
    Issuer(Arc<Issuer>),
    /// The keys and endpoints that were fetched from an issuer.
    IssuerDiscovery(Arc<IssuerDiscovery>),
    Authenticator(Arc<HttpAuthenticator>),
    /// A device command. Each device's commands are in the order in which they were accepted.
    Command {
        device: DeviceId,
        command: Arc<MailboxCommand>,
    },
    /// A rollout without its records. Each registry's rollouts are in the order of their creation.
    Rollout(Arc<Rollout>),
    /// Some of a rollout's device records.
    RolloutRecords {
        registry: RegistryId,
        name: SmolStr,
        records: Vec<(DeviceId, RolloutRecord)>,
    },
    /// A part of a registry's provisioning state.
    Onboarding {
        registry: RegistryId,
        item: ProvisioningItem,
    },
    Will(Arc<PendingWill>),
    /// The index of the most recent log entry that published a last will.
    LastWill(u64),
    /// An item of the spool.
    Spooled {
        stamp: Stamp,
        entry: SpoolEntry,
    },
}

/// Why records do not form a valid catalog.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ImportError {
    /// A record contradicts the ones before it, for example a device without its registry.
    #[error("record {position}: {rule}")]
    Invalid {
        /// The index of the record, from 0.
        position: u64,
        /// The violated rule.
        rule: Rejection,
    },
}

impl Catalog {
    /// All records, in a deterministic order. Dependencies come first: a registry before its devices, a device before
    /// its credentials, and an epoch before its sessions.
    pub fn records(&self) -> impl Iterator<Item = Record> {
        let certificates = self
            .all_certificates()
            .map(|(owner, it)| Record::Certificate { owner: owner.clone(), certificate: Arc::clone(it) });
        let passwords = self.credentials.iter().flat_map(|(owner, held)| {
            held.passwords.iter().map(|password| Record::Password {
                owner: owner.clone(),
                password: Arc::new(password.clone()),
            })
        });
        let rules = self.rules.iter();
        let rules = rules
            .map(|(registry, rules)| Record::Rules { registry: registry.clone(), rules: Arc::clone(rules) });
        let messages = self
            .messages
            .iter()
            .map(|(space, message)| Record::Message { space: space.clone(), message: Arc::clone(message) });
        let monitoring = self.monitoring.iter().map(|(device, monitoring)| Record::Monitoring {
            device: device.clone(),
            monitoring: Arc::new(monitoring),
        });
        std::iter::once(Record::Limits(self.limits.clone()))
            .chain(self.has_format_4.then_some(Record::Format4))
            .chain(self.has_format_5.then_some(Record::Format5))
            .chain(self.has_format_6.then_some(Record::Format6))
            .chain(self.folder_quotas().map(|(folder, it)| Record::Quotas(folder.clone(), it.clone())))
            .chain(self.registries.values().cloned().map(Record::Registry))
            .chain(self.devices.values().cloned().map(Record::Device))
            .chain(self.brokers.values().cloned().map(Record::Broker))
            .chain(certificates)
            .chain(passwords)
            .chain(self.exports.values().cloned().map(Record::Export))
            .chain(rules)
            .chain(self.issuers().cloned().map(Record::Issuer))
            .chain(self.identities.discoveries.values().cloned().map(Record::IssuerDiscovery))
            .chain(self.authenticators().cloned().map(Record::Authenticator))
            .chain(self.operations.iter().cloned().map(Record::Operation))
            .chain(self.idempotency.values().cloned().map(Record::Idempotency))
            .chain(self.tokens.values().cloned().map(Record::Token))
            .chain(messages)
            .chain(monitoring)
            .chain(self.sessions.epochs().map(|(node, epoch)| Record::Epoch { node, epoch }))
            .chain(self.sessions.iter().cloned().map(Record::Session))
            .chain(self.certificates_are_clean.then_some(Record::CertificatesAreClean))
            .chain(self.parts.values().cloned().map(Record::Part))
            .chain(self.records_of_queues())
            .chain(self.records_of_fleets())
            .chain(
                self.rollouts
                    .registries()
                    .flat_map(|it| self.rollouts.of(it))
                    .flat_map(|it| records_of_rollout(it)),
            )
    }

    /// Estimates the effort of encoding and hashing [`Self::records`], in records, without visiting them. Payloads
    /// count by their size.
    pub fn record_weight(&self) -> u64 {
        let (messages, message_bytes) = self.stored_message_totals();
        let (pending, finished) = (&self.mailboxes.open, &self.mailboxes.done);
        let tables = [
            self.registries.len() + self.devices.len() + self.brokers.len() + self.credentials.len(),
            self.operations.len() + self.idempotency.len() + self.tokens.len() + self.monitoring.len(),
            self.sessions.count() + self.persistent.sessions.count(),
            self.wills.table.len() + self.spool.entries.len(),
        ];
        let records = tables.iter().sum::<usize>() as u64 + messages + pending.count + finished.count;
        let records = records + self.rollouts.records.total();
        records + (message_bytes + pending.bytes + finished.bytes + self.spool.bytes) / BYTES_PER_RECORD
    }

    fn records_of_fleets(&self) -> impl Iterator<Item = Record> {
        let (commands, items) = (self.mailboxes.iter(), self.provisioning.items());
        commands
            .map(|(device, command)| Record::Command { device: device.clone(), command: Arc::clone(command) })
            .chain(items.map(|(registry, item)| Record::Onboarding { registry: registry.clone(), item }))
    }

    fn records_of_queues(&self) -> impl Iterator<Item = Record> {
        let (taken, placements) = (Arc::clone(&self.spool.taken), Arc::clone(&self.placements));
        let partitions = (!taken.is_empty()).then_some(Record::Partitions { taken, placements });
        let sessions = self.persistent.iter().map(|(session, state)| Record::PersistentSession {
            session: Arc::clone(session),
            state: Arc::clone(state),
            seen: self.seen.get(&session.id).cloned(),
        });
        let caps = self.persistent.caps.iter().flat_map(|(space, caps)| {
            caps.iter().map(|cap| Record::ExpiryCap { space: space.clone(), cap: *cap })
        });
        let spooled = self.spool.entries.iter();
        partitions
            .into_iter()
            .chain(self.evacuations().map(|(node, until)| Record::Evacuation { node, until }))
            .chain(self.data_losses().copied().map(Record::DataLoss))
            .chain(self.storage_settings().map(|(node, it)| Record::Storage { node, settings: it.clone() }))
            .chain(self.running_time.pauses().iter().copied().map(Record::Pause))
            .chain(sessions)
            .chain(caps)
            .chain(self.shared_subscriptions().cloned().map(Record::Group))
            .chain(self.outputs().cloned().map(Record::Output))
            .chain(self.wills.iter().cloned().map(Record::Will))
            .chain(Some(self.wills.last_index).filter(|index| *index > 0).map(Record::LastWill))
            .chain(spooled.map(|(stamp, entry)| Record::Spooled { stamp: *stamp, entry: entry.clone() }))
    }

    /// Rebuilds a catalog from the output of [`Self::records`]. `stamp` is the position at which they were taken.
    ///
    /// # Errors
    /// [`ImportError`] if a record contradicts an earlier one; limits are not applied.
    pub fn from_records(
        stamp: impl Into<Stamp>,
        records: impl IntoIterator<Item = Record>,
    ) -> Result<Self, ImportError> {
        let mut catalog = Self { stamp: stamp.into(), ..Self::new() };
        for (position, record) in (0..).zip(records) {
            catalog.insert(record).map_err(|rule| ImportError::Invalid { position, rule })?;
        }
        Ok(catalog)
    }

    /// Makes a record share its payload with this catalog, if this catalog has the same payload. A node that installs
    /// a snapshot would otherwise hold every stored message and command twice.
    pub fn share_payload(&self, mut record: Record) -> Record {
        let (payload, known) = match &mut record {
            Record::Message { space, message } => {
                let known = self.stored_message(space, &message.topic).map(|it| &it.payload);
                (&mut Arc::make_mut(message).payload, known)
            }
            Record::Command { device, command } => {
                let known = self.mailboxes.get(device, command.id).map(|it| &it.payload);
                (&mut Arc::make_mut(command).payload, known)
            }
            _ => return record,
        };
        if let Some(known) = known.filter(|known| **known == *payload) {
            payload.clone_from(known);
        }
        record
    }

    fn insert(&mut self, record: Record) -> Result<(), Rejection> {
        match record {
            Record::Limits(limits) => self.limits = limits,
            Record::Format4 => self.enter_format_4(),
            Record::Format5 => self.enter_format_5(),
            Record::Format6 => self.enter_format_6(),
            Record::Quotas(folder, quotas) => drop(self.usage.quotas.insert(folder, quotas)),
            Record::Registry(registry) => {
                self.check_id_is_free(registry.id.as_str())?;
                let scope = NameScope::Registries(registry.attributes.folder_id.clone());
                self.check_name_is_free(scope, &registry.attributes.name, registry.id.as_str())?;
                self.insert_registry(&registry);
            }
            Record::Device(device) => self.insert_checked_device(&device)?,
            Record::Broker(broker) => {
                self.check_id_is_free(broker.id.as_str())?;
                let scope = NameScope::Brokers(broker.attributes.folder_id.clone());
                self.check_name_is_free(scope, &broker.attributes.name, broker.id.as_str())?;
                self.insert_broker(&broker);
            }
            Record::Certificate { owner, certificate } => {
                self.insert_checked_certificate(&owner, certificate)?
            }
            Record::Password { owner, password } => {
                let mut held = self.passwords_of(&owner)?.iter();
                check_new(held.all(|held| held.id != password.id), Resource::Password, password.id.as_str())?;
                self.insert_password(&owner, Arc::unwrap_or_clone(password));
            }
            Record::Export(export) => self.insert_checked_export(&export)?,
            Record::Rules { registry, rules } => {
                self.existing_registry(&registry)?;
                self.rules.insert(registry, rules);
            }
            Record::Operation(operation) => {
                let is_new = self.operation(&operation.id).is_none();
                check_new(is_new, Resource::Operation, operation.id.as_str())?;
                let operation = self.sharing_device(operation);
                self.insert_operation(&operation);
            }
            Record::Idempotency(record) => {
                let is_new = !self.idempotency.contains_key(&(record.subject.clone(), record.key.clone()));
                check_new(is_new, Resource::Operation, record.operation_id.as_str())?;
                self.insert_key(record);
            }
            Record::Token(token) => self.insert_checked_token(&token)?,
            Record::Message { space, message } => {
                self.insert_message(&space, Arc::unwrap_or_clone(message))?;
            }
            Record::Monitoring { device, monitoring } => {
                self.require_device(device.as_str())?;
                self.monitoring.insert(device, &monitoring);
            }
            Record::Epoch { node, epoch } => self.insert_epoch(node, epoch)?,
            Record::Session(session) => self.insert_session(session)?,
            Record::CertificatesAreClean => self.certificates_are_clean = true,
            Record::Part(part) => drop(self.parts.insert((part.command, part.number), part)),
            Record::Partitions { taken, placements } => {
                (self.spool.taken, self.placements) = (taken, placements)
            }
            Record::Pause(pause) => self.running_time.change(PauseChange::Add(pause)),
            Record::DataLoss(loss) => drop(self.losses.insert(loss.partition, loss)),
            Record::Evacuation { node, until } => drop(self.evacuations.insert(node, until)),
            Record::Storage { node, settings } => drop(self.storage.insert(node, settings)),
            Record::PersistentSession { session, state, seen } => {
                self.insert_persistent(session, state, seen)?
            }
            Record::ExpiryCap { space, cap } => self.persistent.caps.entry(space).or_default().push(cap),
            Record::Group(group) => self.insert_shared_subscription(group)?,
            Record::Output(output) => self.insert_output(output)?,
            Record::Issuer(issuer) => self.insert_issuer(issuer)?,
            Record::IssuerDiscovery(discovery) => self.insert_discovery(discovery)?,
            Record::Authenticator(authenticator) => self.insert_authenticator(authenticator)?,
            Record::Command { device, command } => self.insert_command(&device, &command)?,
            Record::Rollout(rollout) => self.insert_rollout(&rollout)?,
            Record::RolloutRecords { registry, name, records } => {
                self.insert_rollout_records(&registry, &name, &records)?
            }
            Record::Onboarding { registry, item } => self.insert_provisioning(&registry, item)?,
            Record::LastWill(index) => self.wills.last_index = index,
            Record::Will(will) => self.wills.insert(will),
            Record::Spooled { stamp, entry } => self.spool.insert(stamp, entry),
        }
        Ok(())
    }

    /// Makes an operation share its device with the table, as it did before the snapshot.
    fn sharing_device(&self, mut operation: Arc<Operation>) -> Arc<Operation> {
        if let OperationResponse::Device(device) = &mut Arc::make_mut(&mut operation).response
            && let Some(current) = self.devices.get(&device.id).filter(|current| *current == device)
        {
            *device = Arc::clone(current);
        }
        operation
    }

    fn insert_checked_device(&mut self, device: &Arc<Device>) -> Result<(), Rejection> {
        self.check_id_is_free(device.id.as_str())?;
        self.existing_registry(&device.registry_id)?;
        self.check_device_name_is_free(&device.registry_id, &device.name, device.id.as_str())?;
        self.check_alias_conflicts(&device.registry_id, &device.id, &device.topic_aliases)?;
        self.insert_device(device);
        Ok(())
    }

    fn insert_checked_certificate(
        &mut self,
        owner: &Owner,
        certificate: Arc<Certificate>,
    ) -> Result<(), Rejection> {
        self.check_exists(owner)?;
        if self.index.certificates.contains_key(&certificate.digest) {
            return Err(Rejection::CertificateTaken { fingerprint: certificate.fingerprint.clone() });
        }
        self.insert_certificate(owner, certificate);
        Ok(())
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

fn records_of_rollout(rollout: &Rollout) -> impl Iterator<Item = Record> {
    let records =
        if rollout.records.is_archived() { rollout.records.clone() } else { RolloutRecords::default() };
    let head = Rollout { records, ..rollout.clone() };
    let mut rest = rollout.records.after("").map(|(device, record)| (device.clone(), *record)).fuse();
    let items = std::iter::from_fn(move || {
        let records: Vec<_> = rest.by_ref().take(ROLLOUT_RECORDS_PER_ITEM).collect();
        let (registry, name) = (rollout.registry.clone(), rollout.name.clone());
        (!records.is_empty()).then_some(Record::RolloutRecords { registry, name, records })
    });
    std::iter::once(Record::Rollout(Arc::new(head))).chain(items)
}

fn check_new(is_new: bool, resource: Resource, id: &str) -> Result<(), Rejection> {
    if is_new { Ok(()) } else { Err(Rejection::IdTaken { resource, id: id.into() }) }
}
