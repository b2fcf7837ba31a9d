//! Tells a message that has looped back to a bridge from a reply that has copied its user properties.
//!
//! Each bridge adds a [`VIA`] tag with its ID, and replaces the one [`HASH`] stamp with that of the payload which it
//! passes on. So a payload that differs from its stamp was changed by an application, and not by a bridge's `fields`.
//! Such a message is new, and loses its tags. Bridges before release 0.8 change payloads without stamping them, so the
//! stamp also counts the tags, and proves nothing once there are more.

use std::fmt;

use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use rookery_engine::mqtt::properties::{Properties, Property};

const VIA: &str = "rookery-via";
const HASH: &str = "rookery-hash";

/// How often a changed payload counts as a new message. This ends a loop through an application.
const HOPS_MAX: u8 = 8;

/// The value of [`HASH`].
#[derive(Clone, Copy)]
struct PayloadStamp {
    hash: u64,
    /// The number of tags that the message had when it was stamped.
    tags: usize,
    /// How often applications have changed the payload.
    hops: u8,
}

impl PayloadStamp {
    fn of(properties: Properties<'_>) -> Option<Self> {
        let mut parts = values(properties, HASH).last()?.split(':');
        Some(Self {
            hash: u64::from_str_radix(parts.next()?, 16).ok()?,
            tags: parts.next()?.parse().ok()?,
            hops: parts.next()?.parse().ok()?,
        })
    }
}

impl fmt::Display for PayloadStamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}:{}:{}", self.hash, self.tags, self.hops)
    }
}

/// The bridges that a message has passed.
pub(crate) struct BridgeTrail<'a> {
    properties: Properties<'a>,
    /// Whether the tags belong to an earlier message, from which an application has copied them.
    is_copied: bool,
    hops: u8,
}

impl<'a> BridgeTrail<'a> {
    /// `payload` is the one that reached the bridge, before any rendering.
    pub fn of(properties: Properties<'a>, payload: &[u8]) -> Self {
        let stamp = PayloadStamp::of(properties);
        let is_copied = stamp.is_some_and(|stamp| {
            stamp.hops < HOPS_MAX
                && values(properties, VIA).count() <= stamp.tags
                && stamp.hash != hash(payload)
        });
        Self { properties, is_copied, hops: stamp.map_or(0, |stamp| stamp.hops) + u8::from(is_copied) }
    }

    pub fn has_passed(&self, bridge: &str) -> bool {
        !self.is_copied && values(self.properties, VIA).any(|tag| tag == bridge)
    }

    /// The message's properties once `bridge` passes it on with this payload.
    pub fn stamped(&self, bridge: &str, payload: &[u8]) -> Bytes {
        let kept = self.properties.iter().filter(Property::is_sendable).filter(|property| match property {
            Property::UserProperty(HASH, _) => false,
            Property::UserProperty(VIA, _) => !self.is_copied,
            _ => true,
        });
        let (mut encoded, mut tags) = (Vec::new(), 0);
        for property in kept.chain([Property::UserProperty(VIA, bridge)]) {
            tags += usize::from(matches!(property, Property::UserProperty(VIA, _)));
            property.write(&mut encoded).expect("the property was decoded, or is an output's ID");
        }
        let stamp = PayloadStamp { hash: hash(payload), tags, hops: self.hops }.to_string();
        Property::UserProperty(HASH, &stamp).write(&mut encoded).expect("a stamp is short");
        encoded.into()
    }
}

fn values<'a>(properties: Properties<'a>, wanted: &'static str) -> impl Iterator<Item = &'a str> {
    properties.iter().filter_map(move |property| match property {
        Property::UserProperty(name, value) if name == wanted => Some(value),
        _ => None,
    })
}

/// Bridges of different releases compare this hash, so it must never change.
fn hash(payload: &[u8]) -> u64 {
    u64::from_be_bytes(*digest(&SHA256, payload).as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The properties after a bridge that turns `received` into `sent`; `None` if the bridge skips the message.
    fn cross(properties: &[u8], bridge: &str, received: u8, sent: u8) -> Option<Vec<u8>> {
        let trail = BridgeTrail::of(Properties::from_checked(properties), &[received]);
        (!trail.has_passed(bridge)).then(|| trail.stamped(bridge, &[sent]).to_vec())
    }

    /// A bridge of release 0.7.
    fn cross_older(properties: &[u8], bridge: &str) -> Option<Vec<u8>> {
        let mut tagged = properties.to_vec();
        Property::UserProperty(VIA, bridge).write(&mut tagged).unwrap();
        values(Properties::from_checked(properties), VIA).all(|tag| tag != bridge).then_some(tagged)
    }

    #[test]
    fn a_message_goes_round_every_ring_once() {
        // Two bits for each bridge: whether it is older, and whether it changes the payload.
        for (size, kinds) in
            (1..=4).flat_map(|size| (0..1_usize << (2 * size)).map(move |kinds| (size, kinds)))
        {
            let (mut properties, mut payload) = (Vec::new(), 0);
            let crossings = (0..size).cycle().take(100).map_while(|bridge: usize| {
                let (kind, id, received) = (kinds >> (2 * bridge), bridge.to_string(), payload);
                payload += u8::from(kind & 1 != 0);
                properties = match kind & 2 {
                    0 => cross(&properties, &id, received, payload)?,
                    _ => cross_older(&properties, &id)?,
                };
                Some(())
            });
            assert_eq!(crossings.count(), size, "{kinds:b}");
        }
    }

    #[test]
    fn a_reply_returns_over_several_bridges_unless_its_payload_is_identical() {
        let request = cross(&cross(&[], "a", 0, 0).unwrap(), "b", 0, 0).unwrap();
        assert_eq!(
            values(Properties::from_checked(&request), HASH).collect::<Vec<_>>(),
            ["6e340b9cffb37a98:2:0"]
        );
        assert_eq!(cross(&request, "b", 0, 0), None);
        let reply = cross(&cross(&request, "b", 1, 1).unwrap(), "a", 1, 1).unwrap();
        assert_eq!(cross(&reply, "a", 1, 1), None);
    }

    #[test]
    fn a_tag_without_a_usable_stamp_is_a_loop() {
        for stamp in
            [None, Some(""), Some("x:1:0"), Some("0:1"), Some("0:1:8"), Some("0:1:255"), Some("0:0:0")]
        {
            let mut properties = cross_older(&[], "a").unwrap();
            stamp
                .iter()
                .for_each(|stamp| Property::UserProperty(HASH, stamp).write(&mut properties).unwrap());
            assert_eq!(cross(&properties, "a", 1, 1), None, "{stamp:?}");
            assert!(cross(&properties, "b", 1, 1).is_some(), "{stamp:?}");
        }
    }
}
