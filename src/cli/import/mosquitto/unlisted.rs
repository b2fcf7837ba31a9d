//! The commands that admit clients which no file lists: anonymous clients, and those named by their certificates.
//!
//! An import only prints these commands. Both kinds of client widen who can connect, which the operator must decide.

use super::configuration::CertificateUsername;
use crate::import::fleet::ImportedSpace;
use crate::import::report::{ImportReport, code};
use crate::import::rights::topics::TopicSet;
use crate::import::rights::{SourceRights, is_valid_pattern};

/// More patterns are split into several commands, for readability.
const PATTERNS_PER_COMMAND_MAX: usize = 8;

const WRITE_PASSWORD: &str = r#"(umask 077; echo "Pw-$(openssl rand -hex 16)" > anonymous.password)"#;

/// The label of the devices that the CA in the printed command provisions.
const CA_LABEL: &str = "ca=mosquitto";

/// The error for a configuration without users. A broker namespace suits it better than a registry.
pub(super) fn without_users(file: &str, restricts_addresses: bool) -> String {
    let serve = serve_command(restricts_addresses);
    format!(
        "{file} has no password_file, acl_file or plugin_opt_config_file, so there are no users to import; nothing was \
         written\nTo admit clients without credentials, create a broker namespace, and restart every node with the \
         flags of the last command:\n    {WRITE_PASSWORD}\n    rookery broker create anonymous --id anonymous \
         --read-password < anonymous.password\n    {serve}"
    )
}

/// Reports how anonymous clients get `rights`. They need a device, because only then do they share the users' topics.
pub(super) fn report_anonymous(
    registry: &ImportedSpace,
    restricts_addresses: bool,
    rights: SourceRights,
    report: &mut ImportReport,
) {
    let owner = owner_flag(registry);
    let (rules, entries) = rule_commands(&owner, "id=anonymous", rights);
    let create = format!(
        "rookery device create anonymous --id anonymous {owner} --read-password < anonymous.password"
    );
    let commands = [WRITE_PASSWORD.to_owned(), create]
        .into_iter()
        .chain(rules)
        .chain([serve_command(restricts_addresses)]);
    report.commands(
        "Anonymous clients",
        "Rookery rejects clients without credentials by default. To admit them on the plain TCP listener, run these \
         commands after `rookery apply`, and restart every node with the flags of the last one. The clients then \
         share one device, so raise `quotas.sessions_per_device_max` if many have persistent sessions.",
        entries,
        commands.collect(),
    );
}

/// Reports how clients with certificates of a CA get `rights`, in which `{id}` stands for the username.
pub(super) fn report_certificates(
    registry: &ImportedSpace,
    (username, has_denials): (CertificateUsername, bool),
    rights: SourceRights,
    report: &mut ImportReport,
) {
    let owner = owner_flag(registry);
    let (rules, mut entries) = rule_commands(&owner, &format!("label.{CA_LABEL}"), rights);
    if username == CertificateUsername::Subject {
        entries.push(
            "`%u` was the certificate's whole subject, but `{name}` is its common name: change the topics or the rules"
                .to_owned(),
        );
    }
    if has_denials {
        entries.push(
            "the ACL has `pattern deny` lines: check that none of them denies the topics of a particular name".to_owned(),
        );
    }
    let target = if registry.id.is_empty() { &registry.name } else { &registry.id };
    let commands = [
        format!(
            "rookery registry authority add mosquitto {owner} --certificate-file ca.crt --admit any --labels {CA_LABEL}"
        ),
        format!("rookery registry update {target} --reject-expired-certificates"),
    ];
    report.commands(
        "Clients with certificates",
        "No file lists the clients that only a certificate identifies. To create their devices when they first \
         connect, run these commands after `rookery apply`, where `ca.crt` is the CA that issued the certificates. \
         The common name becomes the device name, which rules call `{name}`.",
        entries,
        commands.into_iter().chain(rules).collect(),
    );
}

/// If Mosquitto listened on only some addresses, the command must not open anonymous access on all of them.
fn serve_command(restricts_addresses: bool) -> String {
    let address = if restricts_addresses { "127.0.0.1" } else { "0.0.0.0" };
    format!(
        "rookery serve --mqtt {address}:1883 --anonymous-username anonymous --anonymous-password-file anonymous.password"
    )
}

/// The flag that selects the registry. Its name and ID have no characters that need quotes.
fn owner_flag(registry: &ImportedSpace) -> String {
    match registry.id.is_empty() {
        true => format!("--registry-name {}", registry.name),
        false => format!("--registry-id {}", registry.id),
    }
}

/// The commands that grant `rights` to the selected devices, and report entries for the topics that they do not cover.
fn rule_commands(owner: &str, selector: &str, rights: SourceRights) -> (Vec<String>, Vec<String>) {
    let (mut flags, mut entries) = (Vec::new(), Vec::new());
    for (action, mut topics) in [("publish", rights.publish), ("subscribe", rights.subscribe)] {
        topics.simplify();
        let TopicSet { sure, lost } = topics;
        let mut skip = |template: &str, reason: &str| {
            entries.push(format!("no rule allows {action} {}: {reason}", code(&by_name(template))));
        };
        for filter in sure {
            match !filter.text.contains(['{', '}']) && is_valid_pattern(&filter.template) {
                true => flags.push(format!("--{action}={}", quoted(&by_name(&filter.template)))),
                false => skip(&filter.template, "a pattern cannot start with `$` or contain braces"),
            }
        }
        for topics in lost {
            skip(&topics.filter.template, topics.reason);
        }
    }
    if flags.is_empty() {
        entries.push("the imported ACL allows these clients no topic that a rule can express".to_owned());
    }
    let command = |flags: &[String]| {
        format!("rookery registry rule add {owner} --devices {selector} {}", flags.join(" "))
    };
    (flags.chunks(PATTERNS_PER_COMMAND_MAX).map(command).collect(), entries)
}

/// A provisioned device has a generated ID, and its Mosquitto username as its name.
fn by_name(template: &str) -> String {
    template.replace("{id}", "{name}")
}

/// Quotes text from an ACL for a POSIX shell.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
