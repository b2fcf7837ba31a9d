//! Which messages with QoS 2 of persistent sessions the clean sessions of this node have had.
//!
//! Their publisher may repeat them on any node. It is kept in memory only, as those sessions are.

use std::collections::HashMap;

use parking_lot::Mutex;

use crate::domain::queue::QueueAddress;
use crate::domain::queue::once::{PublishTag, Seen};
use crate::store::CatalogHandle;

/// Sessions that have ended are looked for when the table has grown by a quarter, and by at least this many.
const SWEPT_FROM: usize = 1024;

/// By publisher.
#[derive(Debug, Default)]
pub struct SeenMessages(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    /// With whether the publisher was there at the last sweep.
    publishers: HashMap<QueueAddress, (Seen, bool)>,
    left_by_sweep: usize,
}

impl SeenMessages {
    /// Notes a message. Returns whether it is new. The caller does not hold the lock of the catalog.
    pub fn insert(&self, tag: &PublishTag, catalog: &CatalogHandle) -> bool {
        let mut table = self.0.lock();
        let is_new = table.publishers.entry(tag.publisher).or_default().0.insert(tag);
        if table.publishers.len() >= table.left_by_sweep + SWEPT_FROM.max(table.left_by_sweep / 4) {
            let catalog = catalog.view();
            // A session may be newer than this node's catalog, so each outlives one sweep.
            table.publishers.retain(|publisher, (_, is_old)| {
                !std::mem::replace(is_old, true) || catalog.persistence(publisher.session()).is_some()
            });
            table.left_by_sweep = table.publishers.len();
        }
        is_new
    }
}
