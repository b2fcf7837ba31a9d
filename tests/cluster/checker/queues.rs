//! Clients with persistent sessions: what they must get over all their connections, in which order, and how often.
//!
//! Publishers of the workload send a message twice only with QoS 2, so every repetition is the server's.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::{
    Rule, Violation,
    view::{Message, Receipt, Session, View},
};
use crate::history::{ClientNumber, MessageNumber, SessionNumber, Time, TopicNumber};

/// Messages that must come in order: publisher's connection, topic, quality of service.
type Stream = (SessionNumber, TopicNumber, u8);

/// A receipt that the rules demand, and that the history has.
#[derive(Clone, Debug)]
pub struct Demand {
    /// All connections of the receiver.
    pub connections: Vec<SessionNumber>,
    /// The expected message.
    pub message: MessageNumber,
}

/// Looks at every client with a persistent session.
pub fn check(view: &View) -> Vec<Violation> {
    let sleepers = sleepers(view);
    let mut violations = Vec::new();
    for (at, sleeper) in sleepers.iter().enumerate() {
        sleeper.presence(&mut violations);
        sleeper.receipts(&mut violations);
        sleeper.order(&mut violations);
        sleeper.missed(&mut violations);
        for (&topic, &stored) in &view.stored {
            violations.extend(stored.and_then(|stored| sleeper.last_value(topic, stored)));
            violations.extend(sleepers[..at].iter().filter_map(|other| sleeper.disagreement(topic, other)));
        }
    }
    violations
}

/// An ordinary message that has waited for its receiver's next connection, a will, and a message of QoS 2 that its
/// publisher has repeated. A history that has all three has put the promises to a test.
pub fn demanded(view: &View) -> Option<[Demand; 3]> {
    let sleepers = sleepers(view);
    let find = |is_such: &dyn Fn(&Message, &Session) -> bool| {
        sleepers.iter().find_map(|sleeper| {
            let (message, _) = sleeper.due().find(|(number, sent)| {
                sleeper.first.get(number).is_some_and(|(receiver, _)| is_such(sent, &view.sessions[receiver]))
            })?;
            Some(Demand {
                connections: sleeper.connections.iter().map(|(number, _)| *number).collect(),
                message,
            })
        })
    };
    let has_waited = |sent: &Message, receiver: &Session| {
        !view.stored.contains_key(&sent.topic)
            && sent.acknowledged_at.is_some_and(|at| at < receiver.begun_at)
    };
    let is_repeated =
        |sent: &Message, _: &Session| sent.is_repeated && !view.stored.contains_key(&sent.topic);
    Some([find(&has_waited)?, find(&|sent, _| sent.is_will)?, find(&is_repeated)?])
}

/// A client with a persistent session.
struct Sleeper<'a> {
    view: &'a View,
    client: ClientNumber,
    /// One after the other.
    connections: Vec<(SessionNumber, &'a Session)>,
    /// Where and how each message came for the first time.
    first: HashMap<MessageNumber, (SessionNumber, &'a Receipt)>,
}

fn sleepers(view: &View) -> Vec<Sleeper<'_>> {
    let mut clients: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (&number, session) in view.sessions.iter().filter(|(_, session)| session.is_persistent) {
        clients.entry(session.client).or_default().push((number, session));
    }
    let mut sleepers = Vec::new();
    for (client, mut connections) in clients {
        connections.sort_by_key(|(_, session)| session.begun_at);
        let mut first = HashMap::new();
        for &(number, session) in &connections {
            for receipt in &session.receipts {
                first.entry(receipt.message).or_insert((number, receipt));
            }
        }
        sleepers.push(Sleeper { view, client, connections, first });
    }
    sleepers
}

impl<'a> Sleeper<'a> {
    /// All receipts in order, each with its connection.
    fn all_receipts(&self) -> impl Iterator<Item = (SessionNumber, &'a Receipt)> {
        let connections = self.connections.iter();
        connections
            .flat_map(|&(number, session)| session.receipts.iter().map(move |receipt| (number, receipt)))
    }

    fn is_first(&self, receipt: &Receipt) -> bool {
        self.first[&receipt.message].1.at == receipt.at
    }

    /// A session is present from its first CONNACK on. An attempt without an answer may have made it before.
    fn presence(&self, violations: &mut Vec<Violation>) {
        let mut made_by = None;
        for (attempt, &(number, session)) in self.connections.iter().enumerate() {
            let Some(is_present) = session.is_present else { continue };
            if is_present && attempt == 0 {
                violations.push(self.violation(Rule::Presence, "a new session is present", &[number], &[]));
            }
            if let Some(made_by) = made_by.filter(|_| !is_present) {
                violations.push(self.violation(
                    Rule::Presence,
                    "the session is gone",
                    &[number, made_by],
                    &[],
                ));
            }
            made_by = Some(number);
        }
    }

