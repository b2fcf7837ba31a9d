//! Routes messages to their subscribers. [`lookup`] finds the route, and [`fan_out`] delivers along it. The
//! [`dispatcher`] handles messages that must be stored first or do not come from a connection.

pub mod dispatcher;
pub mod fan_out;
pub mod lookup;
