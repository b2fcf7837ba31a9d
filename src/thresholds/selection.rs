//! How a test selects the tiny values: for a process by a variable, or for one thread by a guard.

use std::cell::Cell;
use std::marker::PhantomData;
use std::sync::LazyLock;

/// A process uses the tiny values if this variable is `tiny`.
const VARIABLE: &str = "ROOKERY_TEST_THRESHOLDS";

thread_local! {
    static OF_THREAD: Cell<Option<bool>> = const { Cell::new(None) };
}

/// Whether the tiny values are in use.
pub fn are_tiny() -> bool {
    static OF_PROCESS: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os(VARIABLE).is_some_and(|value| value == "tiny"));
    OF_THREAD.get().unwrap_or_else(|| *OF_PROCESS)
}

/// Selects the values for the current thread, until the guard is dropped. For tests that run on a single thread.
#[must_use = "the selection ends when the guard is dropped"]
pub fn select_on_this_thread(is_tiny: bool) -> ThreadSelection {
    ThreadSelection { previous: OF_THREAD.replace(Some(is_tiny)), not_send: PhantomData }
}

/// See [`select_on_this_thread`].
pub struct ThreadSelection {
    previous: Option<bool>,
    not_send: PhantomData<*const ()>,
}

impl Drop for ThreadSelection {
    fn drop(&mut self) {
        OF_THREAD.set(self.previous);
    }
}
