//! `rookery registry authority`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::target::RegistryOwner;

/// The values of `admit`, the default first.
pub const ADMIT: [&str; 2] = ["listed", "any"];

/// Authorities: CAs whose devices are onboarded as they first connect
#[derive(Subcommand, Clone, Debug)]
pub enum AuthorityCommand {
    /// Add the CA that directly signs the certificates of devices; needs the role admin for all folders
    #[command(after_help = "Example:\n  \
        rookery registry authority add factory --registry-name plant-7 \\\n    \
        --certificate-file factory-ca.pem --admit any --labels batch=2026\n\n\
        The common name of a device's certificate is the name of the device.")]
    Add(NewAuthority),
    /// List the authorities
    List {
        #[command(flatten)]
        owner: RegistryOwner,
    },
    /// Stop onboarding by an authority; its devices stay
    #[command(alias = "delete")]
    Remove {
        /// Name of the authority
        name: String,
        #[command(flatten)]
        owner: RegistryOwner,
    },
}

/// A new authority.
#[derive(Args, Clone, Debug)]
pub struct NewAuthority {
    /// Name, unique in the registry
    pub name: String,
    #[command(flatten)]
    pub owner: RegistryOwner,
    /// File with the certificate (PEM or DER): that of the intermediate CA, not of its root; `-` is standard input
    #[arg(long, value_name = "PATH")]
    pub certificate_file: PathBuf,
    /// Whom to onboard: `listed` devices, which exist and never had a credential, or `any`, creating the others
    #[arg(long, value_name = "WHOM", default_value = ADMIT[0], value_parser = ADMIT)]
    pub admit: String,
    /// Labels of the devices that it creates
    #[arg(long, value_name = "KEY=VALUE,...", value_delimiter = ',')]
    pub labels: Vec<String>,
    /// Most devices to onboard in a minute [default: 6000]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub per_minute: Option<u32>,
}
