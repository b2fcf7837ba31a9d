//! An *interest* is a topic filter after resolution and narrowing to the subscriber's permissions.
//!
//! A client's filter is never matched directly. `resolve::filter` first rewrites it to canonical patterns that cover
//! only the topics that the client may read, so matching needs no permission check. For example, 50,000 devices that
//! subscribe to `$devices/#` each get patterns for their own topics only.

use std::sync::Arc;

use smol_str::SmolStr;

use super::address::{CanonicalTopic, DEVICES, ME, MONITORING, MONITORING_LEVEL, REGISTRIES, TopicClass};
use super::id::{DeviceId, RegistryId};
use super::kind::Kind;
use super::packed::Pack;
use super::permission::{Side, reads};
use crate::mqtt::topic::{has_wildcard, levels_match};

/// How the topic name that a subscriber receives is derived from the canonical topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Rename {
    /// The canonical topic itself.
    Canonical,
    /// The `$me` shorthand for the subscriber's own topics.
    Me,
    /// The canonical topic without its `$` (U-T24).
    DollarLess,
}

impl Rename {
    /// All variants, in the order of their discriminants.
    pub(super) const ALL: [Self; 3] = [Self::Canonical, Self::Me, Self::DollarLess];

    /// Converts `topic` to this form. The `$me` form is valid only for subscribers that own the topic.
    pub fn name(self, topic: &CanonicalTopic) -> Arc<str> {
        match (self, topic.class()) {
            (Self::Canonical, _) | (_, TopicClass::Lifecycle | TopicClass::Custom) => topic.shared(),
            (Self::Me, TopicClass::Device { .. }) => Arc::from(format!("{ME}/device/{}", topic.suffix())),
            (Self::Me, TopicClass::Registry { .. }) => Arc::from(format!("{ME}/registry/{}", topic.suffix())),
            (Self::Me, TopicClass::Monitoring { .. }) => {
                Arc::from(format!("{ME}/monitoring/{MONITORING_LEVEL}"))
            }
            (Self::DollarLess, _) => Arc::from(topic.as_str().trim_start_matches('$')),
        }
    }
}

/// The topic prefix that a pattern applies to. The remaining levels are matched against the pattern's suffix.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Scope {
    /// `$devices/<device>/…`.
    Device(DeviceId),
    /// `$devices/+/…`.
    EveryDevice,
    /// `$registries/<registry>/…`.
    Registry(RegistryId),
    /// `$monitoring/<device>/json`.
    Monitoring(DeviceId),
    /// `$monitoring/+/json`.
    EveryMonitoring,
    /// `$lifecycle/…`.
    Lifecycle,
    /// All topics of a broker.
    Custom,
}

/// A canonical filter without a wildcard for the kind. The subscriber may read every topic that the pattern matches.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Pattern {
    /// The first two levels.
    pub(super) scope: Scope,
    /// The filter from the third level on. For broker clients and lifecycle events, the whole filter.
    pub(super) suffix: SmolStr,
}

impl Pattern {
    /// Whether the pattern matches the topic.
    pub(super) fn matches(&self, topic: &CanonicalTopic) -> bool {
        let in_scope = match (&self.scope, topic.class()) {
            (Scope::Device(own), TopicClass::Device { device, .. })
            | (Scope::Monitoring(own), TopicClass::Monitoring { device }) => own == device,
            (Scope::EveryDevice, TopicClass::Device { .. })
            | (Scope::Registry(_), TopicClass::Registry { .. })
            | (Scope::EveryMonitoring, TopicClass::Monitoring { .. })
            | (Scope::Lifecycle, TopicClass::Lifecycle)
            | (Scope::Custom, TopicClass::Custom) => true,
            _ => false,
        };
        in_scope && levels_match(&self.suffix, topic.suffix())
    }

    /// The levels before the suffix.
    fn scope_levels(&self) -> Option<[&str; 2]> {
        Some(match &self.scope {
            Scope::Device(device) => [DEVICES, device.as_str()],
            Scope::EveryDevice => [DEVICES, "+"],
            Scope::Registry(registry) => [REGISTRIES, registry.as_str()],
            Scope::Monitoring(device) => [MONITORING, device.as_str()],
            Scope::EveryMonitoring => [MONITORING, "+"],
            Scope::Lifecycle | Scope::Custom => return None,
        })
    }

