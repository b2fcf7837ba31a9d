//! `rookery device`.

use clap::{Args, Subcommand};

use super::credential::{CertificateCommand, CredentialArguments, PasswordCommand};
use super::logs::LogsArguments;
use super::presence::{FindDevices, WhyArguments};
use super::rule::RightsArguments;
use super::target::{DeviceOwner, MaybeRegistry, RegistryOwner, Target, Targets};
use super::{AsyncArgument, LimitArgument};
use crate::arguments::registry::{ChangeLabels, DeleteResources};

/// Devices of a registry
#[derive(Subcommand, Clone, Debug)]
pub enum DeviceCommand {
    /// Create a device
    #[command(after_help = "Examples:\n  \
        rookery device create pump-1 --registry-name plant-7 --certificate-file pump-1.pem\n  \
        rookery device create pump-2 --registry-name plant-7 --generate-password \\\n    \
        --topic-aliases 'commands=$devices/{id}/commands'")]
    Create(CreateDeviceArguments),
    /// Change name, description, labels or topic aliases
    Update(UpdateDeviceArguments),
    /// Show devices
    #[command(visible_aliases = ["describe", "show"])]
    Get(Targets),
    /// List the devices of a registry, or of the folder
    List {
        #[command(flatten)]
        registry: MaybeRegistry,
        #[command(flatten)]
        limit: LimitArgument,
    },
    /// Say why a device is online or offline, what to do about it, and the evidence
    #[command(after_help = "Example:\n  rookery device why pump-1")]
    Why(WhyArguments),
    /// Find devices of all registries by name, id, label or expression, or count them; see who is online
    #[command(after_help = "Examples:\n  \
        rookery device find pump\n  \
        rookery device find site=riga --offline\n  \
        rookery device find --where '!in_sync && offline_s > 3600'\n  \
        rookery device find --where 'device.labels.site == \"riga\"' --count-by state.firmware")]
    Find(FindDevices),
    /// Show what happened to the connections of a device
    #[command(visible_alias = "log")]
    Logs(LogsArguments),
    /// Delete devices
    Delete(DeleteResources),
    /// Refuse connections of devices, and end the present ones; credentials, sessions and commands stay
    Disable(Targets),
    /// Admit connections of devices again
    Enable(Targets),
    /// Add labels, or change the values of existing ones
    AddLabels(ChangeLabels),
    /// Remove labels by key
    RemoveLabels(ChangeLabels),
    /// Add topic aliases, or change the prefixes of existing ones
    AddTopicAliases(ChangeAliases),
    /// Remove topic aliases by name
    RemoveTopicAliases(ChangeAliases),
    /// Show which free topics a device may use, and the rules that say so; or ask about one topic
    #[command(after_help = "Examples:\n  \
        rookery device rights pump-1\n  \
        rookery device rights pump-1 --publish dt/pump-1/temp\n\n\
        With a question the exit code is 0 for yes and 1 for no.")]
    Rights(RightsArguments),
    /// Client certificates of a device
    #[command(subcommand)]
    Certificate(CertificateCommand<DeviceOwner>),
    /// Passwords of a device
    #[command(subcommand)]
    Password(PasswordCommand<DeviceOwner>),
}

/// A new device.
#[derive(Args, Clone, Debug)]
pub struct CreateDeviceArguments {
    #[command(flatten)]
    pub registry: RegistryOwner,
    /// Name, unique in the registry
    #[arg(value_name = "NAME", conflicts_with = "name")]
    pub positional_name: Option<String>,
    /// Name, unique in the registry
    #[arg(long)]
    pub name: Option<String>,
    /// Description
    #[arg(long)]
    pub description: Option<String>,
    /// Labels, by which topic rules select devices
    #[arg(long, value_name = "KEY=VALUE,...", value_delimiter = ',')]
    pub labels: Vec<String>,
    /// Short names for topic prefixes of the device
    #[arg(long, value_name = "ALIAS=PREFIX,...", value_delimiter = ',')]
    pub topic_aliases: Vec<String>,
    #[command(flatten)]
    pub credentials: CredentialArguments,
    #[command(flatten)]
    pub wait: AsyncArgument,
}

/// Changes of a device.
#[derive(Args, Clone, Debug)]
pub struct UpdateDeviceArguments {
    #[command(flatten)]
    pub target: Target,
    /// New name
    #[arg(long)]
    pub new_name: Option<String>,
    /// New description
    #[arg(long)]
    pub description: Option<String>,
    /// New labels; they replace all present ones
    #[arg(long, value_name = "KEY=VALUE,...", value_delimiter = ',')]
    pub labels: Option<Vec<String>>,
    /// New topic aliases; they replace all present ones
    #[arg(long, value_name = "ALIAS=PREFIX,...", value_delimiter = ',')]
    pub topic_aliases: Option<Vec<String>>,
    #[command(flatten)]
    pub wait: AsyncArgument,
}

/// A change of some aliases.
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
