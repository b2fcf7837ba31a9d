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
    /// Store a CA's certificate revocation list (CRL), and disconnect the listed certificates
    #[command(after_help = "Example:\n  \
        rookery registry authority revoke factory --registry-name plant-7 --crl-file factory.crl\n\n\
        Rookery fetches no lists, so run this again before the list's nextUpdate. The exit code is 1 if the list \
        is stored, but names certificates of a CA with the same subject that `authority link` has not decided about.")]
    Revoke(RevokeArguments),
    /// Say whether a CA continues another one with the same subject. Requires the global admin role
    #[command(group = clap::ArgGroup::new("decision").args(["continues", "unrelated"]).required(true))]
    Link(LinkArguments),
    /// Reject and disconnect every certificate that a CA has signed. Requires the global admin role
    #[command(after_help = "Example:\n  \
        rookery registry authority lock-out factory --registry-name plant-7 --dry-run\n\n\
        The lock-out applies in all registries and broker namespaces, and outlasts the removal of the CA. To lock out \
        a removed CA, add it again first.")]
    LockOut(LockOutArguments),
    /// Delete all revocations of a CA and end its lock-out, so that its certificates can connect again. Requires the
    /// global admin role
    ClearRevocations {
        /// CA name
        name: String,
        #[command(flatten)]
        owner: ParentRegistry,
    },
    /// Remove a CA. Devices that are already provisioned keep working, and revocations stay in force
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
    /// Provision only certificates that are meant for TLS clients, and only while the CA certificate is valid
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, action = clap::ArgAction::Set)]
    #[arg(default_value_t = true, default_missing_value = "true")]
    pub strict: bool,
    /// The CA's certificate revocation list (PEM or DER), to store with the CA; `-` reads standard input
    #[arg(long, value_name = "PATH")]
    pub crl_file: Option<PathBuf>,
    #[command(flatten)]
    pub namesake: NamesakeDecision,
    /// Labels for the devices that provisioning creates
    #[arg(long, value_name = "KEY=VALUE,...", value_delimiter = ',')]
    pub labels: Vec<String>,
    /// Maximum number of devices to provision per minute [default: 6000]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub per_minute: Option<u32>,
}

/// How a CA relates to the registry's other CAs with the same subject.
#[derive(Args, Clone, Debug)]
pub struct NamesakeDecision {
    /// The CA with the same subject whose key this one replaces. The CRLs of either key then cover both
    #[arg(long, value_name = "CA", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub continues: Option<String>,
    /// The CA continues no other CA, although one may have the same subject
    #[arg(long, conflicts_with = "continues")]
    pub unrelated: bool,
}

/// Arguments of `registry authority link`.
#[derive(Args, Clone, Debug)]
pub struct LinkArguments {
    /// CA name
    pub name: String,
    #[command(flatten)]
    pub owner: ParentRegistry,
    #[command(flatten)]
    pub namesake: NamesakeDecision,
    /// Show what would change, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

/// Arguments of `registry authority lock-out`.
#[derive(Args, Clone, Debug)]
pub struct LockOutArguments {
    /// CA name
    pub name: String,
    #[command(flatten)]
    pub owner: ParentRegistry,
    /// Count the affected devices, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// End the lock-out. The CA's CRLs stay in force
    #[arg(long)]
    pub undo: bool,
}

/// Arguments of `registry authority revoke`.
#[derive(Args, Clone, Debug)]
pub struct RevokeArguments {
    /// CA name
    pub name: String,
    #[command(flatten)]
    pub owner: ParentRegistry,
    /// One or more complete or delta lists that the CA has signed (PEM or DER, up to 3 MiB); `-` reads standard input
    #[arg(long, value_name = "PATH")]
    pub crl_file: PathBuf,
    /// Show what would change, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Keep provisioning after the list's nextUpdate, for a CA that has stopped publishing. Requires the global admin
    /// role
    #[arg(long)]
    pub no_deadline: bool,
}
