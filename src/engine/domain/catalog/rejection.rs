//! Why the catalog rejects a command. A rejected command changes nothing.

use std::sync::Arc;

use smol_str::SmolStr;

use super::entity::Resource;
use crate::domain::alias::{ALIASES_PER_DEVICE_MAX, AliasError};
use crate::domain::authority::ProvisioningError;
use crate::domain::credential::Fingerprint;
use crate::domain::device_command::{CommandId, CommandStatus};
use crate::domain::device_type::DeviceType;
use crate::domain::fairness::SharedResource;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::labels::LabelError;
use crate::domain::rollout::family::RollbackError;
use crate::domain::session::SessionId;

/// The conflict with the current state that prevents a command. U-D9 lists the corresponding API status codes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// There is no such resource.
    #[error("{resource} {id:?} not found")]
    NotFound {
        resource: Resource,
        /// The ID, or the fingerprint of a certificate.
        id: SmolStr,
    },
    /// The ID is in use; IDs are unique across registries, devices and brokers (U-D2).
    #[error("ID {id:?} is already used by another {resource}")]
    IdTaken {
        /// The type of the existing resource.
        resource: Resource,
        id: SmolStr,
    },
    /// Another resource of the kind has the name, in the same folder or registry.
    #[error("name {name:?} is already used by {resource} {id:?}")]
    NameTaken {
        resource: Resource,
        name: SmolStr,
        /// The ID of the existing resource.
        id: SmolStr,
    },
    /// The certificate already belongs to this or another entity (U-A3).
    #[error("certificate {fingerprint} is already added to a registry, device or broker")]
    CertificateTaken { fingerprint: Fingerprint },
    /// An alias is a prefix of another in the registry, or the other way round (U-T17).
    #[error("topic alias {alias:?} conflicts with alias {with:?} of device {device}")]
    AliasConflict {
        /// The new alias.
        alias: SmolStr,
        /// The existing alias.
        with: SmolStr,
        /// The owner of the existing alias.
        device: DeviceId,
    },
    /// A new alias would shadow all topics of a rule's pattern.
    #[error("topic alias {alias:?} would hide the topic rule {pattern:?}")]
    AliasHidesRule {
        /// The new alias.
        alias: SmolStr,
        /// A pattern of the rule.
        pattern: SmolStr,
    },
    /// An existing alias shadows all topics of a new rule's pattern.
    #[error("topic rule {pattern:?} is hidden by topic alias {alias:?} of device {device}")]
    RuleHidden {
        /// A pattern of the new rule.
        pattern: SmolStr,
        alias: SmolStr,
        /// The owner of the alias.
        device: DeviceId,
    },
    /// Without `strict_topics`, a pattern of a rule would name built-in topics and grant nothing.
    #[error("strict_topics: the topic rule {pattern:?} needs this setting; remove the rule first")]
    RuleNeedsStrictTopics { pattern: SmolStr },
    /// A client would be disconnected at its certificate's expiry, and then be accepted again.
    #[error("disconnect_expired_certificates: needs reject_expired_certificates; turn both on, or both off")]
    DisconnectNeedsRejection,
    /// Applications have no built-in topics of their own.
    #[error("{id} is a {device_type}, and only devices have {feature}")]
    IsApplication { id: DeviceId, device_type: DeviceType, feature: &'static str },
    /// A fleet file gives an existing device another type.
    #[error("type: {id} is a {device_type}, and its type cannot change; delete it first")]
    OtherType { id: DeviceId, device_type: DeviceType },
    /// Another change has replaced the rules meanwhile.
    #[error("revision: the rules of registry {registry} have revision {current} now (got {given})")]
    OldRevision {
        registry: RegistryId,
        /// The revision that the caller expected.
        given: u64,
        current: u64,
    },
    /// An alias or its target is malformed (U-T13, U-T14).
    #[error("topic_aliases: {0}")]
    InvalidAlias(#[from] AliasError),
    /// More aliases than a device may have (U-T17).
    #[error("topic_aliases: must have at most {ALIASES_PER_DEVICE_MAX} entries (got {entries})")]
    TooManyAliases { entries: usize },
    /// The change would exceed the maximum number of labels.
    #[error("labels: {0}")]
    InvalidLabels(#[from] LabelError),
    /// A configured limit is reached (U-D7, U-D8).
    #[error("{}", .limit.explain(*.max))]
    TooMany {
        limit: Limit,
        /// The limit's value; 0 for limits that depend on free disk space or memory.
        max: u64,
    },
    /// A registry with devices cannot be deleted.
    #[error("registry {id} is not empty: it has {devices} devices")]
    RegistryNotEmpty { id: RegistryId, devices: u64 },
    /// A registry or broker with an output cannot be deleted.
    #[error("{id} has the output {output:?}: delete the output first")]
    HasOutput {
        /// The registry or broker.
        id: SmolStr,
        /// One of its outputs.
        output: SmolStr,
    },
    /// The change was planned for an earlier revision of an output, issuer or authenticator.
    #[error("{resource} {name:?} was changed concurrently")]
    ChangedConcurrently { resource: Resource, name: SmolStr },
    /// A registry or broker cannot be deleted while an issuer or authenticator refers to it.
    #[error("{id} is used by {resource} {name:?}: a global admin must change or delete the {resource} first")]
    UsedByIdentitySource {
        /// The registry or broker.
        id: SmolStr,
        /// An issuer or an authenticator.
        resource: Resource,
        /// The name of that resource.
        name: SmolStr,
    },
    /// Two issuers with one URL, or two authenticators with one prefix, would compete for the same clients.
    #[error("{setting}: is already used by {resource} {name:?}")]
    SettingTaken {
        /// An issuer or an authenticator.
        resource: Resource,
        /// The name of the resource that has the value.
        name: SmolStr,
        /// The setting that must be unique.
        setting: &'static str,
    },
    /// Another config has been stored meanwhile.
    #[error("if_version: the config has version {current} now (got {given})")]
    OtherVersion {
        /// The version that the caller expected.
        given: u64,
        current: u64,
    },
    /// Only a pending command that the device has not acknowledged can be canceled.
    #[error("command {id} cannot be canceled: its status is {}", status.as_str())]
    NotWaiting { id: CommandId, status: CommandStatus },
    /// The command with the ID of a request's idempotency key differs from the request.
    #[error(
        "idempotency-key: the key was already used for command {id}, which has another {field}; this request was \
         not sent, so repeat it with a new key"
    )]
    IdempotencyKeyReused { id: CommandId, field: &'static str },
    /// The name belongs to a rollout with another specification.
    #[error("rollout {name:?} already exists with different content: choose another name")]
    RolloutExists { name: SmolStr },
    /// Only the counts of an old rollout remain.
    #[error("the device records of rollout {name:?} were discarded")]
    RolloutArchived { name: SmolStr },
    /// A finished rollout cannot be paused, resumed or canceled.
    #[error("rollout {name:?} has already finished: its state is {state}")]
    RolloutFinished { name: SmolStr, state: &'static str },
    /// A rollout that paused for failures resumes only if the caller accepts them.
    #[error(
        "rollout {name:?} has exceeded failures_max ({failed} failed): to continue, resume with --accept-failures"
    )]
    FailuresNotAccepted { name: SmolStr, failed: u64 },
    /// An approval names a wave that is not the next one, or needs no approval now. Waves are counted from 1.
    #[error(
        "rollout {name:?} does not wait for the approval of wave {wave}: it is {state} in wave {current}"
    )]
    WaveNotAwaited { name: SmolStr, wave: u32, current: u32, state: &'static str },
    /// Resuming does not approve a wave. Waves are counted from 1.
    #[error(
        "rollout {name:?} waits for the approval of wave {wave}: to approve it, run rollout resume with --wave {wave}"
    )]
    WaveNotApproved { name: SmolStr, wave: u32 },
    /// A rollout that a restore has paused resumes only if the caller says so.
    #[error(
        "rollout {name:?} was restored from a backup, and may have been canceled after that backup: to continue, \
         run rollout resume with --restored"
    )]
    RolloutRestored { name: SmolStr },
    /// A rollout cannot be rolled back.
    #[error(transparent)]
    Rollback(#[from] RollbackError),
    /// The registry has a CA of this name.
    #[error("the registry already has a CA named {name:?}")]
    AuthorityNameTaken { name: SmolStr },
    /// A CA belongs to one registry.
    #[error("the key of CA {name:?} is already used by a CA of registry {registry}")]
    AuthorityTaken {
        /// The name of the new CA.
        name: SmolStr,
        /// The registry that already has a CA with this key.
        registry: RegistryId,
    },
    /// Only a global administrator may add or change a CA. Otherwise one folder could capture another's devices.
    #[error("adding or changing CA {name:?} needs the role administrator for all folders")]
    AuthorityDenied { name: SmolStr },
    /// A client cannot be provisioned.
    #[error(transparent)]
    ProvisioningError(#[from] ProvisioningError),
    /// The registry has an export already.
    #[error("registry {registry} already has a data stream export")]
    ExportExists { registry: RegistryId },
    /// A token has this secret already.
    #[error("a token with this secret already exists")]
    TokenTaken,
    /// The last non-expiring global admin token cannot be revoked, because no caller could create another.
    #[error("token {id:?} is the last non-expiring global admin token and cannot be revoked")]
    LastAdministrator { id: SmolStr },
    /// The topic cannot store a message. Only `state` and `config` topics can, and custom topics in a space that stores
    /// retained messages.
    #[error("topic {topic:?} is not a permanent topic of this topic space")]
    NotPermanent { topic: Arc<str> },
    /// The session's node epoch has ended, because the node was evicted in the meantime.
    #[error("the epoch of node {node} has ended")]
    EpochOver { node: u32 },
    /// The identity must not have a session.
    #[error(transparent)]
    NotAdmitted(#[from] NotAdmitted),
    /// A part of a large command is missing from the log.
    #[error("a part of the message did not reach the log")]
    PartMissing,
    /// The spool is full, probably because a partition has no quorum. The caller can retry later.
    #[error("too many stored messages are waiting for the queues of persistent sessions")]
    SpoolFull,
    /// The session has ended.
    #[error("session {id} has ended")]
    SessionOver { id: SessionId },
}

/// A limit of [`crate::domain::quota::CatalogLimits`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Limit {
    /// Registries of the server.
    Registries,
    /// Devices of the server.
    Devices,
    /// Brokers of the server.
    Brokers,
    /// Certificates of one entity.
    CertificatesPerEntity,
    /// Passwords of one entity.
    PasswordsPerEntity,
    /// Stored permanent topics of one entity.
    PermanentTopicsPerEntity,
    /// Retained messages that one device has published to custom topics.
    RetainedTopicsPerDevice,
    /// Bytes of all stored messages.
    PermanentBytes,
    /// The part of a nearly exhausted resource that one registry, broker or folder may hold.
    FairShare(SharedResource),
    /// A quota that an administrator has set for the folder.
    FolderQuota(SharedResource),
    /// The disk space for the backlog of an output without a size limit.
    OutputBacklog,
    /// The disks of a partition's replicas, down to their reserve.
    QueueDisk,
    /// Folders that have quotas.
    FoldersWithQuotas,
    /// The memory of a node.
    Memory,
    /// API tokens.
    Tokens,
    /// Single sign-on logins.
    Logins,
    /// Sessions of one broker.
    ClientsPerBroker,
    /// Persistent sessions of one device.
    SessionsPerDevice,
    /// Connections of one user.
    ConnectionsPerUser,
    /// Persistent sessions of one registry, service or broker identity.
    SessionsPerLogin,
    /// Outputs of one registry or broker.
    OutputsPerSpace,
    /// Outputs of the server.
    Outputs,
    /// Issuers of the server.
    Issuers,
    /// Authenticators of the server.
    Authenticators,
    /// Pending commands of one device.
    CommandsPerDevice,
    /// Bytes of all pending commands.
    CommandBytes,
    /// Running and paused rollouts of one registry.
    UnfinishedRollouts,
    /// Running and paused bulk changes of one registry.
    UnfinishedBulkChanges,
    /// CAs of one registry.
    Authorities,
    /// Revoked and held serial numbers of one CA.
    RevokedSerialNumbers,
    /// CRL distribution points of one CA.
    DistributionPoints,
}

impl Limit {
    /// The error message for a change that would exceed this limit.
    fn explain(self, max: u64) -> String {
        let text = match self {
            Self::FairShare(_) => format!(
                "fair share exceeded: the remaining capacity for {self} is reserved for smaller users \
                 (see `rookery usage`)"
            ),
            Self::FolderQuota(resource) => {
                format!("folder quota exceeded: {self} must be at most {}", resource.format(max))
            }
            Self::OutputBacklog => {
                "the backlog of an output that takes this topic is full (see `rookery status`)".to_owned()
            }
            Self::QueueDisk => "the disk of a queue is full".to_owned(),
            Self::Memory => "a node is low on memory (see `rookery usage`)".to_owned(),
            _ => format!("{self} must be at most {max}"),
        };
        match self.setting() {
            Some(setting) => format!("{text}; the setting is quotas.{setting}"),
            None => text,
        }
    }

    /// The key in `[quotas]` that sets this limit, if there is one.
    fn setting(self) -> Option<&'static str> {
        Some(match self {
            Self::Registries => "registries_max",
            Self::Devices => "devices_max",
            Self::Brokers => "brokers_max",
            Self::CertificatesPerEntity => "certificates_per_entity_max",
            Self::PasswordsPerEntity => "passwords_per_entity_max",
            Self::PermanentTopicsPerEntity => "permanent_topics_per_entity_max",
            Self::RetainedTopicsPerDevice => "retained_topics_per_device_max",
            Self::PermanentBytes | Self::FairShare(SharedResource::StoredBytes) => "permanent_bytes_max",
            Self::Tokens => "tokens_max",
            Self::ClientsPerBroker => "clients_per_broker_max",
            Self::SessionsPerDevice | Self::ConnectionsPerUser => "sessions_per_device_max",
            Self::SessionsPerLogin => "sessions_per_login_max",
            Self::OutputsPerSpace => "outputs_per_space_max",
            Self::Outputs | Self::FairShare(SharedResource::Outputs) => "outputs_max",
            Self::CommandsPerDevice => "commands_per_device_max",
            Self::CommandBytes | Self::FairShare(SharedResource::CommandBytes) => "command_bytes_max",
            _ => return None,
        })
    }
}

