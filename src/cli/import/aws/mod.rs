//! `rookery import aws`: converts each thing to a device with the same name, certificates and permissions.
//!
//! [`export`] parses the AWS CLI's output and [`policy`] the policy documents. [`attachments`] finds a certificate's
//! policies, and [`decision`] evaluates them, using [`variables`] and [`glob`]. [`wildcards`] reports the rules that
//! are narrower than their policy.

mod attachments;
mod decision;
mod export;
mod glob;
mod policy;
mod variables;
mod wildcards;

use std::collections::HashMap;

use self::attachments::Attachments;
use self::decision::CertificateAccess;
use self::export::{AwsCertificate, AwsExport, Thing};
use self::variables::PolicyContext;
use super::errors::ImportErrors;
use super::fleet::{ImportedCertificate, ImportedDevice, ImportedFleet};
use super::labels::{self, Changed};
use super::names::NameMapper;
use super::report::{ImportReport, code, codes};
use super::rights::{self, SourceRights};
use super::{SHARED_USERNAMES, registry_of, source_of};
use crate::arguments::import::{AwsArguments, WiderAccess};
use crate::error::CliError;
use crate::session_settings::GivenSessionSettings;
use crate::source::SourcePart;

const ONE_CERTIFICATE: &str =
    "not all certificates of the thing have this permission, and Rookery grants permissions per device";

/// The default session expiry in AWS. Exports do not show whether an account has raised it.
const SESSION_EXPIRY_S: u32 = 3600;

/// Converts an AWS export to a fleet and an import report.
///
/// # Errors
/// [`CliError`] listing the errors in all files.
pub fn import(arguments: &AwsArguments) -> Result<(ImportedFleet, ImportReport), CliError> {
    let mut errors = ImportErrors::default();
    let mut report = ImportReport::new("AWS IoT Core");
    let mut registry = registry_of(&arguments.registry)?;
    let complete = [SourcePart::Devices, SourcePart::Labels, SourcePart::Certificates];
    registry.source = source_of(&arguments.source, &complete)?;
    registry.source.new_registry.reject_expired_certificates = Some(true);
    let export = export::read(&arguments.path, arguments.text.encoding, &mut errors, &mut report)?;
    errors.check()?;
    if export.things.is_empty() {
        return Err(CliError::NotDone(format!(
            "{} contains no things: specify the directory with the output of `aws iot list-things`",
            arguments.path.display()
        )));
    }
    registry.devices = devices(&export, &mut report);
    registry.space.sessions = GivenSessionSettings::expiring(SESSION_EXPIRY_S);
    report.took(
        "persistent sessions that expire after an hour, the default of AWS. If the account had a longer time, run \
         `rookery registry update NAME --session-expiry TIME`"
            .to_owned(),
    );
    let attachments = Attachments::new(&export, &mut report);
    let mut logins =
        ThingLogins { export: &export, attachments, owners: HashMap::new(), notes: LoginNotes::default() };
    let things = export.things.iter().zip(&mut registry.devices);
    let rights: Vec<_> = things.map(|((name, thing), device)| logins.admit(name, thing, device)).collect();
    logins.report(&mut report);
    wildcards::report(&rights, &mut report);
    rights::grant(&mut registry, rights, &mut report);
    let others = export.policies.iter().filter(|(_, policy)| !policy.other_actions.is_empty());
    report.missing(
        "Unsupported actions",
        "There are no shadows, jobs or other services, and no `$aws` topics for them.",
        others
            .map(|(name, it)| {
                format!("{}: {}", code(name), codes(it.other_actions.iter().map(String::as_str)))
            })
            .collect(),
    );
    report.step(
        "If firmware publishes to `$aws` topics, such as shadow updates, each attempt disconnects an MQTT 3.1.1 \
         client. Set `refused_publish: drop` on the registry to keep it connected. Those messages, including Basic \
         Ingest telemetry (`$aws/rules/...`), are then acknowledged and discarded.",
    );
    report.step(SHARED_USERNAMES);
    report.commands(
        "New devices",
        "The imported rules do not cover devices that you add later.",
        vec![super::settings::own_rule_advice(&registry.space)],
        Vec::new(),
    );
    let restrictions = [
        "a device may connect with any client ID, whatever `iot:Connect` allows",
        "a device may retain messages wherever it may publish, even without `iot:RetainPublish`",
    ];
    report.warning(
        "Restrictions that were not imported",
        "Topic rules cannot express these restrictions of AWS.",
        restrictions.map(str::to_owned).to_vec(),
    );
    report.unrestricted(
        "A device has its built-in topics, and can read its own `$monitoring` topic. No wildcard gives it `$aws` \
         topics: there are none.",
    );
    Ok((ImportedFleet { registries: vec![registry], brokers: Vec::new() }, report))
}

