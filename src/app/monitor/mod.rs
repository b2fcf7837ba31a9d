//! Self-monitoring: whether the node is serving, its disk, its resource usage and its cluster membership.
//! [`memory`] renews the memory budget, and [`sharing`] turns measurements of memory and queues into fair shares.
//! [`memory_parts`] estimates what the memory holds, and [`history_trimming`] frees some of it.
//! [`queue_pressure`] divides each space's share of the disk between its queues, and [`lasting_disks`] measures
//! the room that trimming follows. [`thread_load`] finds a thread that limits the node.

pub mod balancers;
pub mod disk;
pub mod foreign_cluster;
pub mod history_trimming;
mod lasting_disks;
pub mod memory;
mod memory_parts;
pub mod problems;
mod queue_pressure;
pub mod replica_sync;
pub mod serving;
pub mod sharing;
pub mod thread_load;
pub mod usage;
