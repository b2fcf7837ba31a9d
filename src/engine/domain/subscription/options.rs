//! The options of one subscription, and the syntax of shared subscriptions.

use std::fmt;

use crate::domain::packed::Pack;
use crate::mqtt::qos::QoS;
use crate::mqtt::version::Version;

pub(super) const SHARE_PREFIX: &str = "$share/";

/// The name and the topic filter of a shared subscription, `$share/NAME/FILTER` (MQTT5-4.8.2-1, MQTT5-4.8.2-2).
pub fn split_shared(filter: &str) -> Option<(&str, &str)> {
    let (name, filter) = filter.strip_prefix(SHARE_PREFIX)?.split_once('/')?;
    (!name.is_empty() && !name.contains(['+', '#']) && !filter.is_empty()).then_some((name, filter))
}

/// The options granted with a topic filter. All except the QoS require MQTT 5.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubscriptionOptions {
    /// The maximum delivery QoS.
    pub qos: QoS,
    /// Whether messages published on the same connection are excluded.
    pub no_local: bool,
    /// Whether messages keep the RETAIN flag with which they were published.
    pub retain_as_published: bool,
    /// The subscription identifier that comes with the messages.
    pub identifier: Option<u32>,
}

impl From<QoS> for SubscriptionOptions {
    fn from(qos: QoS) -> Self {
        Self { qos, no_local: false, retain_as_published: false, identifier: None }
    }
}

impl SubscriptionOptions {
    const NO_LOCAL: u8 = 0b01;
    const RETAIN_AS_PUBLISHED: u8 = 0b10;

    /// The flags as a number, for storage.
    pub fn flags(&self) -> u8 {
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        flag(self.no_local, Self::NO_LOCAL) | flag(self.retain_as_published, Self::RETAIN_AS_PUBLISHED)
    }

    /// Restores options from the output of [`Self::flags`]. Returns `None` if `flags` has unknown bits.
    pub fn new(qos: QoS, flags: u8, identifier: Option<u32>) -> Option<Self> {
        let options = Self {
            qos,
            no_local: flags & Self::NO_LOCAL != 0,
            retain_as_published: flags & Self::RETAIN_AS_PUBLISHED != 0,
            identifier,
        };
        (options.flags() == flags).then_some(options)
    }
}

/// The delivery parameters of a subscription. Kept small, because the index stores one per subscription.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Grant {
    qos: QoS,
    has_properties: bool,
    has_extra_options: bool,
}

impl Grant {
    pub fn new(options: SubscriptionOptions, version: Version) -> Self {
        Self {
            qos: options.qos,
            has_properties: version.has_properties(),
            has_extra_options: options.flags() != 0 || options.identifier.is_some(),
        }
    }

    /// The highest QoS of the messages.
    #[inline]
    pub const fn qos(self) -> QoS {
        self.qos
    }

    /// Whether the client's MQTT version supports properties.
    #[inline]
    pub const fn has_properties(self) -> bool {
        self.has_properties
    }

    /// Whether the subscription has options other than the QoS. They are in the session's list.
    #[inline]
    pub const fn has_extra_options(self) -> bool {
        self.has_extra_options
    }

    /// Adapts the grant to a connection's MQTT version.
    #[must_use]
    pub fn for_version(self, version: Version) -> Self {
        Self { has_properties: version.has_properties(), ..self }
    }

    /// Merges the grants of two overlapping filters of one session, so that a message is sent only once (U-T7).
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            qos: self.qos.max(other.qos),
            has_properties: self.has_properties | other.has_properties,
            has_extra_options: self.has_extra_options | other.has_extra_options,
        }
    }
}

impl Pack for Grant {
    fn pack(&self, bytes: &mut Vec<u8>) {
        let Self { qos, has_properties, has_extra_options } = *self;
        bytes.push(qos.bits() << 2 | u8::from(has_properties) << 1 | u8::from(has_extra_options));
    }

    fn unpack(bytes: &mut &[u8]) -> Self {
        let bits = u8::unpack(bytes);
        let qos = QoS::from_bits(bits >> 2).expect("a QoS was packed");
        Self { qos, has_properties: bits & 0b10 != 0, has_extra_options: bits & 0b01 != 0 }
    }
}

impl From<QoS> for Grant {
    fn from(qos: QoS) -> Self {
        Self::new(qos.into(), Version::default())
    }
}

impl fmt::Debug for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let properties = if self.has_properties { ", with properties" } else { "" };
        write!(f, "QoS {}{properties}{}", self.qos, if self.has_extra_options { ", particular" } else { "" })
    }
}
