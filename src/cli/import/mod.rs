//! `rookery import`: converts exports of other products to a directory for `rookery apply`. Needs no server.
//!
//! An importer produces a [`fleet`] and a [`report`], and [`folder`] writes both. [`files`] reads JSON and YAML
//! exports, and [`errors`] collects their errors. [`names`], [`labels`], [`hashes`], [`rights`] and [`values`] convert
//! names, labels, password hashes, permissions, timestamps and log levels to Rookery's formats, and [`hashing`]
//! computes new hashes.
//!
//! [`settings`] has the advice about defaults that differ from those of other brokers.
//!
//! Exports are untrusted: their text is written to files only as data, and is escaped on the terminal.
//!
//! The importers are [`yandex`], [`mosquitto`], [`aws`] and [`table`] (CSV).

mod aws;
mod errors;
mod files;
mod fleet;
mod folder;
mod hashes;
mod hashing;
mod labels;
mod mosquitto;
mod names;
mod report;
mod rights;
mod settings;
mod table;
mod values;
mod yandex;

use rookery_engine::domain::topic_settings::TopicSettings;

use self::fleet::{ImportedDevice, ImportedFleet, ImportedRegistry, ImportedSpace};
use self::report::{ImportReport, code, codes};
use super::arguments::ClientArguments;
use super::arguments::import::{Destination, ImportCommand, RegistryArguments};
use super::error::CliError;
use super::next::quoted;
use super::output::progress::ProgressLine;
use super::output::value::Value;
use super::output::{grouped, note, print_object};
use super::registry_settings::RegistrySettings;
use super::source::{ImportSource, SourcePart};

/// From this many devices, an import shows its progress.
const MANY_DEVICES: usize = 500;

/// The topic settings of a source that has neither monitoring topics nor built-in topics without `$`.
const STANDARD_TOPICS: TopicSettings = TopicSettings { private_monitoring: true, strict_topics: true };

/// The step for sources in which a username need not belong to one device.
const SHARED_USERNAMES: &str = "Look for usernames or certificates that many clients or a backend use, because each \
    has the limits of one device. By default it keeps 10 persistent sessions (the registry's `sessions_per_device`): \
    further clients are rejected, or delete an offline session with its queued messages. A session has at most 1,000 \
    subscriptions (`limits.subscriptions_max`). Raise these settings before you move the clients.";

/// Runs an import and prints a summary.
///
/// # Errors
/// [`CliError`]; then at most the report was written.
pub fn run(command: &ImportCommand, client: &ClientArguments) -> Result<(), CliError> {
    let ((mut fleet, mut report), destination) = match command {
        ImportCommand::Yandex(arguments) => (yandex::import(arguments)?, &arguments.destination),
        ImportCommand::Aws(arguments) => (aws::import(arguments)?, &arguments.destination),
        ImportCommand::Csv(arguments) => (table::import(arguments)?, &arguments.destination),
        ImportCommand::Mosquitto(arguments) => (mosquitto::import(arguments)?, &arguments.destination),
    };
    let progress = ProgressLine::new();
    if fleet.device_count() >= MANY_DEVICES {
        progress.set(&format!("writing {} devices", grouped(fleet.device_count())));
    }
    values::convert(&mut fleet, &mut report);
    name_sources(&mut fleet, command);
    report_credentials(&fleet, destination, &mut report);
    report_steps(&fleet, destination, &mut report);
    if let Some(refusal) = report.refusal(&destination.accept) {
        folder::write_report(&report, destination)?;
        return Err(CliError::NotDone(refusal));
    }
    if destination.generate_passwords {
        fleet.generate_passwords();
    }
    let file = folder::write(&fleet, &report, destination)?;
    progress.clear();
    let count = |name: &str, count: usize| (name.to_owned(), Value::Number(count.into()));
    let summary = Value::Object(vec![
        count("registries", fleet.registries.len()),
        count("devices", fleet.device_count()),
        count("brokers", fleet.brokers.len()),
        ("report".to_owned(), Value::Text(file.clone())),
    ]);
    print_object(client.format, &summary)?;
    for line in report.summary(&file, &apply_command(destination)) {
        note(&line);
    }
    Ok(())
}

/// An empty registry with the name or ID from the command line.
fn registry_of(arguments: &RegistryArguments) -> Result<ImportedRegistry, CliError> {
    const USUAL: &str = "fleet";
    let id = arguments.registry_id.clone().unwrap_or_default();
    // With an ID, a default name would rename the existing registry.
    let usual = if id.is_empty() { USUAL } else { "" };
    let name = arguments.registry_name.clone().unwrap_or_else(|| usual.to_owned());
    for (flag, value) in [("--registry-name", &name), ("--registry-id", &id)] {
        if !value.is_empty() && !names::fits(value) {
            let rule = "must be 1 to 50 letters, digits or ._:@- and start with a letter or digit".to_owned();
            return Err(CliError::Argument { flag, rule, value: value.clone() });
        }
    }
    let space = ImportedSpace { id, name, ..ImportedSpace::default() };
    Ok(ImportedRegistry { space, ..ImportedRegistry::default() })
}

