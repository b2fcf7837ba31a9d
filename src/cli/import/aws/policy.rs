//! Policies of AWS IoT as rights on topics.
//!
//! Their `*` stands for any characters, also `/`; topic filters of MQTT have whole levels. What has no equivalent here
//! is reported.

use std::collections::BTreeSet;

use rookery_engine::mqtt::topic::intersect;

use crate::import::labels;
use crate::import::rights::{ImportedRights, Refused, refusal};
use crate::tree::lenient;
use crate::tree::node::{Content, Node};

/// Variables and what stands for them here. The client identifier is the thing's name wherever a policy may use things.
const VARIABLES: [(&str, &str); 2] =
    [("${iot:Connection.Thing.ThingName}", "{name}"), ("${iot:ClientId}", "{name}")];
const ATTRIBUTE: &str = "${iot:Connection.Thing.Attributes[";

/// Actions that have nothing to do with topics of ours, and that every device may do anyway.
const IGNORED: [&str; 2] = ["iot:connect", "iot:retainpublish"];

/// A condition that is always met here: every certificate belongs to a device.
const IS_ATTACHED: &str = "iot:Connection.Thing.IsAttached";

const ACTIONS: [&str; 3] = ["iot:publish", "iot:subscribe", "iot:receive"];

/// What a policy allows and denies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// Patterns that are allowed.
    pub allowed: ImportedRights,
    /// Patterns that are denied.
    pub denied: ImportedRights,
}

/// Patterns of the three actions.
#[derive(Default)]
struct Topics([BTreeSet<String>; 3]);

/// Reads the document of a policy. What cannot become a rule is recorded under its name.
///
/// # Errors
/// A message if it is not a policy.
pub fn read(name: &str, document: &str, refused: &mut Refused) -> Result<Policy, String> {
    let nodes = lenient::parse(document).map_err(|error| error.message)?;
    let statements = nodes.first().and_then(|policy| policy.get("Statement")).ok_or("has no Statement")?;
    let single = std::slice::from_ref(statements);
    let statements = if statements.items().is_empty() { single } else { statements.items() };
    let (mut allowed, mut denied) = (Topics::default(), Topics::default());
    for statement in statements {
        let is_allowed = statement.text("Effect") == "Allow";
        let into = if is_allowed { &mut allowed } else { &mut denied };
        add(statement, is_allowed, into, name, refused);
    }
    let [publish, subscribe, receive] = allowed.0;
    // AWS requires both to deliver a message.
    let read = subscribe.iter().flat_map(|one| receive.iter().filter_map(|other| intersect(one, other)));
    let read = read.collect();
    let [denied_publish, denied_subscribe, denied_receive] = denied.0;
    let denied_read = denied_subscribe.into_iter().chain(denied_receive).collect();
    Ok(Policy {
        allowed: ImportedRights { publish, subscribe: read },
        denied: ImportedRights { publish: denied_publish, subscribe: denied_read },
    })
}

fn add(statement: &Node, is_allowed: bool, into: &mut Topics, name: &str, refused: &mut Refused) {
    let mut refuse = |reason, what: &str| {
        refused.entry((reason, what.to_owned())).or_default().insert(name.to_owned());
    };
    if statement.has_any(&["NotAction", "NotResource"]) {
        refuse("`NotAction` and `NotResource` allow all but something, which no rule can", "Statement");
        return;
    }
    let conditions =
        statement.get("Condition").map_or(&[][..], Node::fields).iter().flat_map(|(_, tests)| tests.fields());
    if is_allowed && conditions.into_iter().any(|(variable, _)| variable.text != IS_ATTACHED) {
        refuse("conditions have no equal here", "Condition");
        return;
    }
    for action in texts(statement, "Action") {
        let lower = action.to_lowercase();
        let is_meant = |known: &str| {
            lower == known || lower.strip_suffix('*').is_some_and(|start| known.starts_with(start))
        };
        if !ACTIONS.iter().any(|known| is_meant(known)) {
            if !IGNORED.contains(&lower.as_str()) && is_allowed {
                refuse("the action does not exist here", action);
            }
            continue;
        }
        for resource in texts(statement, "Resource") {
            let Some(topic) = topic(resource) else { continue };
            match pattern(topic, is_allowed) {
                Ok(pattern) => {
                    for (_, patterns) in ACTIONS.iter().zip(&mut into.0).filter(|(known, _)| is_meant(known))
                    {
                        patterns.insert(pattern.clone());
                    }
                }
                Err(reason) if is_allowed => refuse(reason, topic),
                Err(_) => {}
            }
        }
    }
}

/// The texts of a key that may have one or several.
fn texts<'a>(node: &'a Node, key: &str) -> Vec<&'a str> {
    match node.get(key) {
        Some(Node { content: Content::List(items), .. }) => items.iter().filter_map(Node::as_text).collect(),
        Some(text) => text.as_text().into_iter().collect(),
        None => Vec::new(),
    }
}

