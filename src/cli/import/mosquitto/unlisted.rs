//! The commands that admit clients which no file lists: anonymous clients, those named by their certificates, and
//! future users.
//!
//! An import only prints these commands. They widen who can connect, which the operator must decide.
//! [`super::addresses`] makes sure that only the marked alternative admits a client which Mosquitto rejected.

use std::collections::BTreeSet;

use rookery_engine::domain::plain_text::one_line;

use super::addresses::{AddressPlan, ServedAddresses};
use super::listener::CertificateUsername;
use super::serve_command::ServeCommand;
use crate::import::fleet::ImportedRegistry;
use crate::import::report::{ImportReport, code};
use crate::import::rights::SourceRights;
use crate::import::rights::lists::{ImportedPattern, RuleLists, is_valid_pattern, pack};
use crate::import::rights::topics::{PartialFilter, TopicSet};
use crate::import::settings::{PAYLOAD_ADVICE, own_rule_advice, owner_flag, payload_line};
use crate::source::SOURCE_LABEL;

/// More patterns are split into several commands, for readability.
const PATTERNS_PER_COMMAND_MAX: usize = 8;

/// `set -C` keeps the file of an earlier run, whose password the nodes may be using.
const WRITE_PASSWORD: &str = r#"(set -C; umask 077; echo "Pw-$(openssl rand -hex 16)" > anonymous.password)"#;

/// The label of the devices that the CA in the printed command provisions.
const CA_LABEL: &str = "ca=mosquitto";

/// The ID of the device or broker namespace of anonymous clients.
const ANONYMOUS_ID: &str = "anonymous";

const ALTERNATIVE: &str = "To serve the addresses below too, use this instead of the previous step, but only if you \
    accept each difference:";

const DENIALS: &str =
    "the ACL has `pattern deny` lines: check that none of them denies the topics of a particular name";

const TRUST_CA: &str = "Trust the CA that issued the client certificates. Each device is then created when it first \
    connects, with the common name as its `{name}`:";

const REGISTER_CERTIFICATES: &str = "Prepare the registry for the devices whose certificates you register. Use the \
    common name as each device's name:";

const SUBJECT: &str =
    "`%u` was the certificate's whole subject, but Rookery knows only its common name, as `{name}`";

const UNCHECKED: &str = "unlike Mosquitto, Rookery ignores the CA's name constraints and its own key usage, does not \
    check the CAs above it, and keeps accepting a provisioned certificate after the CA expires";

const CRL_DIFFERENCES: &str = "the CRL file may contain only lists of this CA. When a list is outdated, provisioned \
    certificates keep working, whereas Mosquitto rejected all clients";

/// The clients that only a certificate identifies.
pub(super) struct CertificateClients {
    pub(super) username: CertificateUsername,
    /// `{id}` stands for the username.
    pub(super) rights: SourceRights,
    pub(super) has_denials: bool,
    pub(super) accepts_expired: bool,
    /// The reason why the report must not suggest trusting the CA, if there is one.
    pub(super) obstacle: Option<&'static str>,
    /// The path of `cafile`, if it can be read on this machine and is not a bundle.
    pub(super) ca_file: Option<String>,
    /// Set if the listener has a `crlfile`. Has its path, if it can be read on this machine.
    pub(super) crl_file: Option<Option<String>>,
    /// Whether the safe command lacks the address of these clients.
    pub(super) is_left_out: bool,
}

