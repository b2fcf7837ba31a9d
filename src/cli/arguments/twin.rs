//! `rookery twin`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::text::TextArguments;

/// Twins: the stored config of a device (desired) beside its stored state (reported)
#[derive(Subcommand, Clone, Debug)]
pub enum TwinCommand {
    /// Show config and state of a device, and whether they agree
    #[command(visible_aliases = ["describe", "show"])]
    Get(NamedTwin),
    /// Change the config of a device. It gets the whole config, now or when it next subscribes
    #[command(after_help = "Examples:\n  \
        rookery twin set pump-1 '{\"interval\": 30}'\n  \
        rookery twin set pump-1 '{\"interval\": null}'\n  \
        rookery twin set pump-1 --part firmware --replace -f firmware.json")]
    Set(SetTwin),
}

/// A twin, or a part of one.
#[derive(Args, Clone, Debug)]
pub struct NamedTwin {
    /// Name or id of the device
    pub device: String,
    /// The subtopics config/PART and state/PART instead of config and state
    #[arg(long)]
    pub part: Option<String>,
}

/// A change of a config.
#[derive(Args, Clone, Debug)]
pub struct SetTwin {
    #[command(flatten)]
    pub twin: NamedTwin,
    /// A JSON object to merge into the config: null removes a key, and lists are replaced; `-` is standard input
    #[arg(required_unless_present = "file", conflicts_with = "file")]
    pub json: Option<String>,
    /// File with that object; `-` is standard input
    #[arg(short, long, value_name = "PATH")]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    pub text: TextArguments,
    /// Take the object for the whole config
    #[arg(long)]
    pub replace: bool,
    /// Change nothing and fail unless `config_version` is this; 0 means that there is no config
    #[arg(long, value_name = "N")]
    pub if_version: Option<u64>,
}
