//! The commands of the catalog's state machine. Each command is applied atomically.
//!
//! Field syntax (length, pattern) is validated before a command is proposed, by modules such as [`crate::domain::name`]
//! and [`crate::domain::labels`]. Checks that depend on the state run when the command is applied.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use smol_str::SmolStr;

use super::alarms::alarm_change::AlarmChange;
use super::clients::write_order::Delay;
use super::device_commands::mailbox_change::MailboxChange;
use super::entity::{Owner, TopicAliases};
use super::fleet_files::file_write::FileWrite;
use super::outgoing::output_table::OutputChange;
use super::provisioning::identity_table::IdentityChange;
use super::provisioning::provisioning_table::ProvisioningChange;
use super::provisioning::revocation_table::RevocationChange;
use super::resources::new_credentials::{NewCertificate, NewCredentials, NewPassword};
use super::resources::operation::IdempotencyKey;
use super::resources::put_command::Put;
use super::resources::space_settings::SpaceSettingsPatch;
use super::silence::silence_change::SilenceChange;
use crate::domain::connection_event::End;
use crate::domain::credential::{CertificateDigest, CredentialReference, Fingerprint};
use crate::domain::device_type::DeviceType;
use crate::domain::fairness::QuotaChanges;
use crate::domain::id::{
    BrokerId, DeviceId, ExportId, FolderId, OperationId, PasswordId, RegistryId, TokenId,
};
use crate::domain::labels::Labels;
use crate::domain::last_backup::LastBackup;
use crate::domain::log_options::{LogOptions, LogOptionsEdit};
use crate::domain::monitoring::MonitoringRecord;
use crate::domain::placement::{PlacementChange, StorageSettings};
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::queue::QueueId;
use crate::domain::queue::once::PublishTag;
use crate::domain::quota::{CatalogLimits, QuotaKeys};
use crate::domain::refused_publish::RefusedPublish;
use crate::domain::rollout::change::{OverriddenRollout, RolloutChange};
use crate::domain::rule::Rule;
use crate::domain::running_time::PauseChange;
use crate::domain::session::{DisplacementCandidate, SessionId, Will};
use crate::domain::stamp::Stamp;
use crate::domain::subscription::SubscriptionOptions;
use crate::domain::timestamp::Timestamp;
use crate::domain::token::ApiToken;
use crate::mqtt::qos::QoS;
use crate::mqtt::version::Version;

