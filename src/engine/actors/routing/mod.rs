//! From a topic to the outboxes of its subscribers: [`lookup`] finds the route, and [`fan_out`] sends the message along
//! it. What does not come from a connection, or has to be stored first, goes through the [`dispatcher`].

pub mod dispatcher;
pub mod fan_out;
pub mod lookup;
