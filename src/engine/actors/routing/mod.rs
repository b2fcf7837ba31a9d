//! Routes messages to their subscribers. [`lookup`] finds the route, and [`fan_out`] delivers along it. The
//! [`dispatcher`] handles messages that must be stored first or do not come from a connection.
//! [`link_routes`] has the routes of messages from other nodes, and [`log_routes`] those of stored messages.

pub mod dispatcher;
pub mod fan_out;
pub mod link_routes;
pub mod log_routes;
pub mod lookup;
