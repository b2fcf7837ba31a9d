//! The syntax of the entries in a topic rule: placeholders, exceptions, topic lists and label conditions.
//!
//! All of this syntax is inside the entry's text, on purpose. An older client reads all rules and writes them back. It
//! would drop a new field, and so remove a restriction, but it keeps these strings.

use std::borrow::Cow;
use std::fmt;

use smol_str::SmolStr;

use super::address::{DEVICES, LIFECYCLE, MONITORING, REGISTRIES};
use super::device_type::DeviceType;
use super::kind::Kind;
use super::labels::Labels;
use super::topic_list::{NO_TOPICS, TopicList};
use crate::mqtt::topic::{intersect, levels};

/// The prefix of an entry that removes its topics from the other entries of the same list.
pub const EXCEPT: &str = "{except}";

/// The prefix of a pattern that grants only the topics that the session's [`TopicList`] covers too.
pub const LISTED: &str = "{listed}";

/// The placeholder for the session's client ID.
pub const CLIENT_ID_PLACEHOLDER: &str = "{client_id}";

pub(super) const CLIENT_ID: &str = "client_id";
pub(super) const ID: &str = "id";
pub(super) const NAME: &str = "name";
pub(super) const LABEL: &str = "label.";

/// A longer client ID fits into no custom topic, and would only inflate the expanded patterns.
const CLIENT_ID_CHARACTERS_MAX: usize = 1024;

/// Stands for an unknown value during expansion. No pattern or value can contain this character.
const UNKNOWN: &str = "\0";

/// The value of `{client_id}`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ClientIdValue<'a> {
    /// There is no single client, as for a shared subscription, a live view or an API publish.
    #[default]
    Missing,
    /// The client ID as sent. An ID that could be more than a part of one topic level counts as missing.
    Sent(&'a str),
    /// Whichever ID the client might choose. A level with the placeholder then matches any level.
    Any,
}

impl<'a> ClientIdValue<'a> {
    fn text(self) -> Option<&'a str> {
        match self {
            Self::Missing => None,
            Self::Any => Some(UNKNOWN),
            Self::Sent(id) => {
                let is_usable = !id.is_empty()
                    && !id.starts_with('$')
                    && !id.contains(['/', '+', '#', '\0'])
                    && id.chars().nth(CLIENT_ID_CHARACTERS_MAX).is_none();
                is_usable.then_some(id)
            }
        }
    }
}

/// The attributes of a device and its session that rules can refer to.
#[derive(Debug, Clone, Copy)]
pub struct DeviceAttributes<'a> {
    pub id: &'a str,
    /// May be empty.
    pub name: &'a str,
    pub labels: &'a Labels,
    pub device_type: DeviceType,
    pub client_id: ClientIdValue<'a>,
    pub topics: &'a TopicList,
}

impl<'a> DeviceAttributes<'a> {
    /// The attributes of a device of type `device`, without a client ID or a topic list.
    pub fn new(id: &'a str, name: &'a str, labels: &'a Labels) -> Self {
        Self {
            id,
            name,
            labels,
            device_type: DeviceType::Device,
            client_id: ClientIdValue::Missing,
            topics: &NO_TOPICS,
        }
    }

    /// The value that `id`, `name` or `label.KEY` stands for.
    pub(super) fn value(&self, key: &str) -> Option<&'a str> {
        match key {
            ID => Some(self.id),
            NAME => Some(self.name),
            _ => self.labels.get(key.strip_prefix(LABEL)?),
        }
    }

    /// The text that replaces a placeholder.
    ///
    /// A value that could contain a wildcard or a level separator counts as missing, even if names and labels allow
    /// such characters in the future: a device named `#` must not get access to every topic.
    fn substitute(&self, key: &str) -> Option<&'a str> {
        if key == CLIENT_ID { self.client_id.text() } else { self.value(key).filter(|value| is_plain(value)) }
    }
}

pub(super) fn is_plain(value: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._:@-".contains(&byte);
    !value.is_empty() && value.bytes().all(is_allowed)
}

