//! Translates the Response Topic of an MQTT 5 request, so that the reply returns over the same bridge.

use std::borrow::Cow;

use rookery_engine::domain::address::{DEVICES, REGISTRIES};
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::output::Intake;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::mqtt::properties::{Properties, Property};
use rookery_engine::mqtt::topic;

use crate::definition::target::MqttKeys;

/// The name that the remote broker has for a local topic.
pub(super) fn remote_topic(keys: &MqttKeys, local: &str) -> String {
    format!("{}{}", keys.prefix, local.trim_prefix('$'))
}

/// The properties of a message from `device` to the remote broker. Its Response Topic is translated only if the bridge
/// would receive the reply, and it is not already the remote name of a received topic.
pub(super) fn outbound<'a>(keys: &MqttKeys, device: &str, properties: &'a [u8]) -> Cow<'a, [u8]> {
    translated(properties, |local| {
        if keys.local_topic(local).is_some() {
            return None;
        }
        let own = local.strip_prefix("$me/device/").map(|rest| format!("{DEVICES}/{device}/{rest}"));
        Some(remote_topic(keys, own.as_deref().unwrap_or(local))).filter(|it| keys.local_topic(it).is_some())
    })
}

/// The properties of a message from the remote broker. A Response Topic below the prefix gets its local name, with a
/// `$` if the bridge sends that built-in topic. If it also sends the name without `$`, the reply is on a built-in topic
/// only if the request is.
pub(super) fn inbound<'a>(
    keys: &MqttKeys,
    space: &SpaceId,
    sent: &Intake,
    request_topic: &str,
    properties: &'a [u8],
) -> Cow<'a, [u8]> {
    translated(properties, |remote| {
        let name = remote.strip_prefix(&keys.prefix).filter(|name| !name.is_empty())?;
        let built_in = format!("${name}");
        let mut levels = built_in.split('/');
        let is_built_in = matches!(space, SpaceId::Registry(_))
            && [DEVICES, REGISTRIES].contains(&levels.next().unwrap_or_default())
            && levels.nth(1).and_then(Kind::parse).is_some();
        let is_sent = |local: &str| match sent {
            Intake::Topics(filters) => filters.iter().any(|it| it == "#" || topic::matches(it, local)),
            Intake::Everything | Intake::Stream(_) => true,
        };
        let has_dollar =
            is_built_in && is_sent(&built_in) && (request_topic.starts_with('$') || !is_sent(name));
        Some(if has_dollar { built_in } else { name.to_owned() })
    })
}

fn translated(properties: &[u8], translate: impl Fn(&str) -> Option<String>) -> Cow<'_, [u8]> {
    let all = Properties::from_checked(properties);
    let topic = all
        .iter()
        .find_map(|it| if let Property::ResponseTopic(topic) = it { translate(topic) } else { None });
    let Some(topic) = topic else { return properties.into() };
    let mut encoded = Vec::new();
    for property in all.iter() {
        let property = if let Property::ResponseTopic(_) = property {
            Property::ResponseTopic(&topic)
        } else {
            property
        };
        // With its prefix, the topic can exceed the length of an MQTT string.
        if property.write(&mut encoded).is_err() {
            return properties.into();
        }
    }
    encoded.into()
}

#[cfg(test)]
mod tests {
    use rookery_engine::domain::id::RegistryId;
    use serde_json::json;

    use super::*;

    fn request(response_topic: &str) -> Vec<u8> {
        let mut encoded = Vec::new();
        for property in [Property::ResponseTopic(response_topic), Property::CorrelationData(b"7")] {
            property.write(&mut encoded).unwrap();
        }
        encoded
    }

    /// The topic was translated and the Response Topic was not, so replies were rejected.
    #[test]
    fn a_response_topic_is_translated_if_the_reply_can_cross() {
        let receive = ["$devices/+/commands/#", "answers/#"];
        let keys = json!({ "url": "mqtt://remote.example", "prefix": "site/", "receive": receive, "receives_built_in": true });
        let keys: MqttKeys = serde_json::from_value(keys).unwrap();
        for (local, remote) in [
            ("$devices/d/commands/answer", "site/devices/d/commands/answer"),
            ("$me/device/commands/answer", "site/devices/d/commands/answer"),
            ("answers/1", "site/answers/1"),
            ("elsewhere/1", "elsewhere/1"),
        ] {
            assert_eq!(outbound(&keys, "d", &request(local)), request(remote), "{local}");
        }
        let (space, sent) =
            (SpaceId::Registry(RegistryId::new("r")), Intake::Topics(vec!["$devices/+/events/#".into()]));
        for (remote, local) in [
            ("site/devices/d/events/pressure", "$devices/d/events/pressure"),
            ("site/devices/d/position", "devices/d/position"),
            ("$devices/d/events/pressure", "$devices/d/events/pressure"),
            ("site/", "site/"),
        ] {
            assert_eq!(inbound(&keys, &space, &sent, "ask", &request(remote)), request(local), "{remote}");
        }
    }

    /// With `#`, a remote name got a second prefix and a custom topic got a `$`, so replies were lost.
    #[test]
    fn a_response_topic_that_already_works_is_kept() {
        let keys = json!({ "url": "mqtt://remote.example", "prefix": "site/", "receive": ["#"] });
        let keys: MqttKeys = serde_json::from_value(keys).unwrap();
        for written in ["answers/1", "site/answers/1"] {
            assert_eq!(outbound(&keys, "d", &request(written)), request("site/answers/1"), "{written}");
        }
        let (space, sent) = (SpaceId::Registry(RegistryId::new("r")), Intake::Topics(vec!["#".into()]));
        for (asked, remote, local) in [
            ("devices/d/ask", "site/devices/d/events", "devices/d/events"),
            ("$devices/d/commands", "site/devices/d/events", "$devices/d/events"),
            ("$devices/d/commands", "site/devices/d/reply", "devices/d/reply"),
        ] {
            assert_eq!(
                inbound(&keys, &space, &sent, asked, &request(remote)),
                request(local),
                "{asked} {remote}"
            );
        }
    }
}
