//! Traces of single clients: their packets, and the outcome of each publish.
//!
//! The node that serves the API call polls all nodes. The first poll starts a [`ClientTrace`], which expires once polls
//! stop. A matching connection gets a [`tap`], which turns each [`packet`] into an [`event`].
//!
//! Invariants: a connection without a tap pays one check per socket read and write. A full trace counts events instead
//! of decoding them. Events never contain a username, a password or authentication data.

pub mod event;
pub mod packet;
pub mod tap;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use smol_str::SmolStr;

use self::event::{TracedClient, TracedEvent};
use crate::clock;
use crate::domain::id::FolderId;

/// Maximum number of packets that a trace buffers between two polls. Further packets are counted.
const PACKETS_MAX: usize = 250;
/// Additional room for the start and end of connections, so that a flood does not hide a reconnect.
const RESERVED_EVENTS: usize = 50;
/// Maximum number of traces on a node. Further traces are refused.
const TRACES_MAX: usize = 256;
/// How long a trace lasts after its last poll, in seconds.
const EXPIRY_S: u64 = 20;

/// Selects the clients of a trace. All conditions that are set must hold.
#[derive(Debug, Clone, Default)]
pub struct TraceSelector {
    pub entity_id: Option<SmolStr>,
    pub client_id: Option<SmolStr>,
    pub address: Option<IpAddr>,
    /// The folders whose messages the caller may read. If set, unidentified clients never match.
    pub folders: Option<Vec<FolderId>>,
}

impl TraceSelector {
    pub fn matches_address(&self, address: Option<IpAddr>) -> bool {
        self.address.is_none_or(|wanted| address.is_some_and(|it| it.to_canonical() == wanted.to_canonical()))
    }

    pub fn matches(&self, client: &TracedClient) -> bool {
        self.entity_id.as_ref().is_none_or(|id| *id == client.entity_id)
            && self.client_id.as_ref().is_none_or(|id| *id == client.client_id)
            && self.matches_address(client.address)
            && self
                .folders
                .as_ref()
                .is_none_or(|all| client.folder.as_ref().is_some_and(|it| all.contains(it)))
    }
}

#[derive(Debug, Default)]
struct TraceBuffer {
    events: Vec<TracedEvent>,
    /// All events since the trace started, including skipped ones.
    total: u64,
}

/// One node's part of a trace.
#[derive(Debug)]
pub struct ClientTrace {
    pub selector: TraceSelector,
    /// The uptime at which the trace ends, in seconds.
    expires_at_s: AtomicU64,
    buffer: Mutex<TraceBuffer>,
}

impl ClientTrace {
    fn is_running(&self) -> bool {
        clock::uptime_s() < self.expires_at_s.load(Ordering::Relaxed)
    }

    fn has_room(&self) -> bool {
        self.buffer.lock().events.len() < PACKETS_MAX
    }

    fn record(&self, event: &TracedEvent) {
        let reserve = if event.packet.is_lifecycle() { RESERVED_EVENTS } else { 0 };
        let mut buffer = self.buffer.lock();
        buffer.total += 1;
        if buffer.events.len() < PACKETS_MAX + reserve {
            buffer.events.push(event.clone());
        }
    }

    /// Returns the buffered events and the total so far. From the total, the caller can count both the skipped events
    /// and those in responses that were lost.
    pub fn take(&self) -> (Vec<TracedEvent>, u64) {
        let mut buffer = self.buffer.lock();
        (std::mem::take(&mut buffer.events), buffer.total)
    }

    /// Ends the trace. Each connection drops its tap with its next packet.
    pub fn stop(&self) {
        self.expires_at_s.store(0, Ordering::Relaxed);
    }
}

/// The running traces of a node.
#[derive(Debug, Default)]
pub struct ClientTraces {
    /// Spares new connections the lock while there is no trace.
    has_any: AtomicBool,
    by_id: Mutex<HashMap<u64, Arc<ClientTrace>>>,
}

impl ClientTraces {
    /// Starts or extends a trace, and returns whether it is new. `None` if the node has too many traces.
    pub fn renew(&self, id: u64, selector: TraceSelector) -> Option<(Arc<ClientTrace>, bool)> {
        let mut traces = self.by_id.lock();
        remove_ended(&mut traces);
        let is_new = !traces.contains_key(&id);
        if is_new && traces.len() >= TRACES_MAX {
            return None;
        }
        let start =
            || Arc::new(ClientTrace { selector, expires_at_s: AtomicU64::new(0), buffer: Mutex::default() });
        let trace = traces.entry(id).or_insert_with(start);
        trace.expires_at_s.store(clock::uptime_s() + EXPIRY_S, Ordering::Relaxed);
        self.has_any.store(true, Ordering::SeqCst);
        Some((Arc::clone(trace), is_new))
    }

    pub fn running(&self) -> Vec<Arc<ClientTrace>> {
        if !self.has_any.load(Ordering::SeqCst) {
            return Vec::new();
        }
        let mut traces = self.by_id.lock();
        remove_ended(&mut traces);
        self.has_any.store(!traces.is_empty(), Ordering::SeqCst);
        traces.values().cloned().collect()
    }
}

fn remove_ended(traces: &mut HashMap<u64, Arc<ClientTrace>>) {
    for (_, trace) in traces.extract_if(|_, trace| !trace.is_running()) {
        // An idle connection may hold the trace for a long time.
        trace.buffer.lock().events = Vec::new();
    }
}

#[cfg(test)]
mod tests;
