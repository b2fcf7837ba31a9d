//! The answer that a connection waits for.

use std::sync::Arc;

use actix::prelude::{Message, Recipient};

use crate::actors::address::post::answer;
use crate::actors::address::slot::{LocalSlot, OutboxSlot};
use crate::actors::close::CloseReason;
use crate::actors::shard::{Control, ShardHandle, Shards};

/// The obligation to answer a connection, which reads nothing until then. Dropping this closes the connection, so it
/// never waits for ever, whatever happens to its request: an actor may end because of a bug, and a node may stop.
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
    /// For the connection in `slot`, by a fresh address of its actor.
    pub fn new(connection: Recipient<M>, shards: &Shards, slot: OutboxSlot) -> Self {
        let shard = Arc::clone(&shards[usize::from(slot.shard)]);
        Self { connection, shard, target: slot.into(), is_given: false }
    }

    /// Sends the answer.
    pub fn send(mut self, message: M) {
        self.is_given = true;
        answer(&self.connection, message);
    }

    /// Cancels the obligation: the request was not accepted.
    pub fn release(mut self) {
        self.is_given = true;
    }

    /// Closes the connection instead.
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
