//! The tables of the catalog and the indices over them.
//!
//! Tables are stored in snapshots, and indices are rebuilt from the tables when a snapshot is loaded. All are
//! persistent maps, so cloning the catalog takes constant time.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use smol_str::SmolStr;

use super::alarms::alarm_table::AlarmTable;
use super::clients::message_table::Messages;
use super::clients::session_table::Sessions;
use super::command::CommandPart;
use super::device_commands::mailbox_table::Mailboxes;
use super::endings::ending_table::EndingTable;
use super::entity::{Broker, Export, Owner, Registry, RegistryRules, Resource};
use super::fairness::usage_table::UsageTable;
use super::fleet_files::pruned_table::PrunedTable;
use super::fleet_files::writer_table::WriterTable;
use super::gates::{FIRST_GATED_FORMAT, Gate};
use super::outgoing::output_table::OutputTable;
use super::provisioning::identity_table::IdentityTable;
use super::provisioning::provisioning_table::ProvisioningTable;
use super::provisioning::revocation_table::RevocationTable;
use super::queries::certificate_order::CertificateOrder;
use super::queries::listing::Listing;
use super::queries::orders::{DevicesByAge, DevicesByName};
use super::queries::record_index::RecordIndex;
use super::queues::spool_table::Spool;
use super::rejection::Rejection;
use super::resources::device_table::DeviceRecords;
use super::resources::expiry_index::ExpiryIndex;
use super::resources::held_credentials::Credentials;
use super::resources::label_index::LabelIndex;
use super::resources::login_index::LoginIndex;
use super::resources::operation::{IdempotencyKey, IdempotencyRecord};
use super::resources::operation_table::OperationTable;
use super::resources::restorable_table::RestorableCertificates;
use super::resources::tombstone_table::TombstoneTable;
use super::rollouts::rollout_table::RolloutTable;
use super::session_state::persistent_table::PersistentSessions;
use super::session_state::shared_subscription_table::SharedSubscriptionTable;
use super::session_state::will_table::WillTable;
use super::silence::silence_table::SilenceTable;
use crate::domain::credential::CertificateDigest;
use crate::domain::id::{BrokerId, DeviceId, ExportId, FolderId, RegistryId, TokenId};
use crate::domain::last_backup::LastBackup;
use crate::domain::memory_parts::LocalBytes;
use crate::domain::packed::PackedMap;
use crate::domain::placement::{DataLoss, Placement, StorageSettings};
use crate::domain::principal::Principal;
use crate::domain::queue::once::Seen;
use crate::domain::quota::CatalogLimits;
use crate::domain::running_time::{ExpiryPause, PauseChange, RunningTime};
use crate::domain::session::SessionId;
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::domain::token::{ApiToken, TokenHash};

/// The complete state of the catalog.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Catalog {
    /// The log entry that is being applied or was applied last, and the number of stamps issued in it.
    pub(super) stamp: Stamp,
    pub(super) limits: CatalogLimits,
    pub(super) usage: UsageTable,
    pub(super) registries: OrdMap<RegistryId, Arc<Registry>>,
    pub(super) devices: DeviceRecords,
    pub(super) brokers: OrdMap<BrokerId, Arc<Broker>>,
    /// The credentials of the registries and brokers that have any.
    pub(super) space_credentials: OrdMap<Owner, Credentials>,
    pub(super) exports: OrdMap<ExportId, Arc<Export>>,
    pub(super) rules: OrdMap<RegistryId, Arc<RegistryRules>>,
    pub(super) operations: OperationTable,
    pub(super) restorable: RestorableCertificates,
    pub(super) tombstones: TombstoneTable,
    pub(super) writers: WriterTable,
    pub(super) pruned: PrunedTable,
    pub(super) idempotency: OrdMap<(SmolStr, IdempotencyKey), Arc<IdempotencyRecord>>,
    pub(super) tokens: OrdMap<TokenId, Arc<ApiToken>>,
    pub(super) messages: Messages,
    pub(super) silence: SilenceTable,
    /// The sessions of open connections.
    pub(super) sessions: Sessions,
    pub(super) persistent: PersistentSessions,
    pub(super) endings: EndingTable,
    /// Deduplicates the stored messages that each persistent session publishes with QoS 2.
    pub(super) seen: OrdMap<SessionId, Arc<Seen>>,
    pub(super) groups: SharedSubscriptionTable,
    pub(super) outputs: OutputTable,
    pub(super) alarms: AlarmTable,
    pub(super) identities: IdentityTable,
    pub(super) mailboxes: Mailboxes,
    pub(super) rollouts: RolloutTable,
    pub(super) provisioning: ProvisioningTable,
    pub(super) revocations: RevocationTable,
    pub(super) wills: WillTable,
    pub(super) spool: Spool,
    pub(super) placements: Arc<Vec<Placement>>,
    pub(super) evacuations: OrdMap<u32, Timestamp>,
    /// By partition.
    pub(super) losses: OrdMap<u16, DataLoss>,
    pub(super) storage: OrdMap<u32, StorageSettings>,
    /// The parts of incomplete large commands, by command ID and part number.
    pub(super) parts: OrdMap<(u64, u32), Arc<CommandPart>>,
    /// See [`Self::certificates_are_clean`].
    pub(super) certificates_are_clean: bool,
    /// The newest data format of any applied command, or 0 before the first format with a [`Gate`].
    pub(super) format: u32,
    pub(super) running_time: RunningTime,
    pub(super) last_backup: Option<LastBackup>,
    pub(super) index: Indices,
}