impl std::fmt::Display for Limit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Registries => "number of registries",
            Self::Devices => "number of devices",
            Self::Brokers => "number of brokers",
            Self::CertificatesPerEntity => "number of certificates",
            Self::PasswordsPerEntity => "number of passwords",
            Self::PermanentTopicsPerEntity => "number of stored permanent topics",
            Self::RetainedTopicsPerDevice => "number of retained topics of the device",
            Self::PermanentBytes => "bytes of stored permanent messages",
            Self::FairShare(resource) | Self::FolderQuota(resource) => resource.noun(),
            Self::OutputBacklog => "backlog of the output",
            Self::QueueDisk => "disk space of the queues",
            Self::FoldersWithQuotas => "number of folders with quotas",
            Self::Memory => "memory",
            Self::Tokens => "number of tokens",
            Self::Logins => "number of single sign-on logins",
            Self::ClientsPerBroker => "number of clients of the broker",
            Self::SessionsPerDevice => "number of persistent sessions of the device",
            Self::ConnectionsPerUser => "number of connections of the user",
            Self::SessionsPerLogin => "number of persistent sessions of the identity",
            Self::OutputsPerSpace => "number of outputs of the registry or broker",
            Self::Outputs => "number of outputs",
            Self::Issuers => "number of issuers",
            Self::Authenticators => "number of authenticators",
            Self::CommandsPerDevice => "number of pending commands of the device",
            Self::CommandBytes => "bytes of all pending commands",
            Self::UnfinishedBulkChanges => "number of unfinished bulk changes of the registry",
            Self::UnfinishedRollouts => "number of unfinished rollouts of the registry",
            Self::Authorities => "number of CAs of the registry",
            Self::RevokedSerialNumbers => "number of revoked serial numbers of the CA",
            Self::DistributionPoints => "number of CRL distribution points of the CA",
        })
    }
}

