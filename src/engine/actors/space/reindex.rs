//! Updates a large registry's subscription index on a background thread, after its topic rules change.
//!
//! For 50,000 sessions this takes several hundred milliseconds, which under the catalog's lock would stall every client
//! of the node. So a *pass* reindexes the custom topics from a copy of the catalog, and locks the index only to swap in
//! the result. Small incremental updates would not help, because each route computation would wait for one.
//!
//! Until the pass ends, the index may match more than the rules allow, so routes check each subscriber's permissions
//! ([`Reindexing::is_running`]). A revocation thus applies immediately, unchanged permissions are never interrupted,
//! and new ones apply when the pass ends.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::domain::catalog::Catalog;
use crate::domain::session::SessionId;

/// The passes of one space: at most one that runs and one that waits.
#[derive(Debug, Default)]
pub struct Reindexing {
    /// Changed under the lock of `passes` only.
    is_running: AtomicBool,
    /// Taken before the index's lock.
    passes: Mutex<Passes>,
}

/// Each pass has the sessions that changed after its catalog was copied: it must leave them alone.
#[derive(Debug, Default)]
struct Passes {
    running: Option<HashSet<SessionId>>,
    waiting: Option<(Box<Catalog>, HashSet<SessionId>)>,
}

impl Reindexing {
    /// Whether the index may still reflect older rules. Call this before reading the index.
    pub fn is_running(&self) -> bool {
        self.is_running.load(Ordering::Acquire)
    }

    /// Requests a pass over `catalog`, replacing any waiting pass. Returns whether the caller must start a worker.
    pub fn request(&self, catalog: &Catalog) -> bool {
        let mut passes = self.passes.lock();
        passes.waiting = Some((Box::new(catalog.clone()), HashSet::new()));
        !self.is_running.swap(true, Ordering::AcqRel)
    }

    /// The state for the worker's next pass. After `None` the worker must end.
    pub fn next_pass(&self) -> Option<Box<Catalog>> {
        let mut passes = self.passes.lock();
        let (catalog, changed) = passes.waiting.take().unzip();
        passes.running = changed;
        self.is_running.store(catalog.is_some(), Ordering::Release);
        catalog
    }

    /// Excludes a session from all current passes, because it is about to be indexed from a newer catalog.
    pub fn skip(&self, session: SessionId) {
        if self.is_running() {
            let Passes { running, waiting } = &mut *self.passes.lock();
            for changed in running.iter_mut().chain(waiting.iter_mut().map(|(_, changed)| changed)) {
                changed.insert(session);
            }
        }
    }

    /// Cancels all passes, because the whole index is about to be replaced.
    pub fn cancel(&self) {
        *self.passes.lock() = Passes::default();
    }

    /// Calls `write` with the sessions that the running pass must leave alone, unless it was cancelled. No other
    /// session changes until `write` returns.
    pub fn commit(&self, write: impl FnOnce(&HashSet<SessionId>)) {
        if let Some(changed) = &self.passes.lock().running {
            write(changed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Which of three test sessions the running pass would write, by node ID.
    fn written(reindexing: &Reindexing) -> Vec<u32> {
        let mut nodes = Vec::new();
        reindexing.commit(|changed| {
            nodes.extend((1..=3).filter(|node| !changed.contains(&SessionId::first_of(*node))))
        });
        nodes
    }

    #[test]
    fn a_pass_leaves_out_the_sessions_that_changed_after_it_was_requested() {
        let (reindexing, catalog) = (Reindexing::default(), Catalog::new());
        assert!(reindexing.request(&catalog));
        reindexing.skip(SessionId::first_of(1));
        assert!(reindexing.next_pass().is_some());
        assert!(!reindexing.request(&catalog) && !reindexing.request(&catalog), "one worker does all");
        reindexing.skip(SessionId::first_of(2));
        assert_eq!(written(&reindexing), [3]);
        assert!(reindexing.next_pass().is_some() && reindexing.is_running());
        assert_eq!(written(&reindexing), [1, 3]);
        assert!(reindexing.next_pass().is_none(), "the two requests were one pass");
        assert!(!reindexing.is_running() && reindexing.request(&catalog));
    }

    #[test]
    fn a_cancelled_pass_writes_nothing_into_the_new_index() {
        let (reindexing, catalog) = (Reindexing::default(), Catalog::new());
        assert!(reindexing.request(&catalog) && reindexing.next_pass().is_some());
        reindexing.cancel();
        assert!(!reindexing.request(&catalog), "the worker still runs");
        assert_eq!(written(&reindexing), [0; 0]);
        assert!(reindexing.next_pass().is_some());
        assert_eq!(written(&reindexing), [1, 2, 3]);
    }
}
