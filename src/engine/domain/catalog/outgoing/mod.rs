//! Data that leaves the cluster.
//!
//! Reading order: [`outputs`] in their [`output_table`], and [`lifecycle`] events.

pub(super) mod lifecycle;
pub(super) mod output_table;
pub(super) mod outputs;