/// Validates `--source` and builds the source of a Mosquitto or AWS import.
fn source_of(name: &str, complete: &[SourcePart]) -> Result<ImportSource, CliError> {
    match ImportSource::is_name(name) {
        true => Ok(ImportSource {
            name: name.to_owned(),
            complete: complete.to_vec(),
            new_registry: RegistrySettings { strict_topics: Some(true), ..RegistrySettings::default() },
            ..ImportSource::default()
        }),
        false => Err(CliError::Argument {
            flag: "--source",
            rule: ImportSource::NAME_RULE.to_owned(),
            value: name.to_owned(),
        }),
    }
}

/// Sets the source for CSV and Yandex imports, which may cover only some devices and fields. A field is considered
/// complete if any device has it.
fn name_sources(fleet: &mut ImportedFleet, command: &ImportCommand) {
    let name = match command {
        ImportCommand::Yandex(_) => "yandex",
        ImportCommand::Csv(_) => "table",
        ImportCommand::Aws(_) | ImportCommand::Mosquitto(_) => return,
    };
    for ImportedRegistry { source, devices, .. } in &mut fleet.registries {
        let is_given = |part: &SourcePart| {
            devices.iter().any(|device| match part {
                SourcePart::Devices => false,
                SourcePart::Labels => !device.labels.is_empty(),
                SourcePart::TopicAliases => !device.topic_aliases.is_empty(),
                SourcePart::Certificates => !device.certificates.is_empty(),
                SourcePart::Passwords => !device.passwords.is_empty(),
            })
        };
        source.complete = SourcePart::ALL.into_iter().filter(is_given).collect();
        name.clone_into(&mut source.name);
    }
}

/// Adds the resource counts, and the identities without credentials, to the report.
fn report_credentials(fleet: &ImportedFleet, destination: &Destination, report: &mut ImportReport) {
    let registries = &fleet.registries;
    let devices: Vec<&ImportedDevice> = registries.iter().flat_map(|registry| &registry.devices).collect();
    let certificates: usize = devices.iter().map(|device| device.certificates.len()).sum();
    let passwords: usize = devices.iter().map(|device| device.passwords.len()).sum();
    let rules: usize = registries.iter().filter_map(|registry| registry.rules.as_ref()).map(Vec::len).sum();
    let counts = [
        (registries.len(), "registry", "registries"),
        (devices.len(), "device", "devices"),
        (fleet.brokers.len(), "broker", "brokers"),
        (certificates, "device certificate", "device certificates"),
        (passwords, "device password", "device passwords"),
        (rules, "topic rule", "topic rules"),
    ];
    for (count, one, many) in counts.into_iter().filter(|(count, ..)| *count > 0) {
        report.took(format!("{count} {}", if count == 1 { one } else { many }));
    }
    let advice = match destination.generate_passwords {
        true => "`rookery apply` generates a password for each and writes it to the `--secrets-out` file.",
        false => {
            "These devices cannot connect yet. Run `rookery device password add ID`, or import again with \
             `--generate-passwords`."
        }
    };
    let without = devices.iter().filter(|device| device.needs_credential());
    report.missing(
        "Devices without a credential",
        advice,
        without.map(|device| codes(device.title())).collect(),
    );
    let spaces = registries.iter().map(|registry| &registry.space).chain(&fleet.brokers);
    let without: Vec<String> = spaces.filter(|space| !space.has_credential()).map(title).collect();
    report.missing(
        "Registries and brokers without a credential",
        "Backends cannot connect to these yet. Run `rookery registry password add` or `rookery broker password \
         add`, or import again with `--generate-passwords`.",
        without,
    );
}

fn title(space: &ImportedSpace) -> String {
    codes([space.id.as_str(), space.name.as_str()].into_iter().filter(|text| !text.is_empty()))
}

fn apply_command(destination: &Destination) -> String {
    let secrets = if destination.generate_passwords { " --secrets-out secrets.csv" } else { "" };
    format!("rookery apply -f {}{secrets}", quoted(&destination.out.display().to_string()))
}

fn report_steps(fleet: &ImportedFleet, destination: &Destination, report: &mut ImportReport) {
    report.step("Review the missing items above.");
    report
        .step(format!("Run {}. To preview the changes, add `--dry-run`.", code(&apply_command(destination))));
    let mut folders: Vec<&str> = fleet
        .registries
        .iter()
        .map(|registry| &registry.space)
        .chain(&fleet.brokers)
        .map(|space| space.folder.as_str())
        .filter(|folder| !folder.is_empty())
        .collect();
    folders.sort_unstable();
    folders.dedup();
    if !folders.is_empty() {
        report.step(format!(
            "Commands find registries by name with `--folder-id ID` or `ROOKERY_FOLDER_ID`; ID is {}.",
            codes(folders)
        ));
    }
    report.step(
        "Give devices and backends the new host and CA (`pki/ca.pem` of the server's data directory). If you own the \
         old host name and server certificate, you can keep both instead: set `security.tls_cert` and \
         `security.tls_key`.",
    );
    report.step(
        "Migrate a few devices first and check `rookery registry logs` for rejected usernames and topics.",
    );
}