    /// The pattern as a canonical MQTT filter.
    pub(super) fn text(&self) -> String {
        match self.scope_levels() {
            Some([first, second]) => format!("{first}/{second}/{}", self.suffix),
            None => self.suffix.to_string(),
        }
    }

    fn kind(&self) -> Option<Kind> {
        match self.scope {
            Scope::Device(_) | Scope::EveryDevice | Scope::Registry(_) => {
                Kind::parse(self.suffix.split('/').next().unwrap_or_default())
            }
            Scope::Monitoring(_) | Scope::EveryMonitoring | Scope::Lifecycle | Scope::Custom => None,
        }
    }
}

/// Distinguishes filters of one session that narrow to the same pattern, such as `$devices/#` and
/// `$devices/+/events/#`. It encodes the [`Rename`] rule and the wildcards in the second, third and fourth levels.
/// Pattern and form together determine the filter, so the index needs only this byte and the session to identify a
/// subscription to a pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Form(u8);

impl Pack for Form {
    fn pack(&self, bytes: &mut Vec<u8>) {
        self.0.pack(bytes);
    }

    fn unpack(bytes: &mut &[u8]) -> Self {
        Self(Pack::unpack(bytes))
    }
}

impl Form {
    /// The form of alias filters and of filters of broker clients, which are not narrowed.
    pub(super) const PLAIN: Self = Self(0);

    /// Encodes a filter's rename rule and the levels after its first.
    pub(super) fn new(rename: Rename, second: Slot<'_>, third: Slot<'_>, tail: Option<&str>) -> Self {
        let tail_is_hash = u8::from(tail == Some("#"));
        Self(rename as u8 | second.number() << 2 | third.number() << 4 | tail_is_hash << 6)
    }

    /// The rename rule.
    pub(super) fn rename(self) -> Rename {
        match self.0 & 0b11 {
            0 => Rename::Canonical,
            1 => Rename::Me,
            _ => Rename::DollarLess,
        }
    }
}

/// One level of a filter during narrowing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Slot<'a> {
    /// A plain level.
    Literal(&'a str),
    /// `+`.
    Plus,
    /// Covered by a `#` at this or an earlier level.
    Hash,
}

impl Slot<'_> {
    /// Whether the level matches `level`.
    pub(super) fn admits(self, level: &str) -> bool {
        match self {
            Self::Literal(own) => own == level,
            Self::Plus | Self::Hash => true,
        }
    }

    const fn number(self) -> u8 {
        match self {
            Self::Literal(_) => 0,
            Self::Plus => 1,
            Self::Hash => 2,
        }
    }
}

/// The subscriber of an alias filter, which determines the aliases and targets that the filter can match.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum AliasReader {
    /// The registry: aliases of all devices, targets of `events` and `state`.
    Registry,
    /// A device: its own aliases, targets of `commands` and `config`.
    Device(DeviceId),
}

impl AliasReader {
    /// Whether messages of `topic` are readable for this reader. Aliases exist for device topics only.
    pub(super) fn reads(&self, topic: &CanonicalTopic) -> bool {
        match (self, topic.class()) {
            (Self::Registry, TopicClass::Device { kind, .. }) => reads(Side::Registry, *kind),
            (Self::Device(own), TopicClass::Device { device, kind }) => {
                own == device && reads(Side::Device, *kind)
            }
            _ => false,
        }
    }
}

/// A set of canonical topics that an [`Interest`] may match.
#[derive(Debug, Clone, Copy)]
pub enum Reach<'a> {
    /// The topics of a canonical filter, which consists of the optional first two levels and the rest.
    Pattern(Option<[&'a str; 2]>, &'a str),
    /// Any topic of a device, through its aliases.
    Device(&'a DeviceId),
    /// Any topic of the space.
    Space,
}

/// A filter after resolution and narrowing: the unit that the subscription index stores.
///
/// An interest depends only on the principal, the filter and the options. It stays valid when devices or aliases
/// change: patterns cover new devices, and alias filters are matched against the current aliases (U-T6).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interest {
    pub(super) filter: SmolStr,
    pub(super) patterns: Box<[Pattern]>,
    pub(super) form: Form,
    pub(super) aliases: Option<AliasReader>,
    /// The topic that an alias filter without wildcards resolved to at SUBSCRIBE.
    pub(super) alias_target: Option<Box<CanonicalTopic>>,
}

