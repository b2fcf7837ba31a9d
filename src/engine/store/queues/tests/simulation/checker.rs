//! Records what the clients have received, and checks it against the delivery guarantees.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

/// Identifies a message by its publisher and its sequence number.
pub(super) type Name = (u32, u32);

/// The sequence number of a publisher's last will.
pub(super) const WILL: u32 = u32::MAX;

/// The publisher of the messages that are retained before the first subscription.
pub(super) const RETAINER: u32 = 0;

pub(super) fn payload((author, number): Name, padding: usize) -> Bytes {
    [&author.to_be_bytes()[..], &number.to_be_bytes(), &vec![0; padding]].concat().into()
}

pub(super) fn name(payload: &[u8]) -> Name {
    let numbers = payload.as_chunks().0;
    (u32::from_be_bytes(numbers[0]), u32::from_be_bytes(numbers[1]))
}

/// A message that a client has delivered to its application.
#[derive(Debug, Clone, Copy)]
pub(super) struct Receipt {
    pub(super) number: u64,
    pub(super) name: Name,
    pub(super) is_repeated: bool,
    pub(super) is_exactly_once: bool,
}

#[derive(Default)]
pub(super) struct History {
    /// Messages acknowledged to their publishers. Every consumer must receive them.
    pub(super) acknowledged: BTreeSet<Name>,
    /// Each consumer's deliveries, in order.
    pub(super) receipts: Vec<Vec<Receipt>>,
    /// Messages that a member of the shared subscription has acknowledged.
    pub(super) worked: BTreeSet<Name>,
}

impl History {
    /// Messages that the shared subscription has missed. Messages retained before it existed do not count.
    pub(super) fn unworked(&self) -> impl Iterator<Item = Name> {
        self.acknowledged.difference(&self.worked).copied().filter(|(author, _)| *author != RETAINER)
    }
}

/// A broken guarantee, with the affected consumer and message, or a description of the simulation's state.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Violation {
    Lost(usize, Name),
    LostToGroup(Name),
    QueuedTwice(usize, Name),
    /// The same queue position was delivered twice with QoS 2.
    DeliveredTwice(usize, Name),
    /// The same queue position held two different messages.
    Replaced(usize, Name),
    OutOfOrder(usize, Name),
    AfterWill(usize, Name),
    RepeatedWithoutDup(usize, Name),
    /// A healthy node was not served while a single other node had a fault.
    Unavailable(String),
    /// A node kept a leadership that its fault makes it unfit for.
    UnfitLeader(String),
    ElectionLoop(String),
    Stuck(String),
    /// Replicas had different digests at the same index, or could not be compared.
    Diverged(String),
    Untidy(String),
}

pub(super) fn check(history: &History) -> Vec<Violation> {
    let mut violations: Vec<Violation> = history.unworked().map(Violation::LostToGroup).collect();
    for (consumer, receipts) in history.receipts.iter().enumerate() {
        let (mut places, mut names, mut last) = (BTreeMap::new(), BTreeSet::new(), BTreeMap::new());
        for &Receipt { number, name, is_repeated, is_exactly_once } in receipts {
            let known = places.insert(number, name);
            let violation: fn(usize, Name) -> Violation = match known {
                Some(known) if known != name => Violation::Replaced,
                Some(_) if is_exactly_once => Violation::DeliveredTwice,
                Some(_) if !is_repeated => Violation::RepeatedWithoutDup,
                Some(_) => continue,
                None if !names.insert(name) => Violation::QueuedTwice,
                None => match last.insert(name.0, name.1) {
                    Some(WILL) => Violation::AfterWill,
                    Some(before) if before > name.1 => Violation::OutOfOrder,
                    _ => continue,
                },
            };
            violations.push(violation(consumer, name));
        }
        violations
            .extend(history.acknowledged.difference(&names).map(|name| Violation::Lost(consumer, *name)));
    }
    violations
}
