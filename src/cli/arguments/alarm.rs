//! `rookery alarm`.

use clap::{Args, Subcommand};

use super::LimitArgument;
use super::target::MaybeRegistry;

/// List, acknowledge and clear the alarms of devices
///
/// An alarm rule is an output with the target `alarm`. Define it in a fleet file (docs/devices/alarms.md).
#[derive(Subcommand, Clone, Debug)]
pub enum AlarmCommand {
    /// List the active alarms
    List(ListAlarms),
    /// Acknowledge raised alarms; they stay active until they clear
    #[command(visible_alias = "acknowledge")]
    Ack(SelectedAlarms),
    /// Clear active alarms; a device's next matching message starts a new one
    Clear(SelectedAlarms),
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
    /// Also list the alarms that are waiting for their rule's `for`
    #[arg(long)]
    pub pending: bool,
    #[command(flatten)]
    pub limit: LimitArgument,
}

/// The alarms of one rule.
#[derive(Args, Clone, Debug)]
pub struct SelectedAlarms {
    /// Name of the alarm rule
    pub name: String,
    /// Device names or IDs
    #[arg(value_name = "DEVICE", required_unless_present = "all")]
    pub devices: Vec<String>,
    /// All devices with this alarm, in one registry
    #[arg(long, conflicts_with = "devices")]
    pub all: bool,
    #[command(flatten)]
    pub registry: MaybeRegistry,
}
