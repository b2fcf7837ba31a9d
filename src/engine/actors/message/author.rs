//! Tells live views who published a message.
//!
//! The *author* travels as a user property, but only to live views and to nodes that have one. The property's name
//! starts with a control character. Clients cannot forge it, because such properties are rejected in a PUBLISH, and
//! they never receive it, because a node removes such properties from forwarded messages.

use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::Catalog;
use crate::domain::id::DeviceId;
use crate::domain::principal::SpaceId;
use crate::domain::session::ClientName;
use crate::mqtt::properties::{Properties, Property};

const MARKER: char = '\u{1}';

/// Encodes the property that names `author`, followed by the message's own properties.
pub fn prepended(author: Option<&ClientName>, properties: Properties<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Some(ClientName { login, client_id }) = author {
        let written = Property::UserProperty(&format!("{MARKER}{login}"), client_id).write(&mut bytes);
        written.expect("IDs and client IDs fit into an MQTT string");
    }
    properties.parts().iter().for_each(|part| bytes.extend_from_slice(part));
    bytes
}

/// Whether a user property with this name holds the author.
pub fn is_marked(name: &str) -> bool {
    name.starts_with(MARKER)
}

/// The author in a message's properties.
pub fn decode(properties: Properties<'_>) -> Option<ClientName> {
    properties.iter().find_map(|property| {
        let Property::UserProperty(name, client_id) = property else { return None };
        Some(ClientName { login: name.strip_prefix(MARKER)?.into(), client_id: client_id.into() })
    })
}

/// The only identity that may publish to a built-in topic. `None` if several may.
pub fn sole_publisher<'a>(
    catalog: &Catalog,
    space: &'a SpaceId,
    topic: &'a CanonicalTopic,
) -> Option<&'a str> {
    match topic.kind()?.is_from_device() {
        true => topic.device().map(DeviceId::as_str),
        false => (!catalog.may_have_other_senders(space)).then(|| space.as_str()),
    }
}

/// The publisher of a stored message. The catalog records `device` only for custom topics.
pub fn of_stored<'a>(
    catalog: &Catalog,
    space: &'a SpaceId,
    topic: &'a CanonicalTopic,
    device: Option<&'a DeviceId>,
) -> Option<&'a str> {
    if topic.is_custom() {
        Some(device.map_or(space.as_str(), DeviceId::as_str))
    } else {
        sole_publisher(catalog, space, topic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::catalog::{Change, SetRules};
    use crate::domain::id::RegistryId;
    use crate::domain::rule::Rule;
    use crate::domain::sleeping_fleet::{SleepingFleet, space};
    use crate::mqtt::qos::QoS;

    #[test]
    fn a_config_is_not_attributed_to_the_registry_if_an_application_may_have_sent_it() {
        let (mut fleet, space, registry_id) =
            (SleepingFleet::new(1, QoS::AtMostOnce), space(), RegistryId::new("r"));
        let [config, state] = ["$devices/d0/config", "$devices/d0/state"]
            .map(|it| CanonicalTopic::parse(it, &registry_id).unwrap());
        assert_eq!(sole_publisher(&fleet.catalog, &space, &config), Some("r"));
        let devices = [("type".into(), "user".into())].into();
        let rules = vec![Rule { devices, publish: vec!["$devices/+/config".into()], ..Rule::default() }];
        fleet.apply(fleet.mutation(Change::SetRules(SetRules { registry_id, rules, revision: 0 })));
        assert_eq!(sole_publisher(&fleet.catalog, &space, &config), None);
        assert_eq!(sole_publisher(&fleet.catalog, &space, &state), Some("d0"));
    }

    #[test]
    fn clients_can_neither_send_nor_receive_the_author() {
        let author = ClientName { login: "pump".into(), client_id: "esp/32".into() };
        let mut own = Vec::new();
        Property::UserProperty("pump", "forged").write(&mut own).unwrap();
        assert_eq!(decode(Properties::from_checked(&own)), None);
        let both = prepended(Some(&author), Properties::from_checked(&own));
        let properties = Properties::check(&both).unwrap();
        assert_eq!(decode(properties), Some(author));
        assert!(!properties.are_sendable());
        assert_eq!(properties.without_unsendable(), Some(own));
    }
}
