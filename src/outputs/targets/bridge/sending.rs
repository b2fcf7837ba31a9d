//! Sends one batch over a bridge, with as many messages in flight as the remote broker allows.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use rookery_egress::failure::{Blame, SendFailure};
use rookery_engine::mqtt::client_side::encode_publish;
use rookery_engine::mqtt::packet::acknowledge::Acknowledgement;
use rookery_engine::mqtt::packet::publish::PublishRef;
use rookery_engine::mqtt::properties::Properties;
use rookery_engine::mqtt::qos::{PacketIdentifier, QoS};
use rookery_engine::mqtt::reason::Reason;
use tokio::sync::oneshot;

use super::link::BridgeLink;
use crate::targets::contract::SendReceipts;

/// No further message is encoded while this much waits to be written.
const BUFFERED_BYTES_MAX: usize = 1 << 20;

/// A record, prepared as a PUBLISH for the remote broker.
pub(super) struct RemoteMessage {
    /// The record's index in the batch.
    pub index: usize,
    pub topic: Arc<str>,
    pub properties: Bytes,
    pub payload: Bytes,
    pub retain: bool,
}

/// A batch in progress, and the channel for its result.
pub(super) struct BridgeBatch {
    unsent: VecDeque<RemoteMessage>,
    /// Starts at 1 for each batch, because a connection finishes one batch before it starts the next.
    next_identifier: PacketIdentifier,
    unanswered: VecDeque<(PacketIdentifier, RemoteMessage)>,
    /// The failure with the lowest index. Nothing is sent after a failure.
    failure: Option<(usize, SendFailure)>,
    refused_topics: BTreeSet<Arc<str>>,
    receipts: Arc<SendReceipts>,
    pub reply: oneshot::Sender<Result<(), SendFailure>>,
}

impl BridgeBatch {
    pub fn new(
        unsent: VecDeque<RemoteMessage>,
        receipts: Arc<SendReceipts>,
        reply: oneshot::Sender<Result<(), SendFailure>>,
    ) -> Self {
        Self {
            unsent,
            next_identifier: PacketIdentifier::FIRST,
            unanswered: VecDeque::new(),
            failure: None,
            refused_topics: BTreeSet::new(),
            receipts,
            reply,
        }
    }

    /// Encodes messages into the link's buffer, up to the remote broker's Receive Maximum.
    pub fn write(&mut self, link: &mut BridgeLink) {
        let remote = link.remote;
        while self.failure.is_none()
            && self.unanswered.len() < remote.receive_maximum
            && link.out.len() < BUFFERED_BYTES_MAX
            && let Some(it) = self.unsent.pop_front()
        {
            let packet = PublishRef {
                topic: &it.topic,
                payload: &it.payload,
                qos: QoS::AtLeastOnce,
                retain: it.retain && remote.has_retain,
                packet_identifier: Some(self.next_identifier),
                properties: Properties::from_checked(&it.properties),
                ..PublishRef::default()
            };
            let start = link.out.len();
            if encode_publish(&mut link.out, remote.version, &packet).is_err()
                || link.out.len() - start > remote.packet_bytes_max
            {
                link.out.truncate(start);
                return self.fail(
                    it.index,
                    Blame::Content,
                    link.failure("send", "does not accept a message of this size"),
                );
            }
            self.unanswered.push_back((self.next_identifier, it));
            // Skip 65,535, which is reserved for SUBSCRIBE.
            self.next_identifier = Some(self.next_identifier.next())
                .filter(|it| it.get() != u16::MAX)
                .unwrap_or(PacketIdentifier::FIRST);
        }
    }

    fn fail(&mut self, at: usize, blame: Blame, failure: SendFailure) {
        if self.failure.as_ref().is_none_or(|(first, _)| *first > at) {
            self.failure = Some((at, SendFailure { blame, ..failure }));
        }
    }

    pub fn answered(&mut self, answer: Acknowledgement, link: &BridgeLink) {
        let index =
            self.unanswered.iter().position(|(identifier, _)| *identifier == answer.packet_identifier);
        let Some((_, message)) = index.and_then(|index| self.unanswered.remove(index)) else { return };
        if !answer.reason.is_error() {
            // A retained message that has overtaken a refused one is sent again after it, so that the newest stays.
            if !(message.retain && self.refused_topics.contains(&message.topic)) {
                self.receipts.stored([message.index]);
            }
            return;
        }
        self.refused_topics.insert(message.topic);
        let blame = match answer.reason {
            Reason::TopicNameInvalid | Reason::PayloadFormatInvalid => Blame::Content,
            Reason::NotAuthorized => Blame::Unclear,
            _ => Blame::Target,
        };
        self.fail(
            message.index,
            blame,
            link.failure("topic", &format!("refuses a message: {}", answer.reason.text())),
        );
    }

    pub fn is_over(&self) -> bool {
        self.unanswered.is_empty() && (self.unsent.is_empty() || self.failure.is_some())
    }

    /// Reports the result to the runner. `lost` is set if the connection has failed.
    pub fn finish(mut self, lost: Option<SendFailure>) {
        // An MQTT 3.1.1 server can reject a message only by disconnecting. It is unknown which message caused that, so
        // retry from the first unacknowledged one.
        match (lost, self.unanswered.front().map(|(_, it)| it.index), self.unsent.front().map(|it| it.index))
        {
            (Some(lost), Some(at), _) => self.fail(at, Blame::Unclear, lost),
            (Some(lost), None, Some(at)) => self.fail(at, Blame::Target, lost),
            _ => {}
        }
        let _given_up = self.reply.send(self.failure.map_or(Ok(()), |(_, failure)| Err(failure)));
    }
}
