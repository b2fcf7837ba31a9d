//! `rookery backup`.

use std::path::PathBuf;

use clap::{ArgAction, Args, Subcommand};

use crate::period;

/// Back up and restore a cluster
#[derive(Subcommand, Clone, Debug)]
pub enum BackupCommand {
    /// Back up the running cluster: resources, credentials, tokens, sessions and messages. Requires an admin token
    #[command(after_help = "\
The backup is consistent at one log index, and is verified before the file gets its final name.
It contains stored messages and hashes of passwords and tokens, so only its owner can read it.
With --key-file it is encrypted (ChaCha20-Poly1305), and leaves no plaintext file if interrupted.
If the queues cannot be read, or would leave less than a fifth of the disk free, the file has
everything else, and the exit code is 4.")]
    Create(CreateArguments),
    /// Verify every record of a backup and summarize the contents
    Verify(VerifyArguments),
    /// Restore a backup into the data directory of a new cluster's first node
    #[command(after_help = "\
Restored files belong to the directory's owner, even if you run this command as root.
The disk needs room for the restored data beside any existing data. If it has none, nothing is changed.
Start a node with this directory, then the other nodes with empty directories and --join.
The cluster gets a new ID. Tokens, passwords and client certificates come from the backup.
Unless you provide a server certificate, the node generates one, and clients must trust its CA.")]
    Restore(RestoreArguments),
}

/// Where to write a backup.
#[derive(Args, Clone, Debug)]
pub struct CreateArguments {
    /// File to write; must not exist
    #[arg(required_unless_present = "directory")]
    pub file: Option<PathBuf>,
    /// Write `rookery-YYYYMMDDThhmmssZ.backup` in this directory, for scheduled backups. `status` shows the age of the
    /// last one
    #[arg(long, value_name = "DIR", conflicts_with = "file")]
    pub directory: Option<PathBuf>,
    /// Keep only the newest N timestamped backups of this cluster and of those that it was restored from
    #[arg(long, value_name = "N", requires = "directory", value_parser = clap::value_parser!(u16).range(1..))]
    pub keep: Option<u16>,
    /// Include persistent sessions, shared subscriptions and their queued messages
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, require_equals = true,
          default_value = "true", default_missing_value = "true")]
    pub queues: bool,
    /// Give up the queues after this time, such as 5h, and save everything else; for a job that has a deadline
    #[arg(long, value_name = "TIME", value_parser = period::deadline)]
    pub queues_timeout: Option<u32>,
    /// Encryption.
    #[command(flatten)]
    pub key: KeyArguments,
}

/// The backup to check.
#[derive(Args, Clone, Debug)]
pub struct VerifyArguments {
    /// Backup file
    pub file: PathBuf,
    /// Encryption.
    #[command(flatten)]
    pub key: KeyArguments,
}

/// Whether a backup is encrypted.
#[derive(Args, Clone, Debug)]
pub struct KeyArguments {
    /// File with the encryption key, at least 32 bytes (`openssl rand -hex 32`). You need the same key to restore.
    /// Without this flag the backup is not encrypted
    #[arg(long, value_name = "FILE", env = "ROOKERY_BACKUP_KEY_FILE", hide_env_values = true)]
    pub key_file: Option<PathBuf>,
}

/// Arguments of `backup restore`.
#[derive(Args, Clone, Debug)]
pub struct RestoreArguments {
    /// Backup file, or a directory of one cluster's scheduled backups to use the newest
    pub file: PathBuf,
    /// The node's data directory; must not contain node data yet
    #[arg(long, value_name = "DIR")]
    pub to: PathBuf,
    /// Move existing node data to `raft.replaced-YYYYMMDDThhmmssZ` in the same directory
    #[arg(long)]
    pub replace: bool,
    /// Pause the outputs that connect to another system, until `rookery output resume --all`
    ///
    /// Otherwise, while the original cluster is running, the copy's bridges take over its remote sessions and consume
    /// its messages. Paused outputs still queue messages.
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, require_equals = true,
          default_value = "true", default_missing_value = "true")]
    pub pause_outputs: bool,
    /// Redeliver the queued messages. With `=false`, they and the dead letters are discarded, but sessions are kept
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, require_equals = true,
          default_value = "true", default_missing_value = "true")]
    pub queues: bool,
    /// Encryption.
    #[command(flatten)]
    pub key: KeyArguments,
}
