//! Deduplicates the QoS 2 messages that persistent sessions publish to this node's clean sessions.
//!
//! A publisher may retransmit through any node. The table is kept only in memory, like the clean sessions themselves.

use std::collections::HashMap;

use parking_lot::Mutex;
use rookery_thresholds::Threshold;

use crate::domain::queue::QueueAddress;
use crate::domain::queue::once::{PublishTag, Seen};
use crate::store::CatalogHandle;

/// Ended sessions are swept out when the table has grown by a quarter, and by at least this many entries.
const SWEPT_FROM: Threshold = Threshold::new(1024, 2);

/// The delivered messages, by publisher.
#[derive(Debug, Default)]
pub struct SeenMessages(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    /// The flag says whether the entry already existed at the last sweep.
    publishers: HashMap<QueueAddress, (Seen, bool)>,
    left_by_sweep: usize,
}

impl SeenMessages {
    /// Records a message, and returns whether it is new. The caller must not hold the catalog's lock.
    pub fn insert(&self, tag: &PublishTag, catalog: &CatalogHandle) -> bool {
        let mut table = self.0.lock();
        let is_new = table.publishers.entry(tag.publisher).or_default().0.insert(tag);
        if table.publishers.len() >= table.left_by_sweep + SWEPT_FROM.get().max(table.left_by_sweep / 4) {
            let catalog = catalog.view();
            // A session may be newer than this node's catalog, so each outlives one sweep.
            table.publishers.retain(|publisher, (_, is_old)| {
                !std::mem::replace(is_old, true) || catalog.has_persistent_session(publisher.session())
            });
            table.left_by_sweep = table.publishers.len();
        }
        is_new
    }
}