/// The error for a configuration without users. A broker namespace suits it better than a registry.
pub(super) fn without_users(file: &str, plan: &AddressPlan<'_>, message_bytes_max: Option<u64>) -> String {
    let mut lines = vec![format!(
        "{file} has no password file, ACL file or dynamic security, so there are no users to import; nothing was \
         written"
    )];
    if plan.alternative.iter().chain([&plan.safe]).any(|served| served.anonymous_rights.is_some()) {
        let mut print = |advice: &str, commands: &[String], entries: &[String]| {
            lines.push(advice.to_owned());
            lines.extend(commands.iter().map(|command| format!("    {}", one_line(command))));
            lines.extend(entries.iter().map(|entry| format!("  - {entry}")));
        };
        let create = format!(
            "rookery broker create {ANONYMOUS_ID} --id {ANONYMOUS_ID} --read-password < anonymous.password"
        );
        print(
            "To admit clients without credentials, create a broker namespace on a running node:",
            &[WRITE_PASSWORD.to_owned(), create],
            &[format!("a client that sends the username `{ANONYMOUS_ID}` needs this password")],
        );
        let safe = &plan.safe.command;
        print(restart_advice(safe), &safe.lines(ANONYMOUS_ID), &safe.advice());
        if let Some(alternative) = &plan.alternative {
            print(
                ALTERNATIVE,
                &alternative.command.lines(ANONYMOUS_ID),
                &alternative_entries(alternative, safe),
            );
        }
    }
    lines.extend(payload_line(message_bytes_max).map(|line| format!("{PAYLOAD_ADVICE} {line}")));
    lines.extend(plan.safe.warnings.iter().map(|warning| format!("warning: {warning}")));
    lines.join("\n")
}

/// An ID for the device of anonymous clients. If a user had that ID, its clients would get the anonymous rules too.
pub(super) fn anonymous_id(registry: &ImportedRegistry) -> String {
    let mut id = ANONYMOUS_ID.to_owned();
    while registry.devices.iter().any(|device| device.id == id) {
        id.push_str("-client");
    }
    id
}

/// Reports how anonymous clients get `rights`. They need a device, because only then do they share the users' topics.
pub(super) fn report_anonymous(
    registry: &ImportedRegistry,
    has_addresses: bool,
    rights: SourceRights,
    report: &mut ImportReport,
) {
    let (commands, mut entries) = anonymous_commands(registry, rights);
    if !has_addresses {
        entries.push(
            "only mosquitto.conf says whether and where such clients could connect: import with `--conf`, or turn \
             anonymous access on yourself (docs/security/anonymous.md)"
                .to_owned(),
        );
    }
    report.commands(
        "Anonymous clients",
        "Create the device that all clients without credentials log in as:",
        entries,
        commands,
    );
}

/// The commands that create the device of anonymous clients, and report entries for the topics that they omit.
fn anonymous_commands(registry: &ImportedRegistry, rights: SourceRights) -> (Vec<String>, Vec<String>) {
    let (owner, id) = (owner_flag(&registry.space), anonymous_id(registry));
    let (rules, entries) = rule_commands(&owner, &format!("id={id}"), "{id}", rights);
    // `apply --prune` spares the devices of other sources.
    let label = format!("{SOURCE_LABEL}={}-anonymous", registry.source.name);
    let create = format!(
        "rookery device create {id} --id {id} {owner} --labels {label} --read-password < anonymous.password"
    );
    ([WRITE_PASSWORD.to_owned(), create].into_iter().chain(rules).collect(), entries)
}

