//! Resolves a client's topics and filters to their canonical form, and checks permissions.
//!
//! [`publish`] and [`filter`] are the only entry points. MQTT packets, last wills and API calls all use them.

use super::address::{
    AddressError, CanonicalTopic, DEVICES, ME, MONITORING, REGISTRIES, SUBTOPIC_CHARACTERS_MAX, TopicClass,
};
use super::device_type::DeviceType;
use super::id::{DeviceId, RegistryId};
use super::interest::{Form, Interest, Rename, Scope};
use super::kind::Kind;
use super::names::Names;
pub use super::narrow::{CUSTOM_TOPIC_CHARACTERS_MAX, SubscribeRefusal, TopicOptions};
use super::narrow::{narrow, narrow_for_application};
use super::permission::{Action, decide, decide_as};
use super::principal::Principal;
use super::rule_selection;
use crate::mqtt::characters::is_sendable;
use crate::mqtt::topic::{TopicNameError, has_wildcard, validate_topic_name};

/// Why a publish is rejected. The API distinguishes malformed topics (INVALID_ARGUMENT) from the others
/// (PERMISSION_DENIED, U-P6).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PublishRefusal {
    /// Not a valid MQTT topic name.
    #[error(transparent)]
    Malformed(#[from] TopicNameError),
    /// The topic contains a character that would make subscribers disconnect.
    #[error("topic must have no control character and no non-character")]
    Unsendable,
    /// The topic or its subtopic is too long (U-T3).
    #[error("topic must have at most {limit} characters, excluding any built-in prefix (got {characters})")]
    TooLong { characters: usize, limit: usize },
    /// The topic starts like a built-in topic or an alias, but does not resolve to a valid topic.
    #[error("topic is not known: {0}")]
    Unresolvable(AddressError),
    /// The topic matches no built-in prefix or alias, and cannot be a custom topic.
    #[error("topic matches no alias or built-in topic")]
    UnknownName,
    /// The addressed device does not exist in the registry.
    #[error("topic addresses a device that the registry does not have")]
    UnknownDevice,
    /// The publisher lacks permission.
    #[error("topic is not writable for this identity")]
    Forbidden,
}

impl PublishRefusal {
    /// Whether the topic is invalid regardless of the publisher.
    pub fn is_malformed(&self) -> bool {
        matches!(self, Self::Malformed(_) | Self::Unsendable | Self::TooLong { .. })
    }
}

/// Resolves a topic name for `principal`, without checking permissions.
///
/// # Errors
/// [`PublishRefusal`] if the name does not resolve to a topic.
#[inline]
pub fn canonical(
    principal: &Principal,
    topic: &str,
    names: &impl Names,
) -> Result<CanonicalTopic, PublishRefusal> {
    validate_topic_name(topic)?;
    if !is_sendable(topic) {
        return Err(PublishRefusal::Unsendable);
    }
    match principal {
        Principal::Broker(_) => custom_topic(topic),
        Principal::Registry(registry) => session_topic(registry, None, topic, names),
        Principal::Device { device, registry } => session_topic(registry, Some(device), topic, names),
    }
}

/// Resolves the topic of a publish by `principal` and checks that the publish is allowed.
///
/// # Errors
/// [`PublishRefusal`]; nothing may be delivered or stored then.
pub fn publish(
    principal: &Principal,
    topic: &str,
    names: &impl Names,
) -> Result<CanonicalTopic, PublishRefusal> {
    let canonical = canonical(principal, topic, names)?;
    let own_type = match principal {
        Principal::Device { device, registry } => names.device_type(registry, device.as_str()),
        Principal::Registry(_) | Principal::Broker(_) => None,
    };
    let is_application = own_type.is_some_and(DeviceType::is_application);
    if !decide_as(principal, is_application, &canonical, Action::Publish, names) {
        return Err(PublishRefusal::Forbidden);
    }
    let known = match (principal, canonical.class()) {
        // A device that was just deleted may still be connected. Reject its messages.
        (Principal::Device { .. }, _) => own_type.is_some(),
        (Principal::Registry(registry), TopicClass::Device { device, .. }) => {
            names.device_in_registry(registry, device.as_str())
        }
        _ => true,
    };
    if known { Ok(canonical) } else { Err(PublishRefusal::UnknownDevice) }
}

