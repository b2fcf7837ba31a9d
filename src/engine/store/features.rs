//! The table of features that the previous release lacks. A node of that release would skip or misread such a feature,
//! so the feature stays off until the cluster writes its format.
//!
//! A node serves only in its own format and in the previous release's, so each release deletes the older features.

use crate::domain::catalog::SpaceSetting;

/// The format of release 0.2.0.
pub const FORMAT_2: u32 = 2;
/// The format of release 0.3.0.
pub const FORMAT_3: u32 = 3;
/// The format of release 0.4.0.
pub const FORMAT_4: u32 = 4;
/// The format of release 0.5.0.
pub const FORMAT_5: u32 = 5;
/// The format of release 0.6.0.
pub const FORMAT_6: u32 = 6;
/// The format of release 0.7.0.
pub const FORMAT_7: u32 = 7;
/// The format of release 0.8.0.
pub const FORMAT_8: u32 = 8;
/// The format of release 0.9.0.
pub const FORMAT_9: u32 = 9;
/// The format of release 0.10.0.
pub const FORMAT_10: u32 = 10;
/// The format of release 0.11.0.
pub const FORMAT_11: u32 = 11;

/// Something that the cluster can use only from a certain data format on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Feature {
    /// The first format with the feature.
    pub format: u32,
    /// A plural noun phrase for errors, as in "device colors need format 11".
    pub name: &'static str,
}

impl Feature {
    /// A feature that `format` introduces.
    pub const fn since(format: u32, name: &'static str) -> Self {
        Self { format, name }
    }

    /// Whether `format` has this feature.
    pub const fn is_in(self, format: u32) -> bool {
        format >= self.format
    }

    /// The feature that a non-default value of a registry or broker setting needs, if the previous release lacks it.
    pub const fn of_setting(setting: SpaceSetting) -> Option<Self> {
        match setting {
            SpaceSetting::SessionExpiry
            | SpaceSetting::DeviceQueueMessages
            | SpaceSetting::DeviceQueueBytes
            | SpaceSetting::DeviceQueueAge
            | SpaceSetting::BackendQueueMessages
            | SpaceSetting::BackendQueueBytes
            | SpaceSetting::BackendQueueAge
            | SpaceSetting::Mailbox
            | SpaceSetting::RejectExpiredCertificates
            | SpaceSetting::PrivateMonitoring
            | SpaceSetting::StrictTopics
            | SpaceSetting::SilentAfter
            | SpaceSetting::DisconnectExpiredCertificates => None,
            SpaceSetting::SessionsPerDevice => Some(Self::SESSIONS_PER_DEVICE),
        }
    }
}

impl Feature {
    /// The settings in the command that creates a registry.
    pub const INITIAL_SETTINGS: Self = Self::since(FORMAT_11, "initial settings of registries");
    /// The migration that makes stored CAs strict.
    pub const STRICTNESS_DECISIONS: Self = Self::since(FORMAT_11, "upgrades of stored CAs");
    /// Bridges that remove the `$` of a `receive` filter on the remote side.
    pub const BUILT_IN_RECEIVE: Self = Self::since(FORMAT_11, "bridges with built-in topics in receive");
    /// Stored messages that have waited in a node, and that the catalog skips after a later write.
    pub const DELAYED_MESSAGES: Self = Self::since(FORMAT_11, "stored messages with their time of arrival");
    /// A node's report to its peers of the tenants whose publishers must pause.
    pub const CONGESTION_REPORTS: Self = Self::since(FORMAT_11, "reports of congested tenants");
    /// An approval that the log applies only to the wave that it names.
    pub const WAVE_APPROVALS: Self = Self::since(FORMAT_11, "approvals of a named wave");
    /// Checkpoints that store a message once for several outputs.
    pub const OUTPUT_SHARING: Self = Self::since(FORMAT_11, "messages that outputs share on disk");
}

impl Feature {
    /// Rejecting every certificate of a CA.
    pub const CA_LOCK_OUTS: Self = Self::since(FORMAT_11, "lock-outs of CAs");
    /// The decision whether a CA continues another one.
    pub const CA_LINKS: Self = Self::since(FORMAT_11, "links between CAs");
    /// The date of a delta list, which orders its holds among those of other lists.
    pub const DELTA_CRLS: Self = Self::since(FORMAT_11, "delta CRLs");
    /// Postponing the warning about a CRL's deadline while its CA is punctual.
    pub const CRL_SCHEDULES: Self = Self::since(FORMAT_11, "postponed warnings about CRLs");
}

impl Feature {
    /// Pruning only the kinds of items that a fleet file lists.
    pub const PARTIAL_PRUNING: Self =
        Self::since(FORMAT_11, "fleet files that prune only some kinds of items");
    /// `kept_labels` in a fleet file, and names after `--restore-revoked`.
    pub const APPLY_EXCEPTIONS: Self = Self::since(FORMAT_11, "kept_labels and --restore-revoked=NAME");
    /// Loading the removed certificates and blocked names of an export.
    pub const EXPORTED_REVOCATIONS: Self = Self::since(FORMAT_11, "revocations in fleet files");
    /// Calls to devices, and the long replies and reply sizes of commands.
    pub const CALLS: Self = Self::since(FORMAT_11, "calls to devices");
    /// The API role `operator`, in tokens and in the role mappings of issuers.
    pub const OPERATOR_ROLE: Self = Self::since(FORMAT_11, "tokens and logins with the role operator");
    /// Variables that the previous release cannot compile.
    pub const REQUEST_VARIABLES: Self =
        Self::since(FORMAT_11, "outputs that read response_topic or correlation_data");
    /// Telling the queue limit `auto` from the numbers that it guarantees.
    pub const AUTO_QUEUES: Self = Self::since(FORMAT_11, "queue limits of auto");
}

impl Feature {
    /// A config change that makes unfinished rollouts skip its device.
    pub const TWIN_OVERRIDES: Self = Self::since(FORMAT_11, "twin changes that override a rollout");
    /// A command that is stored as failed, because a quota has no room for it.
    pub const FAILED_COMMANDS: Self = Self::since(FORMAT_11, "records of commands over a quota");
    /// The registry setting `sessions_per_device`.
    pub const SESSIONS_PER_DEVICE: Self = Self::since(FORMAT_11, "registries with sessions_per_device");
    /// A stated quota that equals its default of format 10.
    pub const STATED_OLD_QUOTAS: Self =
        Self::since(FORMAT_11, "quotas of exactly 10,000 retained topics or 16 outputs");
    /// The target `alarm`, its commands, and filters that select only its events.
    pub const ALARMS: Self = Self::since(FORMAT_11, "alarms");
}
