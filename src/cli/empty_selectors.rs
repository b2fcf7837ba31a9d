//! Rejects empty values that would select everything, or something other than the user meant.
//!
//! An empty value usually comes from an unset shell variable.

use clap::{ArgMatches, Command};

/// Each command with the clap IDs of its selectors.
const SELECTORS: [(&str, &[&str]); 33] = [
    ("alarm ack", &["registry_id", "name", "key", "search"]),
    ("alarm clear", &["registry_id", "name", "key", "search"]),
    ("alarm list", &["registry_id", "device", "name", "search"]),
    ("alarm mute", &["registry_id", "name", "condition"]),
    ("alarm mutes", &["registry_id", "device"]),
    ("alarm unmute", &["registry_id", "name", "condition"]),
    ("audit", &["subject", "resource", "request_id"]),
    ("authenticator create", &["username_prefix"]),
    ("certificate list", &["registry_id"]),
    ("cluster transfer-leader", &["node"]),
    ("device find", &["text", "registry_id"]),
    ("export", &["only_folder"]),
    ("group list", &["name"]),
    ("issuer create", &["require"]),
    ("message delete", &["topic"]),
    ("message follow", &["topic", "client_id"]),
    ("message list", &["topic"]),
    ("node drain", &["node"]),
    ("node evacuate", &["nodes"]),
    ("node log-level", &["node"]),
    ("node snapshot", &["node"]),
    ("node status", &["node"]),
    ("node undrain", &["node"]),
    ("output dead delete", &["ids"]),
    ("output dead retry", &["ids"]),
    ("output list", &["registry_id", "broker_id"]),
    ("output resume", &["registry_id", "broker_id"]),
    ("registry authority add", &["name_pattern"]),
    ("registry rule add", &["devices"]),
    ("registry yds-export add", &["mqtt_topic_filter"]),
    ("session list", &["client_id", "node"]),
    ("twin set", &["part"]),
    ("usage", &["folder"]),
];

/// The usage error for the first empty selector of the command that `root` has parsed into `matches`.
pub(crate) fn find(root: &Command, matches: &ArgMatches) -> Option<String> {
    let levels = std::iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand());
    let (words, arguments): (Vec<_>, Vec<_>) = levels.unzip();
    let (name, arguments) = (words.join(" "), arguments.last()?);
    let (_, ids) = SELECTORS.iter().find(|(known, _)| *known == name)?;
    let id = ids.iter().find(|id| {
        arguments.get_raw(id).into_iter().flatten().any(|value| value.to_string_lossy().trim().is_empty())
    })?;
    let command = words.iter().try_fold(root, |parent, word| parent.find_subcommand(word))?;
    let flag = command.get_arguments().find(|argument| argument.get_id() == *id)?.get_long();
    Some(message(&flag.map_or_else(|| format!("the {id} argument"), |flag| format!("--{flag}"))))
}

/// The usage error for an empty value of `subject`.
pub(crate) fn message(subject: &str) -> String {
    format!("{subject} has an empty value: check for an unset variable, or omit it")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_selector_is_an_argument_of_its_command() {
        let root = crate::command();
        for (name, ids) in SELECTORS {
            let command = name.split(' ').fold(&root, |parent, word| parent.find_subcommand(word).unwrap());
            for id in ids {
                assert!(command.get_arguments().any(|argument| argument.get_id() == *id), "{name}: {id}");
            }
        }
    }

    /// `--devices "$UNSET"` gave a rule to every device.
    #[test]
    fn any_empty_value_is_an_error() {
        let error = |line: &str| {
            let root = crate::command();
            find(&root, &root.clone().get_matches_from(line.split(' ')))
        };
        for devices in ["--devices=", "--devices=id=a,", "--devices=id=a --devices=\r"] {
            let line = format!("rookery registries rule add plant --subscribe a {devices}");
            assert_eq!(error(&line), Some(message("--devices")), "{devices}");
        }
        assert_eq!(error("rookery node drain "), Some(message("the node argument")));
        assert_eq!(error("rookery node drain"), None);
        assert_eq!(error("rookery registry rule add plant --subscribe a --devices label.role="), None);
    }
}
