//! The clap definitions of all commands and flags. Doc comments in this module are the help text.
//!
//! Commands and flags follow `yc iot`, the CLI of Yandex IoT Core. This module only parses; it runs no commands.
//!
//! Reading order: [`server`] has `serve` and `demo`. [`registry`], [`device`] and [`broker`] share [`target`] and
//! [`credential`], and get subcommands from [`rule`], [`authority`], [`logs`] and [`presence`]. [`text`] has
//! `--encoding`. Then one file per command group: [`twin`], [`device_command`], [`fleet`], [`import`], [`message`],
//! [`mqtt`], [`cluster`], [`group`], [`queue`], [`output`], [`backup`], [`admin`] (operations and tokens), [`audit`].
//! [`usage`] also has the quotas of folders, and [`rollout`] has `--where` for bulk changes. [`alarm`] has alarms.
//! [`identity`] has issuers and authenticators, [`trace`] has client traces, and [`context`] has saved connections.

pub mod admin;
pub mod alarm;
pub mod audit;
pub mod authority;
pub mod backup;
pub mod broker;
pub mod cluster;
pub mod context;
pub mod credential;
pub mod device;
pub mod device_command;
pub mod fleet;
pub mod group;
pub mod identity;
pub mod import;
pub mod logs;
pub mod message;
pub mod mqtt;
pub mod output;
pub mod presence;
pub mod queue;
pub mod registry;
pub mod rollout;
pub mod rule;
pub mod server;
pub mod target;
pub mod text;
pub mod trace;
pub mod twin;
pub mod usage;

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use rookery_engine::input::host::hosts;

use self::context::ActiveContext;

/// API connection and output options, accepted by every command.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Connection and output")]
pub struct ClientArguments {
    /// Saved context to use; see `rookery context`. The flag overrides the variables for the endpoint, token and CA
    #[arg(long, global = true, env = "ROOKERY_CONTEXT", value_name = "NAME", hide_env_values = true)]
    pub context: Option<String>,

    /// The context that has supplied the connection settings, if any.
    #[arg(skip)]
    pub active_context: Option<ActiveContext>,

    /// Address of the server's API [default: 127.0.0.1:8443]; `http://HOST:PORT` for one without TLS
    #[arg(long, global = true, env = "ROOKERY_ENDPOINT", value_name = "HOST:PORT", hide_env_values = true)]
    pub endpoint: Option<String>,

    /// API token file [default: <DATA_DIR>/admin.token, if a data directory is given]
    #[arg(long, global = true, env = "ROOKERY_TOKEN_FILE", value_name = "PATH", hide_env_values = true)]
    pub token_file: Option<PathBuf>,

    /// CA certificate for verifying the server [default: <DATA_DIR>/pki/ca.pem]
    #[arg(long, global = true, env = "ROOKERY_CA_FILE", value_name = "PATH", hide_env_values = true)]
    pub ca_file: Option<PathBuf>,

    /// Host name to expect in the server's certificate [default: the host that is connected to]
    #[arg(long, global = true, env = "ROOKERY_TLS_NAME", value_name = "NAME", hide_env_values = true)]
    pub tls_name: Option<String>,

    /// Data directory of a local node, from which the token and CA are read. The server must belong to its cluster
    #[arg(long, global = true, env = "ROOKERY_DATA_DIR", value_name = "DIR", hide_env_values = true)]
    pub data_dir: Option<PathBuf>,

    /// Folder in which to create, list and look up resources. A token with a single folder uses that folder
    /// [default: default]
    #[arg(long, global = true, env = "ROOKERY_FOLDER_ID", value_name = "ID", hide_env_values = true)]
    pub folder_id: Option<String>,

    /// Fail if a change would leave the selected folder. With `=false`, IDs work in every folder [default: true if you
    /// select a folder]
    #[arg(long, global = true, env = "ROOKERY_STRICT_FOLDER", hide_env_values = true, value_name = "BOOL",
          num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub strict_folder: Option<FolderStrictness>,

    /// Output format
    #[arg(short = 'o', long, alias = "output", global = true, value_enum, default_value_t = Format::Text)]
    pub format: Format,

    /// Maximum number of attempts while the server is unavailable
    #[arg(long, global = true, value_name = "N", default_value_t = 5,
          value_parser = clap::value_parser!(u32).range(1..=100))]
    pub retry: u32,

    /// Allow stale reads, even from a node that has lost contact with its cluster
    #[arg(long, global = true)]
    pub stale: bool,

    /// Skip confirmation prompts. Without a terminal, a protected context needs this for far-reaching changes
    #[arg(long, short = 'y', global = true)]
    pub yes: bool,
}

impl ClientArguments {
    /// Whether the user specified a token source, which takes precedence over a saved login.
    pub fn selects_token(&self) -> bool {
        self.token_file.is_some() || self.data_dir.is_some()
    }

    /// Whether a protected context is in use.
    pub fn is_protected(&self) -> bool {
        self.active_context.as_ref().is_some_and(|context| context.is_protected)
    }

    /// The host in `--tls-name`, which may have been copied with a port or a scheme.
    pub fn tls_name(&self) -> Option<&str> {
        self.tls_name.as_deref().and_then(|name| hosts(name).next())
    }
}

/// When a change must stay in the selected folder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FolderStrictness {
    /// If a flag, a variable or a context selects the folder.
    #[default]
    IfSelected,
    /// Even if the folder is only the default, and even if the token cannot find the target.
    Always,
    Never,
}

/// Never fails, because `serve` sees the variable too. Only a clear "no" turns the check off.
impl From<&str> for FolderStrictness {
    fn from(text: &str) -> Self {
        match text.trim().to_lowercase().as_str() {
            "" => Self::IfSelected,
            "false" | "f" | "no" | "n" | "off" | "0" => Self::Never,
            _ => Self::Always,
        }
    }
}

/// The output formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Tables for lists, YAML for single objects. Columns that do not fit the terminal are omitted
    Text,
    /// YAML
    Yaml,
    /// JSON with the field names of the API (snake_case); lists are arrays
    Json,
    /// JSON with the field names of the REST API (camelCase)
    JsonRest,
}

/// Whether to wait for the result of a change.
#[derive(Args, Clone, Copy, Debug)]
pub struct AsyncArgument {
    /// Print the operation instead of waiting for its result
    #[arg(long = "async")]
    pub no_wait: bool,
}

/// How many entries to list.
#[derive(Args, Clone, Copy, Debug)]
pub struct LimitArgument {
    /// Maximum number of entries to list [default: all]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: Option<u32>,
}

/// The scope and length of a list of registries, devices or brokers.
#[derive(Args, Clone, Copy, Debug)]
pub struct FolderListArguments {
    /// List all folders that the token may read, not only the selected folder
    #[arg(short = 'A', long)]
    pub all_folders: bool,
    #[command(flatten)]
    pub limit: LimitArgument,
}
