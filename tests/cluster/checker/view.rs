//! Indexes a history by session and by message.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use crate::history::{ClientNumber, Deed, History, MessageNumber, SessionNumber, Time, TopicNumber, What};

/// A message as its publisher saw it.
#[derive(Clone, Copy, Debug)]
pub struct Message {
    /// The publisher's session.
    pub session: SessionNumber,
    /// Its topic.
    pub topic: TopicNumber,
    /// Quality of service.
    pub quality: u8,
    /// When it was sent, at the earliest.
    pub sent_at: Time,
    /// When the PUBACK or PUBREC was read.
    pub acknowledged_at: Option<Time>,
    /// It was sent in the CONNECT.
    pub is_will: bool,
    /// It was sent again on a later connection.
    pub is_repeated: bool,
}

impl Message {
    /// Whether it may come behind later ones to who has subscribed at this time, and so may have got only a repetition.
    pub fn may_be_late(&self, subscribed_at: Option<Time>) -> bool {
        self.is_repeated && subscribed_at.is_none_or(|at| self.sent_at < at)
    }
}

/// A granted filter.
#[derive(Clone, Debug)]
pub struct Subscription {
    /// Topics that it selects.
    pub topics: Arc<[TopicNumber]>,
    /// When the SUBACK was read.
    pub from: Time,
    /// When UNSUBSCRIBE was sent.
    pub until: Option<Time>,
}

/// A received message.
#[derive(Clone, Copy, Debug)]
pub struct Receipt {
    /// Which.
    pub message: MessageNumber,
    /// On which topic.
    pub topic: Option<TopicNumber>,
    /// Quality of service of the delivery.
    pub quality: u8,
    /// The DUP flag.
    pub duplicate: bool,
    /// The packet identifier.
    pub identifier: u16,
    /// When it was read.
    pub at: Time,
}

/// A connection attempt with all that followed.
#[derive(Clone, Debug, Default)]
pub struct Session {
    /// Whose it is.
    pub client: ClientNumber,
    /// The node.
    pub node: usize,
    /// When it was begun.
    pub begun_at: Time,
    /// When the CONNACK was read.
    pub connected_at: Option<Time>,
    /// When its end was seen or made.
    pub ended_at: Option<Time>,
    /// It has sent DISCONNECT.
    pub has_disconnected: bool,
    /// It has asked for a persistent session.
    pub is_persistent: bool,
    /// The CONNACK's Session Present flag.
    pub is_present: Option<bool>,
    /// Topics that it asked for, granted or not.
    pub asked: HashSet<TopicNumber>,
    /// Its granted filters.
    pub subscriptions: Vec<Subscription>,
    /// What it received, in order.
    pub receipts: Vec<Receipt>,
    /// When each PUBREL was read, with its packet identifier.
    pub releases: Vec<(Time, u16)>,
    /// Whether this session's subscriptions and receipts are tracked in [`GroupView`] instead.
    pub is_member: bool,
    /// When each thing was sent that was answered.
    pub answered: Vec<Time>,
}

/// The members of the fleet's group, taken together.
#[derive(Clone, Debug, Default)]
pub struct GroupView {
    /// Topics that they asked for.
    pub asked: HashSet<TopicNumber>,
    /// When the first persistent member read its SUBACK for each.
    pub queued_since: HashMap<TopicNumber, Time>,
    /// What they received, each with its connection.
    pub receipts: Vec<(SessionNumber, Receipt)>,
}

/// All sessions and messages.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// By number.
    pub sessions: HashMap<SessionNumber, Session>,
    /// By number.
    pub messages: HashMap<MessageNumber, Message>,
    /// The shared subscription.
    pub group: GroupView,
    /// Stored topics with their last values.
    pub stored: HashMap<TopicNumber, Option<MessageNumber>>,
    /// When publishing has ended.
    pub quiet_at: Option<Time>,
}

impl View {
    /// Sorts a history out.
    pub fn of(history: &History) -> Self {
        let mut view = Self::default();
        for event in &history.events {
            match &event.what {
                What::Session(session, deed) => view.take(event.at, *session, deed),
                What::Stored { topic, message } => {
                    view.stored.insert(*topic, *message);
                }
                What::Quiet => view.quiet_at = Some(event.at),
                _ => {}
            }
        }
        view
    }

    /// The connections with clean sessions.
    pub fn clean_sessions(&self) -> impl Iterator<Item = (&SessionNumber, &Session)> {
        self.sessions.iter().filter(|(_, session)| !session.is_persistent)
    }

    fn take(&mut self, at: Time, number: SessionNumber, deed: &Deed) {
        let session = self.sessions.entry(number).or_default();
        let sent = |topic, quality, is_will| Message {
            session: number,
            topic,
            quality,
            sent_at: at,
            acknowledged_at: None,
            is_will,
            is_repeated: false,
        };
        match deed {
            Deed::Connecting { client, node } => {
                (session.client, session.node, session.begun_at) = (*client, *node, at);
            }
            Deed::Resuming => session.is_persistent = true,
            Deed::Will { message, topic } => {
                self.messages.insert(*message, sent(*topic, 1, true));
            }
            Deed::Connected => session.connected_at = Some(at),
            Deed::Resumed { is_present } => session.is_present = Some(*is_present),
            Deed::Sharing => session.is_member = true,
            Deed::Subscribing(topics) if session.is_member => self.group.asked.extend(topics.iter()),
            Deed::Subscribed(topics) if session.is_member => {
                for topic in topics.iter().filter(|_| session.is_persistent) {
                    self.group.queued_since.entry(*topic).or_insert(at);
                }
            }
            Deed::Subscribing(topics) => session.asked.extend(topics.iter()),
            Deed::Subscribed(topics) => {
                let topics = Arc::clone(topics);
                session.subscriptions.push(Subscription { topics, from: at, until: None });
            }
            Deed::Unsubscribing(topics) => {
                let open = session.subscriptions.iter_mut().filter(|it| it.until.is_none());
                open.filter(|it| it.topics == *topics).for_each(|it| it.until = Some(at));
            }
            Deed::Publishing { message, topic, quality } => {
                self.messages.insert(*message, sent(*topic, *quality, false));
            }
            Deed::Repeating(message) => {
                self.messages.entry(*message).and_modify(|message| message.is_repeated = true);
            }
            Deed::Acknowledged(message) => {
                self.messages.entry(*message).and_modify(|message| message.acknowledged_at = Some(at));
            }
            &Deed::Received { message, topic, quality, duplicate, identifier } => {
                let receipt = Receipt { message, topic, quality, duplicate, identifier, at };
                match session.is_member {
                    true => self.group.receipts.push((number, receipt)),
                    false => session.receipts.push(receipt),
                }
            }
            Deed::Released(identifier) => session.releases.push((at, *identifier)),
            Deed::Answered(asked_at) => session.answered.push(*asked_at),
            Deed::Disconnecting => session.has_disconnected = true,
            Deed::Lost | Deed::Left | Deed::Refused(_) => session.ended_at = Some(at),
        }
    }
}
