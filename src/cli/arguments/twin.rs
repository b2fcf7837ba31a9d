//! `rookery twin`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::text::TextArguments;

/// Read and update device twins (shadows): desired config and reported state
#[derive(Subcommand, Clone, Debug)]
pub enum TwinCommand {
    /// Show a device's desired config and reported state, and whether they are in sync
    #[command(visible_aliases = ["describe", "show"])]
    Get(NamedTwin),
    /// Update a device's desired config. The device receives the full config now, or when it next subscribes
    #[command(after_help = "Examples:\n  \
        rookery twin set pump-1 '{\"interval\": 30}'\n  \
        rookery twin set pump-1 '{\"interval\": null}'\n  \
        rookery twin set pump-1 --part firmware --replace -f firmware.json")]
    Set(SetTwin),
}

/// A twin, or a part of one.
#[derive(Args, Clone, Debug)]
pub struct NamedTwin {
    /// Device name or ID
    pub device: String,
    /// Use the subtopics config/PART and state/PART instead of config and state
    #[arg(long)]
    pub part: Option<String>,
}

/// Arguments of `twin set`.
#[derive(Args, Clone, Debug)]
pub struct SetTwin {
    #[command(flatten)]
    pub twin: NamedTwin,
    /// A JSON object to merge into the config: null removes a key, and lists are replaced; `-` is standard input
    #[arg(required_unless_present = "file", conflicts_with = "file")]
    pub json: Option<String>,
    /// Read the JSON object from a file; `-` reads standard input
    #[arg(short, long, value_name = "PATH")]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    pub text: TextArguments,
    /// Replace the whole config instead of merging
    #[arg(long)]
    pub replace: bool,
    /// Update only if `config_version` has this value; 0 means that no config exists
    #[arg(long, value_name = "N")]
    pub if_version: Option<u64>,
}
