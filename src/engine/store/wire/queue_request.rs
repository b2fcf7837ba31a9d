//! Requests to a partition's leader and its responses, with their encoding.

use bytes::Bytes;
use prost::Message as _;
use rookery_cluster::partitions::LeaderAnswer;
use rookery_proto::rookery::storage::v1 as pb;

use super::exchanges::{
    exchanges_from_wire, exchanges_to_wire, position_from_wire, position_to_wire, range_from_wire,
    range_to_wire, ranges_from_wire,
};
use super::persistent::{stamp_from_wire, stamp_to_wire};
use super::queue::{
    drop_reason_from_wire, message_from_wire, message_to_wire, totals_from_wire, totals_to_wire,
};
use super::resource::time;
use super::session::{id_from_wire, id_to_wire};
use super::{WireError, required};
use crate::domain::queue::assigner::{Declined, Take};
use crate::domain::queue::feed::QueuePage;
use crate::domain::queue::{QueueAddress, QueueId, QueuePosition, QueueReport};
use crate::domain::stamp::Stamp;
use pb::queue_request::{self as request, Body};

/// Long-polls for the next messages of a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fetch {
    /// The queue.
    pub queue: QueueId,
    /// The stamp at which the requesting connection was opened. A connection that was replaced gets no response.
    pub connection: Stamp,
    /// The position to continue from, or `None` for the first fetch.
    pub from: Option<QueuePosition>,
    /// The page ends with the message that reaches this size.
    pub bytes_max: u32,
    pub kind: FetchKind,
}

/// How a connection's first fetch attaches it to its queue. Formats below 5 have only eager fetches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchKind {
    /// Attaches the connection, and returns even if the queue is empty.
    Eager,
    /// Waits until the queue has something to deliver. A wake without messages then needs no log entry.
    Lazy,
    /// Ends a lazy fetch whose connection has closed before its first page. There is no response.
    Cancelled,
    /// Follows the first fetch, and gets an empty page if the queue has nothing to deliver. Otherwise there is no
    /// response, and the first fetch becomes eager. A probe needs no log entry.
    Probe,
}

/// Asks for messages of an output, or for its dead letters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueRead {
    /// The queue.
    pub queue: QueueId,
    /// The start of the page. `None`, or a position outside the queue, means the queue's head.
    pub from: Option<QueuePosition>,
    /// The maximum number of messages in the page.
    pub messages_max: u32,
    /// The page ends with the message that reaches this size.
    pub bytes_max: u32,
    /// Whether to long-poll for a message. The response may still be empty.
    pub waits: bool,
}

/// A request to the leader of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::store) enum QueueRequest {
    Fetch(Fetch),
    Take(Take),
    Read(QueueRead),
    Describe(Vec<QueueId>),
    Largest(u32),
    Troubled(u32),
    Peek(QueueId, u32),
    Purge(QueueId),
    Remove(QueueId, u64),
}

/// The response to a request. The kind of request determines which fields are set.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::store) struct QueueAnswer {
    pub page: QueuePage,
    /// The numbers of the page's messages, if they need not be consecutive.
    pub numbers: Vec<u64>,
    pub reports: Vec<QueueReport>,
    pub purged: u64,
}

impl QueueRequest {
    pub fn encode(&self) -> Bytes {
        let body = match self {
            Self::Fetch(Fetch { queue, connection, from, bytes_max, kind }) => Body::Fetch(request::Fetch {
                queue: queue.0,
                connection: Some(stamp_to_wire(*connection)),
                from: from.map(position_to_wire),
                bytes_max: *bytes_max,
                is_lazy: *kind == FetchKind::Lazy,
                is_cancelled: *kind == FetchKind::Cancelled,
                is_probe: *kind == FetchKind::Probe,
            }),
            Self::Take(take) => Body::Take(request::Take {
                queue: take.queue.0,
                consumer: take.consumer,
                epoch: take.epoch,
                sequence: take.sequence,
                answered: take.received.0,
                received: Some(range_to_wire(&take.received.1)),
                returned: take.returned.iter().map(range_to_wire).collect(),
                declined: take.declined.ranges.iter().map(range_to_wire).collect(),
                declining_members: take.declined.members.iter().copied().map(id_to_wire).collect(),
                declined_round: take.declined.round,
                messages_max: take.messages_max,
                bytes_max: take.bytes_max,
            }),
            Self::Read(QueueRead { queue, from, messages_max, bytes_max, waits }) => {
                Body::Read(request::Read {
                    queue: queue.0,
                    from: from.map(position_to_wire),
                    messages_max: *messages_max,
                    bytes_max: *bytes_max,
                    waits: *waits,
                })
            }
            Self::Describe(queues) => Body::Describe(request::Describe {
                queues: queues.iter().map(|id| id.0).collect(),
                troubled: 0,
            }),
            Self::Troubled(count) => {
                Body::Describe(request::Describe { queues: Vec::new(), troubled: *count })
            }
            Self::Remove(queue, number) => Body::Remove(request::Remove { queue: queue.0, number: *number }),
            Self::Largest(count) => Body::Largest(*count),
            Self::Peek(queue, count) => Body::Peek(request::Peek { queue: queue.0, count: *count }),
            Self::Purge(queue) => Body::Purge(queue.0),
        };
        pb::QueueRequest { body: Some(body) }.encode_to_vec().into()
    }