    /// Judges each receipt: whether it may come, and may come again in this form.
    fn receipts(&self, violations: &mut Vec<Violation>) {
        let asked: HashSet<_> = self.connections.iter().flat_map(|(_, session)| &session.asked).collect();
        let asked_again = self.stored_topics_asked_for_again();
        let mut before: HashMap<MessageNumber, (SessionNumber, &Receipt)> = HashMap::new();
        for (number, receipt) in self.all_receipts() {
            let earlier = before.insert(receipt.message, (number, receipt));
            let sent = self.view.messages.get(&receipt.message).filter(|sent| {
                receipt.topic == Some(sent.topic)
                    && receipt.quality <= sent.quality
                    && asked.contains(&sent.topic)
            });
            let fault = match (sent, earlier) {
                (None, _) => Some((Rule::Foreign, "was not sent, or not asked for")),
                // Each SUBSCRIBE brings the stored value anew.
                (Some(sent), _) if asked_again.contains(&sent.topic) => None,
                (Some(sent), None) => self.wrong_first(number, receipt, sent),
                (Some(_), Some(earlier)) => wrong_repetition(earlier, (number, receipt)),
            };
            if let Some((rule, text)) = fault {
                let connections: Vec<_> =
                    earlier.iter().map(|(earlier, _)| *earlier).chain([number]).collect();
                let text = format!("message {} {text}", receipt.message);
                violations.push(self.violation(rule, &text, &connections, &[receipt.message]));
            }
        }
    }

    fn stored_topics_asked_for_again(&self) -> HashSet<TopicNumber> {
        let askers =
            |topic| self.connections.iter().filter(|(_, session)| session.asked.contains(&topic)).count();
        self.view.stored.keys().copied().filter(|topic| askers(*topic) > 1).collect()
    }

    /// A message may have DUP when it is seen first, as it may have been sent to an earlier connection. But not one
    /// that was published when this connection already got messages.
    fn wrong_first(
        &self,
        number: SessionNumber,
        receipt: &Receipt,
        sent: &Message,
    ) -> Option<(Rule, &'static str)> {
        let fed_since = self.view.sessions[&number].receipts.iter().find(|it| it.quality > 0).map(|it| it.at);
        let is_new = number == self.connections[0].0 || fed_since.is_some_and(|since| since < sent.sent_at);
        let publisher = &self.view.sessions[&sent.session];
        if sent.is_will && publisher.answered.iter().any(|asked_at| *asked_at > receipt.at) {
            return Some((Rule::Will, "is the will of a connection that was answered afterwards"));
        }
        (receipt.duplicate && is_new)
            .then_some((Rule::Duplicate, "came with DUP, and cannot have been sent before"))
    }

    /// First arrivals are in order over all connections, and on each connection its repetitions are, too.
    fn order(&self, violations: &mut Vec<Violation>) {
        let mut newest: HashMap<Stream, (SessionNumber, MessageNumber)> = HashMap::new();
        let mut last: HashMap<(SessionNumber, Stream), MessageNumber> = HashMap::new();
        let subscribed_at = self.connections.iter().find_map(|(_, it)| Some(it.subscriptions.first()?.from));
        // A will has its number from the CONNECT.
        let has_order = |sent: &&Message| !sent.is_will && !sent.may_be_late(subscribed_at);
        for (number, receipt) in self.all_receipts() {
            let message = receipt.message;
            let Some(sent) = self.view.messages.get(&message).filter(has_order) else { continue };
            let stream = (sent.session, sent.topic, sent.quality);
            let here = last.insert((number, stream), message).map(|last| (number, last));
            let anywhere = newest.entry(stream).or_insert((number, message));
            let ahead = if self.is_first(receipt) { Some(*anywhere) } else { here };
            if let Some((other, later)) = ahead.filter(|(_, ahead)| *ahead > message) {
                let text = format!("message {message} came after message {later}");
                violations.push(self.violation(Rule::Order, &text, &[other, number], &[message, later]));
            }
            if message > anywhere.1 {
                *anywhere = (number, message);
            }
        }
    }

