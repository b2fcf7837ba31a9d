//! The document of a policy, as far as it is about MQTT.

use super::glob;
use crate::tree::lenient;
use crate::tree::node::Node;

/// What a client does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyAction {
    /// Logs in with a client identifier.
    Connect,
    /// Sends to a topic.
    Publish,
    /// Asks for a topic filter.
    Subscribe,
    /// Is sent a message of a topic.
    Receive,
}

/// Each action with its name, and the only kind of resource that counts for it.
const ACTIONS: [(PolicyAction, &str, &str); 4] = [
    (PolicyAction::Connect, "iot:connect", "client/"),
    (PolicyAction::Publish, "iot:publish", "topic/"),
    (PolicyAction::Subscribe, "iot:subscribe", "topicfilter/"),
    (PolicyAction::Receive, "iot:receive", "topic/"),
];

/// Parts of an ARN before the resource: `arn:aws:iot:REGION:ACCOUNT`.
const ACCOUNT_PARTS: usize = 5;

/// A policy.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    /// One for each action of each statement of the document.
    pub statements: Vec<Statement>,
    /// Allowed actions that do not exist here.
    pub other_actions: Vec<String>,
}

/// What a policy says about one action.
#[derive(Clone, Debug)]
pub struct Statement {
    /// Which.
    pub action: PolicyAction,
    /// Whether it allows; otherwise it denies.
    pub is_allow: bool,
    /// Whether it is about all resources but these (`NotResource`).
    pub is_inverted: bool,
    /// Those of the action's kind.
    pub resources: Vec<PolicyResource>,
    /// All must hold.
    pub conditions: Vec<PolicyCondition>,
}

/// Clients, topics or topic filters.
#[derive(Clone, Debug)]
pub struct PolicyResource {
    /// Patterns for the first parts of the ARN; fewer than all if the last one takes the rest.
    account: Vec<String>,
    /// The pattern for their names, with variables.
    pub name: String,
}

/// A test of one variable.
#[derive(Clone, Debug)]
pub struct PolicyCondition {
    /// Such as `StringEquals`.
    pub operator: String,
    /// Such as `iot:ClientId`.
    pub variable: String,
    /// One of them must fit.
    pub values: Vec<String>,
}

/// Why a text is no policy.
#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    /// It is no JSON.
    #[error("{0}")]
    Syntax(String),
    /// It says nothing.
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
    /// Whether it is in this region and account, given as the beginning of an ARN.
    pub fn is_in(&self, account: &str) -> bool {
        self.account.iter().zip(account.split(':')).all(|(pattern, part)| glob::matches(pattern, part))
    }
}

/// Reads the document of a policy.
///
/// # Errors
/// [`PolicyError`]. A statement that is not understood may be a denial, so none is skipped.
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
        // Whoever may publish here may also retain.
        let known = ACTIONS.iter().map(|(_, name, _)| *name).chain(["iot:retainpublish"]);
        let others = actions.into_iter().filter(|pattern| !known.clone().any(|name| means(pattern, name)));
        policy.other_actions.extend(others.filter(|_| is_allow && !is_all_but).map(str::to_owned));
    }
    Ok(policy)
}

/// The texts of `KEY` or `NotKEY`, and whether it was the latter.
fn either<'a>(statement: &'a Node, key: &'static str) -> Result<(Vec<&'a str>, bool), PolicyError> {
    match (statement.get(key), statement.get(&format!("Not{key}"))) {
        (Some(node), None) => Ok((texts(node), false)),
        (None, Some(node)) => Ok((texts(node), true)),
        _ => Err(PolicyError::Either(key)),
    }
}

/// One text, or a list of them.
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
