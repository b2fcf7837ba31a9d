//! Authorization for topics: a fixed permission matrix for built-in topics, and topic rules for custom topics. An
//! application gets the part of the backend's permissions that topic rules grant to it, and can also read `config`.
//!
//! Publishes, subscriptions, last wills and API publishes all use [`decide`]. No other code defines permissions.

use super::address::{CanonicalTopic, TopicClass};
use super::id::{DeviceId, RegistryId};
use super::kind::Kind;
use super::names::Names;
use super::pattern::named_device;
use super::principal::Principal;
use super::rights::{DeviceRights, Rights};
pub use super::rule::Action;

/// Whether `principal` may perform `action` on `topic`. The topic must be in the principal's topic space. `resolve`
/// checks the registry, and that an addressed device exists.
pub fn decide(principal: &Principal, topic: &CanonicalTopic, action: Action, names: &impl Names) -> bool {
    match principal {
        Principal::Device { device, registry } => match names.device_type(registry, device.as_str()) {
            Some(device_type) => decide_as(principal, device_type.is_application(), topic, action, names),
            None => false,
        },
        Principal::Registry(_) | Principal::Broker(_) => decide_as(principal, false, topic, action, names),
    }
}

/// [`decide`], for a caller that has already looked up whether the principal is an application.
#[inline]
pub(super) fn decide_as(
    principal: &Principal,
    is_application: bool,
    topic: &CanonicalTopic,
    action: Action,
    names: &impl Names,
) -> bool {
    match (topic.class(), principal) {
        (TopicClass::Custom, _) => custom_rights(principal, names).allow(action, topic.as_str()),
        (_, Principal::Broker(_)) => false,
        (_, Principal::Device { device, registry }) if is_application => {
            decide_for_application(registry, device, topic, action, names)
        }
        (
            TopicClass::Monitoring { device },
            Principal::Registry(registry) | Principal::Device { registry, .. },
        ) => {
            action == Action::Subscribe && names.topic_settings(registry).shows_monitoring(principal, device)
        }
        (TopicClass::Lifecycle, principal) => action == Action::Subscribe && principal.device().is_none(),
        (TopicClass::Device { device, kind }, Principal::Device { device: own, .. }) => {
            device == own && allows(Side::Device, *kind, action)
        }
        (TopicClass::Registry { kind }, Principal::Device { .. }) => allows(Side::Device, *kind, action),
        (TopicClass::Device { kind, .. } | TopicClass::Registry { kind }, Principal::Registry(_)) => {
            allows(Side::Registry, *kind, action)
        }
    }
}

/// Apart from reading `config`, no rule grants more than the backend may do. So only a device writes its own events
/// and state.
#[cold]
fn decide_for_application(
    registry: &RegistryId,
    application: &DeviceId,
    topic: &CanonicalTopic,
    action: Action,
    names: &impl Names,
) -> bool {
    let (text, target) = (topic.as_str(), named_device(topic.as_str()));
    let meets = |condition: &_| target.is_some_and(|target| names.meets(registry, target, condition));
    // Mailboxes find a device by its ID in the whole cluster, so the target of a publish must be in this registry. An
    // absent target is forbidden like any other, which tells the application nothing.
    let is_addressable = || target.is_none_or(|target| names.device_in_registry(registry, target));
    let is_grantable = topic.kind() == Some(Kind::Config)
        || decide_as(&Principal::Registry(registry.clone()), false, topic, action, names);
    is_grantable
        && (action == Action::Subscribe || is_addressable())
        && granted_rights(registry, application, names)
            .is_some_and(|rights| rights.list(action).any(|right| right.covers(text, meets)))
}

/// What the rules grant to a device or application, on custom and built-in topics.
pub fn granted_rights<'a>(
    registry: &RegistryId,
    device: &DeviceId,
    names: &'a impl Names,
) -> Option<DeviceRights<'a>> {
    Some(DeviceRights {
        rules: names.all_rules_of(registry)?,
        device: names.attributes_of(registry, device)?,
    })
}

/// The current permissions of `principal` on custom topics. Broker clients may use all of them. In a registry with
/// topic rules, the backend may use all of them, and a device only those that the rules allow.
pub fn custom_rights<'a>(principal: &Principal, names: &'a impl Names) -> Rights<'a> {
    let (registry, device) = match principal {
        Principal::Broker(_) => return Rights::Everything,
        Principal::Registry(registry) => (registry, None),
        Principal::Device { device, registry } => (registry, Some(device)),
    };
    match (names.rules_of(registry), device) {
        (None, _) => Rights::Nothing,
        (Some(_), None) => Rights::Everything,
        (Some(rules), Some(device)) => match names.attributes_of(registry, device) {
            Some(device) => Rights::Device(DeviceRights { rules, device }),
            None => Rights::Nothing,
        },
    }
}

/// The kinds that rules can let an application read.
pub(super) const APPLICATION_KINDS: [Kind; 3] = [Kind::Events, Kind::State, Kind::Config];

