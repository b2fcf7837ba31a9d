//! Parses saved `aws iot` output. The JSON keys identify the command. If the output does not name its thing or policy,
//! the end of the file name does.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;

use rookery_engine::input::document::TextEncoding;
use rookery_engine::verify::certificate::{CertificateError, parse_pem};

use super::policy::{self, Policy};
use crate::error::CliError;
use crate::import::errors::{FileLine, ImportErrors};
use crate::import::files::{self, SourceContent};
use crate::import::report::{ImportReport, code};
use crate::tree::node::Node;

/// Prefix of the files that list a thing group's members.
const GROUP_FILE: &str = "group-";

/// The parsed export.
#[derive(Default)]
pub struct AwsExport {
    /// Things by name.
    pub things: BTreeMap<String, Thing>,
    /// Certificates by ID.
    pub certificates: HashMap<String, AwsCertificate>,
    /// Policies by name.
    pub policies: BTreeMap<String, Policy>,
    /// Attachment targets, by policy name.
    pub targets: BTreeMap<String, PolicyTargets>,
    /// Names of things by group.
    pub groups: BTreeMap<String, Vec<String>>,
}

/// An AWS IoT thing.
#[derive(Default)]
pub struct Thing {
    /// The thing type name; may be empty.
    pub kind: String,
    pub attributes: BTreeMap<String, String>,
    /// Maps each certificate ID to its ARN prefix, which has the region and account.
    pub certificates: BTreeMap<String, String>,
}

/// A certificate from `describe-certificate` or `list-certificates`.
#[derive(Default)]
pub struct AwsCertificate {
    /// Empty if the certificate appears only in `list-certificates`.
    pub pem: String,
    /// Whether any file gives a status other than ACTIVE.
    pub is_inactive: bool,
    /// Why Rookery cannot use the certificate.
    pub defect: Option<CertificateError>,
}

/// The certificates and thing groups that a policy is attached to.
#[derive(Default)]
pub struct PolicyTargets {
    /// Certificate IDs.
    pub certificates: BTreeSet<String>,
    /// Thing group names.
    pub groups: BTreeSet<String>,
    /// Whether pagination truncated the list.
    pub is_cut: bool,
}

/// ARNs whose owner is given by the name of their file.
struct ArnList {
    location: FileLine,
    stem: String,
    arns: Vec<String>,
    is_cut: bool,
}

/// Reads an export directory.
///
/// # Errors
/// [`CliError`] if it cannot be listed.
pub fn read(
    path: &Path,
    encoding: Option<TextEncoding>,
    errors: &mut ImportErrors,
    report: &mut ImportReport,
) -> Result<AwsExport, CliError> {
    let mut export = AwsExport::default();
    let (mut principals, mut targets) = (Vec::new(), Vec::new());
    let (mut unknown, mut cut) = (Vec::new(), Vec::new());
    for source in files::read(path, encoding, errors)? {
        let SourceContent::Values(nodes) = source.content else {
            unknown.push(code(&source.location.file));
            continue;
        };
        for node in nodes {
            let location = source.location.at(node.line());
            let is_cut =
                ["next_token", "NextToken", "next_marker"].iter().any(|key| !node.text(key).is_empty());
            cut.extend(is_cut.then(|| code(&location.to_string())));
            let texts =
                |key: &str| node.list(key).iter().filter_map(Node::as_text).map(str::to_owned).collect();
            let list = |arns| ArnList { location: location.clone(), stem: source.stem.clone(), arns, is_cut };
            let group = source.stem.rsplit('/').next().and_then(|name| name.strip_prefix(GROUP_FILE));
            let has_names =
                node.has_any(&["things"]) && node.list("things").iter().all(|it| it.as_text().is_some());
            if node.has_any(&["principals"]) {
                principals.push(list(texts("principals")));
            } else if let Some(description) = node.get("certificate_description") {
                export.certificate(description, &location, errors);
            } else if node.has_any(&["certificates"]) {
                node.list("certificates").iter().for_each(|listed| export.status(listed));
            } else if node.has_any(&["policy_document"]) {
                export.policy(&node, &location, errors);
            } else if node.has_any(&["thing_principal_objects"]) {
                let objects = node.list("thing_principal_objects").iter();
                principals.push(list(objects.map(|it| it.text("principal").to_owned()).collect()));
            } else if node.has_any(&["targets"]) {
                targets.push(list(texts("targets")));
            } else if let Some(group) = group.filter(|_| has_names) {
                // Ignore a truncated list, which cannot prove that a thing is not a member.
                export.groups.extend((!is_cut).then(|| (group.to_owned(), texts("things"))));
            } else if node.has_any(&["things", "thing_name"]) && !has_names {
                export.add_things(&node);
            } else if !node.has_any(&["policies", "thing_groups"]) {
                // `policies` and `thing_groups` only list names, and are skipped silently.
                unknown.push(code(&location.to_string()));
            }
        }
    }
    let arns = principals.iter().chain(&targets).flat_map(|list| &list.arns);
    let others: BTreeSet<&String> =
        arns.filter(|arn| certificate_of(arn).is_none() && !arn.contains(":thinggroup/")).collect();
    report.missing(
        "Principals that are not certificates",
        "These principals, such as Cognito identities, were skipped. Give their clients passwords, or create an \
         issuer for their tokens (docs/security/jwt.md).",
        others.into_iter().map(|arn| code(arn)).collect(),
    );
    export.assign(principals, targets, errors);
    report.missing("Truncated lists", "Export again without `--max-items` and `--no-paginate`.", cut);
    report.missing("Ignored files", "These files are not the output of a required command.", unknown);
    Ok(export)
}

