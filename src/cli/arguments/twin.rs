//! `rookery twin`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::rollout::BulkTarget;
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
        rookery twin set pump-1 --part firmware --replace -f firmware.json\n  \
        rookery twin set --registry-name plant-7 --where 'device.labels.role == \"pump\"' '{\"interval\": 60}'")]
    Set(SetTwin),
    /// Send a device's stored config again, for example after its gateway has missed it. The twin does not change
    #[command(after_help = "Examples:\n  \
        rookery twin resend pump-1\n  \
        rookery twin resend pump-1 --part network --part firmware\n  \
        rookery twin resend --registry-name homes --where 'device.labels.hub == \"home-7\"'")]
    Resend(ResendTwin),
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

/// Arguments of `twin resend`.
#[derive(Args, Clone, Debug)]
pub struct ResendTwin {
    /// Device name or ID; omit it with --where
    #[arg(required_unless_present = "where", conflicts_with = "where")]
    pub device: Option<String>,
    /// Send config/PART instead of the main config. Repeat it for several parts; '' is the main config
    #[arg(long = "part", value_name = "PART")]
    pub parts: Vec<String>,
    #[command(flatten)]
    pub bulk: BulkTarget,
}

/// Arguments of `twin set`.
#[derive(Args, Clone, Debug)]
pub struct SetTwin {
    /// Device name or ID; omit it with --where
    #[arg(required_unless_present = "where")]
    device: Option<String>,
    /// Use the subtopics config/PART and state/PART instead of config and state
    #[arg(long)]
    pub part: Option<String>,
    /// A JSON object to merge into the config: null removes a key, and lists are replaced; `-` is standard input
    #[arg(required_unless_present_any = ["file", "where"], conflicts_with = "file")]
    json: Option<String>,
    /// Read the JSON object from a file; `-` reads standard input
    #[arg(short, long, value_name = "PATH")]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    pub text: TextArguments,
    /// Replace the whole config instead of merging
    #[arg(long, conflicts_with = "where")]
    pub replace: bool,
    /// Update only if `config_version` has this value; 0 means that no config exists
    #[arg(long, value_name = "N", conflicts_with = "where")]
    pub if_version: Option<u64>,
    #[command(flatten)]
    pub bulk: BulkTarget,
}

impl SetTwin {
    /// The device, which is empty with `--where`, and the JSON argument.
    ///
    /// # Errors
    /// A usage error if `--where` comes with a device, or without a patch.
    pub fn positionals(&self) -> Result<(&str, Option<&str>), clap::Error> {
        self.bulk.check()?;
        let (first, second) = (self.device.as_deref(), self.json.as_deref());
        if self.bulk.selection().is_none() {
            return Ok((first.unwrap_or_default(), second));
        }
        if second.is_some() || first.is_some() == self.file.is_some() {
            let rule = "--where takes no device, and needs either a JSON object or --file\n";
            return Err(clap::Error::raw(clap::error::ErrorKind::ArgumentConflict, rule));
        }
        Ok(("", first))
    }
}
