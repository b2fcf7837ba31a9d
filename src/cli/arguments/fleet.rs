//! `rookery apply` and `rookery export`.

use std::path::PathBuf;

use clap::Args;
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

Exit codes: 0 success, 1 errors, 3 if --dry-run found changes.")]
pub struct ApplyArguments {
    /// Fleet file (YAML or JSON), a directory of *.yaml files, or - for standard input
    #[arg(short = 'f', long, value_name = "PATH")]
    pub file: PathBuf,
    /// Show the plan without changing anything
    #[arg(long)]
    pub dry_run: bool,
    /// Also delete devices, outputs and credentials that are not in the file. Affects only registries, devices and
    /// brokers that the file lists. If the file has `issuers` or `authenticators`, also deletes those that it omits
    #[arg(long)]
    pub prune: bool,
    /// Change nothing if --prune would delete more than this many devices, outputs and credentials
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub deletions_max: u32,
    /// Change nothing if the file would bring back a deleted device or credential [default: only warn]
    #[arg(long)]
    pub no_revive: bool,
    /// Also add the listed certificates that were revoked in a registry with a CA [default: skip them]
    #[arg(long, conflicts_with = "no_revive")]
    pub restore_revoked: bool,
    /// Leave these labels of existing devices as they are, whether present or absent
    #[arg(long, value_name = "KEY,...", value_delimiter = ',', value_parser = label_key)]
    pub keep_labels: Vec<String>,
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