/// The folder in which a name must be unique, and for what kind of resource. Devices have their own index.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum NameScope {
    Registries(FolderId),
    Brokers(FolderId),
    Exports(FolderId),
}

impl NameScope {
    fn resource(&self) -> Resource {
        match self {
            Self::Registries(_) => Resource::Registry,
            Self::Brokers(_) => Resource::Broker,
            Self::Exports(_) => Resource::Export,
        }
    }
}

/// The indices derived from the tables.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Indices {
    pub(super) certificates: PackedMap<CertificateDigest, Owner>,
    /// The memory of the compressed texts of all certificates.
    pub(super) certificate_text_bytes: LocalBytes,
    pub(super) certificate_order: CertificateOrder,
    pub(super) expiries: ExpiryIndex,
    pub(super) names: OrdMap<(NameScope, SmolStr), SmolStr>,
    /// Per registry: alias to device. No alias is a prefix of another in the same registry.
    pub(super) aliases: OrdMap<RegistryId, OrdMap<SmolStr, DeviceId>>,
    pub(super) registries_by_folder: Listing,
    pub(super) brokers_by_folder: Listing,
    pub(super) devices_by_registry: RecordIndex<DevicesByAge>,
    pub(super) devices_by_name: RecordIndex<DevicesByName>,
    /// Includes applications.
    pub(super) device_counts: OrdMap<RegistryId, u64>,
    pub(super) application_counts: OrdMap<RegistryId, u64>,
    pub(super) labels: LabelIndex,
    pub(super) export_of_registry: OrdMap<RegistryId, ExportId>,
    pub(super) idempotency_by_time: OrdSet<(Timestamp, SmolStr, IdempotencyKey)>,
    pub(super) tokens_by_time: Listing,
    pub(super) tokens_by_hash: OrdMap<TokenHash, TokenId>,
    pub(super) logins: LoginIndex,
}

impl Catalog {
    /// An empty catalog with default limits: the state before the first command.
    pub fn new() -> Self {
        Self::default()
    }

    /// Index of the last applied command.
    pub fn applied_index(&self) -> u64 {
        self.stamp.index
    }

    /// Whether no command has been applied, or this is the result of [`Self::without_fleets`].
    pub fn is_blank(&self) -> bool {
        self.stamp == Stamp::default()
    }

    /// The current stamp, which is no lower than any issued stamp, and lower than all future stamps.
    pub fn stamp(&self) -> Stamp {
        self.stamp
    }

    /// Sets the log entry that the following commands belong to. Does nothing if that entry is already current.
    pub fn enter(&mut self, term: u64, index: u64) {
        if (self.stamp.term, self.stamp.index) != (term, index) {
            self.stamp = Stamp { term, index, serial: 0 };
        }
    }

