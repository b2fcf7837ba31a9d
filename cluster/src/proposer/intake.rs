//! The leader's side of a `Propose` stream, on which another node forwards batches of commands.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use futures::{FutureExt, StreamExt};
use rookery_proto::rookery::cluster::v1::propose_response::Result as Verdict;
use rookery_proto::rookery::cluster::v1::{ProposeRequest, ProposeResponse};
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use crate::entries::command::{CommandBatch, CommandGroup, SystemChange, SystemCommand};
use crate::entries::raft::Raft;
use crate::entries::record;
use crate::interface::options::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, COMMAND_BYTES_LIMIT, WINDOW_ENTRIES};
use crate::proposer::merger::BatchMerger;
use crate::storage::disk::{DiskGuard, Importance};
use crate::transport::PeerRefusal;

type Answer = Result<ProposeResponse, Status>;

/// Appends the batches of one stream.
pub(crate) struct ProposalIntake {
    pub(crate) raft: Raft,
    pub(crate) guard: Arc<DiskGuard>,
    pub(crate) merger: BatchMerger,
    /// The sending node, according to its certificate.
    pub(crate) from: u64,
}

impl ProposalIntake {
    /// Appends batches and responds in arrival order. Stops at the first batch that fails to commit, because later
    /// batches depend on it.
    pub(crate) async fn run(self, mut requests: Streaming<ProposeRequest>, answers: mpsc::Sender<Answer>) {
        let mut writes: FuturesOrdered<BoxFuture<'static, Answer>> = FuturesOrdered::new();
        let mut is_reading = true;
        while is_reading || !writes.is_empty() {
            tokio::select! {
                request = requests.message(), if is_reading && writes.len() < WINDOW_ENTRIES => match request {
                    Ok(Some(request)) => {
                        let ProposeRequest { first_sequence, is_scheduled, .. } = request;
                        match self.batch(request) {
                            Ok(batch) => writes.push_back(self.append(first_sequence, batch, is_scheduled).await),
                            // No later batch is accepted: the sender relies on that.
                            Err(refused) => {
                                is_reading = false;
                                writes.push_back(std::future::ready(Err(refused)).boxed());
                            }
                        }
                    }
                    // The request stream has ended. Batches already received still get their responses.
                    Ok(None) | Err(_) => is_reading = false,
                },
                Some(answer) = writes.next(), if !writes.is_empty() => {
                    let is_last = !matches!(&answer, Ok(ProposeResponse { result: Some(Verdict::CommittedIndex(_)), .. }));
                    if answers.send(answer).await.is_err() || is_last {
                        return;
                    }
                }
                () = answers.closed() => return,
            }
        }
    }

    /// Hands a batch to the Raft core and returns the future of its response.
    async fn append(
        &self,
        first_sequence: u64,
        batch: CommandBatch,
        is_scheduled: bool,
    ) -> BoxFuture<'static, Answer> {
        let outcome = self.merger.append(&self.raft, batch, is_scheduled).await;
        async move {
            let verdict = outcome.await.ok_or_else(|| Status::unavailable("the node cannot write"))?;
            Ok(ProposeResponse { first_sequence, result: Some(verdict) })
        }
        .boxed()
    }

    fn batch(&self, request: ProposeRequest) -> Result<CommandBatch, Status> {
        let ProposeRequest { incarnation, first_sequence, commands, after_sequence, system, .. } = request;
        if !system.is_empty() {
            return Ok(CommandBatch { groups: Vec::new(), system: Some(self.system(system)?) });
        }
        let bytes: usize = commands.iter().map(Bytes::len).sum();
        let is_batch = (1..=BATCH_COMMANDS_MAX.get()).contains(&commands.len())
            && bytes <= BATCH_BYTES_MAX.get()
            || commands.len() == 1 && bytes <= COMMAND_BYTES_LIMIT;
        if !is_batch || first_sequence == 0 || after_sequence >= first_sequence {
            return Err(Status::invalid_argument("not a batch of commands"));
        }
        // A batch may mix ordinary and essential commands, so use the lower disk reserve. The sender has checked the
        // ordinary ones against its own reserve.
        self.guard.admit(bytes as u64, Importance::Essential).map_err(|_below| PeerRefusal::DiskFull)?;
        let group =
            CommandGroup { node_id: self.from, incarnation, first_sequence, commands, after_sequence };
        Ok(CommandBatch { groups: vec![group], system: None })
    }

    /// A node may register or evict itself; the leader decides everything else.
    fn system(&self, bytes: Bytes) -> Result<SystemCommand, Status> {
        let command: SystemCommand =
            record::decode(bytes).map_err(|error| Status::invalid_argument(error.to_string()))?;
        match &command.change {
            Some(SystemChange::Register(register)) if register.node_id == self.from => Ok(command),
            Some(SystemChange::Evict(evicted)) if evicted.node_id == self.from => Ok(command),
            _ => Err(Status::permission_denied("a node may only register or evict itself")),
        }
    }
}
