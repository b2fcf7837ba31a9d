//! Batches messages to other nodes into frames, and tracks their heartbeats and the leader of each partition.
//!
//! Frames are not acknowledged or retransmitted. A receiver detects a lost frame by a gap in the serial numbers, with
//! the next heartbeat at the latest. Both nodes then retry their pending calls.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{Empty, FrameItem, NodeHeartbeat, PartitionFrame};
use rookery_thresholds::Threshold;
use tokio::time::Instant;

use super::environment::PartitionEnvironment;
use super::owner::{LeaderAnswer, PartitionLayout, RequestOrigin, node_of};
use crate::consensus::assumptions::NOBODY;
use crate::consensus::ballot::WAIT_MAX;
use crate::consensus::leader_contact::LEADER_TIMEOUT;
use crate::interface::health::{OutlierDetector, SyncLatency};

/// A frame is sent when it has this many bytes, or at the end of the turn.
const FRAME_BYTES: Threshold = Threshold::new(128 * 1024, 1024);
/// Backpressure threshold for proposals and responses queued for one node. Raft RPCs have their own limits.
const BACKLOG_BYTES_MAX: Threshold = Threshold::new(2 * 1024 * 1024, 4096);
/// How long a link counts as congested after a frame has arrived slowly.
const CONGESTED_FOR: Duration = Duration::from_secs(5);

/// The call ID of a one-way message.
pub(super) const NO_CALL: u64 = 0;

/// The leader of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KnownLeader {
    pub(super) term: u64,
    pub(super) replica: u64,
}

/// What has happened before a frame arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Interruption {
    /// The node was silent for a while, but no frame is missing. Calls that were sent will still be answered.
    Silence,
    /// Calls or their responses may have been lost.
    Loss,
}

#[derive(Default)]
struct Peer {
    waiting: Vec<FrameItem>,
    waiting_bytes: usize,
    sent_serial: u64,
    received_serial: u64,
    heard_at: Option<Instant>,
    /// When a frame was last seen arriving slowly.
    slow_frame_at: Option<Instant>,
    /// When the peer's frames began to arrive without an interruption.
    reachable_since: Option<Instant>,
    /// The last heartbeat received from the peer.
    heartbeat: NodeHeartbeat,
    disk: OutlierDetector,
}

pub(super) struct PartitionPeers {
    pub(super) environment: Arc<dyn PartitionEnvironment>,
    /// This node's ID, or 0 before the first layout.
    pub(super) own_id: u64,
    /// The time of this turn.
    pub(super) now: Instant,
    /// Messages from this node to itself.
    pub(super) own_items: VecDeque<FrameItem>,
    /// Responses from this node to itself that are not encoded.
    pub(super) own_answers: VecDeque<(RequestOrigin, LeaderAnswer)>,
    /// The fsync latency of this node's log at the last tick.
    pub(super) own_latency: SyncLatency,
    own_bytes: usize,
    peers: BTreeMap<u64, Peer>,
    leaders: BTreeMap<u16, KnownLeader>,
}

/// A frame item addressed to a partition rather than to a specific replica.
pub(super) fn item(partition: u16, call: u64, body: Body) -> FrameItem {
    FrameItem { partition: partition.into(), to: NOBODY, from: NOBODY, call, body: Some(body) }
}

/// A frame item addressed to a node as a whole.
pub(super) fn node_item(body: Body) -> FrameItem {
    FrameItem { body: Some(body), ..FrameItem::default() }
}

impl PartitionPeers {
    pub(super) fn new(environment: Arc<dyn PartitionEnvironment>) -> PartitionPeers {
        PartitionPeers {
            environment,
            own_id: 0,
            now: Instant::now(),
            own_items: VecDeque::new(),
            own_answers: VecDeque::new(),
            own_latency: SyncLatency::default(),
            own_bytes: 0,
            peers: BTreeMap::new(),
            leaders: BTreeMap::new(),
        }
    }

    fn peer(&mut self, node_id: u64) -> &mut Peer {
        let environment = &self.environment;
        self.peers
            .entry(node_id)
            .or_insert_with(|| Peer { sent_serial: environment.random(), ..Peer::default() })
    }

    pub(super) fn send(&mut self, node_id: u64, item: FrameItem) {
        let bytes = item.encoded_len();
        if node_id == self.own_id {
            self.own_bytes += bytes;
            return self.own_items.push_back(item);
        }
        let peer = self.peer(node_id);
        peer.waiting.push(item);
        peer.waiting_bytes += bytes;
        if peer.waiting_bytes >= FRAME_BYTES.get() {
            self.flush();
        }
    }