    /// Whether the rule is in force, because a command of its format has been applied.
    pub fn has(&self, gate: Gate) -> bool {
        self.format >= gate.format
    }

    /// Switches to the rules of `format` for the next command and all later ones. The catalog never switches back.
    pub fn enter_format(&mut self, format: u32) {
        if format >= FIRST_GATED_FORMAT {
            self.format = self.format.max(format);
        }
    }

    /// Whether [`Self::enter_format`] would change nothing.
    pub fn has_entered_format(&self, format: u32) -> bool {
        format < FIRST_GATED_FORMAT || self.format >= format
    }

    pub(super) fn next_stamp(&mut self) -> Stamp {
        self.stamp.serial += 1;
        self.stamp
    }

    /// The time that counts toward the expiry of sessions and the age limit of queues.
    pub fn running_time(&self) -> &RunningTime {
        &self.running_time
    }

    /// The newest scheduled backup of this cluster, or of one that it was restored from.
    pub fn last_backup(&self) -> Option<LastBackup> {
        self.last_backup
    }

    /// The limits in force.
    pub fn limits(&self) -> &CatalogLimits {
        &self.limits
    }

    /// Whether all stored PEM texts are known to contain only certificates. Once true, this stays true.
    pub fn certificates_are_clean(&self) -> bool {
        self.certificates_are_clean
    }

    /// A copy for use in another cluster, without sessions, last wills, queue placement and other cluster-specific
    /// state. If there are outputs, the number of partitions is kept, so that they miss no messages.
    /// Rollouts are paused. [`super::PortableRecords`] must select the same records.
    #[must_use]
    pub fn without_sessions(&self) -> Self {
        let partitions = if self.has_outputs() { self.partition_count() } else { 0 };
        Self {
            sessions: Sessions::default(),
            persistent: PersistentSessions::default(),
            endings: EndingTable::default(),
            seen: OrdMap::new(),
            groups: SharedSubscriptionTable::default(),
            wills: WillTable::default(),
            spool: Spool::new(partitions),
            placements: Arc::default(),
            evacuations: OrdMap::new(),
            losses: OrdMap::new(),
            storage: OrdMap::new(),
            parts: OrdMap::new(),
            running_time: RunningTime::default(),
            certificates_are_clean: false,
            silence: self.silence.after_restore(),
            alarms: self.alarms.after_restore(),
            ..self.without_carriers().with_rollouts_paused()
        }
    }

    /// A copy for reading stored messages and resolving topics, made in constant time. The copy omits the tables that
    /// change with every connection, because a change to a table that is shared with a copy has to duplicate a part.
    #[must_use]
    pub fn for_stored_messages(&self) -> Self {
        // An application's permissions depend on which labels are copies of claims.
        let has_applications = !self.index.application_counts.is_empty();
        Self {
            provisioning: if has_applications {
                self.provisioning.clone()
            } else {
                ProvisioningTable::default()
            },
            identities: if has_applications { self.identities.clone() } else { IdentityTable::default() },
            stamp: self.stamp,
            registries: self.registries.clone(),
            devices: self.devices.clone(),
            brokers: self.brokers.clone(),
            rules: self.rules.clone(),
            messages: self.messages.clone(),
            format: self.format,
            index: self.index.clone(),
            ..Self::default()
        }
    }

    /// What a node keeps while it loads a snapshot: the API tokens and the placement of its replicas. The stamp is that
    /// of an empty catalog, so that a missing session is not taken for a deleted one.
    #[must_use]
    pub fn without_fleets(&self) -> Self {
        let mut rest = Self {
            limits: self.limits.clone(),
            spool: Spool::new(self.partition_count()),
            placements: Arc::clone(&self.placements),
            evacuations: self.evacuations.clone(),
            storage: self.storage.clone(),
            running_time: self.running_time.clone(),
            tokens: self.tokens.clone(),
            format: self.format,
            ..Self::default()
        };
        rest.index.tokens_by_hash = self.index.tokens_by_hash.clone();
        rest
    }

