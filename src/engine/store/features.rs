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
/// The format of release 0.12.0.
pub const FORMAT_12: u32 = 12;

/// Something that the cluster can use only from a certain data format on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Feature {
    /// The first format with the feature.
    pub format: u32,
    /// A plural noun phrase for errors, as in "device colors need format 12".
    pub name: &'static str,
}

impl Feature {
    /// `auto` and `unlimited` as an output's `queue.bytes`.
    pub const OUTPUT_SIZE_KEYWORDS: Self = Self::since(FORMAT_12, "outputs with `queue.bytes: auto`");
    /// Outputs that send alarms to Prometheus Alertmanager.
    pub const ALERTMANAGER_FORMAT: Self = Self::since(FORMAT_12, "outputs with `format: alertmanager`");
    /// The catalog keeps the time of the last scheduled backup.
    pub const BACKUP_RECORDS: Self = Self::since(FORMAT_12, "records of backups");
    /// The second version of alarms.
    pub const ALARM_KEYS: Self =
        Self::since(FORMAT_12, "alarm keys, items, labels, times, mutes and watches");
    /// Commands that say whether a fleet file makes a change.
    pub const WRITERS: Self = Self::since(FORMAT_12, "the records of which fleet file wrote what");

    /// One command creates a device and disables it.
    pub const DISABLED_CREATION: Self = Self::since(FORMAT_12, "devices that are created disabled");

    /// Tokens and issuers with the role `support` or `audit-reader`.
    pub const SUPPORT_ROLES: Self = Self::since(FORMAT_12, "the roles support and audit-reader");

    /// The registry setting `support_commands`.
    pub const SUPPORT_COMMANDS: Self = Self::since(FORMAT_12, "registries with `support_commands`");
    /// A call needs an idempotency key, and a command with a key stores the digest of its payload.
    pub const SAFE_CALLS: Self = Self::since(FORMAT_12, "calls that require an idempotency key");
    /// One command cancels a rollout and undoes it.
    pub const ROLLBACKS: Self = Self::since(FORMAT_12, "rollbacks of rollouts");
    /// A value of the registry setting `recent_messages` other than `none`.
    pub const RECENT_MESSAGES: Self = Self::since(FORMAT_12, "recent messages");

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
            SpaceSetting::SupportCommands => Some(Self::SUPPORT_COMMANDS),
            SpaceSetting::RecentMessages => Some(Self::RECENT_MESSAGES),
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
            | SpaceSetting::DisconnectExpiredCertificates
            | SpaceSetting::SessionsPerDevice => None,
        }
    }
}
