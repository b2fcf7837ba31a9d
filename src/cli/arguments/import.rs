//! `rookery import`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::text::TextArguments;

/// Make a fleet file out of what another product exports, for `rookery apply`. Calls no server
#[derive(Subcommand, Clone, Debug)]
pub enum ImportCommand {
    /// Yandex IoT Core: the folder that the vendor's migration guide makes, or a backup of its support
    #[command(after_help = "\
Ids, names, aliases and certificates stay as they are, so devices need the new host and CA only.
Files may be JSON or YAML, in any folders, under any names.

Example:
  rookery import yandex iot-export/ --out fleet/
  rookery apply -f fleet/ --dry-run")]
    Yandex(YandexArguments),
    /// A table of devices, as spreadsheets and scripts write it
    #[command(after_help = "\
Columns with these names are taken as they are, others with --map: id, name, description, created_at, label.KEY, alias.ALIAS,
certificate_file, certificate_pem, certificate_sha256, password, password_file, password_hash. Passwords are hashed.

Example:
  rookery import csv devices.csv --map name=Serial --map label.site=Plant --registry-name plant-7")]
    Csv(CsvArguments),
    /// Mosquitto: logins with their passwords, and their access lists
    #[command(after_help = "\
Devices keep their user names and passwords. Passwords that were made by Mosquitto before 2.0 are protected too weakly to be
kept; the report names them.

Examples:
  rookery import mosquitto --conf /etc/mosquitto/mosquitto.conf --registry-name plant-7
  rookery import mosquitto --passwords /etc/mosquitto/passwd --acl /etc/mosquitto/acl --registry-name plant-7")]
    Mosquitto(MosquittoArguments),
    /// AWS IoT Core: things with their certificates, and the usual policies
    #[command(after_help = "\
Reads what these commands of `aws iot` print, each output in a file of its own: list-things, describe-certificate, get-policy; and
with the name of the thing or policy at the end of the file's name: list-thing-principals, list-targets-for-policy; and in
group-NAME.json: list-things-in-thing-group --recursive. The manual has them ready to copy.

Example:
  rookery import aws aws-export/ --registry-name plant-7")]
    Aws(AwsArguments),
}

/// Where the fleet file goes.
#[derive(Args, Clone, Debug)]
pub struct Destination {
    /// Folder for fleet.yaml, the devices and report.md, which says what is missing and what to do
    #[arg(long, value_name = "DIR", default_value = "fleet")]
    pub out: PathBuf,
    /// Replace files of an earlier import that are different
    #[arg(long)]
    pub overwrite: bool,
    /// Have `rookery apply` make a password for each login that has no credential
    #[arg(long)]
    pub generate_passwords: bool,
}

/// The registry that devices are imported into.
#[derive(Args, Clone, Debug)]
pub struct RegistryArguments {
    /// Name of the registry to import the devices into; it may exist [default: fleet, if there is no id]
    #[arg(long, value_name = "NAME")]
    pub registry_name: Option<String>,
    /// Its id, the login of the back end [default: that of the name, or a new one]
    #[arg(long, value_name = "ID")]
    pub registry_id: Option<String>,
}

/// What to read of Yandex IoT Core.
#[derive(Args, Clone, Debug)]
pub struct YandexArguments {
    /// Folder or file of the export
    pub path: PathBuf,
    /// Id that is a registry, if nothing in the export tells it from a broker
    #[arg(long, value_name = "ID")]
    pub registry: Vec<String>,
    /// Id that is a broker, if nothing in the export tells it from a registry
    #[arg(long, value_name = "ID")]
    pub broker: Vec<String>,
    #[command(flatten)]
    pub destination: Destination,
    #[command(flatten)]
    pub text: TextArguments,
}

/// What to read of a table.
#[derive(Args, Clone, Debug)]
pub struct CsvArguments {
    /// The table, separated by commas, semicolons, tabs or bars
    pub file: PathBuf,
    /// Take a field from the column with this name, such as name=Serial or label.site=Plant; a column may give several
    #[arg(long, value_name = "FIELD=COLUMN")]
    pub map: Vec<String>,
    #[command(flatten)]
    pub registry: RegistryArguments,
    #[command(flatten)]
    pub destination: Destination,
    #[command(flatten)]
    pub text: TextArguments,
}

/// What to read of Mosquitto.
#[derive(Args, Clone, Debug)]
pub struct MosquittoArguments {
    /// mosquitto.conf, which names the other files
    #[arg(long, value_name = "FILE", conflicts_with_all = ["passwords", "acl", "dynsec"])]
    pub conf: Option<PathBuf>,
    /// The file of `password_file`; repeat it for several, and a user keeps its password of each
    #[arg(long, value_name = "FILE", required_unless_present_any = ["conf", "dynsec", "acl"])]
    pub passwords: Vec<PathBuf>,
    /// The file of `acl_file`
    #[arg(long, value_name = "FILE")]
    pub acl: Option<PathBuf>,
    /// The file of the dynamic security plugin
    #[arg(long, value_name = "FILE")]
    pub dynsec: Option<PathBuf>,
    /// A name for this broker, if the registry gets devices of several
    #[arg(long, value_name = "NAME", default_value = "mosquitto")]
    pub source: String,
    #[command(flatten)]
    pub registry: RegistryArguments,
    #[command(flatten)]
    pub destination: Destination,
    #[command(flatten)]
    pub text: TextArguments,
}

/// What to read of AWS IoT Core.
#[derive(Args, Clone, Debug)]
pub struct AwsArguments {
    /// Folder with the outputs of the AWS command line
    pub path: PathBuf,
    /// A name for this account and region, if the registry gets devices of several
    #[arg(long, value_name = "NAME", default_value = "aws")]
    pub source: String,
    #[command(flatten)]
    pub registry: RegistryArguments,
    #[command(flatten)]
    pub destination: Destination,
    #[command(flatten)]
    pub text: TextArguments,
}
