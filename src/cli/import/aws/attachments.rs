//! Determines which AWS policies apply to each certificate.

use std::collections::HashMap;

use super::decision::{AttachedPolicy, PolicyLink};
use super::export::AwsExport;
use crate::import::report::{ImportReport, code, codes};

/// The exported policies, indexed by attachment target.
#[derive(Default)]
pub struct Attachments<'a> {
    by_certificate: HashMap<&'a str, Vec<AttachedPolicy<'a>>>,
    by_thing: HashMap<&'a str, Vec<AttachedPolicy<'a>>>,
    /// Policies that apply, or may apply, to every certificate.
    general: Vec<AttachedPolicy<'a>>,
}

impl<'a> Attachments<'a> {
    /// Indexes the policies, and reports those whose targets are missing from the export.
    pub fn new(export: &'a AwsExport, report: &mut ImportReport) -> Self {
        let mut attachments = Self::default();
        let is_only = export.policies.len() == 1 && export.targets.is_empty();
        let (mut unassigned, mut of_groups) = (Vec::new(), Vec::new());
        for (name, policy) in &export.policies {
            let attached = |link| AttachedPolicy { name, policy, link };
            let targets = export.targets.get(name);
            let mut is_open = targets.is_none_or(|targets| targets.is_cut);
            unassigned.extend(is_open.then(|| code(name)));
            for id in targets.iter().flat_map(|targets| &targets.certificates) {
                attachments.by_certificate.entry(id).or_default().push(attached(PolicyLink::Certificate));
            }
            for group in targets.iter().flat_map(|targets| &targets.groups) {
                let members = export.groups.get(group);
                if members.is_none() {
                    is_open = true;
                    of_groups.push(codes([name.as_str(), group.as_str()]));
                }
                for thing in members.into_iter().flatten() {
                    attachments.by_thing.entry(thing).or_default().push(attached(PolicyLink::Group));
                }
            }
            let link = if is_only { PolicyLink::Certificate } else { PolicyLink::Unknown };
            attachments.general.extend(is_open.then(|| attached(link)));
        }
        let effect = match is_only {
            true => "This is the only policy, so it was applied to every certificate.",
            false => "Their Allow statements are ignored, and their Deny statements apply to every device.",
        };
        // Applying a policy to every certificate may grant more than AWS did.
        let add = if is_only { ImportReport::warning } else { ImportReport::missing };
        add(
            report,
            "Policies with unknown targets",
            &format!(
                "{effect} Save the output of `aws iot list-targets-for-policy --policy-name NAME` as \
                 `targets-NAME.json`, and import again."
            ),
            unassigned,
        );
        report.missing(
            "Policies of groups whose things are not in the export",
            "Their Allow statements are ignored, and their Deny statements apply to every device. Save the \
             output of `aws iot list-things-in-thing-group --recursive --thing-group-name GROUP` as \
             `group-GROUP.json`, and import again. Policy and group:",
            of_groups,
        );
        attachments
    }

    /// The policies that may apply to one certificate of a thing.
    pub fn of(&self, thing: &str, certificate: &str) -> Vec<AttachedPolicy<'a>> {
        let own = [self.by_certificate.get(certificate), self.by_thing.get(thing), Some(&self.general)];
        own.into_iter().flatten().flatten().copied().collect()
    }
}
