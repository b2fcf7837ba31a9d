//! Parses the clients, groups and roles of Mosquitto's dynamic security plugin.
//!
//! The plugin checks a client's own roles, then its groups' roles, and within each role the ACL entries. Each list is
//! ordered by descending priority. Roles and groups of equal priority are ordered by name.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

use rookery_engine::domain::name::DESCRIPTION_CHARACTERS_MAX;
use rookery_engine::mqtt::topic::has_wildcard;
use zeroize::Zeroizing;

use super::entry::{AccessEntry, Placeholders};
use crate::import::errors::{FileLine, ImportErrors};
use crate::tree::lenient;
use crate::tree::node::{Content, Node};

/// The default priority of roles and group members. ACL entries default to 0.
const NO_PRIORITY: i64 = -1;

/// An action that the plugin authorizes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PluginAction {
    Send,
    Receive,
    Subscribe,
}

/// The plugin's parsed configuration.
#[derive(Default)]
pub(super) struct DynamicSecurity {
    pub(super) clients: BTreeMap<String, PluginClient>,
    /// The group of anonymous clients; may be empty.
    pub(super) anonymous_group: String,
    /// The roles of that group, as a client.
    pub(super) anonymous: PluginClient,
    roles: BTreeMap<String, PluginRole>,
    /// The actions that are allowed if no entry matches.
    defaults: Vec<PluginAction>,
}

/// A user defined in the plugin.
#[derive(Default)]
pub(super) struct PluginClient {
    pub(super) description: String,
    pub(super) hash: Option<Zeroizing<String>>,
    pub(super) client_id: Option<String>,
    pub(super) is_disabled: bool,
    /// Role names, in evaluation order.
    roles: Vec<String>,
}

struct PluginRole {
    send: Vec<AccessEntry>,
    receive: Vec<AccessEntry>,
    /// The `subscribeLiteral` entries, followed by the `subscribePattern` entries.
    subscribe: Vec<AccessEntry>,
    allows_wildcards: bool,
}

impl DynamicSecurity {
    /// A client's ACL entries in evaluation order, and whether the action is allowed if none matches.
    pub(super) fn entries(&self, client: &PluginClient, action: PluginAction) -> (Vec<&AccessEntry>, bool) {
        let mut entries = Vec::new();
        // Literal denials of wildcard filters block only that exact filter. Other filters can still reach the topics.
        let (mut refused, mut allows_wildcards) = (HashSet::new(), true);
        for role in client.roles.iter().filter_map(|name| self.roles.get(name)) {
            allows_wildcards &= role.allows_wildcards;
            match action {
                PluginAction::Send => entries.extend(&role.send),
                PluginAction::Receive => entries.extend(&role.receive),
                PluginAction::Subscribe => {
                    for entry in &role.subscribe {
                        let is_wide =
                            entry.placeholders == Placeholders::Literal && has_wildcard(&entry.topic);
                        if is_wide && !entry.is_allow {
                            refused.insert(&entry.topic);
                        } else if !is_wide || (allows_wildcards && !refused.contains(&entry.topic)) {
                            entries.push(entry);
                        }
                    }
                }
            }
        }
        (entries, self.defaults.contains(&action))
    }
}

/// Parses the plugin's file. Reports an error and returns `None` if it has a different format.
pub(super) fn read(text: &str, location: &FileLine, errors: &mut ImportErrors) -> Option<DynamicSecurity> {
    let root = match lenient::parse(text).map(|nodes| nodes.into_iter().next()) {
        Ok(Some(root)) if member(&root, "clients").is_some() => root,
        Ok(_) => {
            errors.add(location, "has no `clients`: specify the file set in `plugin_opt_config_file`");
            return None;
        }
        Err(error) => {
            errors.add(&location.at(error.line), error.message);
            return None;
        }
    };
    let [clients, groups, roles] = [("clients", "username"), ("groups", "groupname"), ("roles", "rolename")]
        .map(|(list, key)| by_name(items(&root, list), key, location, errors));
    // Only Mosquitto 2.1 and later write these keys.
    let is_recent = member(&root, "changeIndex").is_some()
        || clients.values().any(|client| member(client, "encoded_password").is_some())
        || roles.values().any(|role| member(role, "allowwildcardsubs").is_some());
    let placeholders = if is_recent { Placeholders::Replaced } else { Placeholders::Unknown };
    let mut groups_of: BTreeMap<&str, BTreeMap<&str, i64>> = BTreeMap::new();
    for (name, group) in &groups {
        for client in items(group, "clients") {
            let of_client = groups_of.entry(word(client, "username")).or_default();
            of_client.entry(name).or_insert(priority(client, NO_PRIORITY));
        }
    }
    let clients = clients.into_iter().map(|(name, node)| {
        let own_groups = ordered(groups_of.remove(name).unwrap_or_default()).map(|group| groups[group]);
        let roles = std::iter::once(node).chain(own_groups).flat_map(roles_of).map(str::to_owned).collect();
        (name.to_owned(), client(node, roles))
    });
    let defaults = [
        (PluginAction::Send, "publishClientSend"),
        (PluginAction::Receive, "publishClientReceive"),
        (PluginAction::Subscribe, "subscribe"),
    ];
    let is_default = |key| member(&root, "defaultACLAccess").is_some_and(|it| flag(it, key) == Some(true));
    let anonymous_group = word(&root, "anonymousGroup");
    let anonymous_roles = groups.get(anonymous_group).into_iter().flat_map(|group| roles_of(group));
    Some(DynamicSecurity {
        clients: clients.collect(),
        anonymous_group: anonymous_group.to_owned(),
        anonymous: PluginClient {
            roles: anonymous_roles.map(str::to_owned).collect(),
            ..PluginClient::default()
        },
        roles: roles.into_iter().map(|(name, node)| (name.to_owned(), role(node, placeholders))).collect(),
        defaults: defaults.into_iter().filter(|(_, key)| is_default(key)).map(|(action, _)| action).collect(),
    })
}

