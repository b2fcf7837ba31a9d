//! Guarantees that a connection's request to an actor gets a response.

use std::sync::Arc;

use actix::prelude::{Message, Recipient};

use crate::actors::address::post::answer;
use crate::actors::address::slot::{LocalSlot, OutboxSlot};
use crate::actors::close::CloseReason;
use crate::actors::shard::{Control, ShardHandle, Shards};

/// The pending response to a paused connection. Dropping it closes the connection, so that the connection never waits
/// forever if the actor panics or the node stops.
pub struct Reply<M>
where
    M: Message + Send + 'static,
    M::Result: Send,
{
    connection: Recipient<M>,
    shard: Arc<ShardHandle>,
    target: LocalSlot,
    is_given: bool,
}

impl<M> Reply<M>
where
    M: Message + Send + 'static,
    M::Result: Send,
{
    /// `connection` must be a fresh address of the actor in `slot`, so that the response fits even into a full mailbox.
    pub fn new(connection: Recipient<M>, shards: &Shards, slot: OutboxSlot) -> Self {
        let shard = Arc::clone(&shards[usize::from(slot.shard)]);
        Self { connection, shard, target: slot.into(), is_given: false }
    }

    pub fn send(mut self, message: M) {
        self.is_given = true;
        answer(&self.connection, message);
    }

    /// Tells the connection that the response may take long, because it waits for memory.
    pub fn note_awaits_memory(&self) {
        self.shard.control(Control::AwaitsMemory(self.target));
    }

    /// Discards the reply without closing the connection, because the request was not accepted.
    pub fn release(mut self) {
        self.is_given = true;
    }

    /// Closes the connection instead of responding.
    pub fn close(mut self, reason: CloseReason) {
        self.is_given = true;
        self.shard.control(Control::Close(self.target, reason));
    }
}

impl<M> Drop for Reply<M>
where
    M: Message + Send + 'static,
    M::Result: Send,
{
    fn drop(&mut self) {
        if !self.is_given {
            self.shard.control(Control::Close(self.target, CloseReason::Internal));
        }
    }
}
