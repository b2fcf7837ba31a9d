//! `rookery registry`.

use clap::{Args, Subcommand, ValueEnum};
use rookery_engine::domain::silent_after::SilentAfter;
use rookery_engine::domain::support_commands::SupportCommands;

use super::authority::AuthorityCommand;
use super::cluster::Confirmed;
use super::credential::{CertificateCommand, CredentialArguments, PasswordCommand};
use super::logs::LogsArguments;
use super::rule::RuleCommand;
use super::target::{GetResources, ParentRegistry, RegistryOwner, Target, Targets};
use super::{AsyncArgument, FolderListArguments, LimitArgument};
use crate::period;
use crate::session_settings::GivenSessionSettings;

/// Manage registries (sets of devices with a backend) and their topic rules (ACL)
#[derive(Subcommand, Clone, Debug)]
pub enum RegistryCommand {
    /// Create a registry
    #[command(after_help = "Example:\n  rookery registry create plant-7 --id plant-7 --generate-password")]
    Create(CreateRegistryArguments),
    /// Change the name, description, labels, logging, mailbox, session settings or topic settings
    Update(UpdateRegistryArguments),
    /// Show registries
    #[command(visible_aliases = ["describe", "show"])]
    Get(GetResources),
    /// List registries
    List(FolderListArguments),
    /// Explain why a registry's backend is online or offline, and how to fix it
    Why(Target),
    /// Show a registry's connection log
    #[command(visible_alias = "log")]
    Logs(LogsArguments),
    /// Delete registries that have no devices
    Delete(DeleteResources),
    /// Allow a disabled registry's backend and devices to connect again
    Enable(TargetsAndWait),
    /// Disconnect a registry's backend and devices, and reject new connections
    Disable(TargetsAndWait),
    /// Add or update labels
    AddLabels(ChangeLabels),
    /// Remove labels by key
    RemoveLabels(ChangeLabels),
    /// List the topic aliases of all devices of a registry
    ListDeviceTopicAliases {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        limit: LimitArgument,
    },
    /// Manage the backend's client certificates
    #[command(subcommand)]
    Certificate(CertificateCommand<RegistryOwner>),
    /// Manage the backend's passwords
    #[command(subcommand)]
    Password(PasswordCommand<RegistryOwner>),
    #[command(subcommand, visible_aliases = ["rules", "acl"])]
    Rule(RuleCommand),
    #[command(subcommand, visible_aliases = ["authorities", "ca"])]
    Authority(AuthorityCommand),
    /// Allow a deleted device's name to be provisioned again with a new certificate
    Unblock {
        /// Name of the deleted device
        name: String,
        #[command(flatten)]
        owner: ParentRegistry,
    },
    /// Manage data stream exports (Yandex IoT Core compatibility)
    #[command(subcommand)]
    YdsExport(ExportCommand),
}

/// A new registry.
#[derive(Args, Clone, Debug)]
#[command(mut_group("TopicArguments", |settings| settings.conflicts_with("no_wait")))]
pub struct CreateRegistryArguments {
    #[command(flatten)]
    pub resource: CreateResource,
    /// Queue each QoS 1 message on a device's commands topic as a command for this long, such as 24h, up to 30d. 0
    /// turns this off, as in new registries
    #[arg(long, value_name = "TIME", value_parser = period::mailbox, conflicts_with = "no_wait")]
    pub mailbox: Option<u32>,
    /// Subtopics of the commands that the role support may send, such as 'defrost,diag/#'. An empty value allows none,
    /// as in new registries
    #[arg(long, value_name = "FILTER,...", conflicts_with = "no_wait")]
    pub support_commands: Option<SupportCommands>,
    /// Reject connections with an expired client certificate. On in new registries
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(conflicts_with = "no_wait")]
    pub reject_expired_certificates: Option<bool>,
    /// Close a connection when its client certificate expires. On in new registries that reject expired certificates
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(conflicts_with = "no_wait")]
    pub disconnect_expired_certificates: Option<bool>,
    #[command(flatten)]
    pub topics: TopicArguments,
    /// Report a device as silent after it has published nothing for this long, such as 2h, or by label, such as
    /// 2h,role=meter:26h. The value never turns this off, as in new registries
    #[arg(long, value_name = "[KEY=VALUE:]TIME,...", conflicts_with = "no_wait")]
    pub silent_after: Option<SilentAfter>,
    /// Let the clients that share a device's username keep this many persistent sessions. 0 means the quota
    /// sessions_per_device_max, as in new registries
    #[arg(long, value_name = "COUNT", conflicts_with = "no_wait")]
    pub sessions_per_device: Option<u32>,
    /// What to keep of each device's last messages, for `device messages`. With reports, as in new registries, the
    /// payloads that are sent to a device are omitted. Lowering the value erases what was kept
    #[arg(long, value_name = "WHAT", value_parser = ["none", "reports", "all"], conflicts_with = "no_wait")]
    pub recent_messages: Option<String>,
}

