//! Warns about flags whose empty value selects everything.
//!
//! An empty value usually comes from an unset shell variable. It keeps its meaning, because scripts pass optional
//! variables on purpose.

use clap::ArgMatches;

/// The command, the flag, and what an empty value means.
const SELECTORS: [(&str, &str, &str); 14] = [
    ("authenticator create", "username-prefix", "the authenticator checks all usernames"),
    ("certificate list", "registry-id", "all registries are selected"),
    ("device find", "registry-id", "all registries are selected"),
    ("export", "only-folder", "all folders are selected"),
    ("issuer create", "require", "all tokens with this issuer and audience are accepted"),
    ("message delete", "topic", "all topics are selected"),
    ("message list", "topic", "all topics are selected"),
    ("output list", "broker-id", "all outputs are selected"),
    ("output list", "registry-id", "all outputs are selected"),
    ("registry authority add", "name-pattern", "all names are accepted"),
    ("registry rule add", "devices", "the rule applies to all devices of the registry"),
    ("registry yds-export add", "mqtt-topic-filter", "all topics are selected"),
    ("session list", "client-id", "all client IDs are selected"),
    ("session list", "node", "all nodes are selected"),
];

/// The warnings for a command, such as `message delete`, with these arguments.
pub(crate) fn warnings(command: &str, arguments: &ArgMatches) -> Vec<String> {
    let selectors = SELECTORS.iter().filter(|(name, ..)| *name == command);
    let warnings = selectors.filter_map(|(_, flag, meaning)| {
        let values = arguments.get_raw(&flag.replace('-', "_"))?;
        let count = values.len();
        match values.filter(|value| value.is_empty()).count() {
            0 => None,
            empty if empty == count => Some(format!("warning: --{flag} is empty, so {meaning}")),
            _ => Some(format!("warning: a value of --{flag} is empty, so only the other values apply")),
        }
    });
    warnings.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_selector_is_a_flag_of_its_command() {
        let root = crate::command();
        for (name, flag, _) in SELECTORS {
            let command = name.split(' ').fold(&root, |parent, word| parent.find_subcommand(word).unwrap());
            let argument = command.get_arguments().find(|argument| argument.get_long() == Some(flag));
            let id = argument.map(|argument| argument.get_id().to_string());
            assert_eq!(id, Some(flag.replace('-', "_")), "{name}");
        }
    }
}