impl Interest {
    /// The filter as the client sent it, which UNSUBSCRIBE refers to.
    pub fn filter(&self) -> &str {
        &self.filter
    }

    /// The canonical filters to which the filter was narrowed; none for a filter that matches aliases only.
    pub fn canonical_filters(&self) -> impl Iterator<Item = String> {
        self.patterns.iter().map(Pattern::text)
    }

    /// The topic that an alias filter without wildcards resolved to at SUBSCRIBE.
    pub fn alias_target(&self) -> Option<String> {
        self.alias_target.as_ref().map(ToString::to_string)
    }

    /// Covers every topic that the interest can match, whatever the aliases are.
    pub fn reach(&self) -> impl Iterator<Item = Reach<'_>> {
        let patterns = self.patterns.iter().map(|it| Reach::Pattern(it.scope_levels(), it.suffix.as_str()));
        patterns.chain(self.aliases.as_ref().map(|reader| match reader {
            AliasReader::Registry => Reach::Space,
            AliasReader::Device(device) => Reach::Device(device),
        }))
    }

    /// The device of the patterns with [`Scope::Device`], and the suffixes of those whose kind goes in this direction.
    /// No filter narrows to two devices.
    pub(super) fn device_patterns(
        &self,
        is_from_device: bool,
    ) -> Option<(&DeviceId, impl Iterator<Item = &SmolStr>)> {
        let patterns = self.patterns.iter().filter_map(move |pattern| match &pattern.scope {
            Scope::Device(device) if pattern.kind().is_some_and(Kind::is_from_device) == is_from_device => {
                Some((device, &pattern.suffix))
            }
            _ => None,
        });
        let (device, _) = patterns.clone().next()?;
        Some((device, patterns.map(|(_, suffix)| suffix)))
    }

    /// Whether the filter selects only built-in topics of one device or of the registry.
    pub(super) fn is_for_one_owner(&self) -> bool {
        self.aliases.is_none()
            && self.patterns.iter().all(|it| matches!(it.scope, Scope::Device(_) | Scope::Registry(_)))
    }

    /// Whether the interest has no canonical pattern or resolved target, and so can match only by alias name.
    pub(super) fn depends_on_aliases(&self) -> bool {
        self.patterns.is_empty() && self.alias_target.is_none()
    }

    /// Whether the subscription receives monitoring messages.
    pub fn is_monitoring(&self) -> bool {
        self.monitoring().is_some()
    }

    /// Whether the subscription can match messages that go through the Raft log: permanent topics and lifecycle events.
    pub fn covers_permanent(&self) -> bool {
        self.aliases.is_some()
            || self
                .patterns
                .iter()
                .any(|it| it.scope == Scope::Lifecycle || it.kind().is_some_and(Kind::is_permanent))
    }

    /// Whether the subscription selects no permanent topic other than `config`.
    pub fn stores_only_config(&self) -> bool {
        let kinds =
            self.patterns.iter().map(Pattern::kind).chain(self.alias_target.as_ref().map(|it| it.kind()));
        kinds.flatten().all(|kind| kind == Kind::Config || !kind.is_permanent())
    }

    /// The devices whose current monitoring data is sent when the subscription starts (U-T23).
    pub fn monitoring(&self) -> Option<MonitoringScope<'_>> {
        self.patterns.iter().find_map(|pattern| match &pattern.scope {
            Scope::Monitoring(device) => Some(MonitoringScope::Device(device)),
            Scope::EveryMonitoring => Some(MonitoringScope::EveryDevice),
            _ => None,
        })
    }

    /// The stored messages of permanent topics to send when the subscription starts. `None` for `events` and `commands`
    /// filters, and for alias filters with wildcards.
    pub fn stored(&self) -> Option<StoredSelection> {
        let mut filters: Vec<StoredFilter> = self
            .patterns
            .iter()
            .filter(|pattern| pattern.kind().is_some_and(Kind::is_permanent))
            .map(|pattern| StoredFilter {
                filter: pattern.text(),
                name: StoredName::Rename(self.form.rename()),
            })
            .collect();
        let target = self.alias_target.as_ref().filter(|topic| topic.is_permanent());
        if let Some(topic) = target {
            let covered = self.form.rename() == Rename::DollarLess
                && self.patterns.iter().any(|pattern| pattern.matches(topic));
            if !covered {
                let name = StoredName::Fixed(Arc::from(self.filter.as_str()));
                filters.push(StoredFilter { filter: topic.as_str().to_owned(), name });
            }
        }
        (!filters.is_empty()).then_some(StoredSelection { filters })
    }

    /// The distinct topic names under which this subscription receives a message on `topic`. The subscriber gets the
    /// form that its filter matched, regardless of the form that the publisher used (U-T16). There can be several names
    /// if several aliases cover the topic. `aliases` has the (alias, target) pairs of the topic's device.
    pub fn delivered_names(&self, topic: &CanonicalTopic, aliases: &[(&str, &str)]) -> Vec<Arc<str>> {
        let mut names = Vec::new();
        if self.patterns.iter().any(|pattern| pattern.matches(topic)) {
            names.push(self.form.rename().name(topic));
        }
        if self.aliases.as_ref().is_some_and(|reader| reader.reads(topic)) {
            for name in alias_names(topic, aliases) {
                if levels_match(&self.filter, &name) && !names.contains(&name) {
                    names.push(name);
                }
            }
        }
        names
    }
}