    /// Sends the queued items, as one frame per peer.
    pub(super) fn flush(&mut self) {
        self.own_bytes = 0;
        for (node_id, peer) in self.peers.iter_mut().filter(|(_, peer)| !peer.waiting.is_empty()) {
            peer.sent_serial = peer.sent_serial.wrapping_add(1);
            peer.waiting_bytes = 0;
            let frame = PartitionFrame { serial: peer.sent_serial, items: std::mem::take(&mut peer.waiting) };
            self.environment.send(*node_id, frame);
        }
    }

    /// Prepares a response from a node for a caller that may keep it for long. A small one is copied out of its frame.
    pub(super) fn received_answer(&self, node_id: u64, answer: Bytes) -> LeaderAnswer {
        let is_most_of_its_memory = node_id == self.own_id || answer.len() >= FRAME_BYTES.get();
        LeaderAnswer::Encoded(if is_most_of_its_memory { answer } else { Bytes::copy_from_slice(&answer) })
    }

    pub(super) fn has_room(&self, node_id: u64) -> bool {
        let bytes =
            if node_id == self.own_id { self.own_bytes } else { self.environment.backlog_bytes(node_id) };
        bytes < BACKLOG_BYTES_MAX.get()
    }

    /// Records an incoming frame. After an interruption, pending calls to that node may have to be retried.
    pub(super) fn note_frame(&mut self, node_id: u64, serial: u64) -> Option<Interruption> {
        let silence = self.note_heard(node_id);
        let peer = self.peer(node_id);
        let is_next = serial == peer.received_serial.wrapping_add(1);
        peer.received_serial = serial;
        if !is_next {
            self.send(node_id, node_item(Body::Missed(Empty {})));
            return Some(Interruption::Loss);
        }
        silence
    }

    /// Records that part of a frame has arrived, which shows as well as a whole frame that the node is alive.
    pub(super) fn note_partial_frame(&mut self, node_id: u64) -> Option<Interruption> {
        self.peer(node_id).slow_frame_at = Some(self.now);
        self.note_heard(node_id)
    }

    fn note_heard(&mut self, node_id: u64) -> Option<Interruption> {
        let was_reachable = self.is_reachable(node_id);
        let now = self.now;
        let peer = self.peer(node_id);
        peer.heard_at = Some(now);
        if !was_reachable {
            peer.reachable_since = Some(now);
        }
        (!was_reachable).then_some(Interruption::Silence)
    }

    /// Whether a call to a node, or its response, may be waiting behind other frames.
    pub(super) fn is_congested(&self, node_id: u64) -> bool {
        let slow_frame_at = self.peers.get(&node_id).and_then(|peer| peer.slow_frame_at);
        let is_receiving = slow_frame_at.is_some_and(|at| self.now - at < CONGESTED_FOR);
        self.is_reachable(node_id) && (is_receiving || self.environment.backlog_bytes(node_id) > 0)
    }

    /// Asks the other nodes to repeat their pending calls, because a replica has stopped without answering them.
    pub(super) fn request_retries(&mut self) {
        let others: Vec<u64> = self.peers.keys().copied().filter(|node_id| *node_id != self.own_id).collect();
        others.into_iter().for_each(|node_id| self.send(node_id, node_item(Body::Missed(Empty {}))));
    }

    /// Excludes a pause of this node from the time for which its peers have been silent.
    pub(super) fn discount_pause(&mut self, pause: Duration) {
        for at in
            self.peers.values_mut().flat_map(|peer| [&mut peer.heard_at, &mut peer.reachable_since]).flatten()
        {
            *at = (*at + pause).min(self.now);
        }
    }

    /// Whether a node has been silent for [`WAIT_MAX`] during which the node `witness` was reachable. Heartbeats begin
    /// before the replicas start, so this includes the time for which the catalog has waited for the same node.
    pub(super) fn is_absent(&self, node_id: u64, witness: u64) -> bool {
        let witness = self.peers.get(&witness).filter(|_| self.is_reachable(witness));
        let Some(reachable_since) = witness.and_then(|peer| peer.reachable_since) else { return false };
        let heard_at = self.peers.get(&node_id).and_then(|peer| peer.heard_at);
        let silent_since = heard_at.map_or(reachable_since, |at| at.max(reachable_since));
        node_id != self.own_id && self.now - silent_since >= WAIT_MAX
    }

