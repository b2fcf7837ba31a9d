//! The shared subscription of the fleet, which has persistent members: what its members must get between them.
//!
//! They come and go all the time, so a message above QoS 0 may come more than once, and in any order.

use std::collections::{HashMap, HashSet};

use super::{
    Rule, Violation,
    queues::{Demand, is_promised},
    view::View,
};
use crate::history::{MessageNumber, SessionNumber};

/// Looks at what all members got.
pub fn check(view: &View) -> Vec<Violation> {
    let violation = |rule, message: MessageNumber, text: &str, members: &[SessionNumber]| {
        let publisher = view.messages.get(&message).map(|sent| sent.session);
        let sessions = members.iter().copied().chain(publisher).collect();
        Violation {
            rule,
            text: format!("to the group: message {message} {text}"),
            sessions,
            messages: vec![message],
        }
    };
    let mut violations = Vec::new();
    let mut first = HashMap::new();
    for &(member, receipt) in &view.group.receipts {
        let message = receipt.message;
        let sent = view.messages.get(&message).filter(|sent| {
            receipt.topic == Some(sent.topic)
                && receipt.quality <= sent.quality.min(1)
                && view.group.asked.contains(&sent.topic)
        });
        match (sent, first.insert(message, member)) {
            (None, _) => violations.push(violation(
                Rule::Foreign,
                message,
                "was not sent, or not asked for",
                &[member],
            )),
            (Some(sent), Some(other)) if sent.quality == 0 => {
                violations.push(violation(
                    Rule::Duplicate,
                    message,
                    "came twice with QoS 0",
                    &[other, member],
                ));
            }
            _ => {}
        }
    }
    let missed = due(view).into_iter().filter(|message| !first.contains_key(message));
    violations
        .extend(missed.map(|message| violation(Rule::Missed, message, "was promised and never came", &[])));
    violations
}

/// A message that the group had to get, and has got.
pub fn demanded(view: &View) -> Option<Demand> {
    let due: HashSet<_> = due(view).into_iter().collect();
    let message =
        view.group.receipts.iter().map(|(_, receipt)| receipt.message).find(|it| due.contains(it))?;
    let receivers = view.group.receipts.iter().filter(|(_, receipt)| receipt.message == message);
    Some(Demand { connections: receivers.map(|(member, _)| *member).collect(), message })
}

/// Messages that were sent when the group had its queues, and that the cluster has promised.
fn due(view: &View) -> Vec<MessageNumber> {
    let is_due = |number: &MessageNumber| {
        let sent = &view.messages[number];
        view.group.queued_since.get(&sent.topic).is_some_and(|since| sent.sent_at > *since)
            && is_promised(view, sent)
    };
    let mut due: Vec<_> = view.messages.keys().copied().filter(is_due).collect();
    due.sort_unstable();
    due
}
