//! `rookery device`.

use clap::{Args, Subcommand};
use rookery_engine::domain::device_type::DeviceType;

use super::credential::{CertificateCommand, CredentialArguments, PasswordCommand};
use super::logs::LogsArguments;
use super::presence::{FindDevices, WhyArguments};
use super::rule::RightsArguments;
use super::target::{DeviceOwner, GetResources, OptionalRegistry, ParentRegistry, Target, Targets};
use super::{AsyncArgument, FolderListArguments};
use crate::arguments::registry::{ChangeLabels, DeleteResources};

/// Manage devices and their credentials, and diagnose connections
#[derive(Subcommand, Clone, Debug)]
pub enum DeviceCommand {
    /// Create a device
    #[command(after_help = "Examples:\n  \
        rookery device create pump-1 --id pump-1 --registry plant-7 --certificate-file pump-1.pem\n  \
        rookery device create pump-2 --registry plant-7 --generate-password \\\n    \
        --topic-aliases 'commands=$devices/{id}/commands'")]
    Create(CreateDeviceArguments),
    /// Change name, description, labels or topic aliases
    Update(UpdateDeviceArguments),
    /// Show devices
    #[command(visible_aliases = ["describe", "show"])]
    Get(GetResources),
    /// List the devices in a registry, or in the whole folder
    #[command(mut_arg("all_folders", |flag| flag.conflicts_with_all(["registry", "registry_id", "registry_name"])))]
    List {
        #[command(flatten)]
        registry: OptionalRegistry,
        /// Show whether each device is online, and since when
        #[arg(long)]
        status: bool,
        #[command(flatten)]
        list: FolderListArguments,
    },
    /// Explain why a device is online or offline, and how to fix it
    #[command(after_help = "Example:\n  rookery device why pump-1")]
    Why(WhyArguments),
    /// Show a device's last 20 messages in each direction, even if it is offline
    #[command(after_help = "Example:\n  rookery device messages pump-1")]
    Messages(Target),
    /// Search or count devices in all registries by name, ID, label, online status or expression
    #[command(after_help = "Examples:\n  \
        rookery device find pump\n  \
        rookery device find site=riga --offline\n  \
        rookery device find --where silent\n  \
        rookery device find --where '!in_sync && offline_s > 3600'\n  \
        rookery device find --where 'device.labels.site == \"riga\"' --count-by state.firmware")]
    Find(FindDevices),
    /// Show a device's connection log
    #[command(visible_alias = "log")]
    Logs(LogsArguments),
    /// Delete devices
    Delete(DeleteResources),
    /// Disconnect devices and reject new connections. Credentials, sessions and commands are kept
    Disable(Targets),
    /// Allow disabled devices to connect again
    Enable(Targets),
    /// Add or update labels
    AddLabels(ChangeLabels),
    /// Remove labels by key
    RemoveLabels(ChangeLabels),
    /// Add or update topic aliases
    AddTopicAliases(ChangeAliases),
    /// Remove topic aliases by name
    RemoveTopicAliases(ChangeAliases),
    /// Show the permissions that the topic rules (ACL) grant to a device, user or service, or check one topic
    #[command(after_help = "Examples:\n  \
        rookery device rights pump-1\n  \
        rookery device rights pump-1 --publish dt/pump-1/temp\n\n\
        With --publish or --subscribe, the exit code is 0 if allowed and 1 if denied.")]
    #[command(visible_aliases = ["permissions", "acl"])]
    Rights(RightsArguments),
    /// Manage a device's client certificates
    #[command(subcommand)]
    Certificate(CertificateCommand<DeviceOwner>),
    /// Manage a device's passwords
    #[command(subcommand)]
    Password(PasswordCommand<DeviceOwner>),
}

/// A new device.
#[derive(Args, Clone, Debug)]
pub struct CreateDeviceArguments {
    #[command(flatten)]
    pub registry: ParentRegistry,
    /// Name, unique in the registry
    #[arg(value_name = "NAME", conflicts_with = "name")]
    pub positional_name: Option<String>,
    /// Name, unique in the registry
    #[arg(long)]
    pub name: Option<String>,
    /// Description
    #[arg(long)]
    pub description: Option<String>,
    /// device, user or service. Users and services have only the permissions that topic rules grant. Cannot be changed
    #[arg(long = "type", value_name = "TYPE", default_value = "device")]
    pub device_type: DeviceType,
    /// Labels; topic rules can select devices by label
    #[arg(long, value_name = "KEY=VALUE,...", value_delimiter = ',')]
    pub labels: Vec<String>,
    /// Short names for the device's topic prefixes
    #[arg(long, value_name = "ALIAS=PREFIX,...", value_delimiter = ',')]
    pub topic_aliases: Vec<String>,
    #[command(flatten)]
    pub credentials: CredentialArguments,
    #[command(flatten)]
    pub wait: AsyncArgument,
}

/// Arguments of `device update`.
#[derive(Args, Clone, Debug)]
pub struct UpdateDeviceArguments {
    #[command(flatten)]
    pub target: Target,
    /// New name
    #[arg(long)]
    pub new_name: Option<String>,
    /// Also rename a gateway's child, whose reports are discarded until the gateway sends the new name
    #[arg(long, requires = "new_name")]
    pub discard: bool,
    /// New description
    #[arg(long)]
    pub description: Option<String>,
    /// Replace all labels
    #[arg(long, value_name = "KEY=VALUE,...", value_delimiter = ',')]
    pub labels: Option<Vec<String>>,
    /// Replace all topic aliases
    #[arg(long, value_name = "ALIAS=PREFIX,...", value_delimiter = ',')]
    pub topic_aliases: Option<Vec<String>>,
    #[command(flatten)]
    pub wait: AsyncArgument,
}

/// The topic aliases to add or remove.
#[derive(Args, Clone, Debug)]
pub struct ChangeAliases {
    #[command(flatten)]
    pub target: Target,
    /// Aliases; only their names when removing
    #[arg(long, required = true, value_name = "ALIAS[=PREFIX],...", value_delimiter = ',')]
    pub topic_aliases: Vec<String>,
    #[command(flatten)]
    pub wait: AsyncArgument,
}
