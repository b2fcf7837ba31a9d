//! Converts the catalog to a sequence of records, which are used for snapshots and for the state hash.

use std::sync::Arc;

use rookery_thresholds::Threshold;
use smol_str::SmolStr;

use super::alarms::alarm_table::AlarmItem;
use super::clients::write_order::{Moment, TopicDigest};
use super::command::CommandPart;
use super::endings::ending_table::{DeferredClose, Sweep};
use super::entity::{Broker, Device, Export, Owner, Registry, RegistryRules, StoredMessage};
use super::fleet_files::pruned_table::PrunedOwner;
use super::fleet_files::writer_table::WriterItem;
use super::provisioning::provisioning_table::ProvisioningItem;
use super::provisioning::revocation_table::RevocationBatch;
use super::queues::spool_table::SpoolEntry;
use super::resources::operation::{IdempotencyRecord, Operation};
use super::session_state::persistent_table::ExpiryCap;
use super::session_state::shared_subscription_table::SharedSubscription;
use super::session_state::will_table::PendingWill;
use super::silence::silence_table::SilenceItem;
use super::state::Catalog;
use crate::domain::catalog::clients::session_lookup::SessionLookup;
use crate::domain::credential::{Certificate, CertificateDigest, Password};
use crate::domain::device_command::MailboxCommand;
use crate::domain::fairness::FolderQuotas;
use crate::domain::id::{DeviceId, FolderId, RegistryId};
use crate::domain::identity::{HttpAuthenticator, Issuer, IssuerDiscovery};
use crate::domain::last_backup::LastBackup;
use crate::domain::listening_clock::Reading;
use crate::domain::monitoring::MonitoringRecord;
use crate::domain::output::Output;
use crate::domain::placement::{DataLoss, Placement, StorageSettings};
use crate::domain::principal::SpaceId;
use crate::domain::queue::once::Seen;
use crate::domain::quota::CatalogLimits;
use crate::domain::rollout::progress::Rollout;
use crate::domain::rollout::record::RolloutRecord;
use crate::domain::running_time::ExpiryPause;
use crate::domain::session::{Persistence, Session, SessionId};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::domain::token::ApiToken;

/// The payload size that takes about as long to encode and hash as one small record.
const BYTES_PER_RECORD: u64 = 2048;
/// The same for the memory of revocations, which are encoded one serial number at a time.
const REVOCATION_BYTES_PER_RECORD: u64 = 256;
/// The most device records in one [`Record::RolloutRecords`].
const ROLLOUT_RECORDS_PER_ITEM: Threshold = Threshold::new(1000, 2);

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
    /// Commands are applied by the rules of format 7.
    Format7,
    /// Commands are applied by the rules of format 8.
    Format8,
    /// Commands are applied by the rules of format 9.
    Format9,
    /// Commands are applied by the rules of format 10.
    Format10,
    /// Commands are applied by the rules of format 11.
    Format11,
    /// Commands are applied by the rules of format 12.
    Format12,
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
        password: Password,
    },
    /// A data stream export.
    Export(Arc<Export>),
    /// The topic rules of a registry.
    Rules {
        registry: RegistryId,
        rules: Arc<RegistryRules>,
    },
    Operation(Arc<Operation>),
    /// A certificate of a deleted registry, which a fleet file may register again.
    RestorableCertificate(FolderId, CertificateDigest),
    /// The key of a deleted device or credential, and the time of the deletion. From format 11 on.
    Tombstone(FolderId, [u8; 16], Timestamp),
    /// A part of the table of writers. From format 12 on.
    Writers(WriterItem),
    /// What a fleet file has pruned. From format 12 on.
    Pruned(Arc<PrunedOwner>),
    /// An idempotency key.
    Idempotency(Arc<IdempotencyRecord>),
    Token(Arc<ApiToken>),
    /// A stored message.
    Message {
        space: SpaceId,
        message: Arc<StoredMessage>,
    },
    /// A topic that has recently lost its stored message, and its last write. From format 11 on.
    ClearedTopic(TopicDigest, Moment),
    /// When a device was last seen.
    Monitoring {
        device: DeviceId,
        monitoring: MonitoringRecord,
        /// When the device's silence timer started.
        heard: Reading,
    },
    /// A part of the state behind silent devices.
    Silence(SilenceItem),
    /// The epoch of a serving node.
    Epoch {
        /// The node's Raft ID.
        node: u32,
        epoch: u64,
    },
    /// Sessions that are over, and that ticks remove in pieces.
    Sweep(Box<Sweep>),
    /// A connection that is newer than a sweep of its scope.
    Spared {
        id: SessionId,
        opened: Stamp,
    },
    Session(Arc<Session>),
    /// A closed connection whose session a tick will remove.
    DeferredClose {
        id: SessionId,
        close: DeferredClose,
    },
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
    /// The newest scheduled backup. From format 12 on.
    LastBackup(LastBackup),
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
    /// A part of the table of alarms. From format 11 on.
    Alarm(AlarmItem),
    Issuer(Arc<Issuer>),
    /// The keys and endpoints that were fetched from an issuer.
    IssuerDiscovery(Arc<IssuerDiscovery>),
    Authenticator(Arc<HttpAuthenticator>),
    /// A device command. Each device's commands are in the order in which they were accepted.
    Command {
        device: DeviceId,
        command: Arc<MailboxCommand>,
    },
    /// A recent call that other commands have displaced.
    CallOutcome {
        device: DeviceId,
        outcome: Arc<MailboxCommand>,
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
    /// A part of a CA's revocations.
    Revocations(RevocationBatch),
    Will(Arc<PendingWill>),
    /// The index of the most recent log entry that published a last will.
    LastWill(u64),
    /// An item of the spool.
    Spooled {
        stamp: Stamp,
        entry: SpoolEntry,
    },
}