/// One state transition of the catalog.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "commands are moved a few times and never kept in numbers")]
pub enum Command {
    /// A change made through the management API, which is recorded as an operation.
    Mutate(Mutation),
    /// Creates an API token.
    CreateToken(NewToken),
    /// Revokes an API token.
    RevokeToken { id: TokenId },
    /// Stores or clears the message of a permanent topic or, from format 2 on, of a custom topic.
    SetPermanent(SetPermanent),
    /// Records when devices were last seen. Unknown devices are skipped.
    LastSeen(Vec<LastSeen>),
    /// Advances the listening clock, or marks silent devices.
    ChangeSilence(SilenceChange),
    /// Replaces the limits.
    SetLimits(CatalogLimits),
    /// Replaces only the named quotas, so that nodes which start together do not undo each other's changes.
    ChangeLimits(Box<CatalogLimits>, QuotaKeys),
    /// Sets or removes quotas of a folder.
    ChangeQuotas(FolderId, QuotaChanges),
    /// Opens a session, taking over an older session with the same device and client ID (U-M6).
    OpenSession(OpenSession),
    /// Ends a session. Unknown ones are skipped.
    CloseSession(CloseSession),
    /// Changes the subscriptions of a session.
    ChangeSubscriptions(ChangeSubscriptions),
    /// Removes everything but certificates from certificate texts.
    CleanCertificates(CleanCertificates),
    /// Sets `strict` on the CAs with these key digests, unless they have a value for it. From format 11 on.
    DecideStrictness(Vec<([u8; 32], bool)>),
    /// Creates or updates an entity to match a fleet file.
    Put(Put),
    /// Another command with its writer. From format 12 on.
    Attributed(Box<AttributedChange>),
    /// A piece of a command that is too large for one entry.
    Part(CommandPart),
    /// Ends a persistent session and its connection. This and all following commands need at least format 3.
    DeleteSession { id: SessionId },
    /// Changes an output.
    ChangeOutput(OutputChange),
    /// Changes the alarms of a rule. From format 11 on.
    ChangeAlarms(AlarmChange),
    /// Changes an issuer or authenticator.
    ChangeIdentity(IdentityChange),
    /// Changes a command for a device.
    ChangeMailbox(MailboxChange),
    /// Changes a rollout.
    ChangeRollout(RolloutChange),
    /// Changes the CAs of a registry, or provisions a device.
    ChangeOnboarding(RegistryId, ProvisioningChange),
    /// Changes what a CA's CRLs have stored.
    ChangeRevocations(RevocationChange),
    /// Compare-and-swap: stores a message only if the topic's current message has this log index. 0 means no message.
    ReplaceStored(SetPermanent, u64),
    /// As `ReplaceStored` for a device's config, which these rollouts must then not undo. From format 11 on.
    OverrideConfig(SetPermanent, u64, Vec<OverriddenRollout>),
    /// As `SetPermanent`, for a message that has waited in a node. Rejected as `OtherVersion` if it yields to a later
    /// write. From format 11 on.
    StoreDelayed(SetPermanent, Delay),
    /// Publishes stored configs again, without changing them.
    ResendConfigs(ConfigResend),
    /// Removes operations of updates from the history, to free memory.
    DiscardOperations(Vec<OperationId>),
    /// Records that a token was used. Ignored if the token is unknown.
    TokenUsed { id: TokenId, at: Timestamp },
    /// Runs time-based work, such as expiring sessions and publishing delayed last wills.
    Tick {
        /// The time of the catalog's leader.
        now: Timestamp,
    },
    /// Changes the periods that do not count toward expiry.
    ChangePauses(PauseChange),
    /// Records a scheduled backup. From format 12 on.
    RecordBackup(LastBackup),
    /// Records how far each partition has consumed the spool.
    SpoolTaken(Vec<(u16, Stamp)>),
    /// Removes spool items that every partition with an affected queue has consumed.
    DiscardSpooled(Vec<Stamp>),
    /// Changes the desired replicas of partitions.
    Place(Vec<PlacementChange>),
    /// As [`Self::Place`], and records which partitions lose data at this time.
    PlaceAfterLoss(Vec<PlacementChange>, Timestamp),
    /// An operator acknowledges the data losses with these partitions and stamps.
    AcknowledgeLosses(Vec<(u16, Stamp)>),
    /// Records that partitions have reached these versions of their placements.
    SettlePartitions(Vec<(u16, Stamp)>),
    /// Requests that all replicas move off a node.
    Evacuate {
        node: u32,
        /// When the request expires; `None` cancels the evacuation.
        until: Option<Timestamp>,
    },
    /// Records a node's replica settings.
    SetStorage {
        node: u32,
        /// `None` removes the settings of a node that has left the cluster.
        settings: Option<StorageSettings>,
    },
}

/// Says who makes a change. From format 12 on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AttributedChange {
    /// Gives the time of an outside change whose command has none.
    Outside(Timestamp, Command),
    /// A change by a fleet file. Without a command, it only records writers.
    File(FileWrite, Option<Command>),
}

impl Command {
    /// Whether the command has a write that needs a log entry of its own accord.
    pub fn records_writers(&self) -> bool {
        matches!(self, Self::Attributed(it) if matches!(&**it, AttributedChange::File(write, _) if write.records_anything()))
    }

    /// The command that this one attributes, or else this one.
    pub fn unattributed(&self) -> &Self {
        match self {
            Self::Attributed(change) => match &**change {
                AttributedChange::Outside(_, command) | AttributedChange::File(_, Some(command)) => command,
                AttributedChange::File(_, None) => self,
            },
            _ => self,
        }
    }
}

/// A change made through the management API. It includes all nondeterministic inputs, such as the time and new IDs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mutation {
    /// Becomes `created_at` of any new resource.
    pub at: Timestamp,
    /// The ID of the operation that records the change.
    pub operation_id: OperationId,
    /// The caller, which becomes `created_by` of the operation.
    pub subject: SmolStr,
    /// If the caller has used this key before, the original operation is returned and nothing changes (U-P9).
    pub idempotency_key: Option<IdempotencyKey>,
    pub change: Change,
}