/// Resolves and narrows a topic filter of `principal`.
///
/// # Errors
/// [`SubscribeRefusal`]: answer 0x80 for this filter, keep the connection.
pub fn filter(
    principal: &Principal,
    filter: &str,
    names: &impl Names,
    options: TopicOptions,
) -> Result<Interest, SubscribeRefusal> {
    if let Principal::Device { device, registry } = principal
        && names.is_application(registry, device.as_str())
    {
        return application_filter(registry, device, filter, names, options);
    }
    let mut interest = restrict(narrow(principal, filter, options)?, principal, names)?;
    let (registry, own) = match principal {
        Principal::Broker(_) => return Ok(interest),
        Principal::Registry(registry) => (registry, None),
        Principal::Device { device, registry } => (registry, Some(device)),
    };
    // Monitoring topics of another registry's devices count as unknown, like their other topics (U-T4).
    let exists =
        |device: &DeviceId| own == Some(device) || names.device_in_registry(registry, device.as_str());
    let known = !interest.patterns.is_empty()
        && interest.patterns.iter().all(|pattern| match &pattern.scope {
            Scope::Device(device) | Scope::Monitoring(device) => exists(device),
            _ => true,
        });
    if interest.aliases.is_none() {
        return if known { Ok(interest) } else { Err(SubscribeRefusal::UnknownDevice) };
    }
    if has_wildcard(filter) {
        return Ok(interest);
    }
    interest.alias_target = alias_target(registry, filter, names)
        .and_then(Result::ok)
        .filter(|topic| decide(principal, topic, Action::Subscribe, names))
        .map(Box::new);
    let reads_custom_topic = || {
        let topic = session_topic(registry, own, filter, names);
        topic.is_ok_and(|topic| topic.is_custom() && decide(principal, &topic, Action::Subscribe, names))
    };
    if known || interest.alias_target.is_some() || reads_custom_topic() {
        Ok(interest)
    } else {
        Err(SubscribeRefusal::UnreadableAlias)
    }
}

/// An application's interest matches nothing by itself. All that it receives comes from its [`rule_selection`].
#[cold]
fn application_filter(
    registry: &RegistryId,
    application: &DeviceId,
    filter: &str,
    names: &impl Names,
    options: TopicOptions,
) -> Result<Interest, SubscribeRefusal> {
    narrow_for_application(registry, filter, options)?;
    // Applications receive no aliases, and no built-in topics without `$`.
    let is_other_name = !filter.starts_with('$')
        && !has_wildcard(filter)
        && !session_topic(registry, None, filter, names).is_ok_and(|topic| topic.is_custom());
    if is_other_name || !rule_selection::admits(registry, application, filter, names, options) {
        return Err(SubscribeRefusal::NothingReadable);
    }
    Ok(Interest {
        filter: filter.into(),
        patterns: Box::default(),
        form: Form::PLAIN,
        aliases: None,
        alias_target: None,
    })
}

/// Recomputes the interest of an already granted subscription, even if its devices or aliases no longer exist. The
/// result has no alias target, so it suits the index but cannot select stored messages. Returns `None` only if the
/// options have changed since the subscription was granted.
///
/// Never call this for an application, which would get the built-in topics of a device.
pub fn granted(principal: &Principal, filter: &str, options: TopicOptions) -> Option<Interest> {
    narrow(principal, filter, options).ok()
}

/// The most that any rules could give an application through a filter for built-in topics. This is an upper bound,
/// and must never be used to deliver messages.
pub fn application_bound(principal: &Principal, filter: &str, options: TopicOptions) -> Option<Interest> {
    let Principal::Device { registry, .. } = principal else { return None };
    narrow_for_application(registry, filter, options).ok().filter(|_| filter.starts_with('$'))
}

/// Like [`granted`], but limited to what the registry's current topic settings let the subscription receive.
pub fn in_effect(
    principal: &Principal,
    filter: &str,
    names: &impl Names,
    options: TopicOptions,
) -> Option<Interest> {
    restrict(granted(principal, filter, options)?, principal, names).ok()
}

/// Removes the patterns that the registry's topic settings exclude.
fn restrict(
    mut interest: Interest,
    principal: &Principal,
    names: &impl Names,
) -> Result<Interest, SubscribeRefusal> {
    let (Principal::Registry(registry) | Principal::Device { registry, .. }) = principal else {
        return Ok(interest);
    };
    if interest.form.rename() == Rename::DollarLess && names.topic_settings(registry).strict_topics {
        (interest.patterns, interest.form) = (Box::default(), Form::PLAIN);
    }
    if let Some(own) = principal.device()
        && interest.is_monitoring()
        && names.topic_settings(registry).private_monitoring
    {
        for pattern in &mut interest.patterns {
            match &pattern.scope {
                Scope::EveryMonitoring => pattern.scope = Scope::Monitoring(own.clone()),
                // The same error whether or not the other device exists.
                Scope::Monitoring(other) if other != own => return Err(SubscribeRefusal::NothingReadable),
                _ => {}
            }
        }
    }
    Ok(interest)
}