    /// Messages that were sent after the first SUBACK for their topic, and that the cluster has promised.
    fn due(&self) -> impl Iterator<Item = (MessageNumber, &'a Message)> + use<'a> {
        let mut since: HashMap<TopicNumber, Time> = HashMap::new();
        for subscription in self.connections.iter().flat_map(|(_, session)| &session.subscriptions) {
            for topic in subscription.topics.iter() {
                since.entry(*topic).or_insert(subscription.from);
            }
        }
        let view = self.view;
        view.messages.iter().map(|(number, sent)| (*number, sent)).filter(move |(_, sent)| {
            since.get(&sent.topic).is_some_and(|since| sent.sent_at > *since) && is_promised(view, sent)
        })
    }

    fn missed(&self, violations: &mut Vec<Violation>) {
        let mut missed: Vec<_> = self.due().filter(|(number, _)| !self.first.contains_key(number)).collect();
        missed.sort_by_key(|(number, _)| *number);
        for (number, sent) in missed {
            // The connections before and after it tell the story.
            let next = self.connections.partition_point(|(_, session)| session.begun_at < sent.sent_at);
            let around = self.connections.iter().skip(next.saturating_sub(1)).take(3);
            let around: Vec<_> = around.map(|(number, _)| *number).collect();
            let text =
                format!("{} {number} never came", if sent.is_will { "will" } else { "acknowledged message" });
            violations.push(self.violation(Rule::Missed, &text, &around, &[number]));
        }
    }

    fn receipts_of(&self, topic: TopicNumber) -> impl Iterator<Item = (SessionNumber, &'a Receipt)> {
        self.all_receipts().filter(move |(_, receipt)| receipt.topic == Some(topic))
    }

    /// A client that received any value of a stored topic must end with the final value.
    fn last_value(&self, topic: TopicNumber, stored: MessageNumber) -> Option<Violation> {
        let (number, last) = self.receipts_of(topic).last().filter(|(_, last)| last.message != stored)?;
        let text = format!("it is left with message {}, and message {stored} is stored", last.message);
        Some(self.violation(Rule::Stale, &text, &[number], &[last.message, stored]))
    }

    /// All clients must receive a stored topic's values in the same order, regardless of the writer.
    fn disagreement(&self, topic: TopicNumber, other: &Self) -> Option<Violation> {
        let firsts = self.receipts_of(topic).filter(|(_, receipt)| self.is_first(receipt));
        let common: Vec<_> = firsts
            .filter_map(|(number, receipt)| Some((number, *other.first.get(&receipt.message)?)))
            .collect();
        let [(number, (_, one)), (_, (elsewhere, next))] =
            common.array_windows().find(|[(_, (_, one)), (_, (_, next))]| one.at > next.at)?;
        let (one, next) = (one.message, next.message);
        let text =
            format!("stored message {one} came before {next}, and at client {} after it", other.client);
        Some(self.violation(Rule::Order, &text, &[*number, *elsewhere], &[one, next]))
    }

    fn violation(
        &self,
        rule: Rule,
        text: &str,
        connections: &[SessionNumber],
        messages: &[MessageNumber],
    ) -> Violation {
        let publishers = messages.iter().filter_map(|message| self.view.messages.get(message));
        let sessions = connections.iter().copied().chain(publishers.map(|message| message.session)).collect();
        let text = format!("to persistent client {}: {text}", self.client);
        Violation { rule, text, sessions, messages: messages.to_vec() }
    }
}

/// A message is promised by its PUBACK. A will is when its connection was accepted and has ended without DISCONNECT,
/// early enough for the will to arrive.
pub fn is_promised(view: &View, sent: &Message) -> bool {
    if !sent.is_will {
        return sent.acknowledged_at.is_some();
    }
    let session = &view.sessions[&sent.session];
    let has_ended = session.ended_at.is_some_and(|at| view.quiet_at.is_none_or(|quiet_at| at < quiet_at));
    session.connected_at.is_some() && has_ended && !session.has_disconnected
}

/// A message comes again only on another connection, with DUP and its packet identifier.
fn wrong_repetition(
    (first_on, first): (SessionNumber, &Receipt),
    (again_on, again): (SessionNumber, &Receipt),
) -> Option<(Rule, &'static str)> {
    let faults = [
        (again.quality == 0, "came twice with QoS 0"),
        (first_on == again_on, "came twice on one connection"),
        (!again.duplicate, "came again without DUP"),
        (first.identifier != again.identifier, "came again with another packet identifier"),
    ];
    faults.into_iter().find(|(is_so, _)| *is_so).map(|(_, text)| (Rule::Duplicate, text))
}
