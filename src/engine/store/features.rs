//! The table of features that need a data format. A node of an older release would skip or misread such a feature, so
//! the feature stays off until the cluster writes its format.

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
    /// A plural noun phrase for errors, as in "topic rules need format 2".
    pub name: &'static str,
}

impl Feature {
    pub(super) const fn since(format: u32, name: &'static str) -> Self {
        Self { format, name }
    }

    /// Whether `format` has this feature.
    pub const fn is_in(self, format: u32) -> bool {
        format >= self.format
    }

    /// The feature that a non-default value of a registry or broker setting needs.
    pub const fn of_setting(setting: SpaceSetting) -> Self {
        match setting {
            SpaceSetting::SessionExpiry
            | SpaceSetting::DeviceQueueMessages
            | SpaceSetting::DeviceQueueBytes
            | SpaceSetting::DeviceQueueAge
            | SpaceSetting::BackendQueueMessages
            | SpaceSetting::BackendQueueBytes
            | SpaceSetting::BackendQueueAge => {
                Self::since(FORMAT_3, "session_expiry and the limits of queues")
            }
            SpaceSetting::Mailbox => Self::since(FORMAT_3, "registries with a mailbox"),
            SpaceSetting::RejectExpiredCertificates => {
                Self::since(FORMAT_4, "registries with reject_expired_certificates")
            }
            SpaceSetting::PrivateMonitoring | SpaceSetting::StrictTopics => Self::TOPIC_SETTINGS,
            SpaceSetting::SilentAfter => Self::SILENT_DEVICES,
            SpaceSetting::DisconnectExpiredCertificates => Self::EXPIRY_DISCONNECTS,
        }
    }
}

impl Feature {
    /// QoS 2, message properties and subscription options.
    pub const MQTT_5: Self = Self::since(FORMAT_2, "clients of MQTT 5");
    /// Topic rules (ACL).
    pub const TOPIC_RULES: Self = Self::since(FORMAT_2, "topic rules");
    /// Retained messages on custom topics.
    pub const RETAINED_MESSAGES: Self = Self::since(FORMAT_2, "retained messages");
    /// The quota of retained topics per device.
    pub const RETAINED_LIMITS: Self = Self::since(FORMAT_2, "limits of retained messages");
    /// Updates of one entry of a field, such as one label.
    pub const ENTRY_UPDATES: Self = Self::since(FORMAT_2, "updates of single entries");
    /// Public keys in place of token secrets.
    pub const SERVICE_ACCOUNT_KEYS: Self = Self::since(FORMAT_2, "keys of service accounts");
    /// Roles in folders, and roles other than viewer, editor and administrator.
    pub const FOLDER_ROLES: Self = Self::since(FORMAT_2, "roles in folders, auditors and writers");
    /// Sessions that an API token has opened.
    pub const LIVE_VIEWS: Self = Self::since(FORMAT_2, "live views of messages");
    /// The command that applies one resource of a fleet file.
    pub const FLEET_FILES: Self = Self::since(FORMAT_2, "fleet files");
    /// The migration that removes other text from stored certificates.
    pub const CERTIFICATE_CLEANING: Self = Self::since(FORMAT_2, "cleaned certificates");
}

impl Feature {
    /// Persistent sessions, queue partitions, and last wills in the catalog.
    pub const PERSISTENT_SESSIONS: Self = Self::since(FORMAT_3, "persistent sessions");
    /// The quotas of sessions, outputs and commands.
    pub const SESSION_LIMITS: Self =
        Self::since(FORMAT_3, "limits of persistent sessions, outputs and commands");
    /// Mailboxes, and replies to their commands.
    pub const DEVICE_COMMANDS: Self = Self::since(FORMAT_3, "commands");
    /// Live views of the messages to one device.
    pub const DEVICE_VIEWS: Self = Self::since(FORMAT_3, "live views of what a device is sent");
    /// When a credential or token was last used.
    pub const USAGE_TIMES: Self = Self::since(FORMAT_3, "times of last use");
    /// The service account of a key.
    pub const SERVICE_ACCOUNT_IDS: Self = Self::since(FORMAT_3, "IDs of service accounts");
    /// Why a connection ended.
    pub const CLOSE_REASONS: Self = Self::since(FORMAT_3, "reasons for disconnects");
    /// The term and serial in a snapshot's header.
    pub const SNAPSHOT_STAMPS: Self = Self::since(FORMAT_3, "stamps in snapshots");
}

