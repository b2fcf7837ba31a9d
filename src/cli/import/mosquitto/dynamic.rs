//! The file of the plugin for dynamic security: clients, groups and roles.

use std::collections::{BTreeMap, BTreeSet};

use rookery_engine::domain::name::DESCRIPTION_CHARACTERS_MAX;
use rookery_engine::mqtt::topic::intersect;
use zeroize::Zeroizing;

use super::{Topic, Users};
use crate::import::mistakes::{FileLine, ImportMistakes};
use crate::tree::lenient;
use crate::tree::node::Node;

/// What the plugin decides about, in the words of its file.
const SEND: &str = "publishClientSend";
const RECEIVE: &str = "publishClientReceive";
const SUBSCRIBE: [&str; 2] = ["subscribePattern", "subscribeLiteral"];

/// Adds clients and their rights.
pub(super) fn read(text: &str, location: &FileLine, users: &mut Users, mistakes: &mut ImportMistakes) {
    let root = match lenient::parse(text).map(|nodes| nodes.into_iter().next()) {
        Ok(Some(root)) if root.has_any(&["clients"]) => root,
        Ok(_) => {
            return mistakes.add(location, "has no `clients`: give the file of `plugin_opt_config_file`");
        }
        Err(error) => return mistakes.add(&location.at(error.line), error.message),
    };
    users.has_access_list = true;
    let roles: BTreeMap<&str, &Node> =
        root.list("roles").iter().map(|role| (role.text("rolename"), role)).collect();
    let mut roles_of: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for group in root.list("groups") {
        for client in group.list("clients") {
            let names = group.list("roles").iter().map(|role| role.text("rolename"));
            roles_of.entry(client.text("username")).or_default().extend(names);
        }
    }
    for client in root.list("clients") {
        let name = client.text("username");
        if name.is_empty() {
            mistakes.add(&location.at(client.line()), "the client has no username");
            continue;
        }
        if client.is_true("disabled") {
            users.disabled.insert(name.to_owned());
            continue;
        }
        let title = [client.text("textname"), client.text("textdescription")]
            .into_iter()
            .find(|text| !text.is_empty());
        let user = users.user(name);
        user.description = title.unwrap_or_default().chars().take(DESCRIPTION_CHARACTERS_MAX).collect();
        user.hash = hash(client);
        let mut names = roles_of.remove(name).unwrap_or_default();
        names.extend(client.list("roles").iter().map(|role| role.text("rolename")));
        let entries = names.into_iter().filter_map(|role| roles.get(role)).flat_map(|role| role.list("acls"));
        add_rights(users, name, &entries.collect::<Vec<_>>(), &root);
    }
}

/// In the form of the password file. Since 2.1 the plugin writes that itself.
fn hash(client: &Node) -> Option<Zeroizing<String>> {
    let (password, salt) = (client.text("password"), client.text("salt"));
    match client.text("encoded_password") {
        "" if password.is_empty() => None,
        "" => Some(Zeroizing::new(format!("$7${}${salt}${password}", client.text("iterations")))),
        encoded => Some(Zeroizing::new(encoded.to_owned())),
    }
}

/// What a client reads must be allowed twice: to subscribe to, and to be sent.
fn add_rights(users: &mut Users, name: &str, entries: &[&Node], root: &Node) {
    let topics = |kinds: &[&str], is_allowed: bool| -> BTreeSet<String> {
        let entries = entries.iter().filter(|entry| kinds.contains(&entry.text("acltype")));
        entries
            .filter(|entry| entry.is_true("allow") == is_allowed)
            .map(|entry| entry.text("topic").to_owned())
            .collect()
    };
    let allowed = |kinds: &[&str], usual: &str| {
        let is_usual = root.get("defaultACLAccess").is_some_and(|access| access.is_true(usual));
        let mut topics = topics(kinds, true);
        topics.extend(is_usual.then(|| "#".to_owned()));
        topics
    };
    let (subscribe, receive) = (allowed(&SUBSCRIBE, "subscribe"), allowed(&[RECEIVE], RECEIVE));
    for topic in allowed(&[SEND], SEND) {
        users.allow(Some(name), Topic::Pattern(&topic), true, false);
    }
    let read = subscribe.iter().flat_map(|one| receive.iter().filter_map(|other| intersect(one, other)));
    for topic in read.collect::<BTreeSet<_>>() {
        users.allow(Some(name), Topic::Pattern(&topic), false, true);
    }
    for (kinds, publish) in [(&[SEND][..], true), (&[RECEIVE], false), (&SUBSCRIBE, false)] {
        for topic in topics(kinds, false) {
            users.deny(Some(name), Topic::Pattern(&topic), publish, !publish);
        }
    }
}
