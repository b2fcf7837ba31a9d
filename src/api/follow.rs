//! Live views of messages. Each view is an in-process MQTT client of a registry or broker.
//!
//! Permissions, limits, forwarding between nodes and session listing therefore work as for any client. A view
//! subscribes with QoS 0 and always reads immediately, so it never applies backpressure to publishers. If the API
//! caller is too slow, messages are dropped and counted.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use rookery_engine::actors::message::author;
use rookery_engine::clock;
use rookery_engine::domain::id::TokenId;
use rookery_engine::domain::principal::Principal;
use rookery_engine::domain::resolve;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::mqtt::client_side::{ServerPacket, encode_connect, encode_disconnect, encode_subscribe};
use rookery_engine::mqtt::frame::{FrameLimits, REMAINING_LENGTH_MAX};
use rookery_engine::mqtt::packet::connect::ConnectRef;
use rookery_engine::mqtt::packet::control::DisconnectRef;
use rookery_engine::mqtt::packet::subscribe::{SubscribeOptions, SubscribeRequest};
use rookery_engine::mqtt::packet_type::PacketType;
use rookery_engine::mqtt::qos::{PacketIdentifier, QoS};
use rookery_engine::mqtt::reason::Reason;
use rookery_engine::mqtt::receive_buffer::{ReceiveBuffer, ServerFrame};
use rookery_engine::mqtt::version::Version;
use rookery_engine::store::CatalogHandle;
use rookery_proto::rookery::messages::v1 as pb;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{MissedTickBehavior, interval};
use tonic::Status;

use super::convert;
use super::error::ApiError;

/// Maximum messages per second for one view. The rest are dropped.
pub const MESSAGES_PER_SECOND_MAX: u32 = 500;

/// Maximum bytes buffered for a view's caller. Further messages are dropped.
const WAITING_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The stored messages that a view may begin with, beside the two limits above. This is twice what the console's tree
/// holds, because a wide filter repeats messages under their aliases.
const STORED_MESSAGES_MAX: usize = 2000;
const STORED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// How often dropped messages are reported while no others arrive, and the window of [`MESSAGES_PER_SECOND_MAX`].
const SECOND: Duration = Duration::from_secs(1);

/// Accepts whatever the server sends.
const LIMITS: FrameLimits = FrameLimits { packet_bytes_max: REMAINING_LENGTH_MAX };

/// Opens MQTT sessions for callers of the API, without any socket.
pub trait SessionOpener: Send + Sync {
    /// A connection on which the caller at `peer` acts as the registry or broker `principal`, authorized by `token`.
    /// The session is opened by CONNECT, as usual.
    fn connect(
        &self,
        principal: Principal,
        token: TokenId,
        peer: SocketAddr,
    ) -> BoxFuture<'_, Result<DuplexStream, ApiError>>;
}

/// Looks up what a PUBLISH packet does not carry: names, and the time and publisher of a stored message.
pub struct ViewMetadata {
    catalog: CatalogHandle,
    reader: Principal,
    begun: Timestamp,
}

impl ViewMetadata {
    /// Call this just before `reader` subscribes.
    pub fn new(catalog: CatalogHandle, reader: Principal) -> Self {
        Self { catalog, reader, begun: clock::now() }
    }

    /// Adds the publisher's name. If the message is its topic's stored message, sets its time to when it was stored.
    pub fn corrected(&self, mut message: pb::Message) -> pb::Message {
        self.catalog.read(|catalog| {
            let Ok(topic) = resolve::canonical(&self.reader, &message.topic, catalog) else { return };
            let space = self.reader.space();
            let mut publisher = author::sole_publisher(catalog, &space, &topic);
            let stored = catalog.stored_message(&space, topic.as_str());
            // Permanent topics store every message, and their messages may come without RETAIN.
            if let Some(stored) = &stored
                && (message.retain || topic.is_permanent())
                && stored.payload == message.payload
            {
                message.at = Some(convert::timestamp(stored.at));
                message.retain |= stored.at < self.begun;
                // A large buffered message then shares its memory with the catalog.
                message.payload = stored.payload.clone();
                publisher = author::of_stored(catalog, &space, &topic, stored.publishing_device());
            }
            if message.publisher_id.is_empty() {
                message.publisher_id = publisher.unwrap_or_default().to_owned();
            }
            if let Some(publisher) = catalog.principal(&message.publisher_id).filter(|it| it.space() == space)
            {
                message.publisher_name = catalog.name_of(&publisher).to_owned();
            }
        });
        message
    }
}