impl Feature {
    /// Removing one message from a queue.
    pub const MESSAGE_REMOVAL: Self = Self::since(FORMAT_4, "removals of single messages");
    /// A new output term for each partition leader.
    pub const OUTPUT_TERMS: Self = Self::since(FORMAT_4, "terms of outputs");
    /// Output settings that 0.3.0 would reject.
    pub const OUTPUT_SETTINGS_0_4: Self =
        Self::since(FORMAT_4, "output settings that are new in release 0.4");
    /// The identifiers in a provisioned device's certificate.
    pub const MACHINE_IDENTIFIERS: Self = Self::since(FORMAT_4, "identifiers of machines");
    /// Commands that a device answers with an error code.
    pub const REJECTED_COMMANDS: Self = Self::since(FORMAT_4, "rejected commands");
    /// Choosing which session to delete at the quota.
    pub const SESSION_DISPLACEMENT: Self = Self::since(FORMAT_4, "displaced sessions");
    /// Discarding spool items for a partition without a leader.
    pub const STOPPED_PARTITIONS: Self = Self::since(FORMAT_4, "isolation of stopped partitions");
    /// Data losses in the catalog.
    pub const LOSS_RECORDS: Self = Self::since(FORMAT_4, "records of data loss");
    /// Comparing the replicas of a partition.
    pub const REPLICA_DIGESTS: Self = Self::since(FORMAT_4, "replica digests");
}

impl Feature {
    /// Fast hashes of generated passwords.
    pub const FAST_HASHES: Self = Self::since(FORMAT_5, "password hashes of the form $rookery-sha256$");
    /// The username of a person who signed in.
    pub const PERSON_NAMES: Self = Self::since(FORMAT_5, "usernames of people");
    /// Wakes that write nothing to an empty queue.
    pub const LAZY_ATTACHMENT: Self = Self::since(FORMAT_5, "lazily attached queues");
    /// A message's publisher, between nodes.
    pub const MESSAGE_AUTHORS: Self = Self::since(FORMAT_5, "publishers in live views");
    /// The labels that a session has proved.
    pub const SESSION_CLAIMS: Self = Self::since(FORMAT_5, "claims of sessions");
    /// Recognizing a machine by its serial number.
    pub const SERIAL_NUMBER_RENEWAL: Self = Self::since(FORMAT_5, "renewals by serial number");
    /// Periods that do not count toward expiry.
    pub const PAUSES: Self = Self::since(FORMAT_5, "pauses");
    /// Applying a lowered session expiry in pieces.
    pub const DEFERRED_EXPIRY_CAPS: Self = Self::since(FORMAT_5, "deferred expiry caps");
    /// The quota of rollout records.
    pub const ROLLOUT_LIMITS: Self = Self::since(FORMAT_5, "limits of rollouts");
    /// Issuer and authenticator settings that 0.4.0 would ignore.
    pub const IDENTITY_SETTINGS_0_5: Self =
        Self::since(FORMAT_5, "identity settings that are new in release 0.5");
    /// Output settings that 0.4.0 would reject.
    pub const OUTPUT_SETTINGS_0_5: Self =
        Self::since(FORMAT_5, "output settings that are new in release 0.5");
}

impl Feature {
    /// Asking a partition's leader whether a resumed session has a backlog.
    pub const BACKLOG_PROBES: Self = Self::since(FORMAT_6, "backlog probes");
    /// Bulk changes that enter all mailboxes at once, and what a patch is known not to contradict.
    pub const BULK_CHANGES: Self = Self::since(FORMAT_6, "bulk changes");
    /// The registry settings `private_monitoring` and `strict_topics`.
    pub const TOPIC_SETTINGS: Self =
        Self::since(FORMAT_6, "registries with private_monitoring or strict_topics");
    /// Recognizing a machine by its public key.
    pub const SAME_KEY_RENEWAL: Self = Self::since(FORMAT_6, "renewals by public key");
}

