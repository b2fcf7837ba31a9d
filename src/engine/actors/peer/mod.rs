//! Serves other nodes: receives their forwarded messages and requests, and records their acknowledgements.
//!
//! [`incoming`] routes each received chunk (batch of messages) to this node's shards, and [`reports`] tells other nodes
//! which tenants must slow down.

mod incoming;
mod reports;

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::actors::forward::{Forwarding, Ticket};
use crate::actors::routing::dispatcher::Dispatcher;
use crate::actors::shard::inbox::{CONGESTED_FRACTION, INBOX_BYTES_MAX};
use crate::actors::shard::{Control, Shards};
use crate::store::{BoxFuture, LinkSource, PeerService, node_name};
use incoming::{ChunkRouter, Unpacked};
pub use reports::report_congestion;

const LOG_TARGET: &str = "rookery::actors::peer";

/// A batch of this size comes from a tenant that fills the chunks of a link.
const BULK_BYTES: usize = 16 * 1024;

/// This node's [`PeerService`]. It is created before the store and the [`Dispatcher`], so early chunks wait for
/// [`Self::serve`].
pub struct Peers {
    shards: Shards,
    forwarding: Arc<Forwarding>,
    /// Weak: the dispatcher holds the storage, and the storage holds this.
    dispatcher: watch::Sender<Option<Weak<Dispatcher>>>,
    sources: Arc<Mutex<HashMap<LinkSource, Arc<Mutex<LinkReceiver>>>>>,
    /// The handler for requests from other nodes, once this node is ready.
    answering: OnceLock<PeerRequestHandler>,
}

/// Handles an encoded request, and returns the encoded response.
pub type PeerRequestHandler = Box<dyn Fn(Bytes) -> BoxFuture<Result<Bytes, String>> + Send + Sync>;

/// The receive state for one epoch of another node.
#[derive(Default)]
struct LinkReceiver {
    incoming: ChunkRouter,
    /// Whether a malformed chunk was logged.
    has_logged_error: bool,
}

impl Peers {
    pub fn new(shards: Shards, forwarding: Arc<Forwarding>) -> Self {
        Self {
            shards,
            forwarding,
            dispatcher: watch::channel(None).0,
            sources: Arc::default(),
            answering: OnceLock::new(),
        }
    }

    /// Starts delivering messages from other nodes.
    pub fn serve(&self, dispatcher: &Arc<Dispatcher>) {
        self.dispatcher.send_replace(Some(Arc::downgrade(dispatcher)));
    }

    /// Sets the handler for requests from other nodes, which are opaque to this module.
    pub fn set_request_handler(&self, answering: PeerRequestHandler) {
        // Only the first call has an effect.
        let _ = self.answering.set(answering);
    }

    /// The state of a source, created if new. The state of an earlier epoch of that node is dropped.
    fn source(&self, from: LinkSource) -> Arc<Mutex<LinkReceiver>> {
        let mut sources = self.sources.lock();
        sources.retain(|known, _| known.node_id != from.node_id || known.epoch >= from.epoch);
        Arc::clone(sources.entry(from).or_default())
    }

    /// Releases the waiters up to `sequence`, because the node has acknowledged those chunks or never will.
    fn settle(&self, node_id: u64, sequence: u64) {
        for shard in self.shards.iter() {
            shard.settle(Ticket { node_id, sequence });
        }
        self.forwarding.settle(node_id, sequence);
    }
}

impl PeerService for Peers {
    fn deliver(&self, from: LinkSource, chunk: Bytes) -> BoxFuture<()> {
        let source = self.source(from);
        let mut dispatcher = self.dispatcher.subscribe();
        let shards = Arc::clone(&self.shards);
        Box::pin(async move {
            let Ok(dispatcher) = dispatcher.wait_for(Option::is_some).await.map(|known| known.clone()) else {
                return;
            };
            // A node that stops has closed its sessions, so there are no subscribers left.
            let Some(dispatcher) = dispatcher.and_then(|dispatcher| dispatcher.upgrade()) else { return };
            let Some(unpacked) = source.lock().unpack(from, &chunk, &dispatcher) else { return };
            let congestion = &dispatcher.forwarding.congestion;
            if let Some(tenants) = unpacked.congested {
                congestion.note_report(from.node_id, tenants);
                shards.iter().for_each(|shard| shard.control(Control::LinkChanged));
            }
            let latest = unpacked.batches.into_iter().enumerate().filter(|(_, batch)| !batch.is_empty());
            for (number, mut batch) in unpacked.earlier.into_iter().chain(latest) {
                let shard = &shards[number];
                // A link can fill an inbox within one turn of its shard, so the report cannot wait for the next.
                if batch.bytes() >= BULK_BYTES && shard.untaken_bytes() > INBOX_BYTES_MAX / CONGESTED_FRACTION
                {
                    batch.congestion = Some(congestion.begin(batch.tenant));
                }
                shard.push_when_room(batch).await;
            }
            // The link can bring much more while a report of a congestion is on its way.
            let budget = &shards[0].budget;
            budget.charge(chunk.len());
            if budget.is_overdrawn() {
                budget.until_not_overdrawn().await;
            }
        })
    }

    fn acknowledged(&self, node_id: u64, sequence: u64) {
        self.settle(node_id, sequence);
    }

    fn link_ended(&self, node_id: u64) {
        self.settle(node_id, self.forwarding.last_sent(node_id));
        self.sources.lock().retain(|known, _| known.node_id != node_id);
        self.link_changed(node_id);
    }

    fn link_changed(&self, _node_id: u64) {
        for shard in self.shards.iter() {
            shard.control(Control::LinkChanged);
        }
    }

    fn node_removed(&self, node_id: u64) {
        self.forwarding.forget(node_id);
        self.sources.lock().retain(|known, _| known.node_id != node_id);
        self.link_changed(node_id);
    }

    fn answer(&self, _from: u64, question: Bytes) -> BoxFuture<Result<Bytes, String>> {
        match self.answering.get() {
            Some(answering) => answering(question),
            None => Box::pin(std::future::ready(Err("the node is starting".to_owned()))),
        }
    }
}

impl LinkReceiver {
    /// `None` if the chunk is malformed. It is then dropped but acknowledged, because a retransmission would fail again
    /// and stall the link.
    fn unpack(&mut self, from: LinkSource, chunk: &[u8], dispatcher: &Dispatcher) -> Option<Unpacked> {
        let counters = &dispatcher.forwarding.counters;
        match self.incoming.unpack(chunk, dispatcher) {
            Ok(unpacked) => {
                counters.messages_from_nodes.fetch_add(unpacked.messages, Ordering::Relaxed);
                Some(unpacked)
            }
            Err(error) => {
                counters.chunks_malformed.fetch_add(1, Ordering::Relaxed);
                if !std::mem::replace(&mut self.has_logged_error, true) {
                    let (node_id, epoch) = (from.node_id, from.epoch);
                    tracing::error!(
                        target: LOG_TARGET,
                        node_id,
                        node_name = node_name(node_id),
                        epoch,
                        %error,
                        "dropped a malformed batch of messages from another node"
                    );
                }
                None
            }
        }
    }
}