/// The content of a [`Mutation`]. The proposing node chooses the IDs of new resources.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Creates a registry.
    CreateRegistry(CreateRegistry),
    /// Changes fields of a registry.
    UpdateRegistry(UpdateRegistry),
    /// Deletes an empty registry with its credentials, export and stored messages.
    DeleteRegistry { id: RegistryId },
    /// Stops the registry and its devices from connecting (U-D3). No change if it is disabled already.
    DisableRegistry { id: RegistryId },
    /// Undoes `DisableRegistry`. No change if it is active already.
    EnableRegistry { id: RegistryId },
    /// Creates a device.
    CreateDevice(CreateDevice),
    /// Creates a device that cannot connect. From format 12 on.
    CreateDisabledDevice(CreateDevice),
    /// Changes fields of a device.
    UpdateDevice(UpdateDevice),
    /// Deletes a device with its credentials, aliases, stored messages and monitoring data.
    DeleteDevice { id: DeviceId },
    /// As `DeleteDevice`, but records that a fleet file pruned the device.
    PruneDevice { id: DeviceId },
    /// Creates a broker.
    CreateBroker(CreateBroker),
    /// Changes fields of a broker.
    UpdateBroker(UpdateBroker),
    /// Deletes a broker with its credentials.
    DeleteBroker { id: BrokerId },
    /// Adds a certificate to an entity.
    AddCertificate { owner: Owner, certificate: NewCertificate },
    /// Removes a certificate from an entity.
    DeleteCertificate { owner: Owner, fingerprint: Fingerprint },
    /// Adds a password to an entity.
    AddPassword { owner: Owner, password: NewPassword },
    /// Removes a password from an entity.
    DeletePassword { owner: Owner, id: PasswordId },
    /// Adds the data stream export of a registry.
    AddExport(NewExport),
    /// Removes the data stream export of a registry.
    DeleteExport { registry_id: RegistryId, id: ExportId },
    /// Replaces the topic rules of a registry.
    SetRules(SetRules),
}

/// A registry to create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateRegistry {
    pub id: RegistryId,
    pub folder_id: FolderId,
    /// May be empty.
    pub name: SmolStr,
    /// May be empty.
    pub description: SmolStr,
    pub labels: Labels,
    /// `None` means the default for the folder.
    pub log_options: Option<LogOptions>,
    pub credentials: NewCredentials,
    /// The maximum session expiry, in seconds. The store sets this according to the data format.
    pub session_expiry_s: u32,
    /// The initial settings. From format 11 on.
    pub settings: SpaceSettingsPatch,
}

/// A device to create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateDevice {
    /// Applications exist from format 7 on.
    pub device_type: DeviceType,
    pub id: DeviceId,
    pub registry_id: RegistryId,
    /// May be empty.
    pub name: SmolStr,
    /// May be empty.
    pub description: SmolStr,
    pub labels: Labels,
    /// Targets may contain `{id}`.
    pub topic_aliases: TopicAliases,
    pub credentials: NewCredentials,
}

/// A broker to create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateBroker {
    pub id: BrokerId,
    pub folder_id: FolderId,
    /// May be empty.
    pub name: SmolStr,
    /// May be empty.
    pub description: SmolStr,
    pub labels: Labels,
    /// `None` means the default for the folder.
    pub log_options: Option<LogOptions>,
    pub credentials: NewCredentials,
    /// Whether the broker stores retained messages.
    pub retained: bool,
    /// The maximum session expiry, in seconds. The store sets this according to the data format.
    pub session_expiry_s: u32,
}

/// The position of a command in the log. One entry holds many commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct LogPosition {
    /// The index of the log entry.
    pub index: u64,
    /// The number of earlier commands in the same entry.
    pub offset: u32,
}

impl From<u64> for LogPosition {
    /// The first command of an entry.
    fn from(index: u64) -> Self {
        Self { index, offset: 0 }
    }
}