impl Feature {
    /// Issuers that verify HS256, HS384 and HS512 tokens.
    pub const SHARED_SECRETS: Self = Self::since(FORMAT_7, "issuers with shared_secret");
    /// Authenticators that decide by the status code alone.
    pub const STATUS_ONLY_AUTHENTICATORS: Self = Self::since(FORMAT_7, "authenticators with status_only");
    /// CAs that renew certificates which were registered manually or imported.
    pub const REGISTERED_RENEWAL: Self = Self::since(FORMAT_7, "CAs with renew_registered");
    /// Bridges that receive topics which they also send.
    pub const TWO_WAY_BRIDGES: Self = Self::since(FORMAT_7, "bridges whose receive overlaps topics");
    /// Output filters that match only the lifecycle events `silent` and `resumed`.
    pub const SILENCE_OUTPUTS: Self = Self::since(FORMAT_7, "outputs of silent or resumed events");
    /// Search variables that a leader of release 0.6.0 cannot compile, so that the rollout would stall.
    pub const SEARCH_VARIABLES: Self = Self::since(
        FORMAT_7,
        "rollouts that use device.type, last_report_s, silent, disabled or the expiry of certificates",
    );
    /// Operations that record the name and the credentials of what they delete.
    pub const REMOVAL_RECORDS: Self = Self::since(FORMAT_7, "the checks of --no-revive");
    /// Keeping a paused bulk command unsent.
    pub const PAUSED_BULK_COMMANDS: Self = Self::since(FORMAT_7, "paused bulk commands");
    /// Devices of type `user` or `service`, and the identity sources that admit them.
    pub const APPLICATIONS: Self = Self::since(FORMAT_7, "users and services");
    /// Exceptions, `{client_id}`, and selectors with a type.
    pub const RULE_SYNTAX: Self = Self::since(FORMAT_7, "topic rules with {except}, {client_id} or a type");
    /// The registry setting `silent_after`, and the detection of silent devices.
    pub const SILENT_DEVICES: Self = Self::since(FORMAT_7, "registries with silent_after");
    /// The API role `reader`, in tokens and in the role mappings of issuers.
    pub const READER_ROLE: Self = Self::since(FORMAT_7, "tokens and logins with the role reader");
}

impl Feature {
    /// Subscribe patterns that let applications read `config` topics.
    pub const CONFIG_RULES: Self = Self::since(FORMAT_8, "topic rules that let applications read config");
    /// Issuers with a shared secret that match tokens without `iss` or `aud`.
    pub const OMITTED_CLAIMS: Self = Self::since(FORMAT_8, "issuers without url or audience");
    /// Remembering the filters that a bridge has to unsubscribe from.
    pub const REMOVED_BRIDGE_FILTERS: Self = Self::since(FORMAT_8, "removed filters of bridges");
    /// Labels that a fleet file leaves as they are.
    pub const KEPT_LABELS: Self = Self::since(FORMAT_8, "fleet files applied with --keep-labels");
    /// Operations that tell a pruned device from one that was deleted explicitly.
    pub const PRUNE_RECORDS: Self = Self::since(FORMAT_8, "records of pruned devices");
    /// Page tokens with a sort key instead of an offset. Any node may receive the request for the next page.
    pub const KEYED_PAGE_TOKENS: Self = Self::since(FORMAT_8, "page tokens with sort keys");
    /// Outputs that publish for the devices behind a gateway.
    pub const CHILD_OUTPUTS: Self = Self::since(FORMAT_8, "outputs with the target child");
}

impl Feature {
    /// The target `republish`, the new keys of `child`, and `addressee` and `replace` in an output's expressions.
    pub const OUTPUT_SETTINGS_0_9: Self =
        Self::since(FORMAT_9, "output settings that are new in release 0.9");
    /// A function that a leader of release 0.8.0 cannot compile, so that the rollout would stall.
    pub const REPLACE_IN_ROLLOUTS: Self = Self::since(FORMAT_9, "rollouts that use the function replace");
    /// Discarding operations of updates while memory is low.
    pub const DISCARDED_OPERATIONS: Self = Self::since(FORMAT_9, "discarded operations");
    /// Forgetting a bridge's removed filters once the bridge has unsubscribed or given up.
    pub const FINISHED_BRIDGE_FILTERS: Self = Self::since(FORMAT_9, "finished filters of bridges");
    /// Changing some of the cluster's quotas without writing the others.
    pub const PARTIAL_LIMITS: Self = Self::since(FORMAT_9, "changes of single quotas");
    /// `twin resend`.
    pub const RESENT_CONFIGS: Self = Self::since(FORMAT_10, "requests to resend configs");
}

impl Feature {
    /// Certificate revocation lists, and the serial number in a provisioning request.
    pub const REVOCATION_LISTS: Self = Self::since(FORMAT_10, "certificate revocation lists");
    /// CAs that check the usage of a certificate, and their own dates.
    pub const STRICT_AUTHORITIES: Self = Self::since(FORMAT_10, "strict CAs");
    /// Closing a connection when its certificate expires.
    pub const EXPIRY_DISCONNECTS: Self =
        Self::since(FORMAT_10, "registries with disconnect_expired_certificates");
}

impl Feature {
    /// Imported bcrypt hashes, and SHA-2 hashes that are wrapped in Argon2id.
    pub const IMPORTED_HASHES: Self = Self::since(FORMAT_10, "bcrypt and wrapped password hashes");
    /// Topic lists in sessions and retained messages, and the settings and rules that use them.
    pub const TOPIC_LISTS: Self = Self::since(FORMAT_10, "topics_from and topic rules with {listed}");
}
