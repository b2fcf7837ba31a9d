//! Narrowing: rewrites a topic filter to patterns that match only the topics that the subscriber may read.
//!
//! Narrowing needs no catalog, so the same principal, filter and options give the same [`Interest`] at SUBSCRIBE and at
//! UNSUBSCRIBE. `resolve` decides whether the filter is granted. What topic rules grant can change at any time, so
//! those patterns are kept apart from the interest ([`super::rule_selection`]).

use smol_str::{SmolStr, format_smolstr};

use super::address::{
    DEVICES, LIFECYCLE, ME, MONITORING, MONITORING_LEVEL, REGISTRIES, SUBTOPIC_CHARACTERS_MAX,
};
use super::alias::ALIAS_CHARACTERS_MAX;
use super::id::{DeviceId, RegistryId};
use super::interest::{AliasReader, Form, Interest, Pattern, Rename, Scope, Slot};
use super::kind::Kind;

use super::permission::{APPLICATION_KINDS, Side, readable_kinds};
use super::principal::Principal;

use crate::mqtt::topic::{TopicFilterError, intersect, validate_topic_filter};

/// Maximum filter length for a registry or device, in characters: the longest alias plus the longest subtopic (U-T13,
/// U-T3). Filters stay in memory for the lifetime of the subscription.
const FILTER_CHARACTERS_MAX: usize = ALIAS_CHARACTERS_MAX + SUBTOPIC_CHARACTERS_MAX;

/// Maximum length of a custom topic or a broker client's filter, in characters, as the API documents it (U-T3).
pub const CUSTOM_TOPIC_CHARACTERS_MAX: usize = 1024;

/// Options for topic matching.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicOptions {
    /// Whether a wildcard at the kind level also matches `state` and `config` (U-T8). Defaults to true.
    pub kind_wildcard_covers_permanent: bool,
}

impl Default for TopicOptions {
    fn default() -> Self {
        Self { kind_wildcard_covers_permanent: true }
    }
}

/// Why a subscription is rejected (SUBACK 0x80).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SubscribeRefusal {
    /// Not a valid MQTT topic filter (U-M14).
    #[error(transparent)]
    Malformed(#[from] TopicFilterError),
    /// The filter or its subtopic part is too long (U-T3).
    #[error(
        "topic filter must have at most {limit} characters, excluding any built-in prefix (got {characters})"
    )]
    TooLong { characters: usize, limit: usize },
    /// The filter can select nothing that this identity may read (U-T9).
    #[error("topic filter selects nothing that this identity may read")]
    NothingReadable,
    /// The filter names a device that the registry does not have.
    #[error("topic filter names a device that the registry does not have")]
    UnknownDevice,
    /// A filter without wildcards is neither a readable alias nor a readable custom topic (U-T18).
    #[error("no alias or topic rule lets this identity read this topic")]
    UnreadableAlias,
}

impl SubscribeRefusal {
    /// Whether the filter is invalid regardless of the subscriber.
    pub fn is_malformed(&self) -> bool {
        matches!(self, Self::Malformed(_) | Self::TooLong { .. })
    }
}

/// Narrows `filter` for `principal`, without checking that the devices or aliases in it exist.
///
/// # Errors
/// [`SubscribeRefusal`] if the filter is malformed or can select nothing that the principal may ever read (U-T9).
pub fn narrow(
    principal: &Principal,
    filter: &str,
    options: TopicOptions,
) -> Result<Interest, SubscribeRefusal> {
    validate_topic_filter(filter)?;
    let (registry, device, side) = match principal {
        Principal::Broker(_) => return custom(filter),
        Principal::Registry(registry) => (registry, None, Side::Registry),
        Principal::Device { device, registry } => (registry, Some(device), Side::Device),
    };
    narrow_for(&Reader { registry, device, readable: &readable_kinds(side), options }, filter)
}

/// Narrows `filter` to the topics that rules can grant to an application of `registry`.
pub(super) fn narrow_for_application(
    registry: &RegistryId,
    filter: &str,
    options: TopicOptions,
) -> Result<Interest, SubscribeRefusal> {
    validate_topic_filter(filter)?;
    narrow_for(&Reader { registry, device: None, readable: &APPLICATION_KINDS, options }, filter)
}