fn restart_advice(command: &ServeCommand<'_>) -> &'static str {
    match command.addresses().next() {
        Some(_) => {
            "Restart every node with these flags. `0.0.0.0` covers only IPv4, so add `[::]:PORT` for IPv6 clients."
        }
        None => "Every address would allow more than in Mosquitto, so this command serves no MQTT clients:",
    }
}

/// What the alternative widens or loses, and the advice that the safe command does not have.
fn alternative_entries(alternative: &ServedAddresses<'_>, safe: &ServeCommand<'_>) -> Vec<String> {
    let known = safe.advice();
    let advice = alternative.command.advice().into_iter().filter(|entry| !known.contains(entry));
    alternative.warnings.iter().cloned().chain(advice).collect()
}

/// Reports the command that serves Mosquitto's addresses, and warns of the access that it does not keep.
pub(super) fn report_addresses(
    registry: &ImportedRegistry,
    plan: &AddressPlan<'_>,
    report: &mut ImportReport,
) {
    let (safe, id) = (&plan.safe.command, anonymous_id(registry));
    // The alternative is never the first command, even if the safe one has no address.
    if safe.addresses().next().is_some() || plan.alternative.is_some() {
        report.commands("Listeners", restart_advice(safe), safe.advice(), safe.lines(&id));
    }
    if let Some(alternative) = &plan.alternative {
        let rights = alternative.anonymous_rights.clone();
        let (mut commands, rule_entries) =
            rights.map(|it| anonymous_commands(registry, it)).unwrap_or_default();
        commands.extend(alternative.command.lines(&id));
        let entries = [alternative_entries(alternative, safe), rule_entries].concat();
        report.commands("Alternative with wider access", ALTERNATIVE, entries, commands);
    }
    report.warning(
        "Access that differs from Mosquitto's listeners",
        "Clients cannot connect to an address that is left out. Add it only if you accept what its entry says.",
        plan.safe.warnings.clone(),
    );
}

/// Reports how clients with certificates of a CA get their permissions.
pub(super) fn report_certificates(
    registry: &ImportedRegistry,
    clients: CertificateClients,
    report: &mut ImportReport,
) {
    let owner = owner_flag(&registry.space);
    let (trust, trust_entries) = clients.obstacle.is_none().then(|| trust_command(&clients, &owner)).unzip();
    let CertificateClients {
        username, mut rights, has_denials, accepts_expired, obstacle, is_left_out, ..
    } = clients;
    if username == CertificateUsername::Subject {
        for topics in [&mut rights.publish, &mut rights.subscribe] {
            let named: Vec<_> =
                topics.sure.extract_if(.., |filter| filter.template.contains("{id}")).collect();
            let has_name = |it: &mut PartialFilter| {
                it.exceptions.iter().chain([&it.filter]).any(|filter| filter.template.contains("{id}"))
            };
            let partial: Vec<_> = topics.partial.extract_if(.., has_name).map(|it| it.filter).collect();
            named
                .into_iter()
                .chain(partial)
                .for_each(|filter| topics.add(TopicSet::part_of(filter, "", SUBJECT)));
        }
    }
    // A provisioned device has a generated ID, and its Mosquitto username as its name.
    let (rules, mut entries) = rule_commands(&owner, &format!("label.{CA_LABEL}"), "{name}", rights);
    let mut note = |applies: bool, text: &str| entries.extend(applies.then(|| text.to_owned()));
    note(is_left_out, "the address of these clients is left out, so they cannot connect until you add it");
    note(has_denials, DENIALS);
    note(
        true,
        "each common name must be unique, and have at most 50 letters, digits and characters of `._:@-`: otherwise \
         set the CA's `name_from`, or register the certificates (docs/devices/provisioning.md)",
    );
    note(
        true,
        "Mosquitto ignored a password that such a client sent, but Rookery checks the password instead of the \
         certificate: clear it in the client",
    );
    note(
        registry.devices.iter().any(|device| !device.passwords.is_empty()),
        "a certificate is rejected if its common name is a user with a password: add it with `rookery device \
         certificate add`",
    );
    note(
        accepts_expired,
        "a certificate that has expired before its first connection must be registered by hand",
    );
    entries.extend(trust_entries.into_iter().flatten());
    report.commands(
        "Clients with certificates",
        if obstacle.is_none() { TRUST_CA } else { REGISTER_CERTIFICATES },
        entries,
        trust.into_iter().chain(rules).collect(),
    );
    report.warning(
        "Clients with certificates cannot connect yet",
        &format!(
            "No command trusts their CA. Create a device with the label `{CA_LABEL}` for each valid certificate, with \
             `rookery device create --certificate-file`."
        ),
        obstacle.into_iter().map(str::to_owned).collect(),
    );
}

/// The command that trusts the CA, and report entries for what the operator must prepare or know.
fn trust_command(clients: &CertificateClients, owner: &str) -> (String, Vec<String>) {
    let CertificateClients { ca_file, crl_file, accepts_expired, .. } = clients;
    let path = |found: &Option<String>, otherwise| crate::next::quoted(found.as_deref().unwrap_or(otherwise));
    let crl_flag =
        crl_file.as_ref().map(|it| format!(" --crl-file {}", path(it, "crl.pem"))).unwrap_or_default();
    let command = format!(
        "rookery registry authority add mosquitto {owner} --certificate-file {} --admit any --labels \
         {CA_LABEL}{crl_flag}",
        path(ca_file, "ca.crt")
    );
    let entries = [
        (
            ca_file.is_none(),
            "first save the one CA certificate that directly issued the client certificates as `ca.crt`",
        ),
        (*crl_file == Some(None), "first copy the `crlfile` to `crl.pem`"),
        (crl_file.is_some(), CRL_DIFFERENCES),
        (
            *accepts_expired,
            "an expired CA provisions no devices, although Mosquitto ignored its dates; `--strict=false` allows that",
        ),
        (true, UNCHECKED),
    ];
    (command, entries.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()).collect())
}

