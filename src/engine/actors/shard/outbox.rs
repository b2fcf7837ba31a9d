//! The outbox of one connection: bytes to write, messages that the client has to acknowledge, and PUBACKs that wait.

use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU32;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::backpressure::weight::extrapolated_weight;
use super::buffer::OutputBuffer;
use super::frame::AcknowledgedFrame;
use super::held::Held;
use super::inbox::Inspection;
use super::link::{ConnectionState, ResponseGate};
use super::meter::ConnectionMeters;
use super::publish_pace::PublishPace;
use super::wheel::TICK_MS;
use crate::actors::close::CloseReason;
use crate::actors::space::traffic::{Presence, TenantKey};
use crate::domain::device_command::Handover;
use crate::domain::queue::command::Backfill;
use crate::domain::queue::feed::Feed;
use crate::domain::queue::once::Numbering;
use crate::domain::queue::shared_subscription_feed::SharedQueuePosition;
use crate::domain::queue::{QueueAddress, QueueId, SESSION_IDENTIFIERS};
use crate::domain::stamp::Stamp;
use crate::domain::window::{Window, WindowLimits};
use crate::mqtt::packet::acknowledge::{Acknowledgement, acknowledgement, encode_with_reason_string};
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::qos::{PacketIdentifier, QoS};
use crate::mqtt::reason::Reason;
use crate::mqtt::version::Version;
use crate::store::EffectGuard;
use crate::store::Urgency;
use crate::store::queues::PendingRequest;

/// Maximum size in bytes of a CONNACK, DISCONNECT, PUBACK or PUBREC without its reason string.
const REASON_BYTES: usize = 16;

/// A PUBACK, PUBREC or PUBCOMP for a publisher.
#[derive(Debug, Clone, Copy)]
pub struct PublishAnswer {
    packet_type: PacketType,
    packet_identifier: PacketIdentifier,
    reason: Reason,
}

impl PublishAnswer {
    /// The PUBACK or PUBREC for a QoS 1 or 2 message.
    pub fn new(qos: QoS, packet_identifier: PacketIdentifier, reason: Reason) -> Self {
        let packet_type = if qos == QoS::ExactlyOnce { PacketType::Pubrec } else { PacketType::Puback };
        Self { packet_type, packet_identifier, reason }
    }

    /// The PUBCOMP for a PUBREL.
    pub fn completing(packet_identifier: PacketIdentifier) -> Self {
        Self { packet_type: PacketType::Pubcomp, packet_identifier, reason: Reason::Success }
    }

    /// The encoded packet and its length.
    #[inline]
    pub fn packet(&self, version: Version) -> ([u8; 5], usize) {
        acknowledgement(version, self.packet_type, self.packet_identifier, self.reason)
    }
}

/// An acknowledgement that waits until its message has reached the disk or other nodes, or behind an earlier one.
/// Acknowledgements are sent in PUBLISH order (MQTT-4.6.0-2, MQTT-4.6.0-3).
#[derive(Debug)]
pub struct PendingAcknowledgement {
    pub answer: PublishAnswer,
    /// The number of destinations (the disk, partitions or other nodes) that have not confirmed the message.
    pub missing: u16,
}

/// How a rejection changes a pending acknowledgement.
#[derive(Debug)]
pub enum RefusalAnswer {
    /// The acknowledgement carries this Reason String.
    Explained(Box<str>),
    /// The acknowledgement is not sent, because it cannot express an error. The connection closes instead.
    Omitted,
}

/// A connection's QoS 1 and 2 state, allocated on first use.
#[derive(Debug, Default)]
pub struct Acknowledgements {
    /// The messages that the client has not acknowledged.
    pub window: Window<AcknowledgedFrame>,
    /// PUBACKs that the client waits for.
    pub pending: VecDeque<PendingAcknowledgement>,
    /// An estimate of the bytes of the packets in `pending`.
    pub unfinished_bytes: usize,
    /// The sequence number of the first entry in `pending`. Starts at 0 and wraps around.
    pub first_pending: u32,
    /// The packet IDs of rejected QoS 2 messages, which are free without a PUBREL (MQTT5-4.3.3-9). The connection
    /// releases them before it handles its next QoS 2 message.
    pub refused: Vec<PacketIdentifier>,
    /// Rejections, by the sequence number of their pending acknowledgement.
    pub refusal_answers: BTreeMap<u32, RefusalAnswer>,
    /// If set, the connection closes for this reason once no acknowledgement is pending.
    pub closing: Option<Box<CloseReason>>,
    /// The tick of the last scan for expired messages. No more messages expire until the next tick.
    pub searched_tick: Option<u32>,
    /// A bit mask of the partitions that the client has published to since its messages were last known to be
    /// committed.
    pub partitions: u64,
    /// The in-flight messages that come from a shared subscription's queue or the device's mailbox.
    pub taken: VecDeque<TakenMessage>,
}