/// A device for each thing, without credentials.
fn devices(export: &AwsExport, report: &mut ImportReport) -> Vec<ImportedDevice> {
    let mut names = NameMapper::among(export.things.keys().map(String::as_str));
    let keys =
        labels::keys(export.things.values().flat_map(|thing| thing.attributes.keys().map(String::as_str)));
    let mut changed = Changed::new();
    let mut devices = Vec::with_capacity(export.things.len());
    for (name, thing) in &export.things {
        let labels = thing.attributes.iter().map(|(attribute, text)| {
            let key = &keys[attribute.as_str()];
            (key.clone(), labels::value(key, text, &mut changed))
        });
        devices.push(ImportedDevice {
            name: names.form(name),
            labels: labels.collect(),
            ..ImportedDevice::default()
        });
    }
    let change = |text: &str, form: &str| format!("{} is {}", code(text), code(form));
    report.missing(
        "Names that had to change",
        "Names have letters, digits and characters of `._:@-`, at most 50. Topics keep the first name.",
        names.changed.iter().map(|(text, form)| change(text, form)).collect(),
    );
    report.missing(
        "Attributes renamed as labels",
        "Rules that name a label must use the second form.",
        keys.iter()
            .filter(|(text, key)| text.to_lowercase() != **key)
            .map(|(text, key)| change(text, key))
            .collect(),
    );
    labels::report(&changed, report);
    devices
}

/// Assigns each device the certificates that could connect in AWS.
struct ThingLogins<'a> {
    export: &'a AwsExport,
    attachments: Attachments<'a>,
    /// Maps each certificate ID to the first thing that uses it.
    owners: HashMap<&'a str, &'a str>,
    notes: LoginNotes,
}

/// Entries for the report.
#[derive(Default)]
struct LoginNotes {
    inactive: Vec<String>,
    unusable: Vec<String>,
    shared: Vec<String>,
    locked_out: Vec<String>,
    undecided: Vec<String>,
    undescribed: Vec<String>,
}

impl<'a> ThingLogins<'a> {
    /// Adds a thing's certificates to its device, and returns the permissions that they all share.
    fn admit(&mut self, name: &'a str, thing: &'a Thing, device: &mut ImportedDevice) -> SourceRights {
        let mut common: Option<SourceRights> = None;
        for (id, account) in &thing.certificates {
            let first = *self.owners.entry(id).or_insert(name);
            let context = PolicyContext { name, thing, device, account, client_id: None };
            let Some(rights) = self.rights(id, context) else { continue };
            match self.export.certificates.get(id) {
                _ if first != name => {
                    self.notes.shared.push(format!("{}: {}", code(id), codes([first, name])));
                }
                Some(AwsCertificate { defect: Some(error), .. }) => {
                    self.notes.unusable.push(format!("{} of {}: {error}", code(id), code(name)));
                }
                Some(AwsCertificate { pem, .. }) if !pem.is_empty() => {
                    device
                        .certificates
                        .push(ImportedCertificate::Pem { pem: pem.clone(), fingerprint: String::new() });
                }
                listed => {
                    self.notes
                        .undescribed
                        .extend(listed.is_none().then(|| format!("{} of {}", code(id), code(name))));
                    // An AWS certificate ID is the same SHA-256 digest that Rookery looks certificates up by.
                    device.certificates.push(ImportedCertificate::Sha256(id.clone()));
                }
            }
            common = Some(match common {
                Some(common) if common != rights => in_both(common, rights),
                _ => rights,
            });
        }
        device.is_locked_out = !thing.certificates.is_empty() && common.is_none();
        common.unwrap_or_default()
    }

