//! The settings that `format: alertmanager` implies.

use rookery_egress::error::InvalidKey;
use rookery_engine::domain::address::LIFECYCLE;
use rookery_engine::domain::lifecycle::LifecycleKind;
use rookery_engine::domain::principal::SpaceId;

use super::keys::Keys;
use super::target::{HttpBody, TargetKeys};

/// Selects the events of alarms, and sends them as arrays. Settings that would make the events differ from the resends
/// are rejected.
pub(super) fn fill(keys: &mut Keys, target: &mut TargetKeys, space: &SpaceId) -> Result<(), InvalidKey> {
    let TargetKeys::Http(http) = target else {
        return Err(InvalidKey::new("format", "alertmanager needs the target http"));
    };
    if matches!(space, SpaceId::Broker(_)) {
        return Err(InvalidKey::new(
            "format",
            "alertmanager is for registries, because only they have alarms",
        ));
    }
    let given = [
        ("topics", !keys.topics.is_empty()),
        ("stream", keys.stream.is_some()),
        ("decode", keys.decode.is_some()),
        ("when", keys.when.is_some()),
        ("each", keys.each.is_some()),
        ("fields", !keys.fields.is_empty()),
    ];
    if let Some((key, _)) = given.into_iter().find(|(_, is_given)| *is_given) {
        let rule = "must be omitted, because the format alertmanager sends all alarms of the registry; add \
                    `alarm.labels` to the rules, and route by them in Alertmanager";
        return Err(InvalidKey::new(key, rule));
    }
    if http.body == HttpBody::Lines {
        return Err(InvalidKey::new("http.body", "must be omitted, because Alertmanager takes an array"));
    }
    http.body = HttpBody::Array;
    keys.topics = vec![format!("{LIFECYCLE}/+/{}", LifecycleKind::Alarm.as_str())];
    Ok(())
}