impl AwsExport {
    fn add_things(&mut self, node: &Node) {
        let nodes = if node.has_any(&["things"]) { node.list("things") } else { std::slice::from_ref(node) };
        for node in nodes.iter().filter(|node| !node.text("thing_name").is_empty()) {
            let thing = self.things.entry(node.text("thing_name").to_owned()).or_default();
            thing
                .attributes
                .extend(node.texts("attributes").map(|(key, text)| (key.to_owned(), text.to_owned())));
            if thing.kind.is_empty() {
                node.text("thing_type_name").clone_into(&mut thing.kind);
            }
        }
    }

    fn policy(&mut self, node: &Node, location: &FileLine, errors: &mut ImportErrors) {
        // `get-policy-version` also prints versions that are not in force.
        if node.text("is_default_version") == "false" {
            return;
        }
        let name = node.text("policy_name");
        match policy::read(node.text("policy_document")) {
            Ok(policy) => drop(self.policies.insert(name.to_owned(), policy)),
            Err(error) => errors.add(location, format!("the policy {name:?} cannot be read: {error}")),
        }
    }

    fn entry(&mut self, node: &Node) -> &mut AwsCertificate {
        self.certificates.entry(node.text("certificate_id").to_lowercase()).or_default()
    }

    fn status(&mut self, node: &Node) {
        self.entry(node).is_inactive |= node.text("status") != "ACTIVE";
    }

    fn certificate(&mut self, node: &Node, location: &FileLine, errors: &mut ImportErrors) {
        self.status(node);
        match parse_pem(node.text("certificate_pem")) {
            Ok((_, pem)) => self.entry(node).pem = pem.into_owned(),
            Err(error @ (CertificateError::Key(_) | CertificateError::TooLarge(_))) => {
                self.entry(node).defect = Some(error);
            }
            Err(error) => errors.add(location, error),
        }
    }

    fn assign(&mut self, principals: Vec<ArnList>, targets: Vec<ArnList>, errors: &mut ImportErrors) {
        for ArnList { location, stem, arns, .. } in principals {
            let name = ends(&stem).find(|name| self.things.contains_key(*name));
            let Some(thing) = name.and_then(|name| self.things.get_mut(name)) else {
                let rule = "the file name must end with the thing name, because the content does not identify the thing";
                errors.add(&location, rule);
                continue;
            };
            let certificates = arns.iter().filter_map(|arn| certificate_of(arn));
            thing.certificates.extend(certificates.map(|(id, account)| (id, account.to_owned())));
        }
        for ArnList { location, stem, arns, is_cut } in targets {
            let Some(policy) = ends(&stem).find(|name| self.policies.contains_key(*name)) else {
                let rule = "the file name must end with the policy name, and the policy's get-policy output must be present";
                errors.add(&location, rule);
                continue;
            };
            let targets = self.targets.entry(policy.to_owned()).or_default();
            targets.is_cut |= is_cut;
            targets.certificates.extend(arns.iter().filter_map(|arn| Some(certificate_of(arn)?.0)));
            targets
                .groups
                .extend(arns.iter().filter_map(|arn| Some(arn.split_once(":thinggroup/")?.1.to_owned())));
        }
    }
}

/// Splits a certificate ARN into the ID (the certificate's SHA-256) and the account prefix.
fn certificate_of(arn: &str) -> Option<(String, &str)> {
    const DIGITS: usize = 64;
    let (account, id) = arn.split_once(":cert/")?;
    (id.len() == DIGITS && id.bytes().all(|digit| digit.is_ascii_hexdigit()))
        .then(|| (id.to_lowercase(), account))
}

/// The suffixes of a file name that start at a word boundary, longest first.
fn ends(stem: &str) -> impl Iterator<Item = &str> {
    let separators = stem.match_indices(|character: char| !character.is_alphanumeric());
    std::iter::once(stem).chain(separators.map(|(at, separator)| &stem[at + separator.len()..]))
}
