//! `rookery import`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use super::text::TextArguments;

/// Convert Mosquitto, AWS, Yandex or CSV data to a fleet file, offline
#[derive(Subcommand, Clone, Debug)]
pub enum ImportCommand {
    /// Import a Yandex IoT Core export, or a backup from Yandex support
    #[command(after_help = "\
IDs, names, aliases and certificates are preserved, so devices need only the new host and CA.
Files may be JSON or YAML, in any folders, under any names.

Example:
  rookery import yandex iot-export/ --out fleet/
  rookery apply -f fleet/ --dry-run")]
    Yandex(YandexArguments),
    /// Import a table of devices from a spreadsheet or script
    #[command(after_help = "\
These columns are recognized (use --map for other names): id, name, description, created_at, enabled, disabled,
label.KEY, alias.ALIAS, certificate_file, certificate_pem, certificate_sha256, password, password_file,
password_hash. Passwords are hashed.

Examples:
  rookery import csv devices.csv --map name=Serial --map label.site=Plant --registry-name plant-7
  rookery import csv users.csv --map id=user_id --map name=user_id --hash-algorithm sha256 --salt-position suffix")]
    Csv(CsvArguments),
    /// Import Mosquitto users, passwords and ACLs
    #[command(after_help = "\
Devices keep their usernames and passwords. Hashes from before Mosquitto 2.0 need
--keep-sha512-hashes; otherwise the report lists the affected users.

Examples:
  rookery import mosquitto --conf /etc/mosquitto/mosquitto.conf --registry-name plant-7
  rookery import mosquitto --passwords /etc/mosquitto/passwd --acl /etc/mosquitto/acl --registry-name plant-7")]
    Mosquitto(MosquittoArguments),
    /// Import AWS IoT Core things, certificates and common policies
    #[command(after_help = "\
Save the output of each `aws iot` command to a separate file (the manual has a script):
  list-things, describe-certificate, get-policy    any file name
  list-thing-principals, list-targets-for-policy   file name ends with the thing or policy name
  list-things-in-thing-group --recursive           group-NAME.json

Example:
  rookery import aws aws-export/ --registry-name plant-7")]
    Aws(AwsArguments),
}

/// Output options shared by all importers.
#[derive(Args, Clone, Debug)]
pub struct Destination {
    /// Output directory for fleet.yaml, the devices, and report.md, which lists what could not be imported
    #[arg(long, value_name = "DIR", default_value = "fleet")]
    pub out: PathBuf,
    /// Overwrite files from an earlier import
    #[arg(long)]
    pub overwrite: bool,
    /// Have `rookery apply` generate a password for each identity that has no credentials
    #[arg(long)]
    pub generate_passwords: bool,
    /// Import even though this allows more than the source did; the error names the kind. Can be repeated
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    pub accept: Vec<WiderAccess>,
}

/// A way in which an import allows what its source rejected.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum WiderAccess {
    PasswordWithoutCertificate,
    AnyClientId,
    LostDenials,
    UnusedColumns,
    UnknownCertificates,
    DeletedResources,
}

/// The registry that devices are imported into.
#[derive(Args, Clone, Debug)]
pub struct RegistryArguments {
    /// Name of the new or existing registry to import into [default: fleet, if there is no id]
    #[arg(long, value_name = "NAME")]
    pub registry_name: Option<String>,
    /// Registry ID, which is the backend's username [default: that of the name, or a new one]
    #[arg(long, value_name = "ID")]
    pub registry_id: Option<String>,
}

/// Arguments of `import yandex`.
#[derive(Args, Clone, Debug)]
pub struct YandexArguments {
    /// Exported directory or file
    pub path: PathBuf,
    /// Treat this ID as a registry if the export is ambiguous
    #[arg(long, value_name = "ID")]
    pub registry: Vec<String>,
    /// Treat this ID as a broker if the export is ambiguous
    #[arg(long, value_name = "ID")]
    pub broker: Vec<String>,
    #[command(flatten)]
    pub destination: Destination,
    #[command(flatten)]
    pub text: TextArguments,
}

/// Arguments of `import csv`.
#[derive(Args, Clone, Debug)]
pub struct CsvArguments {
    /// Table file, delimited by commas, semicolons, tabs or pipes
    pub file: PathBuf,
    /// Map a field to a column, such as name=Serial or label.site=Plant; one column can fill several fields
    #[arg(long, value_name = "FIELD=COLUMN")]
    pub map: Vec<String>,
    /// Algorithm of the column `password_hash`, as in EMQX; SHA-2 hashes are wrapped in Argon2id
    #[arg(long, value_name = "ALGORITHM")]
    pub hash_algorithm: Option<HashAlgorithm>,
    /// Position of the column `salt` relative to the password, for sha256 and sha512
    #[arg(long, value_name = "POSITION", requires = "hash_algorithm")]
    pub salt_position: Option<SaltSetting>,
    #[command(flatten)]
    pub registry: RegistryArguments,
    #[command(flatten)]
    pub destination: Destination,
    #[command(flatten)]
    pub text: TextArguments,
}

/// The value of `--hash-algorithm`.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum HashAlgorithm {
    Bcrypt,
    Sha256,
    Sha512,
}

/// The value of `--salt-position`.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaltSetting {
    Prefix,
    Suffix,
    Disable,
}

/// Arguments of `import mosquitto`.
#[derive(Args, Clone, Debug)]
pub struct MosquittoArguments {
    /// Path to mosquitto.conf, from which the other files are found
    #[arg(long, value_name = "FILE", conflicts_with_all = ["passwords", "acl", "dynsec"])]
    pub conf: Option<PathBuf>,
    /// Mosquitto's `password_file`; can be repeated, and users keep their passwords from every file
    #[arg(long, value_name = "FILE", required_unless_present_any = ["conf", "dynsec", "acl"])]
    pub passwords: Vec<PathBuf>,
    /// Mosquitto's `acl_file`
    #[arg(long, value_name = "FILE")]
    pub acl: Option<PathBuf>,
    /// Configuration file of the dynamic security plugin
    #[arg(long, value_name = "FILE")]
    pub dynsec: Option<PathBuf>,
    /// Keep the one-round hashes of Mosquitto 1.x (`$6$`), by wrapping them in Argon2id
    #[arg(long)]
    pub keep_sha512_hashes: bool,
    /// Name for this Mosquitto instance, if you import several into one registry
    #[arg(long, value_name = "NAME", default_value = "mosquitto")]
    pub source: String,
    #[command(flatten)]
    pub registry: RegistryArguments,
    #[command(flatten)]
    pub destination: Destination,
    #[command(flatten)]
    pub text: TextArguments,
}

/// Arguments of `import aws`.
#[derive(Args, Clone, Debug)]
pub struct AwsArguments {
    /// Directory with the output of the AWS CLI
    pub path: PathBuf,
    /// Name for this account and region, if you import several into one registry
    #[arg(long, value_name = "NAME", default_value = "aws")]
    pub source: String,
    #[command(flatten)]
    pub registry: RegistryArguments,
    #[command(flatten)]
    pub destination: Destination,
    #[command(flatten)]
    pub text: TextArguments,
}