/// Changes to the fields that every entity has. `None` leaves a field unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AttributesPatch {
    /// The new name.
    pub name: Option<SmolStr>,
    /// The new description.
    pub description: Option<SmolStr>,
    /// The new set of labels.
    pub labels: Option<Labels>,
    /// Changes to individual entries of fields that are not replaced as a whole.
    pub entries: EntriesPatch,
    /// Only for registries and brokers.
    pub refused_publish: Option<RefusedPublish>,
    /// Only for registries and brokers.
    pub sessions: SpaceSettingsPatch,
}

/// Changes to a map: `Some` sets an entry, and `None` removes it. Other entries are unchanged.
pub type Edits = BTreeMap<SmolStr, Option<SmolStr>>;

/// Changes of single entries. They are applied to the current state, so that neither of two concurrent changes is lost.
/// Each kind of entity uses the fields that it has.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EntriesPatch {
    pub labels: Edits,
    /// Only for devices. Targets may contain `{id}`.
    pub topic_aliases: Edits,
    /// Only for registries and brokers.
    pub log_options: Option<LogOptionsEdit>,
}

/// Changes to a registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpdateRegistry {
    pub id: RegistryId,
    /// The common fields.
    pub attributes: AttributesPatch,
    /// `None` leaves the log options unchanged; `Some(None)` resets them to the default for the folder.
    pub log_options: Option<Option<LogOptions>>,
}

/// Changes to a device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpdateDevice {
    pub id: DeviceId,
    /// The common fields.
    pub attributes: AttributesPatch,
    /// The new set of aliases; targets may contain `{id}`. `None` leaves them unchanged.
    pub topic_aliases: Option<TopicAliases>,
    /// Disables or enables the device; `None` means no change.
    pub disabled: Option<bool>,
}

/// Changes to a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpdateBroker {
    pub id: BrokerId,
    /// The common fields.
    pub attributes: AttributesPatch,
    /// `None` leaves the log options unchanged; `Some(None)` resets them to the default for the folder.
    pub log_options: Option<Option<LogOptions>>,
    /// Enables or disables retained messages; `None` means no change.
    pub retained: Option<bool>,
}

/// The new topic rules of a registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetRules {
    pub registry_id: RegistryId,
    /// The complete, validated list of rules.
    pub rules: Vec<Rule>,
    /// The expected current revision. The change is rejected if the revision differs.
    pub revision: u64,
}

/// A data stream export to add.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewExport {
    pub id: ExportId,
    /// May be empty.
    pub name: SmolStr,
    /// The registry to export from.
    pub registry_id: RegistryId,
    /// An empty filter matches all topics that can be exported.
    pub mqtt_topic_filter: SmolStr,
    /// Database of the stream.
    pub database: SmolStr,
    /// Name of the stream.
    pub stream: SmolStr,
    /// Account to write with.
    pub service_account_id: SmolStr,
}

/// An API token to create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewToken {
    pub token: ApiToken,
    /// If the condition is not met, the command returns the existing token instead.
    pub condition: TokenCondition,
}

/// The condition for creating a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenCondition {
    /// Always; a token with the same secret is a conflict.
    Always,
    /// Only if no token has the role [`crate::domain::token::Role::Administrator`]: for the first start of a server.
    NoAdministrator,
    /// Only if no token has this secret: for a secret that the operator gives in a file on every start.
    NewSecret,
}

/// A publish to a permanent topic, or a retained publish to a custom topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetPermanent {
    pub space: SpaceId,
    /// The canonical topic: a `state`, `config` or custom topic.
    pub topic: Arc<str>,
    /// An empty payload clears the topic (U-T20).
    pub payload: Bytes,
    /// The properties, in MQTT 5 encoding.
    pub properties: Bytes,
    pub qos: QoS,
    /// The publish time.
    pub at: Timestamp,
    /// The publisher's session, for the No Local option.
    pub origin: Option<SessionId>,
    /// Set if a device publishes to a custom topic.
    pub publisher: Option<DeviceId>,
    /// The deduplication key, if a persistent session publishes with QoS 2.
    pub tag: Option<PublishTag>,
}

