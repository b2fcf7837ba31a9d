//! Shards: the delivery state of each connection thread. Every MQTT message passes through a shard.
//!
//! A connection registers its *outbox* (send buffer) with its thread's shard. Delivery on the same thread is an index
//! lookup and an append. Messages for another thread are batched, and handed over once per *turn* of the event loop.
//! The shard's flusher writes to each connection at most once per turn, after the reads that were ready.
//!
//! Reading order:
//!
//! - [`state`] has one [`outbox`] per connection, which keeps [`frame`]s in a [`buffer`] and writes to a [`link`]. A
//!   link that does not read has a reason for its [`pause`].
//! - [`delivery`] fills outboxes and the [`flusher`] drains them. [`holding`] delays live messages ([`held`]) for new
//!   subscriptions, and [`acknowledgement`] tracks QoS 1 and 2.
//! - [`transfer`] reaches the [`inbox`] of another shard, and [`forwarding`] reaches other nodes.
//! - [`queueing`] submits [`batches`] to the queue partitions, as urgently as [`publish_pace`] decides.
//! - There are four delivery [`components`]. [`session_feeds`] delivers the queues of persistent sessions, and
//!   [`numbering`] deduplicates their QoS 2 publishes. [`clean_shared_subscriptions`] and
//!   [`persistent_shared_subscriptions`] serve shared subscriptions without and with queues. A
//!   [`plain_assignment`] carries a QoS 0 message to a member on another thread.
//! - [`resumption`] holds back the responses of a resumed session until its backlog has started.
//! - [`commands`] delivers device commands, and the [`command_gate`] checks each [`pending_command`] at the socket.
//! - [`pacing`] keeps a reconnecting fleet from stalling other clients.
//! - [`deadline`] runs timeouts on a timer [`wheel`]. [`wills`] tracks [`sent_wills`], and [`fence`] handles a lost
//!   lease. [`revocation_scan`] closes connections with revoked certificates.
//! - [`counters`], [`sampler`] with its [`sample`], [`meter`] and [`backlog`] provide metrics.
//! - [`backpressure`] makes work wait while memory is short.
//! - [`taps`] traces the packets of selected connections, and [`recording`] keeps the last messages of devices.
//!
//! Imports point one way: a file either defines data that [`state`] holds, or adds methods to the state.
//!
//! Invariants: a shard never waits for a client. It resolves no topics, and reads the catalog only to check device
//! commands and the permissions of shared subscriptions. The path from a PUBLISH to an outbox on the same thread takes
//! no lock.

mod acknowledgement;
mod backlog;
pub mod backpressure;
mod batches;
pub mod buffer;
mod clean_shared_subscriptions;
mod command_gate;
mod commands;
mod components;
pub mod counters;
mod deadline;
pub mod delivery;
mod fence;
pub mod flusher;
mod forwarding;
pub mod frame;
pub mod held;
mod holding;
pub mod inbox;
pub mod link;
pub mod meter;
mod numbering;
pub mod outbox;
mod pacing;
pub mod pause;
mod pending_command;
mod persistent_shared_subscriptions;
mod plain_assignment;
mod publish_pace;
mod queueing;
mod recording;
mod resumption;
mod revocation_scan;
mod sample;
mod sampler;
pub mod sent_wills;
mod session_feeds;
pub mod state;
mod taps;
mod transfer;
pub mod wheel;
mod wills;

use std::cell::{OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use crate::actors::forward::Forwarding;

pub use acknowledgement::DUP_FLAG;
pub use batches::QueueShortage;
pub use inbox::{Control, Inspection, SLOW_AFTER_S, ShardHandle, Shards};
pub use queueing::QueuePublisher;
pub use sampler::sample_of_stored;
pub use state::{OutboxLimits, ShardState};

thread_local! {
    static SHARD: OnceCell<Rc<RefCell<ShardState>>> = const { OnceCell::new() };
}

/// Makes the current thread shard `number` and starts its flusher and its clock, which also calls `on_tick`. Called
/// once per arbiter thread.
pub fn install(
    number: u16,
    shards: &Shards,
    limits: OutboxLimits,
    forwarding: Arc<Forwarding>,
    on_tick: fn(),
) {
    let state = Rc::new(RefCell::new(ShardState::new(number, shards.clone(), limits, forwarding)));
    SHARD.with(|shard| {
        assert!(shard.set(Rc::clone(&state)).is_ok(), "a thread becomes a shard only once");
    });
    flusher::start(&state, on_tick);
}

/// The shard of the current thread.
///
/// # Panics
/// On a thread that is not a shard: connections live on shards only.
pub fn current() -> Rc<RefCell<ShardState>> {
    SHARD.with(|shard| Rc::clone(shard.get().expect("connections live on shard threads only")))
}

/// Makes `count` shards that share one memory budget.
pub fn shards(count: u16) -> Shards {
    let budget = Arc::default();
    (0..count).map(|_| Arc::new(ShardHandle::new(&budget))).collect()
}

#[cfg(test)]
mod pause_tests;
#[cfg(test)]
mod tests;