/// The kinds that a side may subscribe to: first the live kind, then the permanent (stored) kind.
pub(super) const fn readable_kinds(side: Side) -> [Kind; 2] {
    match side {
        Side::Device => [Kind::Commands, Kind::Config],
        Side::Registry => [Kind::Events, Kind::State],
    }
}

/// Whether a side may subscribe to its topics of this kind.
pub(super) const fn reads(side: Side, kind: Kind) -> bool {
    allows(side, kind, Action::Subscribe)
}

/// The two ends of a device or registry topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    /// A device, on its own topics or those of its registry.
    Device,
    Registry,
}

/// Each kind flows one way: its writer cannot read it, its reader cannot write it.
const fn allows(side: Side, kind: Kind, action: Action) -> bool {
    let writer_is_device = kind.is_from_device();
    let acts_as_writer = matches!(action, Action::Publish);
    let is_device = matches!(side, Side::Device);
    (writer_is_device == is_device) == acts_as_writer
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::fixture::{Fixture, principal};
    use crate::domain::id::{BrokerId, DeviceId, RegistryId};

    /// Columns: device D1, registry R, other device D2, broker client. `p` publish, `s` subscribe, `b` both.
    const MATRIX: [(&str, [char; 4]); 9] = [
        ("$devices/d1/events", ['p', 's', '-', '-']),
        ("$devices/d1/state", ['p', 's', '-', '-']),
        ("$devices/d1/commands", ['s', 'p', '-', '-']),
        ("$devices/d1/config", ['s', 'p', '-', '-']),
        ("$registries/r/events", ['p', 's', 'p', '-']),
        ("$registries/r/state", ['p', 's', 'p', '-']),
        ("$registries/r/commands", ['s', 'p', 's', '-']),
        ("$registries/r/config", ['s', 'p', 's', '-']),
        ("$monitoring/d1/json", ['s', 's', 's', '-']),
    ];

    fn verdict(principal: &Principal, topic: &CanonicalTopic) -> char {
        verdict_by(&Fixture::new(), principal, topic)
    }

    fn verdict_by(names: &Fixture, principal: &Principal, topic: &CanonicalTopic) -> char {
        let publish = decide(principal, topic, Action::Publish, names);
        match (publish, decide(principal, topic, Action::Subscribe, names)) {
            (true, true) => 'b',
            (true, false) => 'p',
            (false, true) => 's',
            (false, false) => '-',
        }
    }

    #[test]
    fn permissions_match_the_matrix() {
        let registry = RegistryId::new("r");
        let device =
            |id: &str| Principal::Device { device: DeviceId::new(id), registry: RegistryId::new("r") };
        let broker = Principal::Broker(BrokerId::new("b"));
        let columns = [device("d1"), Principal::Registry(registry.clone()), device("d2"), broker.clone()];
        for (text, row) in MATRIX {
            for subtopic in ["", "/", "/a/b"] {
                if !subtopic.is_empty() && text.ends_with("json") {
                    continue;
                }
                let topic = CanonicalTopic::parse(&format!("{text}{subtopic}"), &registry).unwrap();
                for (principal, expected) in columns.iter().zip(row) {
                    assert_eq!(verdict(principal, &topic), expected, "{principal:?} {topic}");
                }
            }
        }
        let custom = CanonicalTopic::custom("/my/topic");
        assert_eq!(verdict(&broker, &custom), 'b');
        assert_eq!(verdict(&device("d1"), &custom), '-');
        assert_eq!(verdict(&Principal::Registry(registry), &custom), '-');
    }

    #[test]
    fn rules_give_devices_a_part_of_the_custom_topics_and_the_registry_all() {
        let names = Fixture::with_rules(&["dt/{name}/#", "all"], &["cmd/{id}/#", "all"]);
        for (topic, row) in [
            ("dt/d1/temp", ['p', 'b', '-', 'b']),
            ("dt/d1", ['p', 'b', '-', 'b']),
            ("cmd/d1/reboot", ['s', 'b', '-', 'b']),
            ("all", ['b', 'b', 'b', 'b']),
            ("all/x", ['-', 'b', '-', 'b']),
        ] {
            let topic = CanonicalTopic::custom(topic);
            for (who, expected) in ["d1", "r", "d2", "b"].into_iter().zip(row) {
                assert_eq!(verdict_by(&names, &principal(who), &topic), expected, "{who} {topic}");
            }
            for stranger in ["r2", "d3"] {
                assert_eq!(verdict_by(&names, &principal(stranger), &topic), '-', "{stranger} {topic}");
            }
        }
    }

    #[test]
    fn readable_kinds_are_those_of_the_matrix() {
        for side in [Side::Device, Side::Registry] {
            for kind in Kind::ALL {
                let listed = readable_kinds(side).contains(&kind);
                assert_eq!(listed, allows(side, kind, Action::Subscribe), "{side:?} {kind}");
            }
        }
    }
}