/// An in-flight message whose PUBACK must be reported to its source.
#[derive(Debug)]
pub struct TakenMessage {
    pub packet_identifier: u16,
    pub source: TakenFrom,
}

/// The source of a [`TakenMessage`].
#[derive(Debug)]
pub enum TakenFrom {
    /// A queue of a shared subscription.
    SharedSubscription {
        /// The shared subscription.
        group: QueueId,
        /// The consumer that holds the message.
        consumer: u64,
        /// The message's location in the shared subscription's queues.
        place: SharedQueuePosition,
    },
    /// The mailbox of the device.
    Mailbox(Arc<Handover>),
}

impl Acknowledgements {
    #[cold]
    fn new(is_persistent: bool) -> Box<Self> {
        // Start at a random packet ID, so that a late PUBACK from the previous connection is unlikely to match.
        let upper_half = || Window::above(SESSION_IDENTIFIERS as u16, rand::random());
        Box::new(Self { window: is_persistent.then(upper_half).unwrap_or_default(), ..Self::default() })
    }

    /// The partitions that may not have all messages of the client yet, one bit each.
    pub fn awaited_partitions(&self) -> u64 {
        if self.pending.is_empty() { 0 } else { self.partitions }
    }

    /// The number of the next pending PUBACK.
    pub fn next_pending(&self) -> u32 {
        let pending = u32::try_from(self.pending.len()).expect("reading stops long before 2^32 are pending");
        self.first_pending.wrapping_add(pending)
    }

    /// Marks pending acknowledgement `number` as a rejection. Returns the packet ID if the message has QoS 2.
    pub fn refuse(&mut self, number: u32, reason: Reason) -> Option<PacketIdentifier> {
        let answer = &mut self.pending.get_mut(number.wrapping_sub(self.first_pending) as usize)?.answer;
        answer.reason = reason;
        let freed = (answer.packet_type == PacketType::Pubrec).then_some(answer.packet_identifier);
        self.refused.extend(freed);
        freed
    }

    /// Encodes pending acknowledgements in order, up to the first one that still waits for a destination.
    #[inline]
    pub fn encode_due(&mut self, version: Version, out: &mut Vec<u8>) {
        while let Some(PendingAcknowledgement { answer, .. }) =
            self.pending.pop_front_if(|it| it.missing == 0)
        {
            if self.refusal_answers.is_empty() || !self.encode_refusal(answer, out) {
                let (packet, length) = answer.packet(version);
                out.extend_from_slice(&packet[..length]);
            }
            self.first_pending = self.first_pending.wrapping_add(1);
        }
    }

    /// Returns whether a [`RefusalAnswer`] replaces the first pending answer.
    #[cold]
    fn encode_refusal(&mut self, answer: PublishAnswer, out: &mut Vec<u8>) -> bool {
        let refusal = self.refusal_answers.remove(&self.first_pending);
        if let Some(RefusalAnswer::Explained(text)) = &refusal {
            let PublishAnswer { packet_type, packet_identifier, reason } = answer;
            encode_with_reason_string(out, packet_type, Acknowledgement { packet_identifier, reason }, text);
        }
        refusal.is_some()
    }

    /// Records that one more destination has the message of PUBACK `number`. Returns whether PUBACKs can be sent.
    pub fn settle(&mut self, number: u32) -> bool {
        let at = number.wrapping_sub(self.first_pending) as usize;
        if let Some(pending) = self.pending.get_mut(at) {
            pending.missing = pending.missing.saturating_sub(1);
        }
        self.pending.front().is_some_and(|pending| pending.missing == 0)
    }
}

/// The delivery state of a persistent session's connection.
pub struct ConnectionFeed {
    /// The fetched and in-flight messages.
    pub feed: Feed,
    pub address: QueueAddress,
    /// When the connection was opened.
    pub connection: Stamp,
    /// The epoch of this node in which the connection was opened.
    pub epoch: u64,
    /// The request for the next page.
    pub request: Option<PendingRequest>,
    /// Set while the next page waits for credit.
    pub awaits_credit: bool,
    /// Whether the last unanswered or dropped request could do without credit if its first message is small.
    pub may_trim_page: bool,
    /// Whether the first fetch is still lazy.
    pub is_lazy: bool,
    /// Shared by a lazy fetch and the eager one that replaces it, so that only one of them delivers the first page.
    pub has_first_page: Option<Arc<AtomicBool>>,
    /// How soon the end of the connection must be committed.
    pub urgency: Urgency,
    /// The serials (deduplication keys) of the client's QoS 2 publishes; `None` until the first page arrives.
    pub numbering: Option<Numbering>,
    /// Whether the connection is paused until its serials are loaded, or until more serials are committed.
    pub is_awaited: bool,
    /// The unanswered question whether a resumed session has a backlog.
    pub probe: Option<PendingRequest>,
    /// Set while the queue has been empty throughout the connection: no stored message up to this log index will come.
    pub delivered_through: Option<u64>,
    /// Queues the stored messages that were sent past the queue, if the connection ends before they are acknowledged.
    pub bypassed: Option<Box<Backfill>>,
}