/// Selects the messages of a view by their publisher. An empty field matches all.
#[derive(Debug, Default)]
pub struct PublisherFilter {
    pub publisher_id: String,
    pub client_id: String,
}

impl PublisherFilter {
    fn is_empty(&self) -> bool {
        self.publisher_id.is_empty() && self.client_id.is_empty()
    }

    fn matches(&self, publisher_id: &str, client_id: &str) -> bool {
        (self.publisher_id.is_empty() || self.publisher_id == publisher_id)
            && (self.client_id.is_empty() || self.client_id == client_id)
    }
}

/// What remains of a view's allowance for stored messages. These arrive in one burst, which the rate limit would cut.
struct StoredAllowance {
    begun: Timestamp,
    messages: usize,
    bytes: usize,
}

impl StoredAllowance {
    fn new() -> Self {
        Self { begun: clock::now(), messages: STORED_MESSAGES_MAX, bytes: STORED_BYTES_MAX }
    }

    /// Deducts a message if it was stored before the view began, and fits.
    fn take(&mut self, message: &pb::Message, bytes: usize) -> bool {
        let begun = convert::timestamp(self.begun);
        let is_older = message.at.is_some_and(|at| (at.seconds, at.nanos) < (begun.seconds, begun.nanos));
        let is_covered = message.retain && is_older && self.messages > 0 && bytes <= self.bytes;
        if is_covered {
            self.messages -= 1;
            self.bytes -= bytes;
        }
        is_covered
    }
}

/// The MQTT client of one view.
pub struct Viewer {
    stream: DuplexStream,
    received: ReceiveBuffer,
}

fn lost() -> Status {
    Status::unavailable("the live view has ended: its session was closed, or the node is shutting down")
}

/// Reports an encoding error as INVALID_ARGUMENT, because the caller's input determines the packet's length.
fn unusable(error: impl std::fmt::Display) -> Status {
    Status::invalid_argument(format!("filter: {error}"))
}

impl Viewer {
    /// Opens the session and subscribes.
    ///
    /// # Errors
    /// If the CONNECT or SUBSCRIBE fails.
    pub async fn subscribe(stream: DuplexStream, client_id: &str, filters: &[&str]) -> Result<Self, Status> {
        let mut viewer = Self { stream, received: ReceiveBuffer::new(LIMITS) };
        let connect = ConnectRef {
            // With MQTT 5, messages keep their properties.
            version: Version::V5,
            clean_session: true,
            // An in-memory connection needs no keep-alive.
            keep_alive_s: 0,
            client_id,
            ..ConnectRef::default()
        };
        let mut packet = Vec::new();
        encode_connect(&mut packet, &connect).map_err(unusable)?;
        viewer.send(&packet).await?;
        match viewer.next().await.as_ref().map(|frame| frame.decode(Version::V5)) {
            Some(Ok(ServerPacket::Connack { reason: Reason::Success, .. })) => {}
            Some(Ok(ServerPacket::Connack { reason, .. })) => return Err(refused(reason)),
            _ => return Err(lost()),
        }
        packet.clear();
        let options = SubscribeOptions { retain_as_published: true, ..SubscribeOptions::default() };
        let requests: Vec<_> =
            filters.iter().map(|filter| SubscribeRequest { filter, qos: QoS::AtMostOnce, options }).collect();
        encode_subscribe(&mut packet, Version::V5, PacketIdentifier::FIRST, None, requests.iter().copied())
            .map_err(unusable)?;
        viewer.send(&packet).await?;
        // The SUBACK comes before all messages.
        match viewer.next().await.as_ref().map(|frame| frame.decode(Version::V5)) {
            Some(Ok(ServerPacket::Suback(suback))) if !suback.reasons().any(Reason::is_error) => Ok(viewer),
            Some(Ok(_)) => Err(Status::unavailable("the subscription was refused; try again")),
            _ => Err(lost()),
        }
    }

