//! Remembers which candidates for displacement have queued messages.
//!
//! A queue is gone once its session is deleted, and concurrent CONNECTs may make the catalog delete another candidate
//! than the chosen one. So the size of every candidate's queue is noted before the choice.

use std::collections::HashMap;

use parking_lot::Mutex;

use crate::domain::session::SessionId;

/// A full table is cleared. Sizes are measured again for every CONNECT at a quota, so only those in flight are lost.
const SESSIONS_MAX: usize = 16_384;

/// The candidates whose queues were not empty when they were last measured.
#[derive(Debug, Default)]
pub struct DisplacedQueues(Mutex<HashMap<SessionId, Option<u64>>>);

impl DisplacedQueues {
    /// Notes the number of queued messages of a session; `None` if its partition did not answer.
    pub fn note(&self, session: SessionId, messages: Option<u64>) {
        let mut sizes = self.0.lock();
        if messages == Some(0) {
            sizes.remove(&session);
            return;
        }
        if sizes.len() >= SESSIONS_MAX {
            sizes.clear();
        }
        sizes.insert(session, messages);
    }

    /// Removes the entry of a deleted session. `None` if its queue was empty, and `Some(None)` if the size is unknown.
    pub fn take(&self, session: SessionId) -> Option<Option<u64>> {
        self.0.lock().remove(&session)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_measurement_counts_and_the_table_is_bounded() {
        let (queues, session) = (DisplacedQueues::default(), SessionId::first_of);
        for (node, messages) in [(1, Some(3)), (2, Some(3)), (2, Some(0)), (3, None)] {
            queues.note(session(node), messages);
        }
        let taken = [1, 1, 2, 3].map(|node| queues.take(session(node)));
        assert_eq!(taken, [Some(Some(3)), None, None, Some(None)]);
        (0..=SESSIONS_MAX as u32).for_each(|node| queues.note(session(node), Some(1)));
        assert_eq!(queues.0.lock().len(), 1);
    }
}
