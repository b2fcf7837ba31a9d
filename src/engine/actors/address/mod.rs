//! How a node, a connection or an actor is named and reached: [`own_node`] is this node, a [`slot`] is where the outbox
//! of a connection is, and [`post`] is the one way into a mailbox.

pub mod own_node;
pub mod post;
pub mod slot;
