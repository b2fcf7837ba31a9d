//! What the catalog knows about the queue partitions.
//!
//! Reading order: the [`spool`] ([`spool_table`]) passes messages to partitions, [`placement`] tracks their replicas,
//! and [`losses`] records their data losses.

pub(super) mod losses;
pub(super) mod placement;
pub(super) mod spool;
pub(super) mod spool_table;