/// Replaces the placeholders in a pattern with a device's values. Returns `None` if the device lacks a value, and for
/// an entry that starts with [`EXCEPT`] or [`LISTED`].
pub(super) fn expand<'a>(pattern: &'a str, device: &DeviceAttributes<'_>) -> Option<Cow<'a, str>> {
    let text = replace_placeholders(pattern, |key| device.substitute(key))?;
    Some(if device.client_id == ClientIdValue::Any { with_unknown_levels_open(&text).into() } else { text })
}

/// Like [`expand`], but a level whose value is missing becomes `+`. Without a device, all values are missing. The
/// result is an upper bound for explanations and warnings, and must never grant anything.
pub(super) fn widen(pattern: &str, device: Option<&DeviceAttributes<'_>>) -> String {
    let value = |key: &str| device.and_then(|device| device.substitute(key)).or(Some(UNKNOWN));
    with_unknown_levels_open(&replace_placeholders(without_listed(pattern), value).unwrap_or_default())
}

/// The keys of the placeholders in a pattern for which the device has no value.
pub(super) fn missing_values<'a>(
    pattern: &'a str,
    device: &DeviceAttributes<'_>,
) -> impl Iterator<Item = &'a str> {
    let keys = without_listed(pattern).split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
    keys.filter(|key| device.substitute(key).is_none())
}

fn replace_placeholders<'a, 'v>(
    pattern: &'a str,
    value: impl Fn(&str) -> Option<&'v str>,
) -> Option<Cow<'a, str>> {
    let Some((mut before, mut rest)) = pattern.split_once('{') else { return Some(Cow::Borrowed(pattern)) };
    let mut text = String::with_capacity(pattern.len() + 32);
    loop {
        let (key, behind) = rest.split_once('}')?;
        text.push_str(before);
        text.push_str(value(key)?);
        match behind.split_once('{') {
            Some((next_before, next_rest)) => (before, rest) = (next_before, next_rest),
            None => {
                text.push_str(behind);
                return Some(Cow::Owned(text));
            }
        }
    }
}

fn with_unknown_levels_open(text: &str) -> String {
    levels(text).map(|level| if level.contains(UNKNOWN) { "+" } else { level }).collect::<Vec<_>>().join("/")
}

/// The literal prefix of a pattern, before any placeholder or wildcard. Ignores that `dt/#` also matches `dt`.
pub(super) fn literal_prefix(pattern: &str) -> &str {
    without_listed(pattern).split(['{', '+', '#']).next().unwrap_or_default()
}

/// The pattern of an entry that is an exception.
#[inline]
pub fn exception(entry: &str) -> Option<&str> {
    entry.strip_prefix(EXCEPT)
}

/// Whether an entry depends on the session's topic list.
#[inline]
pub fn is_listed(entry: &str) -> bool {
    entry.starts_with(LISTED)
}

/// An entry without the prefix [`LISTED`], which is the most that the entry can grant.
#[inline]
pub(super) fn without_listed(entry: &str) -> &str {
    entry.trim_prefix(LISTED)
}

/// Whether a topic, filter or pattern is about built-in topics.
#[inline]
pub(super) fn is_built_in(text: &str) -> bool {
    text.starts_with('$')
}

/// The filter of the topics that two filters have in common. A leading wildcard matches no built-in topic.
pub fn overlap(left: &str, right: &str) -> Option<String> {
    if is_built_in(left) == is_built_in(right) { intersect(left, right) } else { None }
}

/// Splits a built-in topic, filter or pattern into its first level, its device level, and the rest with its leading
/// slash. `None` if there is no device level.
pub(super) fn split_at_device(text: &str) -> Option<(&str, &str, &str)> {
    let (family, rest) =
        text.split_once('/').filter(|(it, _)| [DEVICES, LIFECYCLE, MONITORING].contains(it))?;
    let (device, rest) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    Some((family, device, rest))
}

/// The device ID in a built-in topic, or in a filter that names one device.
pub fn named_device(text: &str) -> Option<&str> {
    split_at_device(text).map(|(_, device, _)| device).filter(|device| !matches!(*device, "+" | "#"))
}

/// The kind that a built-in topic, filter or pattern spells out. A wildcard or placeholder names no kind.
pub(super) fn named_kind(text: &str) -> Option<Kind> {
    let mut levels = levels(text);
    levels.next().filter(|family| [DEVICES, REGISTRIES].contains(family))?;
    Kind::parse(levels.nth(1)?)
}

