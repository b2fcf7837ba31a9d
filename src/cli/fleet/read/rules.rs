//! Topic rules of a registry.

use rookery_engine::domain::rule::{Rule, check_rules};
use rookery_proto::rookery::fleet::v1::Rule as Message;

use crate::tree::location::{Location, Mistakes, Path};
use crate::tree::node::Node;

const RULE_KEYS: [&str; 4] = ["devices", "publish", "subscribe", "note"];

/// The rules of a list.
pub(super) fn rules(node: Node, path: &Path<'_>, mistakes: &mut Mistakes) -> Vec<Message> {
    let (mut rules, mut locations, known) = (Vec::new(), Vec::new(), mistakes.count());
    let location_of_list = node.location;
    for (index, node) in node.into_list(path, mistakes).into_iter().enumerate() {
        let path = Path::Index(path, index);
        let location = node.location;
        let mut fields = node.into_fields(&RULE_KEYS, &path, mistakes);
        let mut patterns = |key: &'static str, mistakes: &mut Mistakes| {
            let path = Path::Key(&path, key);
            let nodes = fields.take(key).map(|node| node.into_list(&path, mistakes)).unwrap_or_default();
            let texts = nodes.into_iter().enumerate();
            texts
                .filter_map(|(index, node)| node.into_text(&Path::Index(&path, index), mistakes))
                .collect::<Vec<_>>()
        };
        let (publish, subscribe) = (patterns("publish", mistakes), patterns("subscribe", mistakes));
        if publish.is_empty() && subscribe.is_empty() {
            mistakes.add(location, &path, "needs publish or subscribe: a list of topics");
        }
        let devices =
            fields.take("devices").map(|node| selector(node, &Path::Key(&path, "devices"), mistakes));
        let note = fields.take("note").and_then(|node| node.into_text(&Path::Key(&path, "note"), mistakes));
        locations.push(location);
        rules.push(Message {
            devices: devices.unwrap_or_default().into_iter().collect(),
            publish,
            subscribe,
            note: note.unwrap_or_default(),
        });
    }
    // A malformed rule is not reported twice.
    if mistakes.count() == known {
        check(&rules, &locations, location_of_list, path, mistakes);
    }
    rules
}

/// Applies the rules of the domain, so that mistakes are known before the server sees the file.
fn check(
    rules: &[Message],
    locations: &[Location],
    list: Location,
    path: &Path<'_>,
    mistakes: &mut Mistakes,
) {
    let texts = |texts: &[String]| texts.iter().map(Into::into).collect();
    let rule = |rule: &Message| Rule {
        devices: rule.devices.iter().map(|(key, value)| (key.into(), value.into())).collect(),
        publish: texts(&rule.publish),
        subscribe: texts(&rule.subscribe),
        note: rule.note.as_str().into(),
    };
    for mistake in check_rules(&rules.iter().map(rule).collect::<Vec<_>>()) {
        let inside = mistake.position.strip_prefix("rules").unwrap_or_default();
        let index = inside.strip_prefix('[').and_then(|rest| rest.split(']').next()?.parse::<usize>().ok());
        let location = index.and_then(|index| locations.get(index)).copied().unwrap_or(list);
        let rest = inside.split_once(']').map_or("", |(_, rest)| rest.trim_start_matches('.'));
        let text =
            if rest.is_empty() { mistake.error.to_string() } else { format!("{rest}: {}", mistake.error) };
        match index {
            Some(index) => mistakes.add(location, &Path::Index(path, index), text),
            None => mistakes.add(location, path, text),
        }
    }
}

fn selector(node: Node, path: &Path<'_>, mistakes: &mut Mistakes) -> Vec<(String, String)> {
    let mut selector = Vec::new();
    for (key, node) in node.into_entries(path, mistakes) {
        let path = Path::Key(path, &key.text);
        if !["id", "name"].contains(&key.text.as_str()) && !key.text.starts_with("label.") {
            mistakes.add(key.location, &path, "unknown key; known are id, name, label.KEY");
        }
        if let Some(value) = node.into_text(&path, mistakes) {
            selector.push((key.text.clone(), value));
        }
    }
    selector
}
