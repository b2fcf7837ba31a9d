//! The access list: lines with `user`, `topic` and `pattern`.

use super::{Topic, Users};
use crate::import::mistakes::{FileLine, ImportMistakes};

/// Whose topics follow.
enum TopicOwner {
    /// Those of clients without a login, until a line says `user`.
    Anonymous,
    User(String),
}

/// Adds the rights of the file.
pub(super) fn read(text: &str, location: &FileLine, users: &mut Users, mistakes: &mut ImportMistakes) {
    users.has_access_list = true;
    let mut whose = TopicOwner::Anonymous;
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (word, rest) = split(line);
        match (word, rest) {
            (_, "") => mistakes.add(&location.at(number), "needs a value behind the first word"),
            ("user", name) => {
                users.user(name);
                whose = TopicOwner::User(name.to_owned());
            }
            ("topic" | "pattern", rest) => match access(rest) {
                None => mistakes.add(
                    &location.at(number),
                    "the word before the topic must be read, write, readwrite or deny",
                ),
                Some((access, topic)) => match &whose {
                    _ if word == "pattern" => add(users, None, access, Topic::Pattern(topic)),
                    TopicOwner::User(name) => add(users, Some(name), access, Topic::Literal(topic)),
                    TopicOwner::Anonymous => {
                        users.anonymous.insert(topic.to_owned());
                    }
                },
            },
            _ => mistakes.add(&location.at(number), "must begin with user, topic or pattern"),
        }
    }
}

fn add(users: &mut Users, user: Option<&str>, access: &str, topic: Topic<'_>) {
    match access {
        "deny" => users.deny(user, topic, true, true),
        _ => users.allow(user, topic, access != "read", access != "write"),
    }
}

/// The word for the access, which may be missing, and the topic, which may have spaces.
fn access(rest: &str) -> Option<(&str, &str)> {
    match split(rest) {
        (topic, "") => Some(("readwrite", topic)),
        (access @ ("read" | "write" | "readwrite" | "deny"), topic) => Some((access, topic)),
        _ => None,
    }
}

fn split(text: &str) -> (&str, &str) {
    let (first, rest) = text.split_once([' ', '\t']).unwrap_or((text, ""));
    (first, rest.trim_start())
}
