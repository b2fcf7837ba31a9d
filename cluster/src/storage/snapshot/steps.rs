//! Test hooks that pause the installation of a snapshot.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// A point between two steps of the installation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SnapshotStep {
    /// All bytes are there.
    Arrived,
    /// The file is one of the node's snapshots.
    Kept,
    /// The Raft core has accepted the snapshot, and purges the log entries that it covers.
    Handed,
    /// The replica is about to be replaced.
    Checked,
}

/// Holds the thread that reaches a step until the test releases it.
#[derive(Default)]
pub(crate) struct Steps {
    state: Mutex<(Option<SnapshotStep>, bool)>,
    changed: Condvar,
}

impl Steps {
    /// Pauses the next thread that reaches `step`.
    pub(crate) fn hold(&self, step: SnapshotStep) {
        *self.state.lock() = (Some(step), false);
    }

    /// Whether a thread is held.
    pub(crate) fn holds(&self) -> bool {
        self.state.lock().1
    }

    /// Resumes the paused thread and clears the hook.
    pub(crate) fn release(&self) {
        *self.state.lock() = (None, false);
        self.changed.notify_all();
    }

    /// Blocks while the test holds `step`.
    pub(crate) fn reach(&self, step: SnapshotStep) {
        let mut state = self.state.lock();
        while state.0 == Some(step) {
            state.1 = true;
            // Time out, because a failed test never calls `release`.
            if self.changed.wait_for(&mut state, Duration::from_secs(120)).timed_out() {
                return;
            }
        }
    }
}