/// Deadlines of a connection, in ticks of the shard's wheel.
#[derive(Debug, Clone, Copy, Default)]
pub struct Deadlines {
    /// Tick of the last byte received.
    pub last_read_tick: u32,
    /// Ticks without a received byte after which the connection ends; 0 = never (MQTT-3.1.2-24).
    pub silence_ticks_max: u32,
    /// Before CONNECT is complete: ticks after which the connection ends, whatever is received.
    pub handshake_ticks_max: u32,
    /// Tick at which the connection was opened.
    pub opened_tick: u32,
    /// Tick of the connection's next check.
    pub check_tick: u32,
    /// The value of `last_read_tick` when messages were last redelivered.
    pub read_tick_at_redelivery: Option<u32>,
}

/// How the [limits of an outbox](super::backpressure::send_limits) differ from the configured ones.
#[derive(Debug, Clone, Copy, Default)]
pub struct SendLimits {
    /// Up to this many unwritten bytes, a QoS 0 message fits without a look at the other fields.
    pub(super) unchecked_bytes: usize,
    /// Set while all outboxes together are full, if this one has a backlog: above this, it takes no more messages.
    pub(super) cap_bytes: Option<NonZeroU32>,
    /// The size of the kernel's send buffer, and the low bits of the count of written bytes when that was asked.
    pub(super) socket_bytes: u32,
    pub(super) asked_at_bytes: u32,
    /// Since when the kernel may take the backlog.
    pub(super) spilled_tick: Option<u32>,
}

/// One connection's outbox.
pub struct Outbox {
    /// Incremented each time this position in the slab is reused.
    pub generation: u32,
    /// The connection; `None` while the position is free.
    pub link: Option<Rc<ConnectionState>>,
    /// Counts the connection and its traffic for its topic space, once it has a session.
    pub presence: Option<Presence>,
    pub meters: ConnectionMeters,
    /// Maximum number of QoS 1 and 2 messages in flight to the client (MQTT5-3.1.2.11.3).
    pub receive_maximum: u16,
    /// The largest packet that the client takes, in bytes (MQTT5-3.1.2-24).
    pub packet_bytes_max: u32,
    /// Whether PUBACK and PUBREC may carry a Reason String (MQTT5-3.1.2-29).
    pub wants_problem_information: bool,
    /// Bytes to write.
    pub output: OutputBuffer,
    pub(super) send_limits: SendLimits,
    /// Whether the outbox is in the shard's list of connections to flush.
    pub dirty: bool,
    /// Whether the next buffer scan visits the outbox.
    pub is_listed: bool,
    /// QoS 1 and 2 in both directions.
    pub acknowledgements: Option<Box<Acknowledgements>>,
    /// Live messages that wait behind a SUBACK and the stored messages that follow it; `None` at all other times.
    pub held: Option<Box<Held>>,
    /// Delivers a persistent session's queue, which carries all its QoS 1 and 2 messages except shared subscriptions.
    pub feed: Option<Box<ConnectionFeed>>,
    /// How often the client publishes messages that are queued or stored.
    pub pace: PublishPace,
    /// When the client times out.
    pub deadlines: Deadlines,
    /// Guards of the Raft entries that ended the session. The entries are in effect once this slot is freed.
    pub ended_by: Vec<Arc<EffectGuard>>,
}

impl Outbox {
    /// An unused slab entry.
    pub fn free(generation: u32) -> Self {
        Self {
            generation,
            link: None,
            presence: None,
            meters: ConnectionMeters::default(),
            receive_maximum: u16::MAX,
            packet_bytes_max: u32::MAX,
            wants_problem_information: true,
            output: OutputBuffer::default(),
            send_limits: SendLimits::default(),
            dirty: false,
            is_listed: false,
            acknowledgements: None,
            held: None,
            feed: None,
            pace: PublishPace::default(),
            deadlines: Deadlines::default(),
            ended_by: Vec::new(),
        }
    }

    /// Whether the connection is established. From then on, writing to it requires a lease.
    pub fn is_live(&self) -> bool {
        self.link.as_ref().is_some_and(|link| link.is_live.get())
    }

