//! Estimates the work that a message in the spool causes in the partitions.
//!
//! The unit is the append of a small message to one queue.

use rookery_thresholds::Threshold;

/// The work that a space may always owe the partitions: about a tenth of a second.
pub const SPOOL_WINDOW_MIN: Threshold<u64> = Threshold::new(50_000, 200);

/// Every partition reads every item.
const ITEM_WORK: u64 = 8;
/// Writing this many bytes to the log of one partition takes one unit.
const BYTES_PER_UNIT: u64 = 512;
/// A payload's room in the spool counts like this many copies, so that a window is a small part of the spool.
const SPOOL_COPIES: u64 = 4;
/// A payload is written once per partition, and this is the default number of partitions.
const LOG_COPIES_MAX: u64 = 24;

/// The work for a message of `bytes` that goes to this many queues.
pub fn spool_work(queues: usize, bytes: usize) -> u64 {
    let (queues, bytes) = (queues as u64, bytes as u64);
    ITEM_WORK + queues + bytes * (SPOOL_COPIES + queues.min(LOG_COPIES_MAX)) / BYTES_PER_UNIT
}
