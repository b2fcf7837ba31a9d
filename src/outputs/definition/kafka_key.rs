//! The default of `kafka.key` in a broker namespace, which has no devices: the publisher's client ID.
//!
//! A stored definition without a key gives all records the ID of the namespace. So the default is written into new
//! definitions, and the records of existing outputs stay in their Kafka partition.

use rookery_engine::domain::principal::SpaceId;
use serde_json::Value as Json;

fn lacks_key(settings: &Json) -> bool {
    settings["kafka"].is_object() && settings["kafka"]["key"].is_null()
}

/// Adds the default to requested settings. `stored` is the previous revision, or null.
pub(crate) fn fill(keys: &mut Json, stored: &Json, space: &SpaceId) {
    if matches!(space, SpaceId::Broker(_)) && lacks_key(keys) && !lacks_key(stored) {
        keys["kafka"]["key"] = "client_id".into();
    }
}

#[cfg(test)]
mod tests {
    use rookery_engine::domain::id::{BrokerId, RegistryId};
    use serde_json::json;

    use super::*;

    /// All records of a broker namespace had one key, so a compacted topic kept one of them.
    #[test]
    fn only_new_outputs_of_a_broker_namespace_get_the_default() {
        let (broker, registry) =
            (SpaceId::Broker(BrokerId::new("b")), SpaceId::Registry(RegistryId::new("r")));
        let unkeyed = json!({ "kafka": { "topic": "t" } });
        let keyed = |key: &str| json!({ "kafka": { "topic": "t", "key": key } });
        for (space, stored, mut keys, expected) in [
            (&broker, Json::Null, unkeyed.clone(), keyed("client_id")),
            (&broker, keyed("client_id"), unkeyed.clone(), keyed("client_id")),
            (&broker, unkeyed.clone(), unkeyed.clone(), unkeyed.clone()),
            (&broker, Json::Null, keyed("topic"), keyed("topic")),
            (&broker, Json::Null, json!({ "http": {} }), json!({ "http": {} })),
            (&registry, Json::Null, unkeyed.clone(), unkeyed),
        ] {
            fill(&mut keys, &stored, space);
            assert_eq!(keys, expected, "{stored}");
        }
    }
}
