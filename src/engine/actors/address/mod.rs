//! Addresses of nodes, connections and actors. [`own_node`] holds this node's ID, a [`slot`] locates a connection's
//! outbox, and [`post`] is the only way to send to an actor's mailbox.

pub mod own_node;
pub mod post;
pub mod slot;