/// Why an authenticated identity may not have a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotAdmitted {
    /// The credential was removed, alone or with its entity.
    #[error("credential was removed")]
    CredentialRemoved,
    /// The registry is disabled (U-D3).
    #[error("registry is disabled")]
    RegistryDisabled,
    /// The device is disabled.
    #[error("device is disabled")]
    DeviceDisabled,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_error_names_its_setting() {
        // A large fleet reached a default quota, and the error did not say which setting to raise.
        let cases = [
            (Limit::Devices, "quotas.devices_max"),
            (Limit::PermanentBytes, "quotas.permanent_bytes_max"),
            (Limit::CommandBytes, "quotas.command_bytes_max"),
            // A single registry reaches its fair share just before the quota.
            (Limit::FairShare(SharedResource::StoredBytes), "quotas.permanent_bytes_max"),
            (Limit::FairShare(SharedResource::CommandBytes), "quotas.command_bytes_max"),
        ];
        for (limit, setting) in cases {
            let text = Rejection::TooMany { limit, max: 7 }.to_string();
            assert!(text.ends_with(setting), "{text}");
        }
        let of_folder = Rejection::TooMany { limit: Limit::FolderQuota(SharedResource::StoredBytes), max: 7 };
        assert!(!of_folder.to_string().contains("quotas."));
    }
}