    async fn send(&mut self, packet: &[u8]) -> Result<(), Status> {
        self.stream.write_all(packet).await.map_err(|_| lost())
    }

    /// The next packet; `None` when the session has ended. Cancel-safe.
    async fn next(&mut self) -> Option<ServerFrame> {
        loop {
            if let Some(frame) = self.received.take().ok()? {
                return Some(frame);
            }
            if self.stream.read_buf(self.received.for_reading()).await.ok()? == 0 {
                return None;
            }
        }
    }

    /// Passes messages through `corrected` and forwards them, until the caller disconnects or the session ends.
    pub async fn run(
        mut self,
        caller: ViewSender,
        filter: PublisherFilter,
        corrected: impl Fn(pb::Message) -> pb::Message,
    ) {
        let ViewSender { sender, room } = caller;
        let mut second = interval(SECOND);
        second.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut left, mut left_out) = (MESSAGES_PER_SECOND_MAX, 0);
        let mut allowance = StoredAllowance::new();
        loop {
            let message = tokio::select! {
                () = sender.closed() => break,
                _ = second.tick() => {
                    left = MESSAGES_PER_SECOND_MAX;
                    if left_out == 0 {
                        continue;
                    }
                    None
                }
                frame = self.next() => {
                    let Some(frame) = frame else { return send_last_message(&sender, room, left_out).await };
                    if frame.packet_type() != PacketType::Publish {
                        continue;
                    }
                    // Skip decoding above the rate limit, so that a view of all topics stays cheap.
                    if left == 0 && filter.is_empty() {
                        left_out += 1;
                        continue;
                    }
                    let Ok(ServerPacket::Publish(publish, _)) = frame.decode(Version::V5) else {
                        continue;
                    };
                    let message = || corrected(convert::message::received(&publish));
                    let is_selected = filter.is_empty() || match author::decode(publish.properties) {
                        Some(author) => filter.matches(&author.login, &author.client_id),
                        None => filter.matches(&message().publisher_id, ""),
                    };
                    // Other publishers count neither toward the rate limit nor as omitted.
                    if !is_selected || left == 0 {
                        left_out += u64::from(is_selected);
                        continue;
                    }
                    Some(message())
                }
            };
            let bytes = message.as_ref().map_or(0, prost::Message::encoded_len);
            let is_exempt = message.as_ref().is_some_and(|it| allowance.take(it, bytes));
            let permit = Arc::clone(&room).try_acquire_many_owned(if is_exempt { 0 } else { weight(bytes) });
            let is_message = message.is_some();
            let sent = permit.ok().and_then(|permit| {
                sender.try_send(Ok((pb::FollowResponse { message, left_out }, permit))).ok()
            });
            match sent {
                Some(()) => {
                    left_out = 0;
                    left -= u32::from(is_message && !is_exempt);
                }
                None => left_out += u64::from(is_message),
            }
        }
        let mut packet = Vec::new();
        encode_disconnect(&mut packet, Version::V5, DisconnectRef::default());
        // The session ends even if this is not sent.
        let _ = self.send(&packet).await;
    }
}

/// Reports the final drop count and the end of the session, after any buffered responses.
async fn send_last_message(sender: &mpsc::Sender<Waiting>, room: Arc<Semaphore>, left_out: u64) {
    let answer = pb::FollowResponse { message: None, left_out };
    if let Ok(place) = room.try_acquire_many_owned(0)
        && left_out > 0
    {
        // Sending fails only if the caller has disconnected.
        let _ = sender.send(Ok((answer, place))).await;
    }
    let _ = sender.send(Err(lost())).await;
}

fn weight(bytes: usize) -> u32 {
    u32::try_from(bytes.min(WAITING_BYTES_MAX)).unwrap_or(u32::MAX)
}

fn refused(reason: Reason) -> Status {
    match reason {
        Reason::NotAuthorized | Reason::Banned => {
            Status::failed_precondition("the registry is disabled, or the token was revoked")
        }
        _ => {
            Status::unavailable("cannot open a session: the node is not serving, or a limit has been reached")
        }
    }
}

