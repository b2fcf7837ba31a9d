//! What clients have seen, and what is wrong with it.

use std::collections::{BTreeMap, BTreeSet};

/// A message: its author, and its number among those of the author.
pub(super) type Name = (u32, u32);

/// The number of an author's will.
pub(super) const WILL: u32 = u32::MAX;

#[derive(Debug, Clone, Copy)]
pub(super) struct Receipt {
    pub(super) number: u64,
    pub(super) name: Name,
    pub(super) is_repeated: bool,
}

#[derive(Default)]
pub(super) struct History {
    /// What every consumer must get.
    pub(super) acknowledged: BTreeSet<Name>,
    /// By consumer, in their order.
    pub(super) receipts: Vec<Vec<Receipt>>,
}

/// With the consumer and the message, or with the state of the world.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Violation {
    Lost(usize, Name),
    QueuedTwice(usize, Name),
    /// A place of the queue has had another message before.
    Replaced(usize, Name),
    OutOfOrder(usize, Name),
    AfterWill(usize, Name),
    RepeatedWithoutDup(usize, Name),
    Stuck(String),
    Untidy(String),
}

pub(super) fn check(history: &History) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (consumer, receipts) in history.receipts.iter().enumerate() {
        let (mut places, mut names, mut last) = (BTreeMap::new(), BTreeSet::new(), BTreeMap::new());
        for &Receipt { number, name, is_repeated } in receipts {
            let known = places.insert(number, name);
            let violation: fn(usize, Name) -> Violation = match known {
                Some(known) if known != name => Violation::Replaced,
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
