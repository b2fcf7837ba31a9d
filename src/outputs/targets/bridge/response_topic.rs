//! Translates the Response Topic of an MQTT 5 request, so that the reply returns over the same bridge.

use std::borrow::Cow;

use rookery_engine::domain::address::{DEVICES, REGISTRIES};
use rookery_engine::domain::output::Intake;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::mqtt::properties::{Properties, Property};
use rookery_engine::mqtt::topic;

use crate::definition::target::MqttKeys;

/// The name that the remote broker has for a local topic.
pub(super) fn remote_topic(keys: &MqttKeys, local: &str) -> String {
    format!("{}{}", keys.prefix, local.strip_prefix('$').unwrap_or(local))
}

/// The properties of a message from `device` to the remote broker. Its Response Topic is translated only if the bridge
/// would receive the reply.
pub(super) fn outbound<'a>(keys: &MqttKeys, device: &str, properties: &'a [u8]) -> Cow<'a, [u8]> {
    translated(properties, |local| {
        let own = local.strip_prefix("$me/device/").map(|rest| format!("{DEVICES}/{device}/{rest}"));
        Some(remote_topic(keys, own.as_deref().unwrap_or(local))).filter(|it| keys.local_topic(it).is_some())
    })
}

/// The properties of a message from the remote broker. A Response Topic below the prefix gets its local name, with a
/// `$` if the bridge sends that built-in topic.
pub(super) fn inbound<'a>(
    keys: &MqttKeys,
    space: &SpaceId,
    sent: &Intake,
    properties: &'a [u8],
) -> Cow<'a, [u8]> {
    translated(properties, |remote| {
        let name = remote.strip_prefix(&keys.prefix).filter(|name| !name.is_empty())?;
        let built_in = format!("${name}");
        let has_family = [DEVICES, REGISTRIES].contains(&built_in.split('/').next().unwrap_or_default());
        let is_sent = match sent {
            Intake::Topics(filters) => filters.iter().any(|it| it == "#" || topic::matches(it, &built_in)),
            Intake::Everything | Intake::Stream(_) => true,
        };
        Some(if matches!(space, SpaceId::Registry(_)) && has_family && is_sent {
            built_in
        } else {
            name.to_owned()
        })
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
            assert_eq!(inbound(&keys, &space, &sent, &request(remote)), request(local), "{remote}");
        }
    }
}
