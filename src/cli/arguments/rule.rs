//! `rookery registry rule` and `rookery device rights`.

use clap::error::ErrorKind;
use clap::{Args, Subcommand};

use super::target::{MaybeRegistry, Reference, RegistryOwner, Target};

/// Manage topic rules (ACL): which devices, users and services can use which topics
#[derive(Subcommand, Clone, Debug)]
pub enum RuleCommand {
    /// Add a rule. It takes effect immediately, even for connected devices
    #[command(after_help = "Examples:\n  \
        rookery registry rule add plant-7 --publish 'dt/{name}/#' --subscribe 'cmd/{name}/#'\n  \
        rookery registry rule add plant-7 --devices label.role=display --subscribe 'dt/#' --subscribe '{except}dt/+/key'\n  \
        rookery registry rule add homes --devices type=user --subscribe '$devices/[owner={name}]/state'")]
    Add(AddRule),
    /// List the rules
    List {
        #[command(flatten)]
        owner: RegistryOwner,
    },
    /// Remove rules. This takes effect immediately, even for connected devices
    #[command(override_usage = "rookery registry rule remove [OPTIONS] [REGISTRY] <NUMBER>...")]
    Remove(RemoveRules),
}

/// The rules to remove. Clap cannot put an optional positional argument before a list, so both share one list.
#[derive(Args, Clone, Debug)]
pub struct RemoveRules {
    #[command(flatten)]
    registry: MaybeRegistry,
    /// Rule numbers from `rule list`. Put the registry name or ID first, unless you pass it with a flag
    #[arg(required = true, value_name = "NUMBER")]
    words: Vec<String>,
}

impl RemoveRules {
    /// The registry and the rule numbers, or a usage error.
    pub fn parse(&self) -> Result<(Reference, Vec<u32>), clap::Error> {
        let (registry, numbers) = match (self.registry.reference(), self.words.as_slice()) {
            (Some(registry), numbers) => (registry, numbers),
            (None, [name, numbers @ ..]) if !numbers.is_empty() => (Reference::Either(name.clone()), numbers),
            (None, _) => {
                let text = "a registry and at least one rule number are required\n";
                return Err(clap::Error::raw(ErrorKind::MissingRequiredArgument, text));
            }
        };
        let numbers = numbers.iter().map(|word| {
            word.parse::<u32>().ok().filter(|number| *number > 0).ok_or_else(|| {
                let text = format!("a rule number must be a positive integer (got {word:?})\n");
                clap::Error::raw(ErrorKind::InvalidValue, text)
            })
        });
        Ok((registry, numbers.collect::<Result<_, _>>()?))
    }
}

/// A new rule.
#[derive(Args, Clone, Debug)]
pub struct AddRule {
    #[command(flatten)]
    pub owner: RegistryOwner,
    /// Topics that devices can publish to; can be repeated. {id}, {name}, {label.KEY} and {client_id} expand to each
    /// client's values. {except}PATTERN removes topics from the other patterns of this flag
    #[arg(long, value_name = "PATTERN", required_unless_present = "subscribe")]
    pub publish: Vec<String>,
    /// Topics that devices can subscribe to, in the same format; can be repeated
    #[arg(long, value_name = "PATTERN")]
    pub subscribe: Vec<String>,
    /// Select devices by `type`, `id`, `name` or `label.KEY`. Without this flag the rule applies to every device in the
    /// registry. It applies to users or services only with type=user or type=service
    #[arg(long, value_name = "KEY=VALUE,...", value_delimiter = ',')]
    pub devices: Vec<String>,
    /// Comment to show with the rule
    #[arg(long)]
    pub note: Option<String>,
}

/// Arguments of `device rights`.
#[derive(Args, Clone, Debug)]
pub struct RightsArguments {
    #[command(flatten)]
    pub target: Target,
    /// Check whether the device can publish to this topic
    #[arg(long, value_name = "TOPIC", conflicts_with = "subscribe")]
    pub publish: Option<String>,
    /// Check what the device would receive with this filter
    #[arg(long, value_name = "FILTER")]
    pub subscribe: Option<String>,
    /// Client ID to use for {client_id} in the rules
    #[arg(long, value_name = "ID")]
    pub client_id: Option<String>,
}