impl Catalog {
    /// All records, in a deterministic order. Dependencies come first: a registry before its devices, a device before
    /// its credentials, and an epoch before its sessions.
    pub fn records(&self) -> impl Iterator<Item = Record> {
        let certificates = self
            .all_certificates()
            .map(|(owner, it)| Record::Certificate { owner, certificate: Arc::clone(it) });
        let passwords = self.all_credentials().flat_map(|(owner, held)| {
            held.passwords
                .iter()
                .map(move |it| Record::Password { owner: owner.clone(), password: it.clone() })
        });
        let rules = self.rules.iter();
        let rules = rules
            .map(|(registry, rules)| Record::Rules { registry: registry.clone(), rules: Arc::clone(rules) });
        let messages =
            self.messages.iter().map(|(space, message)| Record::Message { space: space.clone(), message });
        let monitoring = self.devices.activities().map(|(device, activity)| Record::Monitoring {
            device: device.clone(),
            monitoring: activity.record(),
            heard: activity.heard,
        });
        std::iter::once(Record::Limits(self.limits.clone()))
            .chain((self.format >= 4).then_some(Record::Format4))
            .chain((self.format >= 5).then_some(Record::Format5))
            .chain((self.format >= 6).then_some(Record::Format6))
            .chain((self.format >= 7).then_some(Record::Format7))
            .chain((self.format >= 8).then_some(Record::Format8))
            .chain((self.format >= 9).then_some(Record::Format9))
            .chain((self.format >= 10).then_some(Record::Format10))
            .chain((self.format >= 11).then_some(Record::Format11))
            .chain((self.format >= 12).then_some(Record::Format12))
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
            .chain(self.operations.by_id.iter().cloned().map(Record::Operation))
            .chain(self.idempotency.values().cloned().map(Record::Idempotency))
            .chain(self.tokens.values().cloned().map(Record::Token))
            // These come first, because the job that loads the messages replaces their whole table.
            .chain(
                self.messages.cleared.iter().map(|(digest, written)| Record::ClearedTopic(digest, written)),
            )
            .chain(messages)
            .chain(monitoring)
            .chain(self.silence.items().map(Record::Silence))
            .chain(self.records_of_connections())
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
            self.registries.len() + self.devices.weight() + self.brokers.len() + self.space_credentials.len(),
            self.operations.len() + self.idempotency.len() + self.tokens.len() + self.tombstones.len(),
            self.writers.scope_count() + self.pruned.len(),
            self.sessions.count() + self.persistent.count(),
            self.wills.table.len() + self.spool.entries.len() + self.alarms.count(),
        ];
        let records = tables.iter().sum::<usize>() as u64 + messages + pending.count + finished.count;
        let records = records
            + self.rollouts.records.total()
            + self.revocations.usage().total() / REVOCATION_BYTES_PER_RECORD;
        records + (message_bytes + pending.bytes + finished.bytes + self.spool.bytes) / BYTES_PER_RECORD
    }

    fn records_of_connections(&self) -> impl Iterator<Item = Record> {
        let epochs = self.sessions.epochs().map(|(node, epoch)| Record::Epoch { node, epoch });
        epochs
            .chain(self.endings.sweeps.iter().map(|sweep| Record::Sweep(Box::new(sweep.clone()))))
            .chain(self.endings.spared.iter().map(|(id, opened)| Record::Spared { id: *id, opened: *opened }))
            .chain(self.sessions.iter().cloned().map(Record::Session))
            .chain(self.endings.all_closes().map(|(id, close)| Record::DeferredClose { id, close }))
    }

    fn records_of_fleets(&self) -> impl Iterator<Item = Record> {
        let (commands, items) = (self.mailboxes.iter(), self.provisioning.items());
        commands
            .map(|(device, command)| Record::Command { device: device.clone(), command: Arc::clone(command) })
            .chain(self.mailboxes.outcomes().map(|(device, outcome)| Record::CallOutcome {
                device: device.clone(),
                outcome: Arc::clone(outcome),
            }))
            .chain(items.map(|(registry, item)| Record::Onboarding { registry: registry.clone(), item }))
            .chain(self.alarms.items().map(Record::Alarm))
            .chain(self.revocations.batches().map(Record::Revocations))
            .chain(
                self.restorable
                    .iter()
                    .map(|(folder, digest)| Record::RestorableCertificate(folder.clone(), *digest)),
            )
            .chain(self.tombstones.iter().map(|(folder, key, at)| Record::Tombstone(folder.clone(), key, at)))
            .chain(self.writers.items().map(Record::Writers))
            .chain(self.pruned.iter().cloned().map(Record::Pruned))
    }

    fn records_of_queues(&self) -> impl Iterator<Item = Record> {
        let (taken, placements) = (Arc::clone(&self.spool.taken), Arc::clone(&self.placements));
        let partitions = (!taken.is_empty()).then_some(Record::Partitions { taken, placements });
        let sessions = self.persistent.entries().map(|(session, state)| Record::PersistentSession {
            seen: self.seen.get(&session.id).cloned(),
            session,
            state,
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
            .chain(self.last_backup.map(Record::LastBackup))
            .chain(self.wills.iter().cloned().map(Record::Will))
            .chain(Some(self.wills.last_index).filter(|index| *index > 0).map(Record::LastWill))
            .chain(spooled.map(|(stamp, entry)| Record::Spooled { stamp: *stamp, entry: entry.clone() }))
    }

    /// Makes a record share its payload with this catalog, if this catalog has the same payload. A node that installs
    /// a snapshot would otherwise hold every large stored message and every command twice.
    pub fn share_payload(&self, mut record: Record) -> Record {
        let (payload, known) = match &mut record {
            Record::Message { space, message } => {
                let known = self.shared_payload(space, &message.topic);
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
}

fn records_of_rollout(rollout: &Rollout) -> impl Iterator<Item = Record> {
    let head = Rollout { records: rollout.records.head(), ..rollout.clone() };
    let mut rest = rollout.records.stored_after("").map(|(device, record)| (device.clone(), *record)).fuse();
    let items = std::iter::from_fn(move || {
        let records: Vec<_> = rest.by_ref().take(ROLLOUT_RECORDS_PER_ITEM.get()).collect();
        let (registry, name) = (rollout.registry.clone(), rollout.name.clone());
        (!records.is_empty()).then_some(Record::RolloutRecords { registry, name, records })
    });
    std::iter::once(Record::Rollout(Arc::new(head))).chain(items)
}
