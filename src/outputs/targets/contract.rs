//! What every target does.

use futures::future::BoxFuture;
use rookery_engine::domain::queue::QueuedMessage;

use crate::failure::SendFailure;
use crate::record::OutputRecord;

/// A message with its records, of which it has at least one.
pub(crate) struct BatchEntry<'a> {
    pub partition: u16,
    pub message: &'a QueuedMessage,
    pub records: &'a [OutputRecord],
}

/// A target. It connects when it is used, keeps its connections, and repeats nothing: the runner decides that, and
/// gives up on a call by dropping it.
pub(crate) trait OutputTarget: Send + Sync {
    /// Succeeds only if the target has all records. The messages of a partition come in their order.
    fn send<'a>(&'a self, batch: &'a [BatchEntry<'a>]) -> BoxFuture<'a, Result<(), SendFailure>>;

    /// Connects, logs in, and checks what can be checked without a message.
    fn test(&self) -> BoxFuture<'_, Result<(), SendFailure>>;

    /// What the target does by itself while its output runs. It never ends.
    fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }

    /// Most calls of [`Self::send`] at a time.
    fn parallel_max(&self) -> usize {
        usize::MAX
    }
}