    /// A certificate's permissions; `None` if it could not connect in AWS.
    fn rights(&mut self, id: &str, context: PolicyContext<'_>) -> Option<SourceRights> {
        let title = || format!("{} of {}", code(id), code(context.name));
        if self.export.certificates.get(id).is_some_and(|certificate| certificate.is_inactive) {
            self.notes.inactive.push(title());
            return None;
        }
        // If no policies were exported, import the certificate without permissions instead of skipping it.
        if self.export.policies.is_empty() {
            return Some(SourceRights::default());
        }
        let cause = match decision::decide(context, &self.attachments.of(context.name, id)) {
            CertificateAccess::Connects(rights) => return Some(rights),
            CertificateAccess::Undecided(rights) => {
                self.notes.undecided.push(title());
                return Some(rights);
            }
            CertificateAccess::Denied(policy) => format!("{} denies it, or may", code(policy)),
            CertificateAccess::NotAllowed => "no policy allows it".to_owned(),
        };
        self.notes.locked_out.push(format!("{}: {cause}", title()));
        None
    }

    fn report(self, report: &mut ImportReport) {
        let ids = self.export.certificates.keys().filter(|id| !self.owners.contains_key(id.as_str()));
        let mut without_thing: Vec<String> = ids.map(|id| code(id)).collect();
        without_thing.sort_unstable();
        let LoginNotes { inactive, unusable, shared, locked_out, undecided, undescribed } = self.notes;
        report.missing(
            "Certificates that belong to no thing",
            "These certificates were skipped. If they should belong to a thing, add the output of \
             `list-thing-principals`.",
            without_thing,
        );
        report.missing(
            "Certificates that are not active",
            "These certificates and their policies were skipped.",
            inactive,
        );
        report.missing(
            "Certificates that may not connect",
            "These certificates and their policies were skipped because of `iot:Connect`.",
            locked_out,
        );
        report.wider(
            WiderAccess::UnknownCertificates,
            "Certificates with an unclear connect permission",
            "These certificates can authenticate, but no rule grants them topics. `iot:Connect` has an \
             unsupported condition, or is in a policy that may not be attached to them.",
            undecided,
        );
        report.missing(
            "Certificates that cannot be used",
            "These certificates were skipped, because no client could authenticate with them.",
            unusable,
        );
        report.missing(
            "Certificates of several things",
            "A certificate identifies one client, so it was assigned to the first thing only. Issue a separate \
             certificate for the other.",
            shared,
        );
        report.wider(
            WiderAccess::UnknownCertificates,
            "Certificates whose status is not in the export",
            "They can log in, even if they were revoked. Add the output of `aws iot list-certificates`, and import again.",
            undescribed,
        );
        if self.export.policies.is_empty() {
            report.took("no policies, so devices have their built-in topics only".to_owned());
        }
    }
}

fn in_both(one: SourceRights, other: SourceRights) -> SourceRights {
    let mut both = SourceRights {
        publish: one.publish.intersect(&other.publish),
        subscribe: one.subscribe.intersect(&other.subscribe),
    };
    both.add(one.into_uncertain(ONE_CERTIFICATE));
    both.add(other.into_uncertain(ONE_CERTIFICATE));
    both
}

#[cfg(test)]
mod tests;
