//! Subscription options, and the compact list of a session's subscriptions.

use std::fmt;
use std::sync::Arc;

use crate::mqtt::qos::QoS;
use crate::mqtt::version::Version;

/// The name and the topic filter of a shared subscription, `$share/NAME/FILTER` (MQTT5-4.8.2-1, MQTT5-4.8.2-2).
pub fn split_shared(filter: &str) -> Option<(&str, &str)> {
    let (name, filter) = filter.strip_prefix("$share/")?.split_once('/')?;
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

    /// Whether the subscription has options other than the QoS. They are in the session's [`Subscriptions`].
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

/// A session's distinct topic filters, as sent, with their options, in subscription order. They are packed into one
/// string, because every node stores one list per connection in the cluster.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Subscriptions {
    /// Each entry is a QoS digit, the filter, and [`END`]. An entry with more options starts with [`OPTIONS_MARKER`],
    /// and has its flags and subscription identifier as fixed-width hex after the QoS digit.
    ///
    /// `None` if there are no entries. Sessions can share a list, and the `Box` keeps the pointer at one word.
    packed: Option<Arc<Box<str>>>,
}

/// Terminates a packed entry. MQTT strings cannot contain this character (MQTT-1.5.3-2).
const END: char = '\0';

/// Marks a packed entry that has options other than the QoS.
const OPTIONS_MARKER: char = '*';

/// The number of hex digits for the flags and the subscription identifier.
const OPTION_DIGITS: usize = 9;

/// A topic filter contains the character U+0000.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a topic filter must not contain the character U+0000")]
pub struct NulInFilter;

impl Subscriptions {
    /// Packs a list of subscriptions, which must not contain duplicate filters.
    ///
    /// # Errors
    /// [`NulInFilter`].
    pub fn new<'a>(
        list: impl IntoIterator<Item = (&'a str, SubscriptionOptions)>,
    ) -> Result<Self, NulInFilter> {
        use fmt::Write as _;
        let mut packed = String::new();
        for (filter, options) in list {
            if filter.contains(END) {
                return Err(NulInFilter);
            }
            let digit = char::from(b'0' + options.qos.bits());
            if options == SubscriptionOptions::from(options.qos) {
                packed.push(digit);
            } else {
                let (flags, identifier) = (options.flags(), options.identifier.unwrap_or(0));
                write!(packed, "{OPTIONS_MARKER}{digit}{flags:x}{identifier:08x}")
                    .expect("writing to a String cannot fail");
            }
            packed.push_str(filter);
            packed.push(END);
        }
        Ok(Self { packed: (!packed.is_empty()).then(|| Arc::new(packed.as_str().into())) })
    }

    fn packed(&self) -> &str {
        self.packed.as_ref().map_or("", |packed| packed)
    }

    /// Iterates in subscription order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, SubscriptionOptions)> {
        self.packed().split_terminator(END).map(|entry| read(entry).expect("packed entries are valid"))
    }

    /// The number of subscriptions. Like all lookups here, this scans the packed string.
    pub fn len(&self) -> usize {
        self.packed().matches(END).count()
    }

    pub fn is_empty(&self) -> bool {
        self.packed.is_none()
    }

    /// The options of the subscription with this filter.
    pub fn get(&self, filter: &str) -> Option<SubscriptionOptions> {
        self.iter().find(|(known, _)| *known == filter).map(|(_, options)| options)
    }
}

fn read(entry: &str) -> Option<(&str, SubscriptionOptions)> {
    let particular = entry.strip_prefix(OPTIONS_MARKER);
    let (digit, rest) = particular.unwrap_or(entry).split_at_checked(1)?;
    let qos = QoS::from_bits(digit.as_bytes()[0].wrapping_sub(b'0'))?;
    if particular.is_none() {
        return Some((rest, qos.into()));
    }
    let (options, filter) = rest.split_at_checked(OPTION_DIGITS)?;
    let flags = u8::from_str_radix(&options[..1], 16).ok()?;
    let identifier = u32::from_str_radix(&options[1..], 16).ok()?;
    Some((filter, SubscriptionOptions::new(qos, flags, (identifier != 0).then_some(identifier))?))
}

impl fmt::Debug for Subscriptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscriptions_keep_order_text_and_options() {
        let plain = SubscriptionOptions::from;
        let every_option = SubscriptionOptions {
            qos: QoS::ExactlyOnce,
            no_local: true,
            retain_as_published: true,
            identifier: Some(268_435_455),
        };
        let list = [
            ("$devices/+/events/#", plain(QoS::AtLeastOnce)),
            ("", plain(QoS::AtMostOnce)),
            ("ж\n/1", every_option),
            ("*2", SubscriptionOptions { identifier: Some(1), ..plain(QoS::AtMostOnce) }),
            ("*", plain(QoS::ExactlyOnce)),
            ("3", SubscriptionOptions { no_local: true, ..plain(QoS::AtLeastOnce) }),
        ];
        let subscriptions = Subscriptions::new(list).expect("no NUL");
        assert_eq!(subscriptions.iter().collect::<Vec<_>>(), list);
        assert_eq!(subscriptions.len(), 6);
        assert_eq!(subscriptions.get("ж\n/1"), Some(every_option));
        assert_eq!(subscriptions.get("ж"), None);
        assert!(Subscriptions::default().is_empty() && !subscriptions.is_empty());
        assert_eq!(Subscriptions::default().len(), 0);
        assert_eq!(Subscriptions::new([("a\0b", plain(QoS::AtMostOnce))]), Err(NulInFilter));
    }

    #[test]
    fn a_message_that_two_filters_select_has_the_higher_qos_and_all_that_was_asked_for() {
        let numbered = SubscriptionOptions { identifier: Some(7), ..QoS::AtMostOnce.into() };
        let (plain, numbered) =
            (Grant::new(QoS::ExactlyOnce.into(), Version::V5), Grant::new(numbered, Version::V5));
        for both in [plain.and(numbered), numbered.and(plain)] {
            assert_eq!(both.qos(), QoS::ExactlyOnce);
            assert!(both.has_properties() && both.has_extra_options());
        }
        assert!(!plain.has_extra_options() && !Grant::from(QoS::AtLeastOnce).has_properties());
    }
}
