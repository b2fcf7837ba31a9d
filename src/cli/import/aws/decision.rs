//! Evaluates a certificate's AWS policies. An action is allowed if some statement allows it and none denies it.

use super::glob;
use super::policy::{Policy, PolicyAction, Statement};
use super::variables::{Expanded, PolicyContext, Truth};
use crate::import::rights::SourceRights;
use crate::import::rights::topics::{SourceFilter, TopicSet};

const UNDECIDED: &str =
    "it depends on a condition, or the export does not show whether the policy is attached to the thing";
const VARIABLE: &str = "the value of a variable is not known, or the client chooses it";
const OTHER_CLIENT: &str = "it requires a client ID other than the thing name";
const NO_CONNECT: &str = "it is not certain that the thing may connect";
const ELSEWHERE: &str = "the resource is in another region or account than the certificate";
const MQTT_WILDCARD: &str =
    "`+` and `#` are ordinary characters in the topic of a policy, so it allows nothing";

/// A policy that may apply to a certificate.
#[derive(Clone, Copy)]
pub struct AttachedPolicy<'a> {
    pub name: &'a str,
    pub policy: &'a Policy,
    pub link: PolicyLink,
}

/// How a policy is attached to a certificate.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum PolicyLink {
    /// Directly.
    Certificate,
    /// Through a group that the thing belongs to.
    Group,
    /// The export does not list the policy's targets.
    Unknown,
}

/// Whether a certificate may connect, and with which permissions.
pub enum CertificateAccess<'a> {
    /// Connecting is allowed, with these permissions.
    Connects(SourceRights),
    /// Connecting may or may not be allowed. The permissions are reported but not granted.
    Undecided(SourceRights),
    /// The named policy denies connecting, or may deny it.
    Denied(&'a str),
    /// No policy allows connecting.
    NotAllowed,
}

/// Evaluates the policies for one connection.
#[derive(Clone, Copy)]
struct Evaluation<'a, 'p> {
    context: PolicyContext<'a>,
    policies: &'a [AttachedPolicy<'p>],
}

