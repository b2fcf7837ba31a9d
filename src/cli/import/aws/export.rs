//! Outputs of `aws iot`, recognized by their keys. If an output does not name its owner, the end of the file name does.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use rookery_engine::input::document::TextEncoding;
use rookery_engine::verify::certificate::{CertificateError, parse_pem};

use super::policy::{self, Policy};
use crate::error::CliError;
use crate::import::files::{self, SourceContent};
use crate::import::mistakes::{FileLine, ImportMistakes};
use crate::import::report::{ImportReport, code};
use crate::import::rights::Refused;
use crate::tree::node::Node;

/// All that was found.
#[derive(Default)]
pub struct AwsExport {
    /// Things with their attributes.
    pub things: BTreeMap<String, BTreeMap<String, String>>,
    /// Certificates by id.
    pub certificates: BTreeMap<String, AwsCertificate>,
    /// Ids of certificates by thing.
    pub principals: BTreeMap<String, BTreeSet<String>>,
    /// Policies by name.
    pub policies: BTreeMap<String, Policy>,
    /// Ids of certificates by policy.
    pub targets: BTreeMap<String, BTreeSet<String>>,
    /// Policies that belong to groups of things.
    pub group_policies: BTreeSet<String>,
}

/// A certificate.
pub struct AwsCertificate {
    /// Its PEM text.
    pub pem: String,
    /// Whether it may be used.
    pub is_active: bool,
}

/// Lists of ARNs whose owner is given by the name of their file.
type Lists = Vec<(FileLine, String, Vec<String>)>;

/// Reads a folder.
///
/// # Errors
/// [`CliError`] if it cannot be listed.
pub fn read(
    path: &Path,
    encoding: Option<TextEncoding>,
    mistakes: &mut ImportMistakes,
    refused: &mut Refused,
    report: &mut ImportReport,
) -> Result<AwsExport, CliError> {
    let mut export = AwsExport::default();
    let (mut principals, mut targets) = (Lists::new(), Lists::new());
    let (mut unknown, mut cut, mut unusable) = (Vec::new(), Vec::new(), Vec::new());
    for source in files::read(path, encoding, mistakes)? {
        let SourceContent::Values(nodes) = source.content else {
            unknown.push(code(&source.location.file));
            continue;
        };
        for node in nodes {
            let location = source.location.at(node.line());
            if !node.text("next_token").is_empty() || !node.text("NextToken").is_empty() {
                cut.push(code(&location.to_string()));
            }
            let arns =
                |key: &str| node.list(key).iter().filter_map(Node::as_text).map(str::to_owned).collect();
            if let Some(description) = node.get("certificate_description") {
                export.certificate(description, &location, mistakes, &mut unusable);
            } else if node.has_any(&["policy_document"]) {
                let name = node.text("policy_name");
                match policy::read(name, node.text("policy_document"), refused) {
                    Ok(policy) => drop(export.policies.insert(name.to_owned(), policy)),
                    Err(error) => {
                        mistakes.add(&location, format!("the policy {name:?} cannot be read: {error}"))
                    }
                }
            } else if node.has_any(&["principals"]) {
                principals.push((location, source.stem.clone(), arns("principals")));
            } else if node.has_any(&["thing_principal_objects"]) {
                let objects = node.list("thing_principal_objects").iter();
                principals.push((
                    location,
                    source.stem.clone(),
                    objects.map(|it| it.text("principal").to_owned()).collect(),
                ));
            } else if node.has_any(&["targets"]) {
                targets.push((location, source.stem.clone(), arns("targets")));
            } else if node.has_any(&["things", "thing_name"]) {
                let single = std::slice::from_ref(&node);
                let things = if node.has_any(&["things"]) { node.list("things") } else { single };
                for thing in things.iter().filter(|thing| !thing.text("thing_name").is_empty()) {
                    let attributes =
                        thing.texts("attributes").map(|(key, text)| (key.to_owned(), text.to_owned()));
                    export.things.entry(thing.text("thing_name").to_owned()).or_default().extend(attributes);
                }
            } else if !node.has_any(&["certificates", "policies"]) {
                // Those two are lists of names only.
                unknown.push(code(&location.to_string()));
            }
        }
    }
    export.assign(principals, targets, mistakes);
    report.missing("Lists that were cut off", "Export again without `--max-items` and `--no-paginate`.", cut);
    report.missing(
        "Certificates that cannot be used",
        "They are left out: nobody could log in with them.",
        unusable,
    );
    report.missing(
        "Files of which nothing was taken",
        "They are no output of a command that is needed.",
        unknown,
    );
    Ok(export)
}

impl AwsExport {
    fn certificate(
        &mut self,
        node: &Node,
        location: &FileLine,
        mistakes: &mut ImportMistakes,
        unusable: &mut Vec<String>,
    ) {
        let id = node.text("certificate_id").to_owned();
        match parse_pem(node.text("certificate_pem")) {
            Ok((_, pem)) => {
                let is_active = node.text("status") == "ACTIVE";
                self.certificates.insert(id, AwsCertificate { pem: pem.into_owned(), is_active });
            }
            Err(error @ (CertificateError::Key(_) | CertificateError::TooLarge(_))) => {
                unusable.push(format!("{}: {error}", code(&id)));
            }
            Err(error) => mistakes.add(location, error),
        }
    }

    fn assign(&mut self, principals: Lists, targets: Lists, mistakes: &mut ImportMistakes) {
        for (location, stem, arns) in principals {
            match last_name(&stem, self.things.keys()) {
                Some(thing) => self
                    .principals
                    .entry(thing)
                    .or_default()
                    .extend(arns.iter().filter_map(|arn| certificate_id(arn))),
                None => mistakes.add(
                    &location,
                    "the file's name must end with the name of the thing: nothing in it says which one it is",
                ),
            }
        }
        for (location, stem, arns) in targets {
            let Some(policy) = last_name(&stem, self.policies.keys()) else {
                mistakes.add(&location, "the file's name must end with the name of the policy, whose own output (get-policy) must be there");
                continue;
            };
            if arns.iter().any(|arn| arn.contains(":thinggroup/")) {
                self.group_policies.insert(policy.clone());
            }
            self.targets.entry(policy).or_default().extend(arns.iter().filter_map(|arn| certificate_id(arn)));
        }
    }
}

/// The id in the ARN of a certificate, which is the SHA-256 of the certificate.
fn certificate_id(arn: &str) -> Option<String> {
    const DIGITS: usize = 64;
    let (_, id) = arn.split_once(":cert/")?;
    (id.len() == DIGITS && id.bytes().all(|digit| digit.is_ascii_hexdigit())).then(|| id.to_lowercase())
}

/// The longest of the names that the name of a file ends with.
fn last_name<'a>(stem: &str, names: impl Iterator<Item = &'a String>) -> Option<String> {
    let ends = |name: &&String| {
        let before = stem.strip_suffix(name.as_str());
        before.is_some_and(|before| !before.ends_with(|last: char| last.is_alphanumeric()))
    };
    names.filter(ends).max_by_key(|name| name.len()).cloned()
}
