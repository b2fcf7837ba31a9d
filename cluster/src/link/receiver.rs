//! The receiving side of a link.
//!
//! Each connection has a task that delivers its chunks. The task is never aborted, because a delivery must not be left
//! incomplete. Instead it is signalled to stop, and the peer's next connection waits until it has.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::poll;
use futures::stream::BoxStream;
use rookery_proto::rookery::cluster::v1::link_server::Link;
use rookery_proto::rookery::cluster::v1::{
    AskRequest, AskResponse, DeliverRequest, DeliverResponse, LinkOpening,
};
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::{Request, Response, Status, Streaming};

use super::intake::{ChunkVerdict, EpochPair, IntakeError, LinkIntake};
use super::peer::LinkPeer;
use super::responses::LinkResponses;
use super::table::{EpochTable, EpochVerdict};
use super::{LinkContext, Links, SILENCE_MAX};
use crate::interface::formats::Formats;
use crate::interface::node_names::node_name;
use crate::interface::peer::LinkSource;
use crate::transport::arrivals::ArrivalWatch;
use crate::transport::{ask, authenticated, watch_arrivals};

/// How long a connection waits for this node to apply the entries that began its epochs.
const APPLY_TIME_MAX: Duration = Duration::from_secs(2);

/// The `Link` gRPC service.
pub(crate) struct LinkService {
    links: Links,
}

impl LinkService {
    pub(super) fn new(links: Links) -> LinkService {
        LinkService { links }
    }

    fn context(&self) -> Result<&Arc<LinkContext>, Status> {
        let context = self.links.inner.context.get();
        context.ok_or_else(|| Status::unavailable("the node does not belong to a cluster yet"))
    }
}

impl Link for LinkService {
    type DeliverStream = BoxStream<'static, Result<DeliverResponse, Status>>;

    async fn deliver(
        &self,
        request: Request<Streaming<DeliverRequest>>,
    ) -> Result<Response<Self::DeliverStream>, Status> {
        let caller = authenticated(&request)?;
        let context = self.context()?;
        if caller == context.own_id {
            return Err(Status::invalid_argument("the caller claims to be this node"));
        }
        let peer = self.links.inner.peers.get_or_add(caller);
        let mut number = 0;
        peer.newest_stream.send_modify(|newest| {
            *newest += 1;
            number = *newest;
        });
        let (accepted, accepted_receiver) = watch::channel(None);
        let stop = Stop {
            own_id: context.own_id,
            node_id: caller,
            number,
            newest: peer.newest_stream.subscribe(),
            table: self.links.inner.table.subscribe(),
        };
        let (asked, asked_receiver) = watch::channel(0);
        let delivery = ChunkDelivery { context: Arc::clone(context), peer, stop, accepted, asked };
        let requests = IncomingMessages { arrivals: watch_arrivals(&request), stream: request.into_inner() };
        let delivering = tokio::spawn(delivery.run(requests));
        let answers =
            LinkResponses::new(accepted_receiver, asked_receiver, context.effects.watch(), delivering);
        Ok(Response::new(Box::pin(answers.into_stream())))
    }

    async fn ask(&self, request: Request<AskRequest>) -> Result<Response<AskResponse>, Status> {
        ask::answer(&self.context()?.service, request).await
    }
}

/// Detects that a connection must close, because it was replaced or one of its epochs has ended.
struct Stop {
    own_id: u64,
    node_id: u64,
    number: u64,
    newest: watch::Receiver<u64>,
    table: watch::Receiver<EpochTable>,
}

impl Stop {
    /// The status with which to close the connection, if it must close.
    fn reason(&self, epochs: EpochPair) -> Option<Status> {
        if *self.newest.borrow() != self.number {
            return Some(Status::aborted("a newer connection of the same node replaces this one"));
        }
        match self.table.borrow().judge(self.node_id, self.own_id, epochs) {
            EpochVerdict::Over => Some(Status::failed_precondition("an epoch of the link has ended")),
            EpochVerdict::Current | EpochVerdict::NotYet => None,
        }
    }

    /// Whether [`Self::reason`] may have changed.
    fn may_have_changed(&self) -> bool {
        self.newest.has_changed().unwrap_or(true) || self.table.has_changed().unwrap_or(true)
    }

    /// Waits until the connection must close.
    async fn wait(&mut self, epochs: EpochPair) -> Status {
        loop {
            self.newest.mark_unchanged();
            self.table.mark_unchanged();
            if let Some(reason) = self.reason(epochs) {
                return reason;
            }
            let changed = tokio::select! {
                changed = self.newest.changed() => changed,
                changed = self.table.changed() => changed,
            };
            if changed.is_err() {
                return Status::unavailable("the node is shutting down");
            }
        }
    }
}

/// Delivers the chunks of one incoming connection.
struct ChunkDelivery {
    context: Arc<LinkContext>,
    peer: Arc<LinkPeer>,
    stop: Stop,
    /// Passes the last accepted sequence number to the response stream.
    accepted: watch::Sender<Option<u64>>,
    /// Passes the sender's effective index to the response stream.
    asked: watch::Sender<u64>,
}

impl ChunkDelivery {
    /// Processes messages until the connection ends, and returns the final status.
    async fn run(mut self, mut requests: IncomingMessages) -> Status {
        let status = match self.receive(&mut requests).await {
            Ok(()) => Status::ok(""),
            Err(status) => status,
        };
        tracing::debug!(
            node = self.peer.node_id,
            node_name = node_name(self.peer.node_id),
            reason = status.message(),
            "incoming link closed"
        );
        status
    }

