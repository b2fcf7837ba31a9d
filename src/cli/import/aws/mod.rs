//! `rookery import aws`: each thing becomes a device of its name, with its certificates. [`export`] reads the outputs
//! of the AWS command line, [`policy`] makes rights of policies.

mod export;
mod policy;

use std::collections::{BTreeMap, BTreeSet};

use self::export::{AwsCertificate, AwsExport};
use self::policy::Policy;
use super::fleet::{ImportedCertificate, ImportedDevice, ImportedFleet, ImportedRegistry};
use super::labels::{self, Changed};
use super::mistakes::ImportMistakes;
use super::names::NameMapper;
use super::registry_of;
use super::report::{ImportReport, code, codes};
use super::rights::{self, ImportedRights, Refused};
use crate::arguments::import::AwsArguments;
use crate::error::CliError;

/// The fleet of an account, and the report on it.
///
/// # Errors
/// [`CliError`] with all mistakes of all files.
pub fn import(arguments: &AwsArguments) -> Result<(ImportedFleet, ImportReport), CliError> {
    let (mut mistakes, mut refused) = (ImportMistakes::default(), Refused::new());
    let mut report = ImportReport::new("AWS IoT Core");
    let mut registry = registry_of(&arguments.registry)?;
    let export =
        export::read(&arguments.path, arguments.text.encoding, &mut mistakes, &mut refused, &mut report)?;
    mistakes.check()?;
    if export.things.is_empty() {
        return Err(CliError::NotDone(format!(
            "{} has no things in it: give the folder with the output of `aws iot list-things`",
            arguments.path.display()
        )));
    }
    add_devices(&export, &mut registry, &mut report);
    add_rules(&export, &mut registry, &mut refused, &mut report);
    rights::report_refused(refused, &mut report);
    Ok((ImportedFleet { registries: vec![registry], brokers: Vec::new() }, report))
}

fn add_devices(export: &AwsExport, registry: &mut ImportedRegistry, report: &mut ImportReport) {
    let mut names = NameMapper::among(export.things.keys().map(String::as_str));
    let mut changed = Changed::new();
    let mut inactive = Vec::new();
    let mut shared = Vec::new();
    let mut owners: BTreeMap<&str, &str> = BTreeMap::new();
    for (thing, attributes) in &export.things {
        let labels = attributes.iter().filter_map(|(key, text)| {
            let key = labels::key(key)?;
            let value = labels::value(&key, text, &mut changed);
            Some((key, value))
        });
        let mut device =
            ImportedDevice { name: names.form(thing), labels: labels.collect(), ..ImportedDevice::default() };
        for id in export.principals.get(thing).into_iter().flatten() {
            if let Some(first) = owners.get(id.as_str()) {
                shared.push(format!("{}: {}", code(id), codes([*first, thing])));
                continue;
            }
            owners.insert(id, thing);
            match export.certificates.get(id) {
                Some(AwsCertificate { is_active: false, .. }) => {
                    inactive.push(format!("{} of {}", code(id), code(thing)))
                }
                Some(AwsCertificate { pem, .. }) => {
                    device
                        .certificates
                        .push(ImportedCertificate::Pem { pem: pem.clone(), fingerprint: String::new() });
                }
                // The id of a certificate is the digest that it is found by here.
                None => device.certificates.push(ImportedCertificate::Sha256(id.clone())),
            }
        }
        registry.devices.push(device);
    }
    let without_thing = export.certificates.keys().filter(|id| !owners.contains_key(id.as_str()));
    report.missing(
        "Certificates that belong to no thing",
        "They are left out. If they should belong to one, the output of `list-thing-principals` is missing.",
        without_thing.map(|id| code(id)).collect(),
    );
    report.missing("Certificates that are not active", "They are left out.", inactive);
    report.missing(
        "Certificates of several things",
        "A certificate says who a client is, so only the first thing has it. Give the other one a certificate of its own.",
        shared,
    );
    report.missing(
        "Names that had to change",
        "Names have letters, digits and characters of `._:@-`, at most 50. Topics with the name change with it.",
        names.changed.iter().map(|(text, form)| format!("{} is {}", code(text), code(form))).collect(),
    );
    labels::report(&changed, report);
}

/// Gives each device the rights of the policies of its certificates.
fn add_rules(
    export: &AwsExport,
    registry: &mut ImportedRegistry,
    refused: &mut Refused,
    report: &mut ImportReport,
) {
    let mut unassigned = Vec::new();
    let only = export.policies.len() == 1 && export.targets.is_empty();
    if !only {
        let without = export.policies.keys().filter(|name| !export.targets.contains_key(*name));
        unassigned.extend(without.map(|name| code(name)));
    }
    let targets_of = |policy: &str, certificates: Option<&BTreeSet<String>>| {
        let targets = export.targets.get(policy);
        only || targets
            .zip(certificates)
            .is_some_and(|(targets, certificates)| !targets.is_disjoint(certificates))
    };
    let mut all = Vec::with_capacity(registry.devices.len());
    for (device, thing) in registry.devices.iter().zip(export.things.keys()) {
        let certificates = export.principals.get(thing);
        let policies = export.policies.iter().filter(|(name, _)| targets_of(name, certificates));
        let policies: Vec<&Policy> = policies.map(|(_, policy)| policy).collect();
        let mut own = ImportedRights::default();
        policies.iter().for_each(|policy| own.extend(&policy.allowed));
        policies.iter().for_each(|policy| own.deny(device, &policy.denied, refused));
        all.push(own);
    }
    let mut general = ImportedRights::default();
    export.policies.values().for_each(|policy| general.extend(&policy.allowed));
    registry.rules = rights::rules(&mut registry.devices, all, general, report);
    report.missing(
        "Policies of which nothing says whose they are",
        "They are left out. `aws iot list-targets-for-policy --policy-name NAME` tells it: put its output into `targets-NAME.json`.",
        unassigned,
    );
    report.missing(
        "Policies of groups of things",
        "They are left out: write rules for these devices, or attach the policy to their certificates and export again.",
        export.group_policies.iter().map(|name| code(name)).collect(),
    );
}

#[cfg(test)]
mod tests;