    /// The state that a restore with queues starts from. It has no wills and no losses of the old cluster.
    ///
    /// `downtime` lasts from the latest time that the queues show until the restore. The expiry restarts for sessions
    /// that would still expire by `deadline`, because their clients have yet to find the new cluster.
    #[must_use]
    pub fn restored_with_sessions(&self, downtime: ExpiryPause, deadline: Timestamp) -> Self {
        let mut restored = Self { wills: WillTable::default(), losses: OrdMap::new(), ..self.clone() };
        restored.silence = self.silence.after_restore();
        restored.alarms = self.alarms.after_restore();
        restored.finish_expiry_caps();
        while !restored.endings.is_empty() {
            restored.end_next_piece(None, &mut Vec::new());
        }
        let sessions = restored.persistent.clone();
        let from =
            sessions.entries().filter_map(|(_, state)| state.left_at).fold(downtime.from, Timestamp::max);
        if from != Timestamp::default() {
            restored.running_time.change(PauseChange::Add(ExpiryPause { from, ..downtime }));
        }
        for (session, state) in sessions.entries() {
            if restored.has_expired(&state, deadline) {
                restored.persistent.change(session.id, |it| (it.left_at, it.postponed_from) = (None, None));
            }
        }
        restored.with_rollouts_paused()
    }

    /// The identity with this ID as its username (U-D2, U-A7).
    pub fn principal(&self, id: &str) -> Option<Principal> {
        if let Some(device) = self.devices.get(id) {
            return Some(Principal::Device {
                device: device.id.clone(),
                registry: device.registry_id.clone(),
            });
        }
        if let Some(registry) = self.registries.get(id) {
            return Some(Principal::Registry(registry.id.clone()));
        }
        self.brokers.get(id).map(|broker| Principal::Broker(broker.id.clone()))
    }

    pub(super) fn check_exists(&self, owner: &Owner) -> Result<(), Rejection> {
        let exists = match owner {
            Owner::Registry(id) => self.registries.contains_key(id),
            Owner::Device(id) => self.devices.get(id).is_some(),
            Owner::Broker(id) => self.brokers.contains_key(id),
        };
        if exists { Ok(()) } else { Err(not_found(owner.resource(), owner.id())) }
    }

    pub(super) fn check_id_is_free(&self, id: &str) -> Result<(), Rejection> {
        let resource = match self.principal(id) {
            None => return Ok(()),
            Some(Principal::Registry(_)) => Resource::Registry,
            Some(Principal::Device { .. }) => Resource::Device,
            Some(Principal::Broker(_)) => Resource::Broker,
        };
        Err(Rejection::IdTaken { resource, id: SmolStr::new(id) })
    }

    /// Rejects a name that another device of the registry has. Empty names are exempt (U-D4).
    pub(super) fn check_device_name_is_free(
        &self,
        registry: &RegistryId,
        name: &str,
        id: &str,
    ) -> Result<(), Rejection> {
        match self.index.devices_by_name.get(DevicesByName::name_key(registry.as_str(), name)) {
            Some(holder) if holder.id.as_str() != id => Err(Rejection::NameTaken {
                resource: Resource::Device,
                name: name.into(),
                id: holder.id.as_str().into(),
            }),
            _ => Ok(()),
        }
    }

    /// Rejects a name that another resource of the scope has. Empty names are exempt (U-D4).
    pub(super) fn check_name_is_free(&self, scope: NameScope, name: &str, id: &str) -> Result<(), Rejection> {
        if name.is_empty() {
            return Ok(());
        }
        let resource = scope.resource();
        let key = (scope, SmolStr::new(name));
        match self.index.names.get(&key) {
            Some(holder) if holder != id => {
                Err(Rejection::NameTaken { resource, name: key.1, id: holder.clone() })
            }
            _ => Ok(()),
        }
    }
}

impl Indices {
    pub(super) fn add_name(&mut self, scope: NameScope, name: &SmolStr, id: &str) {
        if !name.is_empty() {
            self.names.insert((scope, name.clone()), SmolStr::new(id));
        }
    }

    pub(super) fn remove_name(&mut self, scope: NameScope, name: &SmolStr) {
        if !name.is_empty() {
            self.names.remove(&(scope, name.clone()));
        }
    }
}

pub(super) fn not_found(resource: Resource, id: &str) -> Rejection {
    Rejection::NotFound { resource, id: SmolStr::new(id) }
}