    async fn receive(&mut self, requests: &mut IncomingMessages) -> Result<(), Status> {
        let Some(first) = requests.next().await? else { return Ok(()) };
        let opening = first.opening.as_ref().ok_or_else(|| Status::invalid_argument("no opening"))?;
        let epochs = checked(opening, self.context.release.formats)?;
        self.until_current(epochs).await?;
        self.report(epochs, &first);
        let peer = Arc::clone(&self.peer);
        // The previous connection ends first, after finishing a delivery that it has begun.
        let mut intake = tokio::select! {
            intake = peer.intake.lock() => intake,
            reason = self.ended(epochs) => return Err(reason),
        };
        if let Some(reason) = self.stop.reason(epochs) {
            return Err(reason);
        }
        let accepted = if epochs.sender == 0 {
            first.first_sequence.saturating_sub(1)
        } else {
            intake.open(epochs, first.first_sequence).map_err(refused)?
        };
        self.publish(accepted);
        loop {
            let message = tokio::select! {
                biased;
                reason = self.ended(epochs) => return Err(reason),
                message = requests.next() => message?,
            };
            let Some(message) = message else { return Ok(()) };
            self.report(epochs, &message);
            if epochs.sender == 0 && !message.chunks.is_empty() {
                return Err(Status::failed_precondition("an unregistered node cannot send chunks"));
            }
            self.deliver(epochs, &mut intake, message).await?;
        }
    }

    /// Waits until this node has applied the entries that began the epochs.
    async fn until_current(&mut self, epochs: EpochPair) -> Result<(), Status> {
        let (node_id, own_id) = (self.stop.node_id, self.stop.own_id);
        let mut table = self.stop.table.clone();
        let known = table.wait_for(|table| table.judge(node_id, own_id, epochs) != EpochVerdict::NotYet);
        tokio::select! {
            biased;
            known = timeout(APPLY_TIME_MAX, known) => match known {
                Ok(Ok(_known)) => {}
                Ok(Err(_closed)) => return Err(Status::unavailable("the node is shutting down")),
                Err(_elapsed) => return Err(Status::unavailable("an epoch of the link is not known here yet")),
            },
            reason = self.ended(epochs) => return Err(reason),
        }
        self.stop.reason(epochs).map_or(Ok(()), Err)
    }

    /// Waits until the connection must close or its response stream is dropped.
    async fn ended(&mut self, epochs: EpochPair) -> Status {
        tokio::select! {
            reason = self.stop.wait(epochs) => reason,
            () = self.accepted.closed() => Status::cancelled("the caller is gone"),
        }
    }

    /// Delivers the chunks of a message in order.
    async fn deliver(
        &mut self,
        epochs: EpochPair,
        intake: &mut LinkIntake,
        message: DeliverRequest,
    ) -> Result<(), Status> {
        let source = LinkSource { node_id: self.peer.node_id, epoch: epochs.sender };
        let counters = &self.peer.counters;
        let mut accepted = None;
        let mut sequence = message.first_sequence;
        for chunk in message.chunks {
            if self.stop.may_have_changed()
                && let Some(reason) = self.stop.reason(epochs)
            {
                return Err(reason);
            }
            if intake.admit(sequence).map_err(refused)? == ChunkVerdict::Next {
                counters.chunks_received.fetch_add(1, Ordering::Relaxed);
                counters.bytes_received.fetch_add(chunk.len() as u64, Ordering::Relaxed);
                let mut delivery = self.context.service.deliver(source, chunk);
                // Acknowledge once per message, or early if this delivery has to wait.
                if poll!(delivery.as_mut()).is_pending() {
                    accepted.take().into_iter().for_each(|sequence| self.publish(sequence));
                    delivery.await;
                }
                accepted = Some(intake.accepted());
            }
            sequence = sequence.saturating_add(1);
        }
        accepted.into_iter().for_each(|sequence| self.publish(sequence));
        Ok(())
    }

    fn publish(&self, accepted: u64) {
        self.accepted.send_replace(Some(accepted));
    }

    fn report(&self, epochs: EpochPair, message: &DeliverRequest) {
        // The barrier does not wait for unregistered nodes.
        if epochs.sender != 0 && message.effective_index > 0 {
            self.context.barrier.report(self.peer.node_id, message.effective_index);
            self.asked.send_replace(message.effective_index);
        }
    }
}

/// The messages of one incoming connection.
struct IncomingMessages {
    stream: Streaming<DeliverRequest>,
    arrivals: ArrivalWatch,
}

impl IncomingMessages {
    /// The next message, or `None` at the end of the stream. Waits as long as its bytes keep arriving. Cancel-safe.
    async fn next(&mut self) -> Result<Option<DeliverRequest>, Status> {
        self.arrivals.reset();
        loop {
            match timeout(SILENCE_MAX, self.stream.message()).await {
                Ok(message) => return message,
                Err(_elapsed) if self.arrivals.has_advanced() => {}
                Err(_elapsed) => {
                    return Err(Status::deadline_exceeded("timed out waiting for the link's sender"));
                }
            }
        }
    }
}

fn checked(opening: &LinkOpening, readable: Formats) -> Result<EpochPair, Status> {
    let (format, version) = (opening.format, &opening.version);
    if format == 0 || format > readable.newest() {
        let newest = readable.newest();
        return Err(Status::failed_precondition(format!(
            "this node reads formats up to {newest} on a link; version {version} writes {format}"
        )));
    }
    Ok(EpochPair { sender: opening.sender_epoch, receiver: opening.receiver_epoch })
}

/// The status that closes a connection after a protocol violation.
fn refused(error: IntakeError) -> Status {
    Status::failed_precondition(error.to_string())
}
