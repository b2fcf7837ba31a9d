//! Operations on a running node, triggered by signals or operators: reload files, drain, rebalance and stop.

pub mod drain;
pub mod rebalance;
pub mod renewal;
pub mod stop;