/// A buffered response, with the permit for its bytes.
pub type Waiting = Result<(pb::FollowResponse, OwnedSemaphorePermit), Status>;

/// The channel to the caller of a view.
pub struct ViewSender {
    sender: mpsc::Sender<Waiting>,
    room: Arc<Semaphore>,
}

impl ViewSender {
    /// The sender and its receiver.
    pub fn new() -> (Self, mpsc::Receiver<Waiting>) {
        let (sender, receiver) = mpsc::channel(MESSAGES_PER_SECOND_MAX as usize + STORED_MESSAGES_MAX);
        (Self { sender, room: Arc::new(Semaphore::new(WAITING_BYTES_MAX)) }, receiver)
    }
}

#[cfg(test)]
mod tests {
    use rookery_engine::mqtt::client_side::encode_publish;
    use rookery_engine::mqtt::packet::publish::PublishRef;

    use super::*;

    /// How many of 3,000 retained messages a view passes on within one second, to a caller that reads afterwards.
    async fn passed_on(payload_bytes: usize, are_stored: bool) -> usize {
        let (near, mut session) = tokio::io::duplex(64 * 1024);
        let viewer = Viewer { stream: near, received: ReceiveBuffer::new(LIMITS) };
        let (caller, mut answers) = ViewSender::new();
        let stored_at = are_stored.then(Default::default);
        let corrected = move |message: pb::Message| pb::Message { at: stored_at.or(message.at), ..message };
        tokio::spawn(viewer.run(caller, PublisherFilter::default(), corrected));
        // The view's first tick renews the rate limit, so it must precede the messages.
        assert!(tokio::time::timeout(SECOND / 10, answers.recv()).await.is_err());
        let (mut packet, payload) = (Vec::new(), vec![7; payload_bytes]);
        let publish = PublishRef { topic: "a", payload: &payload, retain: true, ..PublishRef::default() };
        encode_publish(&mut packet, Version::V5, &publish).unwrap();
        for _ in 0..3000 {
            session.write_all(&packet).await.unwrap();
        }
        drop(session);
        let mut count = 0;
        while let Some(Ok((answer, _))) = answers.recv().await {
            count += usize::from(answer.message.is_some());
        }
        count
    }

    /// A view of 800 retained topics showed 500, and blamed the message rate.
    #[tokio::test(start_paused = true)]
    async fn stored_messages_have_their_own_bounded_allowance() {
        assert_eq!(passed_on(10, true).await, 2500);
        assert_eq!(passed_on(10, false).await, 500);
        // 16 MiB and 4 MiB, and what was still in the stream when the caller began to read.
        assert!((1040..1060).contains(&passed_on(20_000, true).await));
    }

    #[tokio::test]
    async fn a_slow_caller_gets_a_drop_count_and_causes_no_backpressure() {
        const SENT: u64 = 3000;
        let (near, mut session) = tokio::io::duplex(1024);
        let viewer = Viewer { stream: near, received: ReceiveBuffer::new(LIMITS) };
        let (caller, mut answers) = ViewSender::new();
        let viewing = tokio::spawn(viewer.run(caller, PublisherFilter::default(), |message| message));
        let mut packet = Vec::new();
        let publish = PublishRef { topic: "a", payload: &[7; 20_000], ..PublishRef::default() };
        encode_publish(&mut packet, Version::V5, &publish).unwrap();
        // The view keeps reading even though the caller does not.
        for _ in 0..SENT {
            session.write_all(&packet).await.unwrap();
        }
        drop(session);
        let (mut messages, mut left_out) = (0, 0);
        let end = loop {
            match answers.recv().await.expect("the stream ends with a status") {
                Ok((answer, _place)) => {
                    messages += u64::from(answer.message.is_some());
                    left_out += answer.left_out;
                }
                Err(status) => break status,
            }
        };
        assert_eq!((messages + left_out, end.code()), (SENT, tonic::Code::Unavailable));
        assert!(messages > 0 && left_out > 0, "{left_out} of 60 MB did not wait");
        viewing.await.unwrap();
    }
}
