//! Clean sessions: what must arrive, in which order, and what must not.

use std::collections::{HashMap, HashSet};

use super::{
    Rule, Violation,
    view::{Message, Receipt, Session, Subscription, View},
};
use crate::history::{MessageNumber, SessionNumber, Time, TopicNumber};

/// Messages that one subscriber must get in order: publisher's session, topic, quality of service.
type Stream = (SessionNumber, TopicNumber, u8);

/// Looks at every clean session.
pub fn check(view: &View) -> Vec<Violation> {
    let acknowledged = acknowledged_by_topic(view);
    let mut violations = Vec::new();
    for (&number, session) in view.clean_sessions() {
        let checked = Receiver { view, number, session };
        let (received, newest) = checked.receipts(&mut violations);
        for subscription in &session.subscriptions {
            checked.missed(subscription, &acknowledged, &received, &newest, &mut violations);
        }
    }
    violations.sort_by_key(|violation| (violation.messages.clone(), violation.sessions.clone()));
    violations
}

/// Receipts that the rules demand: session and message. Shows that a history that passes has put the promise to a test.
pub fn demanded(view: &View) -> Vec<(SessionNumber, MessageNumber)> {
    let acknowledged = acknowledged_by_topic(view);
    let mut demanded = Vec::new();
    for (&number, session) in view.clean_sessions() {
        let receiver = Receiver { view, number, session };
        let (received, newest) = receiver.receipts(&mut Vec::new());
        for subscription in &session.subscriptions {
            let messages = receiver.candidates(subscription, &acknowledged, &newest);
            let is_demanded = |(message, sent): &&(MessageNumber, Message)| {
                let newest = newest.get(&(sent.session, sent.topic, sent.quality));
                is_pending(subscription, sent)
                    && received.contains(message)
                    && (session.ended_at.is_none() || newest.is_some_and(|newest| newest > message))
            };
            demanded.extend(messages.filter(is_demanded).map(|(message, _)| (number, *message)));
        }
    }
    demanded
}

/// Whether a subscription was granted before the message was sent, and held until it was acknowledged.
fn is_pending(subscription: &Subscription, message: &Message) -> bool {
    let acknowledged_at = message.acknowledged_at.unwrap_or(u64::MAX);
    message.sent_at > subscription.from && subscription.until.is_none_or(|until| acknowledged_at < until)
}

/// The acknowledged messages of one topic, indexed so that a short session does not scan the whole history.
struct TopicMessages {
    /// Sorted by number.
    messages: Vec<(MessageNumber, Message)>,
    /// For each message, the latest send time up to and including that message.
    sent_until: Vec<Time>,
}

impl TopicMessages {
    fn new(mut messages: Vec<(MessageNumber, Message)>) -> Self {
        messages.sort_by_key(|(number, _)| *number);
        let running_maximum = |latest: &mut Time, (_, message): &(MessageNumber, Message)| {
            *latest = message.sent_at.max(*latest);
            Some(*latest)
        };
        let sent_until = messages.iter().scan(0, running_maximum).collect();
        Self { messages, sent_until }
    }

    /// A range that includes every message sent after `sent_after` with a number below `number_end`.
    fn range(&self, sent_after: Time, number_end: MessageNumber) -> &[(MessageNumber, Message)] {
        let later = &self.messages[self.sent_until.partition_point(|at| *at <= sent_after)..];
        &later[..later.partition_point(|(number, _)| *number < number_end)]
    }
}

fn acknowledged_by_topic(view: &View) -> HashMap<TopicNumber, TopicMessages> {
    let mut topics: HashMap<_, Vec<_>> = HashMap::new();
    for (&number, &message) in &view.messages {
        if message.quality > 0 && message.acknowledged_at.is_some() {
            topics.entry(message.topic).or_default().push((number, message));
        }
    }
    topics.into_iter().map(|(topic, messages)| (topic, TopicMessages::new(messages))).collect()
}

/// A session as receiver.
struct Receiver<'a> {
    view: &'a View,
    number: SessionNumber,
    session: &'a Session,
}

