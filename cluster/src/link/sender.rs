//! The sending side of a link: one task for each other node, for the life of the process.

use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, stream};
use rookery_background::Backoff;
use rookery_proto::rookery::cluster::v1::{DeliverRequest, DeliverResponse, LinkOpening};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Request, Status};

use super::codec::DeliverCodec;
use super::intake::EpochPair;
use super::peer::{LinkAttempt, LinkPeer, SenderStep};
use super::queue::{AcknowledgementError, ChunkBatch};
use super::{HEARTBEAT, LinkContext, SILENCE_MAX};
use crate::interface::lease::now_ns;
use crate::interface::node_names::node_name;
use crate::transport::ChannelError;

/// The gRPC method of a link.
const DELIVER: &str = "/rookery.cluster.v1.Link/Deliver";
/// The backoff after a connection failure.
const RECONNECT: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// The timeout for connecting and opening the stream.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(2);

/// Why a connection failed or ended.
#[derive(Debug, thiserror::Error)]
enum LinkError {
    #[error(transparent)]
    Channel(#[from] ChannelError),
    #[error("no connection within {} s", CONNECT_TIME_MAX.as_secs())]
    ConnectTimeout,
    #[error("no response for {} ms", SILENCE_MAX.as_millis())]
    Silent,
    #[error("{} ({:?})", .0.message(), .0.code())]
    Refused(#[from] Status),
    #[error("the node ended the link")]
    Ended,
    #[error("the link's epochs have changed")]
    Retargeted,
    #[error(transparent)]
    Acknowledgement(#[from] AcknowledgementError),
}

/// Keeps a connection to one peer open, and reconnects after a failure or an epoch change.
pub(super) async fn run(context: Arc<LinkContext>, peer: Arc<LinkPeer>) {
    let mut targets = peer.targets();
    let mut backoff = RECONNECT;
    let mut is_reported = false;
    loop {
        let target = *targets.borrow_and_update();
        let attempt = target.and_then(|target| Some((target, peer.attempt(target)?)));
        let Some((target, attempt)) = attempt else {
            if targets.changed().await.is_err() {
                return;
            }
            continue;
        };
        let number = attempt.number;
        let error = tokio::select! {
            error = connection(&context, &peer, target, attempt) => error,
            _ = targets.changed() => LinkError::Retargeted,
        };
        let was_open = peer.broken(number);
        if was_open {
            context.service.link_changed(peer.node_id);
            backoff.reset();
        }
        let (node, node_name) = (peer.node_id, node_name(peer.node_id));
        match error {
            LinkError::Retargeted => {
                backoff.reset();
                is_reported = false;
                continue;
            }
            // At startup, the node table is loaded before the members' addresses are known.
            LinkError::Channel(ChannelError::UnknownNode(_)) if !was_open => {
                tracing::debug!(node, node_name, %error, "no link yet");
            }
            LinkError::Acknowledgement(_) => {
                tracing::error!(node, node_name, %error, "invalid acknowledgement on a link; reconnecting")
            }
            _ if was_open || !is_reported => {
                tracing::warn!(node, node_name, %error, "no link to a node; reconnecting")
            }
            _ => tracing::debug!(node, node_name, %error, "still no link"),
        }
        is_reported |= !matches!(error, LinkError::Channel(ChannelError::UnknownNode(_)));
        tokio::select! {
            () = sleep(backoff.next_delay()) => {}
            _ = targets.changed() => backoff.reset(),
        }
    }
}

/// Runs one connection, and returns why it ended.
async fn connection(
    context: &LinkContext,
    peer: &Arc<LinkPeer>,
    target: EpochPair,
    attempt: LinkAttempt,
) -> LinkError {
    match run_stream(context, peer, target, attempt).await {
        Ok(()) => LinkError::Ended,
        Err(error) => error,
    }
}

async fn run_stream(
    context: &LinkContext,
    peer: &Arc<LinkPeer>,
    target: EpochPair,
    attempt: LinkAttempt,
) -> Result<(), LinkError> {
    let number = attempt.number;
    let requests = Requests::new(context, peer, target, attempt).into_stream();
    let connecting = async {
        // Always open a new connection, because the previous one may drop all traffic without closing.
        let channel = context.channels.fresh_channel(peer.node_id)?;
        let mut client = Grpc::new(channel);
        client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let path = PathAndQuery::from_static(DELIVER);
        let answers = client.streaming(Request::new(requests), path, DeliverCodec).await?;
        Ok::<_, LinkError>(answers.into_inner())
    };
    let mut answers =
        timeout(CONNECT_TIME_MAX, connecting).await.map_err(|_| LinkError::ConnectTimeout)??;
    loop {
        let answer = timeout(SILENCE_MAX, answers.message()).await.map_err(|_| LinkError::Silent)??;
        let Some(answer) = answer else { return Ok(()) };
        peer.record_response(now_ns());
        take_answer(context, peer, number, &answer)?;
    }
}

fn take_answer(
    context: &LinkContext,
    peer: &LinkPeer,
    attempt: u64,
    answer: &DeliverResponse,
) -> Result<(), AcknowledgementError> {
    if answer.effective_index > 0 {
        context.barrier.report(peer.node_id, answer.effective_index);
    }
    let Some(accepted) = answer.accepted_sequence else { return Ok(()) };
    let answered = peer.answered(attempt, accepted)?;
    if answered.opened {
        tracing::info!(node = peer.node_id, node_name = node_name(peer.node_id), "link open");
    }
    if let Some(sequence) = answered.acknowledged {
        context.service.acknowledged(peer.node_id, sequence);
    }
    if answered.opened || answered.relieved {
        context.service.link_changed(peer.node_id);
    }
    Ok(())
}

/// The request stream of one connection. The connection polls it directly, so chunks are taken from the queue only when
/// there is room to send them.
struct Requests {
    peer: Arc<LinkPeer>,
    attempt: LinkAttempt,
    opening: Option<LinkOpening>,
    effective: watch::Receiver<u64>,
    has_waiters: watch::Receiver<bool>,
    /// When the next message is due if there is nothing to send.
    heartbeat: Instant,
}

impl Requests {
    fn new(context: &LinkContext, peer: &Arc<LinkPeer>, target: EpochPair, attempt: LinkAttempt) -> Requests {
        let opening = LinkOpening {
            sender_epoch: target.sender,
            receiver_epoch: target.receiver,
            format: context.format.get(),
            version: context.release.version.clone(),
        };
        let mut effective = context.effects.watch();
        effective.mark_changed();
        let heartbeat = Instant::now() + HEARTBEAT;
        let has_waiters = context.barrier.watch_waiters();
        Requests {
            peer: Arc::clone(peer),
            attempt,
            opening: Some(opening),
            effective,
            has_waiters,
            heartbeat,
        }
    }

    fn into_stream(self) -> impl Stream<Item = DeliverRequest> + Send + 'static {
        stream::unfold(self, |mut requests| async move {
            let request = requests.next().await?;
            Some((request, requests))
        })
    }

    async fn next(&mut self) -> Option<DeliverRequest> {
        if let Some(opening) = self.opening.take() {
            let first_sequence = self.attempt.first_sequence;
            return Some(DeliverRequest { opening: Some(opening), first_sequence, ..self.report() });
        }
        loop {
            match self.peer.next(self.attempt.number) {
                SenderStep::Send(ChunkBatch { first_sequence, chunks, .. }) => {
                    return Some(DeliverRequest { first_sequence, chunks, ..self.report() });
                }
                SenderStep::End => return None,
                SenderStep::Sleep => {}
            }
            // Sending the effective index prompts the peer to report its own, which is only needed while the barrier
            // has waiters.
            let is_worth_reporting = async {
                drop(self.has_waiters.wait_for(|has| *has).await?);
                self.effective.changed().await
            };
            tokio::select! {
                biased;
                () = self.attempt.wake.notified() => {}
                // Fails only when the process ends.
                Ok(()) = is_worth_reporting => {
                    self.effective.mark_changed();
                    return Some(self.report());
                }
                () = sleep_until(self.heartbeat) => return Some(self.report()),
            }
        }
    }

    /// A message with the effective index, if it has changed, and nothing else.
    fn report(&mut self) -> DeliverRequest {
        self.heartbeat = Instant::now() + HEARTBEAT;
        let has_changed = self.effective.has_changed().unwrap_or(false);
        let effective_index = if has_changed { *self.effective.borrow_and_update() } else { 0 };
        DeliverRequest { effective_index, ..DeliverRequest::default() }
    }
}
