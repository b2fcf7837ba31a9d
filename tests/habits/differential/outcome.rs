//! What a script leaves behind, reduced to the parts that do not depend on a race.

use std::collections::{BTreeMap, BTreeSet};

use rookery_harness::packet::{Message, Packet};

use super::script::BURST;

/// The payload without its padding, and the size, QoS and retain flag of a message.
type Delivery = (String, usize, u8, bool);

/// Messages by topic and by the visit in which they were published. MQTT orders only those. A burst's topics count as
/// one.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Deliveries(BTreeMap<(String, char), Vec<Delivery>>);

impl Deliveries {
    pub fn add(&mut self, message: &Message) {
        let payload = message.text().trim_end().to_owned();
        let visit = payload.chars().next().unwrap_or_default();
        let topic = message.topic.split(BURST).next().unwrap_or_default().to_owned();
        let delivery = (payload, message.payload.len(), message.quality, message.retain);
        self.0.entry((topic, visit)).or_default().push(delivery);
    }

    pub fn count(&self) -> usize {
        self.0.values().map(Vec::len).sum()
    }
}

/// What the device has seen on one connection.
#[derive(Debug, Default)]
pub struct Seen {
    pub session_present: bool,
    /// The SUBACKs and UNSUBACKs, in order, that the device has waited for.
    pub subscriptions: Vec<Packet>,
    /// Whether the first response came after a message that the backend has just queued.
    pub had_new_backlog_first: bool,
    /// Whether the first response came after any message, or after the longest wait for one.
    pub had_backlog_first: bool,
    /// All messages, if the session is clean and the device has read everything.
    pub messages: Deliveries,
    /// How many messages the connected observer had once the connection was over.
    pub observed: usize,
}

#[derive(Debug, Default)]
pub struct Outcome {
    pub visits: Vec<Seen>,
    /// The topics and payloads that a persistent device has received with QoS 1 or 2. How often a message comes depends
    /// on whether the device has left before its acknowledgement.
    pub kept: BTreeSet<(String, String)>,
    /// The same payloads by topic, in the order of their first arrival.
    pub kept_order: BTreeMap<String, Vec<String>>,
    /// The device's messages and wills, at a connected observer and at a persistent one that was offline.
    pub live: Deliveries,
    pub queued: Deliveries,
    /// The retained messages at the end.
    pub retained: Deliveries,
}

impl Outcome {
    /// The outcome under test is on the left, and the reference's on the right.
    pub fn assert_matches(&self, expected: &Self) {
        for (number, (seen, expected)) in (1..).zip(self.visits.iter().zip(&expected.visits)) {
            assert_eq!(seen.session_present, expected.session_present, "session present in visit {number}");
            assert_eq!(seen.subscriptions, expected.subscriptions, "responses in visit {number}");
            assert_eq!(seen.messages, expected.messages, "messages in visit {number}");
            assert!(
                seen.had_backlog_first || !expected.had_new_backlog_first,
                "late backlog in visit {number}"
            );
        }
        assert_eq!(self.kept, expected.kept, "messages of the persistent device");
        assert_eq!(self.live, expected.live, "messages of the connected observer");
        assert_eq!(self.queued, expected.queued, "messages of the offline observer");
        assert_eq!(self.retained, expected.retained, "retained messages");
    }
}