impl Receiver<'_> {
    /// Judges each receipt, and returns all received messages and the newest of each stream.
    fn receipts(
        &self,
        violations: &mut Vec<Violation>,
    ) -> (HashSet<MessageNumber>, HashMap<Stream, MessageNumber>) {
        let (mut received, mut newest) = (HashSet::new(), HashMap::new());
        for receipt in &self.session.receipts {
            let Some(sent) =
                self.view.messages.get(&receipt.message).filter(|sent| self.asked_for(sent, receipt))
            else {
                let text = format!("message {} was not sent, or not asked for", receipt.message);
                violations.push(self.violation(Rule::Foreign, &text, &[receipt.message]));
                continue;
            };
            let is_new = received.insert(receipt.message);
            if !is_new {
                // At least once is the promise of QoS 1, and QoS 2 has rules of its own.
                if receipt.quality == 0 {
                    let text = format!("message {} came twice with QoS 0", receipt.message);
                    violations.push(self.violation(Rule::Duplicate, &text, &[receipt.message]));
                } else if sent.is_will && !receipt.duplicate {
                    let text = format!("will {} was published twice", receipt.message);
                    violations.push(self.violation(Rule::Duplicate, &text, &[receipt.message]));
                }
                continue;
            }
            // A will has its number from the CONNECT.
            if sent.is_will || sent.may_be_late(self.session.subscriptions.first().map(|it| it.from)) {
                continue;
            }
            let last = newest.entry((sent.session, sent.topic, sent.quality)).or_insert(receipt.message);
            if receipt.message < *last {
                let text = format!("message {} came after message {last}", receipt.message);
                violations.push(self.violation(Rule::Order, &text, &[receipt.message, *last]));
            }
            *last = receipt.message.max(*last);
        }
        (received, newest)
    }

    /// Whether a receipt has its message's topic and the session has ever asked for it: messages may come before the
    /// SUBACK, and after an UNSUBSCRIBE.
    fn asked_for(&self, sent: &Message, receipt: &Receipt) -> bool {
        receipt.topic == Some(sent.topic)
            && receipt.quality <= sent.quality
            && self.session.asked.contains(&sent.topic)
    }

    /// A superset of the messages that a subscription must receive. A session that has ended is owed nothing beyond its
    /// newest message.
    fn candidates<'m>(
        &self,
        subscription: &'m Subscription,
        acknowledged: &'m HashMap<TopicNumber, TopicMessages>,
        newest: &HashMap<Stream, MessageNumber>,
    ) -> impl Iterator<Item = &'m (MessageNumber, Message)> + use<'m> {
        let number_end = match self.session.ended_at {
            Some(_) => newest.values().copied().max().unwrap_or(0),
            None => MessageNumber::MAX,
        };
        let topics = subscription.topics.iter().filter_map(|topic| acknowledged.get(topic));
        topics.flat_map(move |topic| topic.range(subscription.from, number_end))
    }

    /// Finds acknowledged messages that did not come though they had to. A session that ended is pending only what came
    /// before something that it got: messages of a stream come in order, so a gap will not be filled.
    fn missed(
        &self,
        subscription: &Subscription,
        acknowledged: &HashMap<TopicNumber, TopicMessages>,
        received: &HashSet<MessageNumber>,
        newest: &HashMap<Stream, MessageNumber>,
        violations: &mut Vec<Violation>,
    ) {
        for (number, message) in self.candidates(subscription, acknowledged, newest) {
            if !is_pending(subscription, message) || received.contains(number) {
                continue;
            }
            let newest = newest.get(&(message.session, message.topic, message.quality)).copied();
            let later = newest.filter(|newest| newest > number);
            if self.session.ended_at.is_some() && later.is_none() {
                continue;
            }
            let but =
                later.map_or("the session lived to the end".to_owned(), |it| format!("message {it} came"));
            let text = format!("acknowledged message {number} never came, but {but}");
            let mut violation = self.violation(Rule::Missed, &text, &[*number]);
            violation.messages.extend(later);
            violations.push(violation);
        }
    }

    fn violation(&self, rule: Rule, text: &str, messages: &[MessageNumber]) -> Violation {
        let publishers = messages.iter().filter_map(|message| self.view.messages.get(message));
        let mut sessions = vec![self.number];
        sessions.extend(publishers.map(|message| message.session));
        let text = format!("to session {} on node {}: {text}", self.number, self.session.node);
        Violation { rule, text, sessions, messages: messages.to_vec() }
    }
}
