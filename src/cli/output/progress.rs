//! Shows the progress of long commands on a terminal.

use std::io::{Write as _, stderr};
use std::sync::atomic::{AtomicBool, Ordering};

use super::{grouped, terminal};

/// Steps between two updates of the progress line.
const STEPS: usize = 500;

/// Moves the cursor to the start of the line, and clears the line.
const CLEAR_LINE: &str = "\r\x1b[K";

/// A progress line on standard error, which is removed on drop. Scripts and short commands see nothing.
pub(crate) struct ProgressLine {
    is_watched: bool,
    is_shown: AtomicBool,
}

impl ProgressLine {
    pub(crate) fn new() -> Self {
        Self { is_watched: terminal::is_watched(), is_shown: AtomicBool::new(false) }
    }

    /// Reports that `done` of `all` steps are complete.
    pub(crate) fn show(&self, what: &str, done: usize, all: usize) {
        if done == all {
            self.clear();
        } else if done.is_multiple_of(STEPS) {
            self.set(&format!("{} of {} {what}", grouped(done), grouped(all)));
        }
    }

    /// As [`Self::show`], if the total is unknown.
    pub(crate) fn count(&self, what: &str, done: usize) {
        if done.is_multiple_of(STEPS) {
            self.set(&format!("{} {what}", grouped(done)));
        }
    }

    /// Replaces the text of the line.
    pub(crate) fn set(&self, text: &str) {
        if self.is_watched {
            self.is_shown.store(true, Ordering::Relaxed);
            // Nothing can be done when standard error is closed.
            let _ = write!(stderr().lock(), "{CLEAR_LINE}{text}");
        }
    }

    /// Removes the line, so that other text can be printed.
    pub(crate) fn clear(&self) {
        if self.is_shown.swap(false, Ordering::Relaxed) {
            let _ = write!(stderr().lock(), "{CLEAR_LINE}");
        }
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        self.clear();
    }
}