    /// Whether a node has sent anything recently. Any part of a frame counts, because a slow link can delay heartbeats
    /// behind data.
    pub(super) fn is_reachable(&self, node_id: u64) -> bool {
        let heard_at = self.peers.get(&node_id).and_then(|peer| peer.heard_at);
        node_id == self.own_id || heard_at.is_some_and(|at| self.now - at < LEADER_TIMEOUT)
    }

    pub(super) fn is_full(&self, node_id: u64) -> bool {
        self.is_reachable(node_id) && self.peers.get(&node_id).is_some_and(|peer| peer.heartbeat.is_full)
    }

    pub(super) fn pauses_replicas(&self, node_id: u64) -> bool {
        self.peers.get(&node_id).is_some_and(|peer| peer.heartbeat.pauses_replicas)
            && self.is_reachable(node_id)
    }

    pub(super) fn disk_room(&self, node_id: u64) -> Option<u64> {
        self.peers.get(&node_id).filter(|_| self.is_reachable(node_id))?.heartbeat.room_bytes
    }

    /// The leader of a partition, if its node is reachable.
    pub(super) fn leader(&self, partition: u16) -> Option<KnownLeader> {
        self.leaders.get(&partition).copied().filter(|leader| self.is_reachable(node_of(leader.replica)))
    }

    /// Records a heartbeat, which may be this node's own.
    pub(super) fn note_heartbeat(
        &mut self,
        node_id: u64,
        heartbeat: NodeHeartbeat,
        layout: &PartitionLayout,
    ) {
        let is_placed = |partition: u16, leader: &KnownLeader| {
            layout
                .partitions
                .get(usize::from(partition))
                .is_some_and(|set| set.replicas.contains(&leader.replica))
        };
        self.leaders
            .retain(|partition, leader| node_of(leader.replica) != node_id && is_placed(*partition, leader));
        for lead in &heartbeat.leads {
            let partition = lead.partition as u16;
            let vote = lead.vote.unwrap_or_default();
            let leader = KnownLeader { term: vote.term, replica: vote.node_id };
            if is_placed(partition, &leader) && self.leader(partition) < Some(leader) {
                self.leaders.insert(partition, leader);
            }
        }
        let own_latency = self.own_latency;
        let now = self.now;
        let peer = self.peer(node_id);
        peer.disk.record(Duration::from_millis(heartbeat.sync_ms), &own_latency, now);
        peer.heartbeat = heartbeat;
    }

    /// The fsync latency in a node's last heartbeat.
    pub(super) fn sync_latency(&self, node_id: u64) -> Duration {
        Duration::from_millis(self.peers.get(&node_id).map_or(0, |peer| peer.heartbeat.sync_ms))
    }

    /// Whether a node's disk hangs or is persistently much slower than this node's.
    pub(super) fn has_unfit_disk(&self, node_id: u64) -> bool {
        self.peers.get(&node_id).is_some_and(|peer| peer.disk.is_unfit())
    }

    /// Whether a replica's node reported the replica in its last heartbeat, which it does not while its storage is
    /// down.
    pub(super) fn is_running(&self, replica: u64) -> bool {
        self.holdings(node_of(replica)).is_some_and(|it| it.held.iter().any(|held| held.replica == replica))
    }

    /// Whether a replica's node reported in its last heartbeat that the replica has read damaged data.
    pub(super) fn is_damaged(&self, replica: u64) -> bool {
        let mut held = self.holdings(node_of(replica)).into_iter().flat_map(|heartbeat| &heartbeat.held);
        held.any(|held| held.replica == replica && held.is_damaged)
    }

    /// The last heartbeats of the reachable nodes.
    pub(super) fn heartbeats(&self) -> impl Iterator<Item = (u64, &NodeHeartbeat)> {
        let heard = self.peers.iter().filter(|(node_id, _)| self.is_reachable(**node_id));
        heard.map(|(node_id, peer)| (*node_id, &peer.heartbeat))
    }

    /// The last heartbeat of a node, however old, if it says which replicas the node holds.
    pub(super) fn holdings(&self, node_id: u64) -> Option<&NodeHeartbeat> {
        self.peers.get(&node_id).map(|peer| &peer.heartbeat).filter(|heartbeat| heartbeat.knows_held)
    }

    /// Forgets silent peers for which `keeps` returns false.
    pub(super) fn retain(&mut self, keeps: impl Fn(u64) -> bool) {
        let now = self.now;
        self.peers.retain(|node_id, peer| {
            keeps(*node_id) || peer.heard_at.is_some_and(|at| now - at < LEADER_TIMEOUT)
        });
    }
}
