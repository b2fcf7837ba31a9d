//! What this node does for its peers: it receives their messages for its sessions, and records which of its own
//! messages they have acknowledged.
//!
//! [`incoming`] turns another node's chunks into what the shards of this node get.

mod incoming;

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::actors::forward::{Forwarding, Ticket};
use crate::actors::routing::dispatcher::Dispatcher;
use crate::actors::shard::{Control, Shards};
use crate::store::{BoxFuture, LinkSource, PeerService};
use incoming::{ChunkRouter, Unpacked};

const LOG_TARGET: &str = "rookery::actors::peer";

/// The node as its peers see it. Made before the storage is opened, and so before there is a [`Dispatcher`]; chunks
/// that come in between wait.
pub struct Peers {
    shards: Shards,
    forwarding: Arc<Forwarding>,
    /// Weak: the dispatcher holds the storage, and the storage holds this.
    dispatcher: watch::Sender<Option<Weak<Dispatcher>>>,
    sources: Arc<Mutex<HashMap<LinkSource, Arc<Mutex<LinkReceiver>>>>>,
    /// The handler for questions of other nodes, once the node is ready.
    answering: OnceLock<Answering>,
}

/// Answers an encoded question.
pub type Answering = Box<dyn Fn(Bytes) -> BoxFuture<Result<Bytes, String>> + Send + Sync>;

/// The state kept for one source.
#[derive(Default)]
struct LinkReceiver {
    incoming: ChunkRouter,
    /// Whether a malformed chunk was logged.
    has_complained: bool,
}

impl Peers {
    /// For a node with these shards.
    pub fn new(shards: Shards, forwarding: Arc<Forwarding>) -> Self {
        Self {
            shards,
            forwarding,
            dispatcher: watch::channel(None).0,
            sources: Arc::default(),
            answering: OnceLock::new(),
        }
    }

    /// From now on messages of other nodes are delivered.
    pub fn serve(&self, dispatcher: &Arc<Dispatcher>) {
        self.dispatcher.send_replace(Some(Arc::downgrade(dispatcher)));
    }

    /// From now on questions of other nodes are answered; this module does not interpret them.
    pub fn answer_by(&self, answering: Answering) {
        // The first one stays.
        let _ = self.answering.set(answering);
    }

    /// The state of a source, created if new. The state of an earlier epoch of that node is dropped.
    fn source(&self, from: LinkSource) -> Arc<Mutex<LinkReceiver>> {
        let mut sources = self.sources.lock();
        sources.retain(|known, _| known.node_id != from.node_id || known.epoch >= from.epoch);
        Arc::clone(sources.entry(from).or_default())
    }

    /// The node has acknowledged everything up to `sequence`, or never will.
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
            // Each shard in turn: a shard that is behind holds up this link and no other.
            for (shard, batch) in shards.iter().zip(unpacked.batches) {
                if !batch.is_empty() {
                    shard.push_when_room(batch).await;
                }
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

    fn answer(&self, _from: u64, question: Bytes) -> BoxFuture<Result<Bytes, String>> {
        match self.answering.get() {
            Some(answering) => answering(question),
            None => Box::pin(std::future::ready(Err("the node is starting".to_owned()))),
        }
    }
}

impl LinkReceiver {
    /// `None` if the chunk cannot be read. It is dropped and acknowledged then: sent again it would be the same, and
    /// the link would stall.
    fn unpack(&mut self, from: LinkSource, chunk: &[u8], dispatcher: &Dispatcher) -> Option<Unpacked> {
        let counters = &dispatcher.forwarding.counters;
        let (shards, spaces) = (dispatcher.shards.len(), &dispatcher.spaces);
        match self.incoming.unpack(chunk, shards, spaces, &dispatcher.catalog) {
            Ok(unpacked) => {
                counters.messages_from_nodes.fetch_add(unpacked.messages, Ordering::Relaxed);
                Some(unpacked)
            }
            Err(error) => {
                counters.chunks_malformed.fetch_add(1, Ordering::Relaxed);
                if !std::mem::replace(&mut self.has_complained, true) {
                    let (node_id, epoch) = (from.node_id, from.epoch);
                    tracing::error!(target: LOG_TARGET, node_id, epoch, %error, "a chunk of another node cannot be read, and is dropped");
                }
                None
            }
        }
    }
}
