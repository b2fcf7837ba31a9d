//! Operations on a running node, triggered by signals or operators: reload files, drain, rebalance and stop.
//! [`start`] holds the listeners back until the node can keep its first clients.

pub mod drain;
pub mod rebalance;
pub mod renewal;
pub mod start;
pub mod stop;