/// Indexes objects by name. Duplicates are errors, because plugin versions resolve them differently.
fn by_name<'a>(
    nodes: &'a [Node],
    key: &str,
    location: &FileLine,
    errors: &mut ImportErrors,
) -> BTreeMap<&'a str, &'a Node> {
    let mut found = BTreeMap::new();
    for node in nodes {
        match word(node, key) {
            "" => errors.add(&location.at(node.line()), format!("the object has no {key}")),
            name => {
                if let Some(first) = found.insert(name, node) {
                    let rule = format!("the object on line {} also has the {key} {name:?}", first.line());
                    errors.add(&location.at(node.line()), rule);
                }
            }
        }
    }
    found
}

fn client(node: &Node, roles: Vec<String>) -> PluginClient {
    let title =
        ["textname", "textdescription"].into_iter().map(|key| word(node, key)).find(|it| !it.is_empty());
    // Convert the hash to the password file format, which the plugin itself uses since 2.1.
    let hash = match (word(node, "encoded_password"), word(node, "password")) {
        ("", "") => None,
        ("", password) => Some(format!("$7${}${}${password}", word(node, "iterations"), word(node, "salt"))),
        (encoded, _) => Some(encoded.to_owned()),
    };
    PluginClient {
        description: title.unwrap_or_default().chars().take(DESCRIPTION_CHARACTERS_MAX).collect(),
        hash: hash.map(Zeroizing::new),
        client_id: Some(word(node, "clientid")).filter(|id| !id.is_empty()).map(str::to_owned),
        is_disabled: flag(node, "disabled") == Some(true),
        roles,
    }
}

fn role(node: &Node, placeholders: Placeholders) -> PluginRole {
    let of_kind = |kind: &'static str| {
        let is_meant =
            move |it: &&Node| word(it, "acltype").eq_ignore_ascii_case(kind) && !word(it, "topic").is_empty();
        items(node, "acls").iter().filter(is_meant)
    };
    let entry = |node: &Node, placeholders| AccessEntry {
        topic: word(node, "topic").to_owned(),
        is_allow: flag(node, "allow") == Some(true),
        placeholders,
    };
    let patterns = |kind| {
        let mut nodes: Vec<&Node> = of_kind(kind).collect();
        nodes.sort_by_key(|node| Reverse(priority(node, 0)));
        nodes.into_iter().map(|node| entry(node, placeholders)).collect::<Vec<_>>()
    };
    // The plugin looks literals up by topic, so priorities do not apply and the last duplicate wins.
    let literals: BTreeMap<&str, &Node> =
        of_kind("subscribeLiteral").map(|it| (word(it, "topic"), it)).collect();
    let mut subscribe: Vec<AccessEntry> =
        literals.into_values().map(|it| entry(it, Placeholders::Literal)).collect();
    subscribe.extend(patterns("subscribePattern"));
    PluginRole {
        send: patterns("publishClientSend"),
        receive: patterns("publishClientReceive"),
        subscribe,
        allows_wildcards: flag(node, "allowwildcardsubs") != Some(false),
    }
}

/// The role names of a client or group, in evaluation order.
fn roles_of(node: &Node) -> impl Iterator<Item = &str> {
    let mut priorities = BTreeMap::new();
    for role in items(node, "roles") {
        priorities.entry(word(role, "rolename")).or_insert(priority(role, NO_PRIORITY));
    }
    ordered(priorities)
}

fn ordered(priorities: BTreeMap<&str, i64>) -> impl Iterator<Item = &str> {
    let mut names: Vec<(&str, i64)> = priorities.into_iter().collect();
    names.sort_by_key(|(_, priority)| Reverse(*priority));
    names.into_iter().map(|(name, _)| name)
}

/// Looks up a key case-insensitively, as the plugin does.
fn member<'a>(node: &'a Node, key: &str) -> Option<&'a Node> {
    node.fields().iter().find(|(name, _)| name.text.eq_ignore_ascii_case(key)).map(|(_, value)| value)
}

fn word<'a>(node: &'a Node, key: &str) -> &'a str {
    member(node, key).and_then(Node::as_text).unwrap_or_default()
}

fn items<'a>(node: &'a Node, key: &str) -> &'a [Node] {
    member(node, key).map_or(&[], Node::items)
}

/// Parses an unquoted number or boolean. The plugin ignores quoted ones.
fn bare<T: std::str::FromStr>(node: &Node, key: &str) -> Option<T> {
    member(node, key).filter(|value| matches!(value.content, Content::Word(_)))?.as_text()?.parse().ok()
}

fn flag(node: &Node, key: &str) -> Option<bool> {
    bare(node, key)
}

fn priority(node: &Node, usual: i64) -> i64 {
    bare(node, "priority").unwrap_or(usual)
}
