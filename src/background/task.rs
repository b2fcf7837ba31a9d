//! Named background tasks, and the handling of their failures.
//!
//! A runtime reports a panic only through the join handle, and background tasks are never joined. So each is wrapped in
//! [`essential`] or [`optional`] before it is spawned. A task fails if it panics or returns an error. Returning
//! normally or being aborted is not a failure.
//!
//! A failed task is not restarted, because it may have left inconsistent state. Failures are recorded process-wide,
//! because `/livez` covers the whole process and only a restart fixes them.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::panic::AssertUnwindSafe;

use futures::FutureExt as _;
use parking_lot::Mutex;

const LOG_TARGET: &str = "rookery::task";

/// The first failure of each task. Task names are constants, so the map is bounded.
static FAILURES: Mutex<BTreeMap<&'static str, TaskFailure>> = Mutex::new(BTreeMap::new());

/// How a task's failure affects the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailurePolicy {
    /// The node cannot keep its guarantees. Liveness and readiness checks fail, so that it gets restarted.
    Essential,
    /// The node keeps serving. Health checks report the task, but pass.
    Optional,
}

/// A task that panicked or returned an error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskFailure {
    /// The name shown in logs and health checks.
    pub name: &'static str,
    pub policy: FailurePolicy,
    /// The message of the panic or error.
    pub cause: String,
}

impl Display for TaskFailure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "task `{}` has failed: {}", self.name, self.cause)
    }
}

/// The allowed return types of a task: `()` or a `Result`.
pub trait TaskOutput {
    /// The cause, if this is a failure.
    fn cause(self) -> Option<String>;
}

impl TaskOutput for () {
    fn cause(self) -> Option<String> {
        None
    }
}

impl<E: Display> TaskOutput for Result<(), E> {
    fn cause(self) -> Option<String> {
        self.err().map(|error| error.to_string())
    }
}

/// Runs `work` under the policy [`FailurePolicy::Essential`].
pub fn essential(name: &'static str, work: impl Future<Output: TaskOutput>) -> impl Future<Output = ()> {
    watched(name, FailurePolicy::Essential, work)
}

/// Runs `work` under the policy [`FailurePolicy::Optional`].
pub fn optional(name: &'static str, work: impl Future<Output: TaskOutput>) -> impl Future<Output = ()> {
    watched(name, FailurePolicy::Optional, work)
}

/// The tasks of this process that have failed, by name.
pub fn failures() -> Vec<TaskFailure> {
    FAILURES.lock().values().cloned().collect()
}

fn watched(
    name: &'static str,
    policy: FailurePolicy,
    work: impl Future<Output: TaskOutput>,
) -> impl Future<Output = ()> {
    AssertUnwindSafe(work).catch_unwind().map(move |ended| {
        if let Some(cause) = ended.map_or_else(|panic| Some(panic_message(&*panic)), TaskOutput::cause) {
            record(TaskFailure { name, policy, cause });
        }
    })
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let literal = panic.downcast_ref::<&str>().copied();
    literal.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("a panic").to_owned()
}

fn record(failure: TaskFailure) {
    let consequence = match failure.policy {
        FailurePolicy::Essential => "the node must be restarted",
        FailurePolicy::Optional => "the node keeps serving without it",
    };
    tracing::error!(target: LOG_TARGET, task = failure.name, cause = failure.cause,
        "a background task has failed; {consequence}");
    FAILURES.lock().entry(failure.name).or_insert(failure);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure_of(name: &str) -> Option<(FailurePolicy, String)> {
        let failure = failures().into_iter().find(|failure| failure.name == name)?;
        Some((failure.policy, failure.cause))
    }

    async fn check(number: u8) {
        assert!(number == 0, "got {number}");
    }

    #[test]
    fn a_panic_is_recorded_with_its_message_and_the_first_one_stays() {
        essential("panics", check(7)).now_or_never().unwrap();
        essential("panics", check(8)).now_or_never().unwrap();
        assert_eq!(failure_of("panics"), Some((FailurePolicy::Essential, "got 7".to_owned())));
    }

    #[test]
    fn an_error_is_a_failure() {
        optional("errs", async { Err("the socket is gone") }).now_or_never().unwrap();
        assert_eq!(failure_of("errs"), Some((FailurePolicy::Optional, "the socket is gone".to_owned())));
    }

    #[test]
    fn a_task_that_ends_or_is_aborted_has_not_failed() {
        essential("ends", check(0)).now_or_never().unwrap();
        assert_eq!(essential("is aborted", std::future::pending::<()>()).now_or_never(), None);
        assert_eq!((failure_of("ends"), failure_of("is aborted")), (None, None));
    }
}