fn narrow_for(reader: &Reader<'_>, filter: &str) -> Result<Interest, SubscribeRefusal> {
    check_length(filter, FILTER_CHARACTERS_MAX)?;
    let (first, rest) = match filter.split_once('/') {
        Some((first, rest)) => (first, Some(rest)),
        None => (filter, None),
    };
    match first {
        DEVICES | REGISTRIES | MONITORING | ME => {
            let levels = Levels::parse(rest).ok_or(SubscribeRefusal::NothingReadable)?;
            let rename = if first == ME { Rename::Me } else { Rename::Canonical };
            let patterns = reader.patterns(first, levels)?;
            if patterns.is_empty() {
                return Err(SubscribeRefusal::NothingReadable);
            }
            Ok(reader.interest(filter, patterns, levels.form(rename), false))
        }
        LIFECYCLE if reader.device.is_none() && intersect(filter, "$lifecycle/+/+").is_some() => {
            let pattern = Pattern { scope: Scope::Lifecycle, suffix: SmolStr::new(filter) };
            Ok(reader.interest(filter, vec![pattern], Form::PLAIN, false))
        }
        "devices" | "registries" => {
            let family = if first == "devices" { DEVICES } else { REGISTRIES };
            let (patterns, form) = match Levels::parse(rest) {
                Some(levels) => (reader.patterns(family, levels)?, levels.form(Rename::DollarLess)),
                None => (Vec::new(), Form::PLAIN),
            };
            Ok(reader.interest(filter, patterns, form, true))
        }
        _ if first.starts_with('$') => Err(SubscribeRefusal::NothingReadable),
        _ => Ok(reader.interest(filter, Vec::new(), Form::PLAIN, true)),
    }
}

/// A broker client reads everything in its space that does not start with `$`.
fn custom(filter: &str) -> Result<Interest, SubscribeRefusal> {
    if filter.starts_with('$') {
        return Err(SubscribeRefusal::NothingReadable);
    }
    check_length(filter, CUSTOM_TOPIC_CHARACTERS_MAX)?;
    let filter = SmolStr::new(filter);
    let pattern = Pattern { scope: Scope::Custom, suffix: filter.clone() };
    Ok(Interest {
        filter,
        patterns: Box::new([pattern]),
        form: Form::PLAIN,
        aliases: None,
        alias_target: None,
    })
}

/// Rejects a text of more than `limit` characters (U-T3).
fn check_length(text: &str, limit: usize) -> Result<(), SubscribeRefusal> {
    if text.len() <= limit {
        return Ok(());
    }
    match text.chars().count() {
        characters if characters > limit => Err(SubscribeRefusal::TooLong { characters, limit }),
        _ => Ok(()),
    }
}

/// The levels of a filter after the first.
#[derive(Clone, Copy)]
struct Levels<'a> {
    second: Slot<'a>,
    third: Slot<'a>,
    /// Everything after the third level; `#` if a `#` covers it.
    tail: Option<&'a str>,
}

impl<'a> Levels<'a> {
    /// `None` for a filter of fewer than three levels and no `#`, which selects no topic.
    fn parse(rest: Option<&'a str>) -> Option<Self> {
        let rest = rest?;
        if rest == "#" {
            return Some(Self { second: Slot::Hash, third: Slot::Hash, tail: Some("#") });
        }
        let (second, rest) = rest.split_once('/')?;
        let second = slot(second);
        if rest == "#" {
            return Some(Self { second, third: Slot::Hash, tail: Some("#") });
        }
        Some(match rest.split_once('/') {
            Some((third, tail)) => Self { second, third: slot(third), tail: Some(tail) },
            None => Self { second, third: slot(rest), tail: None },
        })
    }

    fn form(self, rename: Rename) -> Form {
        Form::new(rename, self.second, self.third, self.tail)
    }
}

fn slot(level: &str) -> Slot<'_> {
    if level == "+" { Slot::Plus } else { Slot::Literal(level) }
}

