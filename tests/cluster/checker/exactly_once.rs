//! Deliveries with QoS 2, as the application behind a client library sees them.
//!
//! A library hands a message on unless its packet identifier is in use, which it is from PUBLISH to PUBREL.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::{
    Rule, Violation,
    view::{Receipt, Session, View},
};
use crate::history::{MessageNumber, SessionNumber};

/// Looks at every persistent session over all its connections, and at every clean one.
pub fn check(view: &View) -> Vec<Violation> {
    let mut sessions: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (&number, connection) in &view.sessions {
        let clean = (!connection.is_persistent).then_some(number);
        sessions.entry((connection.client, clean)).or_default().push((number, connection));
    }
    let mut violations = Vec::new();
    for connections in sessions.values_mut() {
        connections.sort_by_key(|(_, connection)| connection.begun_at);
        replay(view, connections, &mut violations);
    }
    violations
}

fn replay(view: &View, connections: &[(SessionNumber, &Session)], violations: &mut Vec<Violation>) {
    // Each SUBSCRIBE brings the stored value anew.
    let may_come_again = |receipt: &Receipt| {
        let topic = receipt.topic.filter(|topic| view.stored.contains_key(topic));
        topic.is_some_and(|topic| connections.iter().filter(|(_, it)| it.asked.contains(&topic)).count() > 1)
    };
    let mut in_use: HashMap<u16, MessageNumber> = HashMap::new();
    let mut handed_on: HashSet<MessageNumber> = HashSet::new();
    for (at, &(number, connection)) in connections.iter().enumerate() {
        let mut releases = connection.releases.iter().peekable();
        for receipt in connection.receipts.iter().filter(|receipt| receipt.quality == 2) {
            while let Some((_, identifier)) = releases.next_if(|(released_at, _)| *released_at < receipt.at) {
                in_use.remove(identifier);
            }
            let message = receipt.message;
            let (rule, text) = match in_use.insert(receipt.identifier, message) {
                Some(open) if open == message => continue,
                Some(open) => {
                    (Rule::Missed, format!("has the identifier of message {open}, which had no PUBREL"))
                }
                None if handed_on.insert(message) || may_come_again(receipt) => continue,
                None => (Rule::Duplicate, "came again as a new one".to_owned()),
            };
            let text = format!("to client {}: message {message} of QoS 2 {text}", connection.client);
            let publisher = view.messages.get(&message).map(|sent| sent.session);
            let sessions =
                [connections[at.saturating_sub(1)].0, number].into_iter().chain(publisher).collect();
            violations.push(Violation { rule, text, sessions, messages: vec![message] });
        }
        for (_, identifier) in releases {
            in_use.remove(identifier);
        }
    }
}