/// Validates a custom topic, which must not start with `$`.
fn custom_topic(topic: &str) -> Result<CanonicalTopic, PublishRefusal> {
    if topic.starts_with('$') {
        return Err(PublishRefusal::UnknownName);
    }
    match topic.chars().count() {
        characters if characters > CUSTOM_TOPIC_CHARACTERS_MAX => {
            Err(PublishRefusal::TooLong { characters, limit: CUSTOM_TOPIC_CHARACTERS_MAX })
        }
        _ => Ok(CanonicalTopic::custom(topic)),
    }
}

/// Resolves a topic name for a registry or device.
///
/// Aliases take precedence over built-in topics written without `$` (U-T24), but only if they yield a valid topic.
/// Otherwise one device's alias `dev` would break `devices/…` for all other devices.
///
/// In a registry with topic rules, any remaining name is a custom topic. Adding rules therefore never changes the
/// meaning of a name that was already valid.
fn session_topic(
    registry: &RegistryId,
    device: Option<&DeviceId>,
    topic: &str,
    names: &impl Names,
) -> Result<CanonicalTopic, PublishRefusal> {
    let first = topic.split('/').next().unwrap_or_default();
    match first {
        DEVICES | REGISTRIES | MONITORING => return parse(topic, registry),
        ME => {
            let canonical = own_topic(registry, device, topic).ok_or(PublishRefusal::UnknownName)?;
            return parse(&canonical, registry);
        }
        _ if first.starts_with('$') => return Err(PublishRefusal::UnknownName),
        _ => {}
    }
    let alias = alias_target(registry, topic, names);
    match alias {
        Some(Ok(canonical)) => Ok(canonical),
        _ if is_dollar_less(registry, topic, names) => parse(&format!("${topic}"), registry),
        Some(Err(error)) => Err(error),
        None if names.rules_of(registry).is_some() => custom_topic(topic),
        None => Err(PublishRefusal::UnknownName),
    }
}

/// Whether a topic is a built-in topic written without `$` (U-T24). With topic rules, `devices/…` qualifies only if a
/// known device ID and a kind follow, because many fleets have custom topics under `devices/NAME`. With
/// `strict_topics`, no topic qualifies.
fn is_dollar_less(registry: &RegistryId, topic: &str, names: &impl Names) -> bool {
    let mut levels = topic.split('/');
    match (levels.next(), levels.next()) {
        (Some("devices" | "registries"), _) if names.topic_settings(registry).strict_topics => false,
        (Some("registries"), _) => true,
        (Some("devices"), second) => {
            names.rules_of(registry).is_none()
                || levels.next().and_then(Kind::parse).is_some()
                    && second.is_some_and(|id| names.device_in_registry(registry, id))
        }
        _ => false,
    }
}

/// Expands a `$me` topic to its canonical form (U-T2, U-T5). `$me/registry/…` expands with the registry's ID (U-T11).
fn own_topic(registry: &RegistryId, device: Option<&DeviceId>, topic: &str) -> Option<String> {
    let mut parts = topic.splitn(3, '/').skip(1);
    let (entity, suffix) = (parts.next()?, parts.next()?);
    match (entity, device) {
        ("registry", _) => Some(format!("{REGISTRIES}/{registry}/{suffix}")),
        ("device", Some(device)) => Some(format!("{DEVICES}/{device}/{suffix}")),
        ("monitoring", Some(device)) => Some(format!("{MONITORING}/{device}/{suffix}")),
        _ => None,
    }
}

/// Expands the alias that is a prefix of `name`, if there is one (U-T12).
fn alias_target(
    registry: &RegistryId,
    name: &str,
    names: &impl Names,
) -> Option<Result<CanonicalTopic, PublishRefusal>> {
    let (alias, target) = names.alias_covering(registry, name)?;
    let rest = name.strip_prefix(alias)?;
    let text = [target, rest].concat();
    Some(validate_topic_name(&text).map_err(PublishRefusal::from).and_then(|()| parse(&text, registry)))
}

fn parse(text: &str, registry: &RegistryId) -> Result<CanonicalTopic, PublishRefusal> {
    CanonicalTopic::parse(text, registry).map_err(|error| match error {
        AddressError::SubtopicTooLong { characters } => {
            PublishRefusal::TooLong { characters, limit: SUBTOPIC_CHARACTERS_MAX }
        }
        other => PublishRefusal::Unresolvable(other),
    })
}

#[cfg(test)]
#[path = "resolve_tests.rs"]
mod tests;
