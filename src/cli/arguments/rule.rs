//! `rookery registry rule` and `rookery device rights`.

use clap::{Args, Subcommand};

use super::target::{RegistryOwner, Target};

/// Topic rules: which devices of a registry may use which free topics
#[derive(Subcommand, Clone, Debug)]
pub enum RuleCommand {
    /// Add a rule. It takes effect at once, also for devices that are connected
    #[command(after_help = "Examples:\n  \
        rookery registry rule add --registry-name plant-7 --publish 'dt/{name}/#' --subscribe 'cmd/{name}/#'\n  \
        rookery registry rule add --registry-name plant-7 --devices label.role=display --subscribe 'dt/#'")]
    Add(AddRule),
    /// List the rules
    List {
        #[command(flatten)]
        owner: RegistryOwner,
    },
    /// Remove rules. It takes effect at once, also for devices that are connected
    Remove {
        #[command(flatten)]
        owner: RegistryOwner,
        /// Numbers of the rules, as `rule list` shows them
        #[arg(required = true, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
        numbers: Vec<u32>,
    },
}

/// A new rule.
#[derive(Args, Clone, Debug)]
pub struct AddRule {
    #[command(flatten)]
    pub owner: RegistryOwner,
    /// Topics that the devices may publish to; {id}, {name} and {label.KEY} stand for each device's own values. May be
    /// given several times
    #[arg(long, value_name = "PATTERN", required_unless_present = "subscribe")]
    pub publish: Vec<String>,
    /// Topics that the devices may read, in the same form. May be given several times
    #[arg(long, value_name = "PATTERN")]
    pub subscribe: Vec<String>,
    /// Only devices with these values: id, name or label.KEY. Without it every device of the registry
    #[arg(long, value_name = "KEY=VALUE,...", value_delimiter = ',')]
    pub devices: Vec<String>,
    /// What the rule is for; shown where it is named
    #[arg(long)]
    pub note: Option<String>,
}

/// A device, and what is asked about it.
#[derive(Args, Clone, Debug)]
pub struct RightsArguments {
    #[command(flatten)]
    pub target: Target,
    /// Whether it may publish to this topic
    #[arg(long, value_name = "TOPIC", conflicts_with = "subscribe")]
    pub publish: Option<String>,
    /// What it gets if it subscribes to this filter
    #[arg(long, value_name = "FILTER")]
    pub subscribe: Option<String>,
}
