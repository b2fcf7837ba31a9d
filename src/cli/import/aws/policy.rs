//! Parses the MQTT-related parts of an AWS IoT policy document.

use super::glob;
use crate::tree::lenient;
use crate::tree::node::Node;

/// An MQTT action that a policy controls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyAction {
    /// Connecting with a client ID.
    Connect,
    /// Publishing to a topic.
    Publish,
    /// Subscribing to a topic filter.
    Subscribe,
    /// Receiving a message on a topic.
    Receive,
}

/// Each action with its AWS name and the resource type that it applies to.
const ACTIONS: [(PolicyAction, &str, &str); 4] = [
    (PolicyAction::Connect, "iot:connect", "client/"),
    (PolicyAction::Publish, "iot:publish", "topic/"),
    (PolicyAction::Subscribe, "iot:subscribe", "topicfilter/"),
    (PolicyAction::Receive, "iot:receive", "topic/"),
];

/// Parts of an ARN before the resource: `arn:aws:iot:REGION:ACCOUNT`.
const ACCOUNT_PARTS: usize = 5;

/// A parsed policy document.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    /// The document's statements, split into one entry per action.
    pub statements: Vec<Statement>,
    /// Allowed actions that Rookery does not support.
    pub other_actions: Vec<String>,
}

/// A policy statement, reduced to one action.
#[derive(Clone, Debug)]
pub struct Statement {
    pub action: PolicyAction,
    /// True for Allow, false for Deny.
    pub is_allow: bool,
    /// Whether the statement applies to everything except `resources` (`NotResource`).
    pub is_inverted: bool,
    /// Only the resources whose type fits the action.
    pub resources: Vec<PolicyResource>,
    /// The statement applies only if all conditions hold.
    pub conditions: Vec<PolicyCondition>,
}

/// An ARN pattern for client IDs, topics or topic filters.
#[derive(Clone, Debug)]
pub struct PolicyResource {
    /// Patterns for the leading ARN parts. There are fewer if the last one ends with a `*` that matches the rest.
    account: Vec<String>,
    /// The name pattern, with variables unexpanded.
    pub name: String,
}

/// A test of one variable.
#[derive(Clone, Debug)]
pub struct PolicyCondition {
    /// Such as `StringEquals`.
    pub operator: String,
    /// Such as `iot:ClientId`.
    pub variable: String,
    /// The variable must match any one of these values.
    pub values: Vec<String>,
}

/// Why a policy document is invalid.
#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    /// The document is not valid JSON.
    #[error("{0}")]
    Syntax(String),
    #[error("has no Statement")]
    NoStatement,
    /// A statement neither allows nor denies.
    #[error("Effect must be Allow or Deny")]
    Effect,
    /// A statement has both forms of a key, or none.
    #[error("a statement must have either {0} or Not{0}")]
    Either(&'static str),
}

impl PolicyResource {
    /// Whether the resource is in the region and account of this ARN prefix.
    pub fn is_in(&self, account: &str) -> bool {
        self.account.iter().zip(account.split(':')).all(|(pattern, part)| glob::matches(pattern, part))
    }
}

/// Reads the document of a policy.
///
/// # Errors
/// [`PolicyError`]. Invalid statements are never skipped, because they might be denials.
pub fn read(document: &str) -> Result<Policy, PolicyError> {
    let nodes = lenient::parse(document).map_err(|error| PolicyError::Syntax(error.message))?;
    let statements = nodes.first().and_then(|it| it.get("Statement")).ok_or(PolicyError::NoStatement)?;
    let single = std::slice::from_ref(statements);
    let mut policy = Policy::default();
    for statement in if statements.fields().is_empty() { statements.items() } else { single } {
        let is_allow = match statement.text("Effect") {
            "Allow" => true,
            "Deny" => false,
            _ => return Err(PolicyError::Effect),
        };
        let (actions, is_all_but) = either(statement, "Action")?;
        let (resources, is_inverted) = either(statement, "Resource")?;
        let means = |pattern: &str, name: &str| glob::matches(&pattern.to_lowercase(), name);
        for (action, name, kind) in ACTIONS {
            if actions.iter().any(|pattern| means(pattern, name)) != is_all_but {
                let resources = resources.iter().flat_map(|arn| resources_of(arn, kind)).collect();
                let conditions = conditions(statement);
                policy.statements.push(Statement { action, is_allow, is_inverted, resources, conditions });
            }
        }
        // In Rookery, permission to publish includes permission to retain.
        let known = ACTIONS.iter().map(|(_, name, _)| *name).chain(["iot:retainpublish"]);
        let others = actions.into_iter().filter(|pattern| !known.clone().any(|name| means(pattern, name)));
        policy.other_actions.extend(others.filter(|_| is_allow && !is_all_but).map(str::to_owned));
    }
    Ok(policy)
}

/// The values of `KEY` or `NotKEY`, and whether the key was `NotKEY`.
fn either<'a>(statement: &'a Node, key: &'static str) -> Result<(Vec<&'a str>, bool), PolicyError> {
    match (statement.get(key), statement.get(&format!("Not{key}"))) {
        (Some(node), None) => Ok((texts(node), false)),
        (None, Some(node)) => Ok((texts(node), true)),
        _ => Err(PolicyError::Either(key)),
    }
}

/// Reads a value that is either a string or a list of strings.
fn texts(node: &Node) -> Vec<&str> {
    node.as_text().into_iter().chain(node.items().iter().filter_map(Node::as_text)).collect()
}

fn resources_of(arn: &str, kind: &str) -> Vec<PolicyResource> {
    let mut account: Vec<String> = arn.splitn(ACCOUNT_PARTS + 1, ':').map(str::to_owned).collect();
    let rest = match account.len() > ACCOUNT_PARTS {
        true => account.pop().unwrap_or_default(),
        false if arn.ends_with('*') => "*".to_owned(),
        false => return Vec::new(),
    };
    let names = glob::behind(&rest, kind).into_iter();
    names.map(|name| PolicyResource { account: account.clone(), name: name.to_owned() }).collect()
}

fn conditions(statement: &Node) -> Vec<PolicyCondition> {
    let mut conditions = Vec::new();
    for (operator, tests) in statement.get("Condition").map_or(&[][..], Node::fields) {
        conditions.extend(tests.fields().iter().map(|(variable, values)| PolicyCondition {
            operator: operator.text.to_string(),
            variable: variable.text.to_string(),
            values: texts(values).into_iter().map(str::to_owned).collect(),
        }));
    }
    conditions
}