/// The configs to publish again. It names only their topics, so it cannot restore a config that has been replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigResend {
    pub registry: RegistryId,
    /// Canonical `config` topics. Those without a stored message are skipped.
    pub topics: Vec<Arc<str>>,
    /// The publish time.
    pub at: Timestamp,
}

/// An update of a device's activity times. Each timestamp replaces the stored one only if it is later.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastSeen {
    pub device_id: DeviceId,
    /// The update; absent fields stay unchanged.
    pub monitoring: MonitoringRecord,
}

/// A session to open for an authenticated identity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenSession {
    pub id: SessionId,
    /// The node's epoch. The command is rejected if that epoch has ended.
    pub epoch: u64,
    pub principal: Principal,
    /// The client ID as sent.
    pub client_id: SmolStr,
    /// The credential that the client authenticated with.
    pub credential: CredentialReference,
    /// The address of the client, if known.
    pub peer: Option<IpAddr>,
    pub at: Timestamp,
    /// The version of MQTT that the client speaks.
    pub version: Version,
    /// `None` is a clean start of a session that ends with its connection.
    pub request: Option<SessionRequest>,
    /// The last will, if the catalog is responsible for publishing it.
    pub will: Option<Will>,
    /// Whether to update `last_used_at` of the client certificate.
    pub notes_use: bool,
}

/// The parameters for creating or resuming a persistent session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionRequest {
    /// Whether to discard the client's existing session.
    pub clean_start: bool,
    /// The requested session expiry, in seconds.
    pub expiry_s: u32,
    /// A random queue ID, used if the session is new.
    pub queue: QueueId,
    /// The number of partitions, if this is the first persistent session.
    pub partitions: u16,
    /// The partitions that a new session avoids, one bit each.
    pub stopped_partitions: u64,
    /// The session to evict if the identity has reached its session quota.
    pub displace: Option<DisplacementCandidate>,
}

/// A session to end because its connection has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CloseSession {
    pub id: SessionId,
    /// The node epoch in which the session was opened. A session from another epoch is not closed.
    pub epoch: u64,
    pub at: Timestamp,
    /// Whether the will is published, if the catalog has one.
    pub publishes_will: bool,
    /// The session expiry from the client's DISCONNECT, in seconds.
    pub expiry_s: Option<u32>,
    /// Why the connection has ended.
    pub reason: Option<End>,
}

/// Subscriptions to remove and to add, in this order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeSubscriptions {
    /// The connection. If it has a persistent session, that one is changed.
    pub id: SessionId,
    /// The node epoch in which the connection was opened.
    pub epoch: u64,
    /// Filters that the proposing node has validated, with the options to grant. An existing subscription with the same
    /// filter gets the new options.
    pub added: Vec<(SmolStr, SubscriptionOptions)>,
    /// For each of `added`, whether a persistent session wants stored messages for it.
    pub wants_stored: Vec<bool>,
    /// Filters to remove; unknown ones are skipped.
    pub removed: Vec<SmolStr>,
    /// Maximum number of subscriptions that the session may have (U-M12); beyond it filters are rejected one by one.
    pub subscriptions_max: u32,
}

/// Replaces stored PEM texts with versions that contain only certificates. Format 1 stored the whole upload, which
/// could include a private key. The command carries the cleaned texts, so that applying it needs no parsing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CleanCertificates {
    /// Each location with its cleaned text. Locations that no longer exist are skipped.
    pub texts: Vec<(CertificateLocation, Arc<str>)>,
    /// Whether all texts are clean after this command.
    pub is_last: bool,
}

/// Where the text of a certificate is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CertificateLocation {
    /// Among the credentials of an entity.
    Credential {
        digest: CertificateDigest,
        /// Detects a certificate that was removed and then added again with a different text.
        created_at: Timestamp,
    },
    /// In the operation that added the certificate.
    Operation(OperationId),
}

/// One chunk of a large encoded command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandPart {
    /// A random ID that all parts of the command share.
    pub command: u64,
    /// Counts the parts from 0.
    pub number: u32,
    pub is_last: bool,
    /// When the part was proposed.
    pub at: Timestamp,
    pub bytes: Bytes,
}
