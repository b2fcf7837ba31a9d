//! Sends batches to the leader: directly to the local Raft core, or over a stream to another node.

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, FuturesUnordered};
use futures::{FutureExt, StreamExt};
use rookery_proto::rookery::cluster::v1::propose_response::Result as Verdict;
use rookery_proto::rookery::cluster::v1::raft_client::RaftClient;
use rookery_proto::rookery::cluster::v1::{ProposeRequest, ProposeResponse};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::window::OutgoingBatch;
use crate::entries::command::{CommandBatch, CommandGroup};
use crate::entries::nodes::ProcessId;
use crate::entries::raft::Raft;
use crate::interface::options::WINDOW_ENTRIES;
use crate::proposer::merger::BatchMerger;
use crate::transport::{Channels, MESSAGE_BYTES_MAX, PeerRefusal, Purpose};

/// The current leader, as far as this node knows.
#[derive(Clone, Default)]
pub(crate) enum LeaderRoute {
    /// No leader is known.
    #[default]
    None,
    /// This node.
    Local {
        raft: Raft,
        /// The Raft core's generation and the term.
        key: (u64, u64),
    },
    /// Another node.
    Remote { leader_id: u64, term: u64 },
}

impl LeaderRoute {
    /// Whether batches sent on `self` go to the same leader in the same term as those on `other`.
    pub(crate) fn is_same(&self, other: &LeaderRoute) -> bool {
        match (self, other) {
            (LeaderRoute::None, LeaderRoute::None) => true,
            (LeaderRoute::Local { key, .. }, LeaderRoute::Local { key: other, .. }) => key == other,
            (
                LeaderRoute::Remote { leader_id, term },
                LeaderRoute::Remote { leader_id: other, term: other_term },
            ) => (leader_id, term) == (other, other_term),
            _ => false,
        }
    }
}

/// A result or state change of a [`LeaderLink`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LeaderLinkEvent {
    /// The link is ready for batches.
    Opened,
    /// The batch that begins with this sequence is committed.
    Committed { first_sequence: u64 },
    /// The leader's disk is full. It has rejected the first uncommitted batch and all later ones.
    Full,
    /// The link has failed. Batches already sent may still be in the log.
    Lost { reason: String },
}

/// An ordered channel from the driver task to the leader.
pub(crate) enum LeaderLink {
    Local {
        raft: Raft,
        origin: ProcessId,
        merger: BatchMerger,
        writes: FuturesUnordered<BoxFuture<'static, LeaderLinkEvent>>,
    },
    Remote {
        batches: mpsc::Sender<ProposeRequest>,
        incarnation: u64,
        events: BoxStream<'static, LeaderLinkEvent>,
    },
}

impl LeaderLink {
    /// Begins to open a link. `None` if no leader is known.
    pub(crate) fn open(
        route: &LeaderRoute,
        origin: ProcessId,
        channels: &Channels,
        merger: &BatchMerger,
    ) -> Option<LeaderLink> {
        match route {
            LeaderRoute::None => None,
            LeaderRoute::Local { raft, .. } => {
                let writes = FuturesUnordered::new();
                writes.push(std::future::ready(LeaderLinkEvent::Opened).boxed());
                Some(LeaderLink::Local { raft: raft.clone(), origin, merger: merger.clone(), writes })
            }
            LeaderRoute::Remote { leader_id, .. } => {
                let (batches, receiver) = mpsc::channel(WINDOW_ENTRIES);
                let events = match channels.channel(*leader_id, Purpose::Proposals) {
                    Ok(channel) => remote(RaftClient::new(channel), receiver),
                    Err(error) => stream::iter([LeaderLinkEvent::Lost { reason: error.to_string() }]).boxed(),
                };
                Some(LeaderLink::Remote { batches, incarnation: origin.incarnation, events })
            }
        }
    }

    /// Sends a batch. Returns without waiting for the result.
    pub(crate) async fn send(&mut self, batch: OutgoingBatch, is_scheduled: bool) {
        let OutgoingBatch { after_sequence, first_sequence, commands } = batch;
        match self {
            LeaderLink::Local { raft, origin, merger, writes } => {
                let ProcessId { node_id, incarnation } = *origin;
                let group = CommandGroup { node_id, incarnation, first_sequence, commands, after_sequence };
                let batch = CommandBatch { groups: vec![group], system: None };
                let outcome = merger.append(raft, batch, is_scheduled).await;
                let event = outcome.map(move |result| match result {
                    Some(_) => verdict(ProposeResponse { first_sequence, result }),
                    None => LeaderLinkEvent::Lost { reason: "the Raft core ended".to_owned() },
                });
                writes.push(event.boxed());
            }
            LeaderLink::Remote { batches, incarnation, .. } => {
                let request = ProposeRequest {
                    incarnation: *incarnation,
                    first_sequence,
                    commands,
                    after_sequence,
                    system: Bytes::new(),
                    is_scheduled,
                };
                // The channel holds a whole window, so this does not wait; a closed stream is reported by an event.
                let _gone = batches.send(request).await;
            }
        }
    }

    /// The next event. Waits forever when there will be none.
    pub(crate) async fn next(&mut self) -> LeaderLinkEvent {
        let event = match self {
            LeaderLink::Local { writes, .. } => writes.next().await,
            LeaderLink::Remote { events, .. } => events.next().await,
        };
        match event {
            Some(event) => event,
            None => std::future::pending().await,
        }
    }
}

/// Opens the stream and converts its responses to events. The last event is always `Lost`.
fn remote(
    client: RaftClient<tonic::transport::Channel>,
    batches: mpsc::Receiver<ProposeRequest>,
) -> BoxStream<'static, LeaderLinkEvent> {
    let mut client = client.max_decoding_message_size(MESSAGE_BYTES_MAX);
    let opening = async move { client.propose(ReceiverStream::new(batches)).await };
    let opened = stream::once(opening).flat_map(|opened| match opened {
        Ok(response) => {
            let answers = response.into_inner().map(|answer| match answer {
                Ok(answer) => verdict(answer),
                Err(status) if PeerRefusal::of(&status) == Some(PeerRefusal::DiskFull) => {
                    LeaderLinkEvent::Full
                }
                Err(status) => LeaderLinkEvent::Lost { reason: status.message().to_owned() },
            });
            let end = stream::iter([LeaderLinkEvent::Lost { reason: "the stream ended".to_owned() }]);
            stream::iter([LeaderLinkEvent::Opened]).chain(answers).chain(end).boxed()
        }
        Err(status) => stream::iter([LeaderLinkEvent::Lost { reason: status.message().to_owned() }]).boxed(),
    });
    opened.boxed()
}

fn verdict(answer: ProposeResponse) -> LeaderLinkEvent {
    let ProposeResponse { first_sequence, result } = answer;
    match result {
        Some(Verdict::CommittedIndex(_)) => LeaderLinkEvent::Committed { first_sequence },
        Some(Verdict::NotLeader(_)) => {
            LeaderLinkEvent::Lost { reason: "the node is no longer the leader".to_owned() }
        }
        Some(Verdict::Refused(reason)) => LeaderLinkEvent::Lost { reason },
        None => LeaderLinkEvent::Lost { reason: "invalid response".to_owned() },
    }
}
