//! `rookery backup`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// Back up and restore a cluster
#[derive(Subcommand, Clone, Debug)]
pub enum BackupCommand {
    /// Back up the running cluster: resources, credentials, tokens and stored messages. Requires an admin token
    #[command(after_help = "\
The backup is consistent at one log index, and is verified before the file gets its final name.
It contains stored messages and hashes of passwords and tokens, so only its owner can read it.
With --key-file it is encrypted (ChaCha20-Poly1305), and leaves no plaintext file if interrupted.")]
    Create(CreateArguments),
    /// Verify every record of a backup and summarize the contents
    Verify(VerifyArguments),
    /// Restore a backup into the data directory of a new cluster's first node
    #[command(after_help = "\
Restored files belong to the directory's owner, even if you run this command as root.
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
    /// Write `rookery-YYYYMMDDThhmmssZ.backup` in this directory; useful for scheduled backups
    #[arg(long, value_name = "DIR", conflicts_with = "file")]
    pub directory: Option<PathBuf>,
    /// After a successful backup, keep only the newest N timestamped backups in the directory. After a backup
    /// with no registry or broker, only backups of the same cluster are deleted
    #[arg(long, value_name = "N", requires = "directory", value_parser = clap::value_parser!(u16).range(1..))]
    pub keep: Option<u16>,
    /// Include persistent sessions, shared subscriptions and their queued messages
    #[arg(long)]
    pub queues: bool,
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
    /// Backup file, or a directory written by `create --directory` to use its newest backup
    pub file: PathBuf,
    /// The node's data directory; must not contain node data yet
    #[arg(long, value_name = "DIR")]
    pub to: PathBuf,
    /// Move existing node data to `raft.replaced-YYYYMMDDThhmmssZ` in the same directory
    #[arg(long)]
    pub replace: bool,
    /// Pause all outputs. Use this while the original cluster is running, as in a restore drill
    ///
    /// Otherwise the bridges of the copy take over the remote sessions of the original, and consume its messages.
    /// Paused outputs still queue messages. Start each one with `rookery output resume`.
    #[arg(long)]
    pub pause_outputs: bool,
    /// Encryption.
    #[command(flatten)]
    pub key: KeyArguments,
}