    pub(super) fn tenant(&self) -> TenantKey {
        self.presence.as_ref().map(Presence::tenant).unwrap_or_default()
    }

    /// Whether acknowledgements wait for the start of the session's backlog.
    #[inline]
    pub fn holds_responses(&self) -> bool {
        self.link.as_ref().is_some_and(|link| link.responses.get() != ResponseGate::Open)
    }

    /// The version of MQTT that the client speaks.
    pub fn version(&self) -> Version {
        self.link.as_ref().map_or_else(Version::default, |link| link.version.get())
    }

    /// `text` as a Reason String, unless it would exceed the client's Maximum Packet Size (MQTT5-3.2.2-19,
    /// MQTT5-3.14.2-3).
    pub fn fitting_reason_string<'a>(&self, text: &'a str) -> Option<&'a str> {
        (text.len() + REASON_BYTES <= self.packet_bytes_max as usize).then_some(text)
    }

    /// Bytes that this outbox keeps in memory for its client.
    pub fn bytes(&self) -> usize {
        self.output.pending_bytes()
            + self.held.as_ref().map_or(0, |held| held.bytes())
            + self.acknowledgements.as_ref().map_or(0, |state| state.window.bytes())
            + self.feed.as_ref().map_or(0, |fed| fed.feed.waiting().1)
    }

    /// An estimate of the memory that closing the connection would free, without the held messages.
    pub(super) fn sending_weight(&self) -> usize {
        let of_window = self.acknowledgements.as_ref().map_or(0, |state| {
            let sample = state.window.frames().map(AcknowledgedFrame::bytes_and_weight);
            state.window.entry_bytes() + extrapolated_weight(state.window.bytes(), sample)
        });
        self.output.weight() + of_window + self.feed.as_ref().map_or(0, |fed| fed.feed.weight())
    }

    /// The messages with QoS 1 and 2 that count for the limits of the queue, and their bytes.
    pub fn queued(&self) -> (usize, usize) {
        let (mut messages, mut bytes) = self.held.as_ref().map_or((0, 0), |held| held.acknowledged());
        if let Some(state) = &self.acknowledgements {
            messages += state.window.in_flight_messages() + state.window.waiting_messages();
            bytes += state.window.bytes();
        }
        (messages, bytes)
    }

    /// The connection's backlog at `tick`.
    pub fn inspect(&self, tick: u32) -> Inspection {
        let window = self.acknowledgements.as_ref().map(|state| &state.window);
        let feed = self.feed.as_ref().map(|fed| &fed.feed);
        Inspection {
            in_flight_messages: window.map_or(0, |window| window.in_flight_messages())
                + feed.map_or(0, Feed::in_flight_messages),
            queued_messages: feed.map_or(0, |feed| feed.waiting().0)
                + window.map_or(0, |window| window.waiting_messages())
                + self.held.as_ref().map_or(0, |held| held.messages()),
            bytes: self.bytes(),
            oldest_in_flight_s: window
                .map_or(0, |it| (u64::from(it.oldest_ticks(tick)) * TICK_MS / 1000) as u32),
        }
    }

    /// The number of the next pending PUBACK.
    pub fn next_pending(&self) -> u32 {
        self.acknowledgements.as_ref().map_or(0, |state| state.next_pending())
    }

    /// Keeps a PUBACK that cannot be sent yet. Reading stops while `pending_max` or more wait, and resumes at half of
    /// that.
    pub fn add_pending(&mut self, acknowledgement: PendingAcknowledgement, pending_max: usize) {
        let pending = &mut self.acknowledgements().pending;
        pending.push_back(acknowledgement);
        if pending.len() >= pending_max
            && let Some(link) = &self.link
        {
            link.read_again_at.set(Some(pending_max / 2));
        }
    }

    /// Reduces the window limits to the client's Receive Maximum.
    pub fn window_limits(&self, limits: WindowLimits) -> WindowLimits {
        let mut in_flight_messages_max = limits.in_flight_messages_max.min(self.receive_maximum);
        if let Some(fed) = &self.feed {
            // The session's queue uses the lower half of the packet IDs, and part of the Receive Maximum.
            let open = fed.feed.in_flight_messages() as u16;
            in_flight_messages_max =
                in_flight_messages_max.saturating_sub(open).min(SESSION_IDENTIFIERS as u16 - 2);
        }
        WindowLimits { in_flight_messages_max, ..limits }
    }

    /// The state of QoS 1 and 2, made when first needed.
    pub fn acknowledgements(&mut self) -> &mut Acknowledgements {
        let feed = &self.feed;
        self.acknowledgements.get_or_insert_with(|| Acknowledgements::new(feed.is_some()))
    }
}