    pub fn decode(bytes: Bytes) -> Result<Self, WireError> {
        Ok(match required(pb::QueueRequest::decode(bytes)?.body, "queue request")? {
            Body::Fetch(fetch) => Self::Fetch(Fetch {
                queue: QueueId(fetch.queue),
                connection: stamp_from_wire(fetch.connection)?,
                from: fetch.from.map(position_from_wire),
                bytes_max: fetch.bytes_max,
                kind: match fetch {
                    request::Fetch { is_cancelled: true, .. } => FetchKind::Cancelled,
                    request::Fetch { is_probe: true, .. } => FetchKind::Probe,
                    request::Fetch { is_lazy: true, .. } => FetchKind::Lazy,
                    _ => FetchKind::Eager,
                },
            }),
            Body::Take(take) => Self::Take(Take {
                queue: QueueId(take.queue),
                consumer: take.consumer,
                epoch: take.epoch,
                sequence: take.sequence,
                received: (take.answered, range_from_wire(required(take.received, "received")?)?),
                returned: ranges_from_wire(take.returned)?,
                declined: Declined {
                    round: take.declined_round,
                    members: take
                        .declining_members
                        .into_iter()
                        .map(|id| id_from_wire(Some(id)))
                        .collect::<Result<_, _>>()?,
                    ranges: ranges_from_wire(take.declined)?,
                },
                messages_max: take.messages_max,
                bytes_max: take.bytes_max,
            }),
            Body::Read(request::Read { queue, from, messages_max, bytes_max, waits }) => {
                let (queue, from) = (QueueId(queue), from.map(position_from_wire));
                Self::Read(QueueRead { queue, from, messages_max, bytes_max, waits })
            }
            Body::Remove(remove) => Self::Remove(QueueId(remove.queue), remove.number),
            Body::Describe(describe) if describe.troubled > 0 => Self::Troubled(describe.troubled),
            Body::Describe(describe) => Self::Describe(describe.queues.into_iter().map(QueueId).collect()),
            Body::Largest(count) => Self::Largest(count),
            Body::Peek(peek) => Self::Peek(QueueId(peek.queue), peek.count),
            Body::Purge(queue) => Self::Purge(QueueId(queue)),
        })
    }
}

impl QueueAnswer {
    pub fn encode(&self) -> Bytes {
        let report = |report: &QueueReport| pb::queue_answer::Report {
            queue: report.address.queue.0,
            messages: report.messages,
            bytes: report.bytes,
            oldest_at: report.oldest_at.map(|at| at.nanoseconds),
            dropped: report.dropped,
            last_dropped_at: report.last_dropped_at.map(|at| at.nanoseconds),
            last_drop_reason: report.last_drop_reason.map(|reason| reason as u32),
            totals: report.totals.as_ref().map(totals_to_wire),
            stalled_since: report.stalled_since.map(|at| at.nanoseconds),
            head_number: report.head_number,
            end_number: report.end_number,
        };
        let answer = pb::QueueAnswer {
            first: Some(position_to_wire(self.page.first)),
            messages: self.page.messages.iter().map(|message| message_to_wire(message)).collect(),
            sent: self.page.sent,
            reports: self.reports.iter().map(report).collect(),
            purged: self.purged,
            has_ledger: self.page.has_ledger,
            numbers: self.numbers.clone(),
            exchanges: self.page.exchanges.as_deref().map(exchanges_to_wire),
        };
        answer.encode_to_vec().into()
    }

    /// `None` if the response cannot be decoded.
    pub fn from_leader(answer: LeaderAnswer, partition: u16) -> Option<Self> {
        match answer {
            LeaderAnswer::Encoded(bytes) => Self::decode(bytes, partition).ok(),
            LeaderAnswer::Local(page) => Some(Self { page: *page.downcast().ok()?, ..Self::default() }),
        }
    }

    pub fn decode(bytes: Bytes, partition: u16) -> Result<Self, WireError> {
        let pb::QueueAnswer { first, messages, sent, reports, purged, exchanges, has_ledger, numbers } =
            pb::QueueAnswer::decode(bytes)?;
        let report = |report: pb::queue_answer::Report| {
            Ok(QueueReport {
                address: QueueAddress { partition, queue: QueueId(report.queue) },
                messages: report.messages,
                bytes: report.bytes,
                oldest_at: report.oldest_at.map(time),
                dropped: report.dropped,
                last_dropped_at: report.last_dropped_at.map(time),
                last_drop_reason: report.last_drop_reason.map(drop_reason_from_wire).transpose()?,
                totals: report.totals.as_ref().map(totals_from_wire).transpose()?,
                stalled_since: report.stalled_since.map(time),
                head_number: report.head_number,
                end_number: report.end_number,
            })
        };
        let reports = reports.into_iter().map(report).collect::<Result<_, WireError>>()?;
        let messages = messages.into_iter().map(message_from_wire).collect::<Result<_, _>>()?;
        let exchanges = exchanges.map(exchanges_from_wire).transpose()?;
        let page = QueuePage {
            first: position_from_wire(required(first, "first")?),
            messages,
            sent,
            exchanges,
            has_ledger,
        };
        Ok(Self { page, numbers, reports, purged })
    }
}
