//! `rookery registry authority`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use rookery_engine::domain::device_naming::NameField;

use super::target::{ParentRegistry, RegistryOwner};

/// The values of `admit`, the default first.
pub const ADMIT: [&str; 2] = ["listed", "any"];

/// Manage CAs for just-in-time provisioning (onboarding)
#[derive(Subcommand, Clone, Debug)]
pub enum AuthorityCommand {
    /// Add the CA that issues your device certificates. Requires the global admin role
    #[command(after_help = "Example:\n  \
        rookery registry authority add factory --registry-name plant-7 \\\n    \
        --certificate-file factory-ca.pem --admit any --labels batch=2026\n\n\
        By default, the common name in a device's certificate becomes the device name.")]
    Add(NewAuthority),
    /// List a registry's CAs
    List {
        #[command(flatten)]
        owner: RegistryOwner,
    },
    /// Remove a CA. Devices that are already provisioned keep working
    #[command(alias = "delete")]
    Remove {
        /// CA name
        name: String,
        #[command(flatten)]
        owner: ParentRegistry,
    },
}

/// Arguments of `registry authority add`.
#[derive(Args, Clone, Debug)]
pub struct NewAuthority {
    /// Name, unique in the registry
    pub name: String,
    #[command(flatten)]
    pub owner: ParentRegistry,
    /// Certificate of the issuing CA, not of its root (PEM or DER); `-` reads standard input
    #[arg(long, value_name = "PATH")]
    pub certificate_file: PathBuf,
    /// Which devices to provision: `listed` accepts existing devices that never had a credential; `any` also creates
    /// missing devices
    #[arg(long, value_name = "WHOM", default_value = ADMIT[0], value_parser = ADMIT)]
    pub admit: String,
    /// Certificate field that holds the device name [default: cn]
    #[arg(long, value_name = "FIELD", value_parser = NameField::ALL.map(NameField::as_str))]
    pub name_from: Option<String>,
    /// Regular expression that must match the whole field. Its capture group, if any, is the device name
    #[arg(long, value_name = "REGEX")]
    pub name_pattern: Option<String>,
    /// Also renew certificates that were registered manually or imported, if this CA signed them for the same name
    #[arg(long)]
    pub renew_registered: bool,
    /// Labels for the devices that provisioning creates
    #[arg(long, value_name = "KEY=VALUE,...", value_delimiter = ',')]
    pub labels: Vec<String>,
    /// Maximum number of devices to provision per minute [default: 6000]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub per_minute: Option<u32>,
}
