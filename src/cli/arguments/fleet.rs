//! `rookery apply` and `rookery export`.

use std::path::PathBuf;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use rookery_engine::domain::labels::{LabelError, Labels};

use super::text::TextArguments;

/// Create or update resources from a fleet file
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
What somebody changed or deleted outside a fleet file is skipped and reported, and the rest is
applied. The whole file is validated before any change is made. You can safely repeat a run.
Example (see docs/devices/fleet-files.md):

  registries:
    - name: plant-7
      devices:
        - {name: pump-1, certificates: [{file: certs/pump-1.pem}]}

Exit codes: 0 success, 1 errors or skipped changes, 3 if --dry-run would change or skip anything.")]
pub struct ApplyArguments {
    /// Fleet file (YAML or JSON), a directory of *.yaml files, or - for standard input
    #[arg(short = 'f', long, value_name = "PATH")]
    pub file: PathBuf,
    /// Show the plan without changing anything
    #[arg(long)]
    pub dry_run: bool,
    /// Also delete the unlisted devices, outputs, credentials, issuers and authenticators of each kind whose key the
    /// file has, and take back the keys that this file stated before and now omits
    #[arg(long)]
    pub prune: bool,
    /// Change nothing if --prune would delete more than this many devices, outputs and credentials
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub deletions_max: u32,
    /// Also skip the devices and credentials that --prune has removed
    #[arg(long)]
    pub no_revive: bool,
    /// Bring back what was deleted outside a fleet file: for the named objects (ID, NAME or REGISTRY/NAME), or for all.
    /// Name the registry for its rules and CAs [default: skip it]
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', num_args = 0..=1, require_equals = true)]
    #[arg(value_parser = NonEmptyStringValueParser::new(), conflicts_with = "no_revive")]
    pub restore_revoked: Option<Vec<String>>,
    /// Limit --restore-revoked to what was deleted within this time, such as 2h
    #[arg(long, value_name = "DURATION", requires = "restore_revoked", value_parser = crate::period::lifetime)]
    pub deleted_within: Option<u32>,
    /// Overwrite the values that were changed outside a fleet file: of the named objects, or of all. Enables a disabled
    /// device or registry only if it is named [default: skip them]
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', num_args = 0..=1, require_equals = true)]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub overwrite: Option<Vec<String>>,
    /// Treat the listed passwords of these objects as new, even if deleted or pruned ones had the same names
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    pub new_passwords: Vec<String>,
    /// Leave these labels of existing devices as they are, in addition to `kept_labels`
    #[arg(long, value_name = "KEY,...", value_delimiter = ',', value_parser = label_key)]
    pub keep_labels: Vec<String>,
    /// Allow a lower session expiry or queue limit that deletes queued messages, or a new name for a gateway's child:
    /// of the named objects, or of all. --prune deletes a named output with its messages, and a named alarm rule with
    /// its alarms
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', num_args = 0..=1, require_equals = true)]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub discard: Option<Vec<String>>,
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