/// Arguments of `registry update`.
#[derive(Args, Clone, Debug)]
pub struct UpdateRegistryArguments {
    #[command(flatten)]
    pub resource: UpdateResource,
    /// Queue each QoS 1 message on a device's commands topic as a command for this long, such as 24h, up to 30d. 0
    /// turns this off, as in new registries
    #[arg(long, value_name = "TIME", value_parser = period::mailbox)]
    pub mailbox: Option<u32>,
    /// Subtopics of the commands that the role support may send, such as 'defrost,diag/#'. An empty value allows none,
    /// as in new registries
    #[arg(long, value_name = "FILTER,...")]
    pub support_commands: Option<SupportCommands>,
    /// Reject connections with an expired client certificate. On in new registries
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub reject_expired_certificates: Option<bool>,
    /// Close a connection when its client certificate expires. On in new registries that reject expired certificates
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub disconnect_expired_certificates: Option<bool>,
    #[command(flatten)]
    pub topics: TopicArguments,
    /// Report a device as silent after it has published nothing for this long, such as 2h, or by label, such as
    /// 2h,role=meter:26h. The value never turns this off, as in new registries
    #[arg(long, value_name = "[KEY=VALUE:]TIME,...")]
    pub silent_after: Option<SilentAfter>,
    /// Let the clients that share a device's username keep this many persistent sessions. 0 means the quota
    /// sessions_per_device_max, as in new registries
    #[arg(long, value_name = "COUNT")]
    pub sessions_per_device: Option<u32>,
    /// What to keep of each device's last messages, for `device messages`. With reports, as in new registries, the
    /// payloads that are sent to a device are omitted. Lowering the value erases what was kept
    #[arg(long, value_name = "WHAT", value_parser = ["none", "reports", "all"])]
    pub recent_messages: Option<String>,
}

/// The topic settings of a registry. `None` leaves a setting unchanged.
#[derive(Args, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicArguments {
    /// Let each device read only its own $monitoring topic. On in new registries
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub private_monitoring: Option<bool>,
    /// Treat only topics that start with $ as built-in topics, and not devices/ID/events. On in new registries
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub strict_topics: Option<bool>,
}

/// A new registry or broker.
#[derive(Args, Clone, Debug)]
#[command(mut_group("GivenSessionSettings", |settings| settings.conflicts_with("no_wait")))]
pub struct CreateResource {
    /// Name
    #[arg(value_name = "NAME", conflicts_with = "name")]
    pub positional_name: Option<String>,
    /// Name
    #[arg(long)]
    pub name: Option<String>,
    /// Description
    #[arg(long)]
    pub description: Option<String>,
    /// Labels
    #[arg(long, value_name = "KEY=VALUE,...", value_delimiter = ',')]
    pub labels: Vec<String>,
    /// How to handle a forbidden publish when the client cannot receive a reason code (MQTT 3.1.1, or QoS 0)
    #[arg(long, value_enum, value_name = "ACTION", conflicts_with = "no_wait")]
    pub refused_publish: Option<RefusedPublishArgument>,
    #[command(flatten)]
    pub credentials: CredentialArguments,
    #[command(flatten)]
    pub sessions: GivenSessionSettings,
    #[command(flatten)]
    pub log: LogArguments,
    #[command(flatten)]
    pub wait: AsyncArgument,
}