/// Evaluates a connection with the thing name as client ID or, if that is not allowed, with the allowed client IDs.
pub fn decide<'p>(context: PolicyContext<'_>, policies: &[AttachedPolicy<'p>]) -> CertificateAccess<'p> {
    let named = Evaluation { context: PolicyContext { client_id: Some(context.name), ..context }, policies };
    let unnamed = Evaluation { context: PolicyContext { client_id: None, ..context }, policies };
    // A Deny for the thing name is meant to lock the thing out, even if another client ID would be allowed.
    if let Some(policy) = named.denier(PolicyAction::Connect, context.name) {
        return CertificateAccess::Denied(policy);
    }
    let allows = named.statements(PolicyAction::Connect, true);
    let by_name = allows.map(|(_, it, holds)| holds.min(named.matches(it, context.name))).max();
    let others = unnamed.other_identifiers();
    if by_name == Some(Truth::Yes) {
        let mut rights = named.rights();
        if !others.is_empty() {
            rights.add(unnamed.rights().into_uncertain(OTHER_CLIENT));
        }
        return CertificateAccess::Connects(rights);
    }
    let mut connections = vec![(named, by_name.unwrap_or(Truth::No))];
    for (identifier, allowed) in &others {
        let client_id = Some(identifier.as_str()).filter(|it| !it.contains(['*', '?']));
        let other = Evaluation { context: PolicyContext { client_id, ..context }, policies };
        let is_denied = other.denier(PolicyAction::Connect, &identifier.replace(['*', '?'], "0")).is_some();
        connections.push((other, if is_denied { Truth::No } else { *allowed }));
    }
    let mut rights = SourceRights::default();
    for (connection, allowed) in &connections {
        match allowed {
            Truth::Yes => rights.add(connection.rights()),
            Truth::Maybe => rights.add(connection.rights().into_uncertain(NO_CONNECT)),
            Truth::No => {}
        }
    }
    match connections.iter().map(|(_, allowed)| *allowed).max() {
        Some(Truth::Yes) => CertificateAccess::Connects(rights),
        Some(Truth::Maybe) => CertificateAccess::Undecided(rights),
        _ => CertificateAccess::NotAllowed,
    }
}

impl<'p> Evaluation<'_, 'p> {
    /// The statements that may apply, each with its policy name and whether it applies for certain.
    fn statements(
        &self,
        action: PolicyAction,
        is_allow: bool,
    ) -> impl Iterator<Item = (&'p str, &'p Statement, Truth)> {
        let statements = self.policies.iter().flat_map(move |attached| {
            let is_attached = match attached.link {
                PolicyLink::Certificate => Truth::Yes,
                PolicyLink::Group if self.context.is_named() => Truth::Yes,
                PolicyLink::Group | PolicyLink::Unknown => Truth::Maybe,
            };
            let (name, policy) = (attached.name, attached.policy);
            let meant =
                policy.statements.iter().filter(move |it| it.action == action && it.is_allow == is_allow);
            meant.map(move |statement| {
                let conditions = statement.conditions.iter().map(|condition| self.context.holds(condition));
                (name, statement, conditions.fold(is_attached, Truth::min))
            })
        });
        statements.filter(|(_, _, holds)| *holds != Truth::No)
    }

    /// A statement's resources, as written and with variables expanded. Skips resources that cannot match.
    fn resources<'s>(&self, statement: &'s Statement) -> impl Iterator<Item = (&'s str, Expanded)> {
        let here = statement.resources.iter().filter(|resource| resource.is_in(self.context.account));
        here.filter_map(|resource| Some((resource.name.as_str(), self.context.expand(&resource.name)?)))
    }

    /// Whether a statement applies to the named resource.
    fn matches(&self, statement: &Statement, name: &str) -> Truth {
        let matching = self.resources(statement).filter(|(_, it)| glob::matches(&it.glob.0.text, name));
        let answer = matching.map(|(_, it)| if it.is_exact() { Truth::Yes } else { Truth::Maybe }).max();
        answer.unwrap_or(Truth::No).inverted_if(statement.is_inverted)
    }

    /// The first policy that may deny an action on one resource.
    fn denier(&self, action: PolicyAction, name: &str) -> Option<&'p str> {
        let mut denials = self.statements(action, false);
        denials
            .find(|(_, statement, _)| self.matches(statement, name) != Truth::No)
            .map(|(policy, ..)| policy)
    }

    /// Patterns of allowed client IDs other than the thing name, each with whether it is certainly allowed.
    fn other_identifiers(&self) -> Vec<(String, Truth)> {
        let mut identifiers = Vec::new();
        for (_, statement, holds) in self.statements(PolicyAction::Connect, true) {
            if statement.is_inverted {
                identifiers.push(("*".to_owned(), holds.min(self.matches(statement, "0"))));
                continue;
            }
            for (_, resource) in
                self.resources(statement).filter(|(_, it)| it.glob.0.text != self.context.name)
            {
                identifiers
                    .push((resource.glob.0.text, if resource.has_optional { Truth::Maybe } else { holds }));
            }
        }
        identifiers
    }

    /// The connection's permissions. Reading a topic requires both `iot:Subscribe` and `iot:Receive`.
    fn rights(&self) -> SourceRights {
        let subscribed = self.topics(PolicyAction::Subscribe, &[]);
        let hints: Vec<_> = subscribed.granted().map(|(filter, _)| filter.clone()).collect();
        let received = self.topics(PolicyAction::Receive, &hints);
        SourceRights {
            publish: self.topics(PolicyAction::Publish, &[]),
            subscribe: received.intersect(&subscribed),
        }
    }

    /// The topics allowed for an action. A denied filter is treated as denying its topics, although in AWS a wildcard
    /// subscription might still deliver them.
    fn topics(&self, action: PolicyAction, hints: &[SourceFilter]) -> TopicSet {
        let mut topics = TopicSet::default();
        for (_, statement, holds) in self.statements(action, true) {
            let allowed = self.allowed(statement, hints);
            topics.add(if holds == Truth::Yes { allowed } else { allowed.into_uncertain(UNDECIDED) });
        }
        for (_, statement, holds) in self.statements(action, false) {
            if statement.is_inverted {
                let spared = self.named(statement, &topics.sure);
                topics.subtract_all_but(&spared, holds == Truth::Yes && action != PolicyAction::Subscribe);
                continue;
            }
            for (_, resource) in self.resources(statement) {
                let is_certain = holds == Truth::Yes && resource.is_exact();
                match action {
                    PolicyAction::Subscribe => topics.subtract_subscriptions(&resource.glob, is_certain),
                    _ => topics.subtract(&resource.glob, is_certain),
                }
            }
        }
        topics
    }

    fn allowed(&self, statement: &Statement, hints: &[SourceFilter]) -> TopicSet {
        if statement.is_inverted {
            let mut topics = TopicSet::all();
            self.resources(statement).for_each(|(_, it)| topics.subtract(&it.glob, it.is_exact()));
            return topics;
        }
        let mut topics = self.named(statement, hints);
        for resource in &statement.resources {
            let Some(expanded) = self.context.expand(&resource.name) else { continue };
            let (text, written) = (&expanded.glob.0.text, resource.name.as_str());
            // Resources in another account, and topics with MQTT wildcards, allow nothing in AWS either. Report them,
            // because the policy's author expected them to work.
            if !resource.is_in(self.context.account) {
                topics.add(TopicSet::part_of(expanded.glob.0, written, ELSEWHERE));
            } else if statement.action == PolicyAction::Subscribe {
                let is_denied = |filter: &str| self.denier(PolicyAction::Subscribe, filter).is_some();
                topics.add(certain_if_exact(
                    expanded.glob.subscribed(written, is_denied),
                    &expanded,
                    written,
                ));
            } else if text.contains(['+', '#']) {
                topics.add(TopicSet::part_of(expanded.glob.0, written, MQTT_WILDCARD));
            }
        }
        topics
    }

    /// The topics that a statement's resources match.
    fn named(&self, statement: &Statement, hints: &[SourceFilter]) -> TopicSet {
        let mut topics = TopicSet::default();
        for (written, resource) in self.resources(statement) {
            topics.add(certain_if_exact(resource.glob.topics(written, hints), &resource, written));
        }
        topics
    }
}

fn certain_if_exact(topics: TopicSet, resource: &Expanded, written: &str) -> TopicSet {
    if resource.is_exact() {
        return topics;
    }
    let mut topics = topics.into_uncertain(VARIABLE);
    for lost in &mut topics.lost {
        (lost.written, lost.reason) = (written.to_owned(), VARIABLE);
    }
    topics
}