/// The topic in a resource; `None` if it is about something else, such as a client.
fn topic(resource: &str) -> Option<&str> {
    if resource == "*" {
        return Some(resource);
    }
    // arn:aws:iot:REGION:ACCOUNT:topic/TOPIC
    let resource = resource.splitn(6, ':').nth(5)?;
    match resource.split_once('/') {
        Some(("topic" | "topicfilter", topic)) => Some(topic),
        None if resource == "*" => Some(resource),
        _ => None,
    }
}

/// The topic filter of a topic in a policy. One that is denied may become wider, but not narrower.
fn pattern(topic: &str, is_allowed: bool) -> Result<String, &'static str> {
    let mut text = topic.to_owned();
    for (variable, placeholder) in VARIABLES {
        text = text.replace(variable, placeholder);
    }
    while let Some(start) = text.find(ATTRIBUTE) {
        let rest = &text[start + ATTRIBUTE.len()..];
        let (key, behind) = rest.split_once("]}").ok_or("the variable has no end")?;
        let key = labels::key(key).ok_or("no label can have the name of the attribute")?;
        text = format!("{}{{label.{key}}}{behind}", &text[..start]);
    }
    if text.contains("${") {
        return if is_allowed { Err("the variable has no equal here") } else { Ok("#".to_owned()) };
    }
    let levels: Vec<&str> = text.split('/').collect();
    let mut filter = Vec::with_capacity(levels.len());
    for (index, level) in levels.iter().enumerate() {
        let is_last = index + 1 == levels.len();
        match *level {
            "*" if is_last => filter.push("#"),
            // It may stand for several levels there.
            "*" if is_allowed => filter.push("+"),
            level if level.contains(['*', '?']) && is_allowed => {
                return Err("a wildcard must be a whole level of the topic here");
            }
            level if level.contains(['*', '?']) => {
                filter.push("#");
                break;
            }
            level => filter.push(level),
        }
    }
    let filter = filter.join("/");
    match refusal(&filter) {
        // Nothing below `$` is allowed by any pattern, so it need not be denied.
        Some(reason) if is_allowed || filter.starts_with('$') => Err(reason),
        _ => Ok(filter),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(statements: &str) -> (Policy, Vec<String>) {
        let mut refused = Refused::new();
        let document = format!(r#"{{"Version":"2012-10-17","Statement":[{statements}]}}"#);
        let policy = read("p", &document, &mut refused).unwrap();
        (policy, refused.into_keys().map(|(_, what)| what).collect())
    }

    fn rights(publish: &[&str], subscribe: &[&str]) -> ImportedRights {
        let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        ImportedRights { publish: owned(publish), subscribe: owned(subscribe) }
    }

    #[test]
    fn usual_policies_become_rights() {
        let (policy, refused) = policy(
            r#"{"Effect":"Allow","Action":"iot:Connect","Resource":"arn:aws:iot:eu-west-1:1:client/${iot:Connection.Thing.ThingName}"},
            {"Effect":"Allow","Action":["iot:Publish","iot:Receive"],"Resource":[
                "arn:aws:iot:eu-west-1:1:topic/dt/${iot:Connection.Thing.ThingName}/*","arn:aws:iot:eu-west-1:1:topic/cmd/${iot:ClientId}/*"]},
            {"Effect":"Allow","Action":"iot:Subscribe","Resource":"arn:aws:iot:eu-west-1:1:topicfilter/cmd/${iot:ClientId}/+/req"},
            {"Effect":"Allow","Action":"iot:Publish","Resource":"arn:aws:iot:eu-west-1:1:topic/${iot:Connection.Thing.Attributes[Site]}/x",
                "Condition":{"Bool":{"iot:Connection.Thing.IsAttached":["true"]}}}"#,
        );
        assert_eq!(
            policy.allowed,
            rights(&["cmd/{name}/#", "dt/{name}/#", "{label.site}/x"], &["cmd/{name}/+/req"])
        );
        assert_eq!(refused, [""; 0]);
    }

    #[test]
    fn everything_is_everything() {
        let (policy, _) = policy(r#"{"Effect":"Allow","Action":"iot:*","Resource":"*"}"#);
        assert_eq!(policy.allowed, rights(&["#"], &["#"]));
    }

    #[test]
    fn what_has_no_equal_is_named_and_never_widens() {
        let (policy, refused) = policy(
            r#"{"Effect":"Allow","Action":["iot:Publish","iot:UpdateThingShadow"],"Resource":["arn:aws:iot:r:1:topic/$aws/things/a/shadow/update",
                "arn:aws:iot:r:1:topic/dt/abc*","arn:aws:iot:r:1:topic/${iot:Certificate.Subject.CommonName}/x"]},
            {"Effect":"Allow","Action":"iot:Publish","Resource":"*","Condition":{"Bool":{"aws:SecureTransport":["true"]}}},
            {"Effect":"Allow","NotAction":"iot:Connect","Resource":"*"},
            {"Effect":"Deny","Action":"iot:Publish","Resource":"arn:aws:iot:r:1:topic/dt/ab*"}"#,
        );
        assert_eq!((policy.allowed, policy.denied), (ImportedRights::default(), rights(&["dt/#"], &[])));
        assert_eq!(refused.len(), 6, "{refused:?}");
    }
}