/// Arguments shared by `registry update` and `broker update`.
#[derive(Args, Clone, Debug)]
pub struct UpdateResource {
    #[command(flatten)]
    pub target: Target,
    /// New name
    #[arg(long)]
    pub new_name: Option<String>,
    /// New description
    #[arg(long)]
    pub description: Option<String>,
    /// Replace all labels
    #[arg(long, value_name = "KEY=VALUE,...", value_delimiter = ',')]
    pub labels: Option<Vec<String>>,
    /// How to handle a forbidden publish when the client cannot receive a reason code (MQTT 3.1.1, or QoS 0)
    #[arg(long, value_enum, value_name = "ACTION")]
    pub refused_publish: Option<RefusedPublishArgument>,
    #[command(flatten)]
    pub sessions: GivenSessionSettings,
    /// Allow a lower session expiry or queue limit that deletes queued messages
    #[arg(help_heading = "Persistent sessions", long)]
    pub discard: bool,
    #[command(flatten)]
    pub log: LogArguments,
    #[command(flatten)]
    pub wait: AsyncArgument,
}

/// How to handle a forbidden publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum RefusedPublishArgument {
    /// Close the connection (default)
    Disconnect,
    /// Acknowledge and drop the message
    Drop,
}

/// Connection log options.
#[derive(Args, Clone, Debug)]
pub struct LogArguments {
    /// Disable the connection log
    #[arg(help_heading = "Logging", long)]
    pub no_logging: bool,
    /// Log group ID, stored for Yandex IoT Core compatibility; no records are sent there
    #[arg(help_heading = "Logging", long, value_name = "ID", conflicts_with = "log_folder_id")]
    pub log_group_id: Option<String>,
    /// Log folder ID, stored for Yandex IoT Core compatibility; no records are sent there
    #[arg(help_heading = "Logging", long, value_name = "ID")]
    pub log_folder_id: Option<String>,
    /// Drop log records below this level
    #[arg(help_heading = "Logging", long, value_enum, value_name = "LEVEL")]
    pub min_log_level: Option<LogLevelArgument>,
}

/// Severities of log records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogLevelArgument {
    Trace,
    Debug,
    Info,
    Warn,
    Error,
    Fatal,
}

/// The resources to change, and `--async`.
#[derive(Args, Clone, Debug)]
pub struct TargetsAndWait {
    #[command(flatten)]
    pub targets: Targets,
    #[command(flatten)]
    pub wait: AsyncArgument,
}

/// Some resources to delete.
#[derive(Args, Clone, Debug)]
pub struct DeleteResources {
    #[command(flatten)]
    pub resources: TargetsAndWait,
    #[command(flatten)]
    pub confirmed: Confirmed,
}

/// The labels to add or remove.
#[derive(Args, Clone, Debug)]
pub struct ChangeLabels {
    #[command(flatten)]
    pub target: Target,
    /// Labels; only the keys when removing
    #[arg(long, required = true, value_name = "KEY[=VALUE],...", value_delimiter = ',')]
    pub labels: Vec<String>,
    #[command(flatten)]
    pub wait: AsyncArgument,
}

/// Exports of a registry's messages.
#[derive(Subcommand, Clone, Debug)]
pub enum ExportCommand {
    /// Add the export; a registry has at most one
    Add {
        #[command(flatten)]
        owner: RegistryOwner,
        /// Name of the export
        #[arg(long)]
        name: Option<String>,
        /// Database that holds the stream
        #[arg(long)]
        database: String,
        /// Data stream to write to
        #[arg(long)]
        stream: String,
        /// Topics to export; defaults to all topics of the registry and its devices
        #[arg(long, value_name = "FILTER")]
        mqtt_topic_filter: Option<String>,
        /// Service account that writes to the stream
        #[arg(long, value_name = "ID")]
        stream_service_account_id: String,
        #[command(flatten)]
        wait: AsyncArgument,
    },
    /// List the exports
    List {
        #[command(flatten)]
        owner: RegistryOwner,
    },
    /// Remove an export
    Delete {
        #[command(flatten)]
        owner: RegistryOwner,
        /// ID or name from `yds-export list`
        #[arg(long, value_name = "ID")]
        ds_export_id: String,
        #[command(flatten)]
        wait: AsyncArgument,
    },
}