/// Reports how to add a device with `rights`, which Mosquitto gave to any new user. The imported rules select only the
/// imported devices, because other sources may share the registry, and because users may have denials of their own.
pub(super) fn report_new_devices(
    registry: &ImportedRegistry,
    rights: SourceRights,
    has_denials: bool,
    has_own_topics: bool,
    report: &mut ImportReport,
) {
    // With a source of their own, a repeated import neither misses these devices nor prunes them.
    let label = format!("{SOURCE_LABEL}={}-added", registry.source.name);
    let owner = owner_flag(&registry.space);
    let (mut commands, mut entries) = rule_commands(&owner, &format!("label.{label}"), "{id}", rights);
    entries.extend(has_denials.then(|| DENIALS.to_owned()));
    entries.extend(has_own_topics.then(|| own_rule_advice(&registry.space)));
    let advice = match commands.is_empty() {
        true => "A device that you add later needs a rule, or its messages are dropped. ID is its username:",
        false => {
            "A device that you add later needs a rule, or its messages are dropped. Run `rule add` once, and the last \
             command for each new device, with its username as ID:"
        }
    };
    commands.push(format!("rookery device create ID --id ID {owner} --labels {label} --read-password"));
    report.commands("New devices", advice, entries, commands);
}

/// The commands that grant `rights` to the selected devices, and report entries for the topics that they do not cover.
/// `username` is the placeholder that replaces `%u`.
fn rule_commands(
    owner: &str,
    selector: &str,
    username: &str,
    rights: SourceRights,
) -> (Vec<String>, Vec<String>) {
    let with_username = |template: &str| template.replace("{id}", username);
    let (mut patterns, mut entries) = (BTreeSet::new(), Vec::new());
    for (action, mut topics) in [("publish", rights.publish), ("subscribe", rights.subscribe)] {
        topics.simplify();
        let mut skip = |template: &str, reason: &str| {
            entries.push(format!("no rule allows {action} {}: {reason}", code(&with_username(template))));
        };
        for granted in topics.granted() {
            match ImportedPattern::new(action == "subscribe", granted, is_valid_pattern) {
                Ok(pattern) => patterns.extend([pattern]),
                Err(_) if granted.0.text.starts_with('$') => {
                    skip(&granted.0.template, "a pattern cannot start with `$`");
                }
                Err(reason) => skip(&granted.0.template, reason),
            }
        }
        for topics in &topics.lost {
            skip(&topics.filter.template, topics.reason);
        }
    }
    if patterns.is_empty() {
        entries.push("the imported ACL allows these clients no topic that a rule can express".to_owned());
    }
    let command = |lists: RuleLists| {
        let lists = ["publish", "subscribe"].into_iter().zip(lists);
        let flags = lists.flat_map(|(action, list)| {
            list.into_iter().map(move |entry| format!("--{action}={}", quoted(&with_username(&entry))))
        });
        format!(
            "rookery registry rule add {owner} --devices {selector} {}",
            flags.collect::<Vec<_>>().join(" ")
        )
    };
    (pack(&patterns, PATTERNS_PER_COMMAND_MAX).into_iter().map(command).collect(), entries)
}

/// Quotes text from an ACL for a POSIX shell.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
