//! After a change of topic rules: brings the subscriptions of a large registry up to date, on a thread of its own.
//!
//! For 50,000 sessions that takes some tenths of a second. Under the lock of the catalog it would stop every client of
//! the node. So a *pass* reindexes the free topics from a copy of the catalog, and locks the index only to swap them
//! in. Changing it in small slices would not do: each route that a connection thread computes would wait for a slice.
//!
//! Until the pass ends, the index may select more than the rules allow, and routes check the rights of each subscriber
//! ([`Reindexing::is_running`]). So a revoked right is gone at once, an unchanged one is never interrupted, and a new
//! one counts when the pass ends.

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
    /// Taken before the lock of the index.
    passes: Mutex<Passes>,
}

/// Each pass has the sessions that changed after its catalog was copied: it must leave them alone.
#[derive(Debug, Default)]
struct Passes {
    running: Option<HashSet<SessionId>>,
    waiting: Option<(Box<Catalog>, HashSet<SessionId>)>,
}

impl Reindexing {
    /// Whether the index may still follow older rules. Ask before the index is read.
    pub fn is_running(&self) -> bool {
        self.is_running.load(Ordering::Acquire)
    }

    /// Asks for a pass over this state, in place of one that has not begun. Returns whether the caller must start a
    /// worker.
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

    /// The session is about to be indexed by a newer state than any pass has.
    pub fn skip(&self, session: SessionId) {
        if self.is_running() {
            let Passes { running, waiting } = &mut *self.passes.lock();
            for changed in running.iter_mut().chain(waiting.iter_mut().map(|(_, changed)| changed)) {
                changed.insert(session);
            }
        }
    }

    /// The whole index is about to be replaced.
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

    /// Of three sessions, the nodes of those whose results are written.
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