/// Whether a built-in topic, filter or pattern spells out `config`. Only such a pattern lets an application read
/// configs, which may hold a device's secrets.
pub(super) fn names_config(text: &str) -> bool {
    named_kind(text) == Some(Kind::Config)
}

/// The topics with replies to commands that a built-in pattern does not spell out. A reply belongs to its caller and
/// may hold a device's secrets, so such a pattern does not let an application read it.
pub(super) fn unnamed_replies(pattern: &str) -> Option<&'static str> {
    let mut levels = pattern.split('/');
    match (levels.next()?, levels.nth(1), levels.next()) {
        (DEVICES, Some("events" | "+"), Some("replies")) | (LIFECYCLE, Some("command"), _) => None,
        (DEVICES, ..) => Some("$devices/+/events/replies/#"),
        (LIFECYCLE, ..) => Some("$lifecycle/+/command"),
        _ => None,
    }
}

/// The key and the value of a level of the form `[KEY=VALUE]`.
pub(super) fn parse_condition(level: &str) -> Option<(&str, &str)> {
    level.strip_circumfix('[', ']')?.split_once('=')
}

/// Separates a pattern's label condition, if it has one. The returned pattern has `+` in its place.
pub(super) fn split_condition(pattern: &str) -> (Cow<'_, str>, Option<(&str, &str)>) {
    let found = split_at_device(pattern).and_then(|(family, device, rest)| {
        let condition = parse_condition(device)?;
        Some((Cow::Owned(format!("{family}/+{rest}")), Some(condition)))
    });
    found.unwrap_or((Cow::Borrowed(pattern), None))
}

/// The label that the device of a built-in topic must have, after the expansion of placeholders.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LabelCondition {
    pub key: SmolStr,
    /// Never empty.
    pub value: SmolStr,
}

impl LabelCondition {
    /// Writes the condition into a filter that has `+` at the device level.
    pub fn written_into(&self, filter: &str) -> String {
        match split_at_device(filter) {
            Some((family, "+", rest)) => format!("{family}/{self}{rest}"),
            _ => filter.to_owned(),
        }
    }
}

impl fmt::Display for LabelCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}={}]", self.key, self.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_with_wildcards_or_separators_grant_nothing() {
        let labels = Labels::from_checked([("site".into(), "riga".into()), ("empty".into(), "".into())]);
        let expanded =
            |pattern, name| expand(pattern, &DeviceAttributes::new("d1", name, &labels)).map(Cow::into_owned);
        assert_eq!(expanded("a/{name}/{label.site}-{id}/#", "p_1").as_deref(), Some("a/p_1/riga-d1/#"));
        assert_eq!(expanded("a/#", "#").as_deref(), Some("a/#"));
        for name in ["", "+", "#", "a/b", "$x", "a b", "{id}", "\0", "ж"] {
            assert_eq!(expanded("{name}/#", name), None, "{name}");
        }
        for pattern in ["{label.empty}", "{label.other}", "{except}a", "{listed}a", "{client_id}", "{type}"] {
            assert_eq!(expanded(pattern, "p_1"), None, "{pattern}");
        }
    }

    #[test]
    fn a_client_id_fills_at_most_one_level() {
        let labels = Labels::default();
        let expanded = |pattern, client_id| {
            let device = DeviceAttributes { client_id, ..DeviceAttributes::new("d1", "", &labels) };
            expand(pattern, &device).map(Cow::into_owned)
        };
        for id in ["esp-7", "!a b", "ж", "{id}", "a$"] {
            assert_eq!(expanded("x/{client_id}/#", ClientIdValue::Sent(id)), Some(format!("x/{id}/#")));
        }
        let long = "x".repeat(CLIENT_ID_CHARACTERS_MAX + 1);
        for id in ["", "$devices", "a/b", "+", "a#", "\0", &long] {
            assert_eq!(expanded("{client_id}/#", ClientIdValue::Sent(id)), None, "{id}");
        }
        assert_eq!(expanded("{id}/a-{client_id}/b", ClientIdValue::Any).as_deref(), Some("d1/+/b"));
        assert_eq!(expanded("{name}-{client_id}", ClientIdValue::Any), None);
    }
}
