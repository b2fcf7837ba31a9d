//! `rookery apply` and `rookery export`.

use std::path::PathBuf;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use rookery_engine::domain::labels::{LabelError, Labels};

use super::text::TextArguments;

/// Create or update resources from a fleet file
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Resources that the file does not mention are left unchanged. The whole file is validated before
any change is made. Applying is idempotent, so you can safely repeat an interrupted run.
Example (see docs/devices/fleet-files.md):

  registries:
    - name: plant-7
      devices:
        - {name: pump-1, certificates: [{file: certs/pump-1.pem}]}

Exit codes: 0 success, 1 errors or skipped changes, 3 if --dry-run found changes.")]
pub struct ApplyArguments {
    /// Fleet file (YAML or JSON), a directory of *.yaml files, or - for standard input
    #[arg(short = 'f', long, value_name = "PATH")]
    pub file: PathBuf,
    /// Show the plan without changing anything
    #[arg(long)]
    pub dry_run: bool,
    /// Also delete the devices, outputs, credentials, issuers and authenticators that the file omits. Affects only
    /// kinds whose key the file has, such as `devices: []`, and the credentials of listed devices
    #[arg(long)]
    pub prune: bool,
    /// Change nothing if --prune would delete more than this many devices, outputs and credentials
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub deletions_max: u32,
    /// Change nothing if the file lists a deleted or pruned device or credential
    #[arg(long)]
    pub no_revive: bool,
    /// Bring back the deleted devices and credentials that the file lists: all, or those of the named objects (ID, NAME
    /// or REGISTRY/NAME) [default: skip them]
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', num_args = 0..=1, require_equals = true)]
    #[arg(value_parser = NonEmptyStringValueParser::new(), conflicts_with = "no_revive")]
    pub restore_revoked: Option<Vec<String>>,
    /// Leave these labels of existing devices as they are, in addition to `kept_labels`. The file sets all others
    #[arg(long, value_name = "KEY,...", value_delimiter = ',', value_parser = label_key)]
    pub keep_labels: Vec<String>,
    /// Allow a lower session expiry or queue limit that deletes queued messages
    #[arg(long)]
    pub discard: bool,
    /// CSV file to append generated passwords to (`generate: true`); readable only by its owner
    #[arg(long, value_name = "PATH")]
    pub secrets_out: Option<PathBuf>,
    #[command(flatten)]
    pub text: TextArguments,
}

fn label_key(key: &str) -> Result<String, LabelError> {
    Labels::parse([(key, "")]).map(|_| key.to_owned())
}

/// Export all registries, devices and brokers as a fleet file
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Applying the file to an empty cluster recreates the fleet with the same IDs, certificates and
passwords. Keep the file private: it contains password hashes. Use --format json for JSON.")]
pub struct ExportArguments {
    /// File to create, readable only by its owner; must not exist [default: standard output]
    #[arg(long, value_name = "PATH")]
    pub out: Option<PathBuf>,
    /// Omit password hashes and the values of HTTP headers
    #[arg(long)]
    pub without_passwords: bool,
    /// Export only this folder; required if your token is limited to several folders
    #[arg(long, value_name = "FOLDER")]
    pub only_folder: Option<String>,
}
