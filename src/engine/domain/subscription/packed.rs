//! A short list of subscriptions in one string. Every node stores one list per session in the cluster.
//!
//! Each entry is a QoS digit, the filter, and [`END`]. An entry with more options starts with [`OPTIONS_MARKER`], and
//! has its flags and subscription identifier as fixed-width hex after the QoS digit.

use std::fmt::Write as _;

use super::options::SubscriptionOptions;
use crate::domain::visits;
use crate::mqtt::qos::QoS;

/// Terminates an entry. MQTT strings cannot contain this character (MQTT-1.5.3-2).
pub(super) const END: char = '\0';

/// Marks an entry that has options other than the QoS.
const OPTIONS_MARKER: char = '*';

/// The length of the marker, the QoS digit, one digit of flags and eight of the subscription identifier.
const LONG_HEAD_BYTES: usize = 11;

pub(super) fn pack(list: &[(&str, SubscriptionOptions)]) -> Box<str> {
    let mut packed = String::new();
    for (filter, options) in list {
        let digit = char::from(b'0' + options.qos.bits());
        if *options == SubscriptionOptions::from(options.qos) {
            packed.push(digit);
        } else {
            let (flags, identifier) = (options.flags(), options.identifier.unwrap_or(0));
            write!(packed, "{OPTIONS_MARKER}{digit}{flags:x}{identifier:08x}")
                .expect("writing to a String cannot fail");
        }
        packed.push_str(filter);
        packed.push(END);
    }
    packed.as_str().into()
}

/// The subscriptions whose filter passes a check, each with its position in the list.
pub(super) fn select(
    packed: &str,
    passes: impl Fn(&str) -> bool,
) -> impl Iterator<Item = (usize, (&str, SubscriptionOptions))> {
    packed.split_terminator(END).enumerate().filter_map(move |(position, entry)| {
        visits::note();
        let (head, filter) =
            entry.split_at(if entry.starts_with(OPTIONS_MARKER) { LONG_HEAD_BYTES } else { 1 });
        passes(filter).then(|| (position, (filter, read_options(head).expect("packed entries are valid"))))
    })
}

fn read_options(head: &str) -> Option<SubscriptionOptions> {
    let qos = |digits: &str| QoS::from_bits(digits.as_bytes()[0].wrapping_sub(b'0'));
    let Some(digits) = head.strip_prefix(OPTIONS_MARKER) else { return qos(head).map(Into::into) };
    let flags = u8::from_str_radix(&digits[1..2], 16).ok()?;
    let identifier = u32::from_str_radix(&digits[2..], 16).ok()?;
    SubscriptionOptions::new(qos(digits)?, flags, (identifier != 0).then_some(identifier))
}
