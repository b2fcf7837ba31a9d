//! `rookery alarm`.

use clap::{Args, Subcommand};
use rookery_engine::domain::alarm::MUTE_S_MAX;
use rookery_engine::domain::amount::{self, TIME_UNITS};

use super::LimitArgument;
use super::target::MaybeRegistry;

/// List, acknowledge, clear and mute the alarms of devices
///
/// An alarm rule is an output with the target `alarm`. Define it in a fleet file (docs/devices/alarms.md).
#[derive(Subcommand, Clone, Debug)]
pub enum AlarmCommand {
    /// List the active alarms: critical first, and then newest first
    ///
    /// The problems of rules and the number of muted alarms go to standard error.
    List(ListAlarms),
    /// Acknowledge raised alarms; they stay active until they clear
    #[command(
        visible_alias = "acknowledge",
        override_usage = "rookery alarm ack [OPTIONS] [NAME] <DEVICE...|--all>",
        after_help = "Examples:\n  \
        rookery alarm ack too-hot pump-1 pump-2\n  \
        rookery alarm ack --all --severity warning --search north"
    )]
    Ack(SelectedAlarms),
    /// Clear alarms; a device's next matching message starts a new one
    ///
    /// For the devices that you name, this also ends pending and muted alarms.
    #[command(override_usage = "rookery alarm clear [OPTIONS] [NAME] <DEVICE...|--all>")]
    Clear(SelectedAlarms),
    /// Mute devices for a time; alarms that still hold afterwards are raised again
    #[command(after_help = "Examples:\n  \
        rookery alarm mute freezer-1 --for 2h --comment defrosting\n  \
        rookery alarm mute --where 'device.labels.site == \"riga\"' --name offline --for 1d")]
    Mute(MuteDevices),
    /// End mutes early
    Unmute(MutedDevices),
    /// List the muted devices
    Mutes(ListMutes),
}

/// Narrows a selection of alarms.
#[derive(Args, Clone, Debug)]
pub struct AlarmFilters {
    /// Only the alarms with this severity
    #[arg(long, value_parser = ["info", "warning", "critical"])]
    pub severity: Option<String>,
    /// Only the alarms whose device, key or labels contain this text
    #[arg(long, value_name = "TEXT")]
    pub search: Option<String>,
}

/// Arguments of `alarm list`.
#[derive(Args, Clone, Debug)]
pub struct ListAlarms {
    #[command(flatten)]
    pub registry: MaybeRegistry,
    /// Only the alarms of this device
    #[arg(long, value_name = "NAME|ID")]
    pub device: Option<String>,
    /// Only the alarms of rules with this name
    #[arg(long)]
    pub name: Option<String>,
    #[command(flatten)]
    pub filters: AlarmFilters,
    /// Only the alarms in this state
    #[arg(long, value_parser = ["pending", "raised", "acknowledged", "muted"], conflicts_with = "pending")]
    pub state: Option<String>,
    /// Also list the alarms that are waiting for their rule's `for`
    #[arg(long)]
    pub pending: bool,
    /// Print a line for each active alarm, and then for each change; reconnects by itself
    #[arg(long, conflicts_with_all = ["state", "pending", "limit"])]
    pub watch: bool,
    #[command(flatten)]
    pub limit: LimitArgument,
}

/// The alarms to acknowledge or clear.
#[derive(Args, Clone, Debug)]
pub struct SelectedAlarms {
    /// Name of the alarm rule; omit it for all rules
    #[arg(required_unless_present = "all")]
    pub name: Option<String>,
    /// Device names or IDs
    #[arg(value_name = "DEVICE")]
    pub devices: Vec<String>,
    /// The active alarms of all devices, in one registry
    #[arg(long, conflicts_with = "devices")]
    pub all: bool,
    /// Only the alarms with this key
    #[arg(long)]
    pub key: Option<String>,
    #[command(flatten)]
    pub filters: AlarmFilters,
    #[command(flatten)]
    pub registry: MaybeRegistry,
}

/// The devices to mute or unmute.
#[derive(Args, Clone, Debug)]
pub struct MutedDevices {
    /// Device names or IDs
    #[arg(value_name = "DEVICE", required_unless_present = "condition")]
    pub devices: Vec<String>,
    /// The devices of one registry that match this expression now (docs/devices/search.md)
    #[arg(long = "where", value_name = "EXPRESSION", conflicts_with = "devices")]
    pub condition: Option<String>,
    /// Only for the rule with this name
    #[arg(long)]
    pub name: Option<String>,
    #[command(flatten)]
    pub registry: MaybeRegistry,
}

/// Arguments of `alarm mute`.
#[derive(Args, Clone, Debug)]
pub struct MuteDevices {
    #[command(flatten)]
    pub selected: MutedDevices,
    /// For how long, such as 30m or 2h, up to 30d
    #[arg(long = "for", value_name = "DURATION", value_parser = mute_seconds)]
    pub duration_s: u64,
    /// The reason, for `alarm mutes` and the audit log
    #[arg(long, value_name = "TEXT")]
    pub comment: Option<String>,
}

/// Arguments of `alarm mutes`.
#[derive(Args, Clone, Debug)]
pub struct ListMutes {
    #[command(flatten)]
    pub registry: MaybeRegistry,
    /// Only the mutes of this device
    #[arg(long, value_name = "NAME|ID")]
    pub device: Option<String>,
    #[command(flatten)]
    pub limit: LimitArgument,
}

fn mute_seconds(text: &str) -> Result<u64, &'static str> {
    let seconds = amount::parse(text, &TIME_UNITS, 1).filter(|it| (1..=u64::from(MUTE_S_MAX)).contains(it));
    seconds.ok_or("must be a duration from 1s to 30d, such as 2h")
}
