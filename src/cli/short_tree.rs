//! A command tree with only the command that the first argument names. Building the whole tree takes an eighth of a
//! call. Help and usage errors always come from the whole tree.

use std::ffi::OsString;

use clap::{ArgMatches, Args as _, Command, Subcommand};

use crate::arguments::ClientArguments;
use crate::arguments::admin::{OperationCommand, TokenCommand};
use crate::arguments::alarm::AlarmCommand;
use crate::arguments::broker::BrokerCommand;
use crate::arguments::cluster::{ClusterCommand, NodeCommand, SessionCommand};
use crate::arguments::device::DeviceCommand;
use crate::arguments::device_command::MailboxAction;
use crate::arguments::message::MessageCommand;
use crate::arguments::mqtt::MqttCommand;
use crate::arguments::output::OutputCommand;
use crate::arguments::presence::StatusArguments;
use crate::arguments::registry::RegistryCommand;
use crate::arguments::rollout::RolloutSubcommand;
use crate::arguments::twin::TwinCommand;

/// Adds a command's arguments or subcommands.
type Definition = fn(Command) -> Command;

/// The commands that scripts call in loops. Any other command is parsed by the whole tree.
const FREQUENT: [(&str, Definition); 16] = [
    ("alarm", group::<AlarmCommand>),
    ("broker", group::<BrokerCommand>),
    ("cluster", group::<ClusterCommand>),
    ("command", group::<MailboxAction>),
    ("device", group::<DeviceCommand>),
    ("message", group::<MessageCommand>),
    ("mqtt", group::<MqttCommand>),
    ("node", group::<NodeCommand>),
    ("operation", group::<OperationCommand>),
    ("output", group::<OutputCommand>),
    ("registry", group::<RegistryCommand>),
    ("rollout", group::<RolloutSubcommand>),
    ("session", group::<SessionCommand>),
    ("status", StatusArguments::augment_args),
    ("token", group::<TokenCommand>),
    ("twin", group::<TwinCommand>),
];

fn group<S: Subcommand>(command: Command) -> Command {
    S::augment_subcommands(command.subcommand_required(true).arg_required_else_help(true))
}

fn tree(name: &'static str, define: Definition) -> Command {
    let root = ClientArguments::augment_args(Command::new("rookery"));
    crate::with_common_flags(root.subcommand(define(Command::new(name))))
}

/// The short tree and its matches, if the command line is a valid call of a frequent command.
pub(crate) fn parse(words: &[OsString]) -> Option<(Command, ArgMatches)> {
    let (name, define) =
        FREQUENT.into_iter().find(|(name, _)| words.get(1).is_some_and(|word| word == name))?;
    let mut root = tree(name, define);
    let matches = root.try_get_matches_from_mut(words).ok()?;
    Some((root, matches))
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;

    use super::*;

    /// Everything that decides how a command and its subcommands parse.
    fn grammar(command: &Command) -> Vec<String> {
        let arguments = command.get_arguments().map(|argument| format!("{argument:?}"));
        let groups = command.get_groups().map(|group| format!("{group:?}"));
        let own = format!("{} {}", command.get_name(), command.is_subcommand_required_set());
        let inner = command.get_subcommands().flat_map(grammar);
        arguments.chain(groups).chain([own]).chain(inner).collect()
    }

    #[test]
    fn a_short_tree_has_the_grammar_of_the_whole_tree() {
        let whole = crate::command();
        for (name, define) in FREQUENT {
            let short = tree(name, define);
            let [short, whole] = [&short, &whole].map(|root| grammar(root.find_subcommand(name).unwrap()));
            assert_eq!(short, whole, "{name}");
        }
    }

    #[test]
    fn only_valid_calls_are_parsed() {
        let words = |line: &str| line.split(' ').map(OsString::from).collect::<Vec<_>>();
        for line in [
            "rookery device get d --format json",
            "rookery mqtt --data-dir d publish -t a -m 1",
            "rookery status",
        ] {
            let (_, matches) = parse(&words(line)).unwrap();
            let whole = crate::command().try_get_matches_from(words(line)).unwrap();
            let [short, whole] =
                [matches, whole].map(|it| format!("{:?}", crate::Cli::from_arg_matches(&it).unwrap()));
            assert_eq!(short, whole, "{line}");
        }
        for line in
            ["rookery", "rookery device", "rookery device get -h", "rookery device gte", "rookery serve"]
        {
            assert!(parse(&words(line)).is_none(), "{line}");
        }
    }
}
