//! Detects a database that is ahead of the queue, because the data directory was restored from a copy.
//!
//! From format 4 on each leader starts a new term, so this is harmless. In format 3 the restored queue reuses numbers,
//! and new messages cannot be told from duplicates. They become dead letters instead of being dropped silently.

use std::sync::Arc;

use parking_lot::Mutex;
use rookery_egress::failure::{Blame, SendFailure};
use rookery_engine::domain::queue::{QueueId, QueuePosition};
use rookery_engine::store::Feature;
use rookery_engine::store::queues::QueueRead;

use super::progress::{TermKey, TermPositions};
use crate::host::OutputHost;

pub(super) struct RewindCheck {
    host: Arc<OutputHost>,
    queue: QueueId,
    /// The positions that were found to be ahead, at most one per partition. The queue may since have caught up.
    ahead: Mutex<TermPositions>,
}

impl RewindCheck {
    pub fn new(host: &Arc<OutputHost>, queue: QueueId) -> Self {
        Self { host: Arc::clone(host), queue, ahead: Mutex::default() }
    }

    /// Fails unless the messages up to `position`, which the database has recorded, can be taken for duplicates.
    pub async fn check(&self, key: TermKey, position: i64) -> Result<(), SendFailure> {
        let environment = &self.host.environment;
        if self.ahead.lock().get(&key) != Some(&position) {
            if environment.catalog.supports(Feature::OUTPUT_TERMS) {
                return Ok(());
            }
            // A read beyond the end of a queue is answered from its head.
            let next = QueuePosition { number: position.cast_unsigned().saturating_add(1), offset: 0 };
            let read = QueueRead {
                queue: self.queue,
                from: Some(next),
                messages_max: 1,
                bytes_max: 1,
                waits: false,
            };
            let page = environment.queues.read_now(key.0 as u16, read).await;
            if page.map_err(|error| SendFailure::not_ready("node", error))?.first.number >= next.number {
                return Ok(());
            }
            self.ahead.lock().insert(key, position);
        }
        let problem = "the database is ahead of the queue, as after restoring a disk snapshot, so the table may or may \
            not have this message; if it does not, retry the message when the cluster writes format 4";
        Err(SendFailure::new(Blame::Content, "send", problem))
    }
}