/// Every name that [`Interest::delivered_names`] can return for a topic.
pub(super) fn possible_names(topic: &CanonicalTopic, aliases: &[(&str, &str)]) -> Vec<Arc<str>> {
    Rename::ALL.into_iter().map(|rename| rename.name(topic)).chain(alias_names(topic, aliases)).collect()
}

/// The alias forms of a topic. Each alias whose target is a prefix of the topic replaces that prefix.
pub(super) fn alias_names<'a>(
    topic: &'a CanonicalTopic,
    aliases: &'a [(&str, &str)],
) -> impl Iterator<Item = Arc<str>> + 'a {
    aliases.iter().filter_map(|(alias, target)| {
        let rest = topic.as_str().strip_prefix(target)?;
        Some(Arc::from([alias, rest].concat()))
    })
}

/// The devices whose monitoring messages a subscription receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MonitoringScope<'a> {
    Device(&'a DeviceId),
    /// All devices of the registry (U-T10).
    EveryDevice,
}

/// The stored messages that a new subscription is sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredSelection {
    /// Topic filters over canonical topics; together they select what to send.
    pub filters: Vec<StoredFilter>,
}

/// A filter for stored messages, and the topic form in which matching messages are sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredFilter {
    filter: String,
    pub(super) name: StoredName,
}

/// The form of a stored message's topic name. The canonical form sorts first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StoredName {
    Rename(Rename),
    Fixed(Arc<str>),
}

impl StoredName {
    pub(super) const CANONICAL: Self = Self::Rename(Rename::Canonical);

    pub(super) fn of(&self, topic: &CanonicalTopic) -> Arc<str> {
        match self {
            Self::Rename(rename) => rename.name(topic),
            Self::Fixed(name) => Arc::clone(name),
        }
    }
}

impl StoredFilter {
    /// The canonical filter.
    pub fn filter(&self) -> &str {
        &self.filter
    }

    /// The one topic that the filter matches, if it has no wildcard.
    pub fn exact(&self) -> Option<&str> {
        (!has_wildcard(&self.filter)).then_some(&self.filter)
    }

    /// The common prefix of all matching topics, which bounds a scan of an ordered map.
    pub fn prefix(&self) -> &str {
        let end = self.filter.find(['+', '#']).unwrap_or(self.filter.len());
        let literal = &self.filter[..end];
        // `X/#` selects `X` too.
        if self.filter[end..].starts_with('#') { literal.trim_end_matches('/') } else { literal }
    }

    /// Whether the filter matches a canonical topic.
    pub fn matches(&self, topic: &str) -> bool {
        levels_match(&self.filter, topic)
    }

    /// The name under which a topic that the filter matches is sent.
    pub fn name(&self, topic: &CanonicalTopic) -> Arc<str> {
        self.name.of(topic)
    }
}
