//! The rules that a history must keep. Pure: histories in, violations out.
//!
//! | Rule | Promise |
//! | --- | --- |
//! | [`delivery`] | an acknowledged message reaches every subscription whose SUBACK came before it was sent; in order; QoS 0 at most once; nothing that was never sent or not subscribed to |
//! | [`queues`] | a persistent session is present, and gets every acknowledged message and every will over its connections, in order, again only with DUP on another connection, and ends with the last value of a stored topic |
//! | [`exactly_once`] | with QoS 2 a message comes again only until its PUBREL, and no other has its packet identifier meanwhile |
//! | [`group`] | some member of a persistent group acknowledges every acknowledged message and every will; QoS 0 at most once |
//! | [`takeover`] | no two live sessions of one (entity, client identifier) |
//! | [`catalog`] | what was acknowledged is readable through every node, at once and in the end |
//! | [`states`] | equal state at equal index |

pub mod catalog;
pub mod delivery;
pub mod exactly_once;
pub mod group;
pub mod queues;
pub mod states;
pub mod takeover;
#[cfg(test)]
mod tests;
pub mod view;

use std::fmt;

use crate::history::{Deed, Event, History, MessageNumber, SessionNumber, What};

/// Violations that are printed in full; the rest are counted.
const SHOWN: usize = 5;

/// A broken promise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Which one.
    pub rule: Rule,
    /// What happened, in a sentence.
    pub text: String,
    /// Sessions that it is about.
    pub sessions: Vec<SessionNumber>,
    /// Messages that it is about.
    pub messages: Vec<MessageNumber>,
}

/// The promises.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// An acknowledged message did not arrive, or a will.
    Missed,
    /// Messages of a publisher came in another order.
    Order,
    /// A message came twice where it must not, or not marked as it must be.
    Duplicate,
    /// A message came that was not sent, or to one who did not ask for it.
    Foreign,
    /// CONNACK was wrong about a persistent session.
    Presence,
    /// A persistent session was left with an older value than is stored.
    Stale,
    /// A will came while its connection lived.
    Will,
    /// Two sessions of one client lived.
    TwoLive,
    /// An acknowledged write is not there.
    Lost,
    /// Nodes differ.
    State,
}

/// All violations of the rules that need nothing but the history.
pub fn check(history: &History) -> Vec<Violation> {
    let view = view::View::of(history);
    let mut violations = delivery::check(&view);
    violations.extend(queues::check(&view));
    violations.extend(exactly_once::check(&view));
    violations.extend(group::check(&view));
    violations.extend(takeover::check(&view));
    violations.extend(states::check(history));
    violations
}

/// Violations with the part of the history that shows them.
pub struct Report<'a> {
    /// The history.
    pub history: &'a History,
    /// What is wrong with it.
    pub violations: &'a [Violation],
}

impl fmt::Display for Report<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(formatter, "{} violations", self.violations.len())?;
        for violation in self.violations.iter().take(SHOWN) {
            writeln!(formatter, "\n{:?}: {}", violation.rule, violation.text)?;
            let identifiers = identifiers_of(self.history, violation);
            for event in self.history.events.iter().filter(|event| is_related(event, violation, &identifiers))
            {
                writeln!(formatter, "  {event}")?;
            }
        }
        Ok(())
    }
}

/// The packet identifiers with which the messages of a violation came.
fn identifiers_of(history: &History, violation: &Violation) -> Vec<u16> {
    let of = |event: &Event| match event.what {
        What::Session(_, Deed::Received { message, identifier, .. }) => {
            violation.messages.contains(&message).then_some(identifier)
        }
        _ => None,
    };
    history.events.iter().filter_map(of).collect()
}

/// Whether an event belongs into the story: the life of the sessions, the fate of the messages, the faults.
fn is_related(event: &Event, violation: &Violation, identifiers: &[u16]) -> bool {
    match &event.what {
        What::Fault(_) => true,
        What::Session(session, deed) => {
            violation.sessions.contains(session)
                && match deed {
                    Deed::Publishing { message, .. }
                    | Deed::Repeating(message)
                    | Deed::Acknowledged(message)
                    | Deed::Received { message, .. } => violation.messages.contains(message),
                    Deed::Released(identifier) => identifiers.contains(identifier),
                    Deed::Answered(_) => matches!(violation.rule, Rule::TwoLive | Rule::Will),
                    _ => true,
                }
        }
        _ => false,
    }
}
