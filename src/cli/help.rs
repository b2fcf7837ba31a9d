//! The top-level help, which lists the commands in groups, and hints for commands known from other brokers.

use clap::Command;
use clap::error::{ContextKind, ContextValue};

/// Commands that are not listed here appear under "Other".
const GROUPS: [(&str, &[&str]); 7] = [
    ("Run a node", &["serve", "demo", "doctor", "ready"]),
    ("Devices and topics", &["registry", "device", "broker", "twin", "command", "rollout", "alarm"]),
    ("Messages", &["mqtt", "message", "output", "session", "trace", "group", "queue"]),
    ("Fleet files", &["apply", "export", "import"]),
    ("Monitoring and troubleshooting", &["status", "top", "usage", "refused", "space"]),
    ("Security", &["token", "login", "logout", "context", "issuer", "authenticator", "certificate", "audit"]),
    ("Cluster administration", &["cluster", "node", "partition", "quota", "backup"]),
];

/// Replaces clap's flat list of commands, which cannot have headings.
pub fn grouped(root: Command) -> Command {
    let style = root.get_styles().get_header();
    let mut list = String::new();
    for (heading, names) in GROUPS {
        list += &section(heading, names.iter().filter_map(|name| root.find_subcommand(name)));
    }
    let is_ungrouped =
        |command: &&Command| GROUPS.iter().all(|(_, names)| !names.contains(&command.get_name()));
    list += &section("Other", root.get_subcommands().filter(is_ungrouped));
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{style}Commands:{style:#}\n{list}\
         {style}Connection and output:{style:#}\n{{options}}{{after-help}}"
    );
    root.help_template(template)
}

fn section<'a>(heading: &str, commands: impl Iterator<Item = &'a Command>) -> String {
    let mut text = format!(" {heading}\n");
    for command in commands {
        let style = command.get_styles().get_literal();
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        text += &format!("  {style}{:<13}{style:#} {about}\n", command.get_name());
    }
    text + "\n"
}

/// Adds a suggestion to an unknown-subcommand error if Rookery has an equivalent command.
pub fn with_hint(mut error: clap::Error) -> clap::Error {
    let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidSubcommand) else { return error };
    let hint = match word.trim_end_matches('s') {
        "acl" | "rule" | "permission" => "see 'rookery registry rule' and 'rookery device permissions'",
        "user" | "passwd" | "password" => {
            "MQTT users are devices, registries and brokers: see 'rookery device create' and \
             'rookery device password'. For API users, see 'rookery token'"
        }
        "client" | "connection" => "see 'rookery session list' and 'rookery device list --status'",
        "pub" | "publish" | "sub" | "subscribe" => "see 'rookery mqtt publish' and 'rookery mqtt subscribe'",
        "bridge" | "sink" | "webhook" => "see 'rookery output'",
        "job" | "ota" | "campaign" => "see 'rookery rollout'",
        "whoami" | "profile" => "see 'rookery context show'",
        "alert" => "see 'rookery alarm'",
        "shadow" => "see 'rookery twin'",
        "version" => "use 'rookery --version'",
        _ => return error,
    };
    error.remove(ContextKind::SuggestedSubcommand);
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![hint.into()]));
    error
}