/// A subscribing registry or device.
struct Reader<'a> {
    registry: &'a RegistryId,
    device: Option<&'a DeviceId>,
    readable: &'a [Kind],
    options: TopicOptions,
}

impl Reader<'_> {
    /// The readable patterns of a filter whose first level is `family`. The result may be empty.
    fn patterns(&self, family: &str, levels: Levels<'_>) -> Result<Vec<Pattern>, SubscribeRefusal> {
        let mut patterns = Vec::new();
        for scope in self.scopes(family, levels.second) {
            if matches!(scope, Scope::Monitoring(_) | Scope::EveryMonitoring) {
                let is_whole_topic = matches!(levels.tail, None | Some("#"));
                if is_whole_topic && levels.third.admits(MONITORING_LEVEL) {
                    patterns.push(Pattern { scope, suffix: SmolStr::new_static(MONITORING_LEVEL) });
                }
                continue;
            }
            check_length(levels.tail.unwrap_or_default(), SUBTOPIC_CHARACTERS_MAX)?;
            for kind in self.kinds(levels.third) {
                let suffix = match levels.tail {
                    Some(tail) => format_smolstr!("{kind}/{tail}"),
                    None => SmolStr::new_static(kind.as_str()),
                };
                patterns.push(Pattern { scope: scope.clone(), suffix });
            }
        }
        Ok(patterns)
    }

    /// The readable scopes that the second level of a filter matches.
    fn scopes(&self, family: &str, second: Slot<'_>) -> Vec<Scope> {
        match family {
            DEVICES => match self.device {
                Some(own) if second.admits(own.as_str()) => vec![Scope::Device(own.clone())],
                Some(_) => Vec::new(),
                None => one_device(second)
                    .map_or(Vec::new(), |device| vec![device.map_or(Scope::EveryDevice, Scope::Device)]),
            },
            REGISTRIES if second.admits(self.registry.as_str()) => {
                vec![Scope::Registry(self.registry.clone())]
            }
            MONITORING => one_device(second)
                .map_or(Vec::new(), |device| vec![device.map_or(Scope::EveryMonitoring, Scope::Monitoring)]),
            ME => self.own_scopes(second),
            _ => Vec::new(),
        }
    }

    /// The scopes that the second level of a `$me` filter matches: `registry` for all subscribers (U-T5), and also
    /// `device` and `monitoring` for devices.
    fn own_scopes(&self, second: Slot<'_>) -> Vec<Scope> {
        let mut scopes = Vec::new();
        if second.admits("registry") {
            scopes.push(Scope::Registry(self.registry.clone()));
        }
        if let Some(own) = self.device {
            if second.admits("device") {
                scopes.push(Scope::Device(own.clone()));
            }
            if second.admits("monitoring") {
                scopes.push(Scope::Monitoring(own.clone()));
            }
        }
        scopes
    }

    /// The readable kinds that the third level matches. A wildcard includes `state` or `config`, unless
    /// [`TopicOptions`] disables that (U-T8).
    fn kinds(&self, third: Slot<'_>) -> Vec<Kind> {
        let covers_permanent =
            matches!(third, Slot::Literal(_)) || self.options.kind_wildcard_covers_permanent;
        self.readable
            .iter()
            .copied()
            .filter(|kind| third.admits(kind.as_str()) && (covers_permanent || !kind.is_permanent()))
            .collect()
    }

    fn interest(&self, filter: &str, patterns: Vec<Pattern>, form: Form, selects_aliases: bool) -> Interest {
        let reader = || self.device.map_or(AliasReader::Registry, |own| AliasReader::Device(own.clone()));
        Interest {
            filter: SmolStr::new(filter),
            patterns: patterns.into_boxed_slice(),
            form,
            aliases: selects_aliases.then(reader),
            alias_target: None,
        }
    }
}

/// The device that a second level names: `Some(None)` for every device, `None` for a level that is not an ID.
#[expect(clippy::option_option, reason = "no id, any id and one id are three different answers")]
fn one_device(second: Slot<'_>) -> Option<Option<DeviceId>> {
    match second {
        Slot::Literal(id) => DeviceId::parse(id).ok().map(Some),
        Slot::Plus | Slot::Hash => Some(None),
    }
}
