//! The traits that targets implement.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use rookery_egress::failure::SendFailure;
use rookery_engine::domain::queue::QueuedMessage;
use tokio::time::{Instant, sleep_until};

use crate::pace::{Pace, now};
use crate::record::OutputRecord;

/// One record, and the message that it was made from.
pub(crate) struct BatchEntry<'a> {
    pub partition: u16,
    pub message: &'a QueuedMessage,
    pub record: &'a OutputRecord,
}

pub(crate) type SendFuture<'a> = BoxFuture<'a, Result<(), SendFailure>>;

/// A target. It connects on first use and keeps its connections. The runner decides on retries, and cancels a call by
/// dropping it. Everything that the remote side sends is untrusted, in content and in length.
pub(crate) trait OutputTarget: Send + Sync {
    /// Runs before each batch is rendered.
    fn before_rendering(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Sends records in order, and confirms each in `receipts` as soon as the remote side has it. A call that succeeds
    /// has confirmed at least one; the runner sends the rest in further calls.
    fn send<'a>(&'a self, batch: &'a [BatchEntry<'a>], receipts: &'a Arc<SendReceipts>) -> SendFuture<'a>;

    /// Connects, logs in, and checks what can be checked without a message.
    fn test(&self) -> SendFuture<'_>;

    /// Tells the target which partitions its runner reads from now on, as a bit mask.
    fn set_partitions(&self, _partitions: u64) {}

    /// The target's background work while its output runs. Never completes.
    fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }

    /// Closes the pooled connections that have been idle for at least this long.
    fn close_idle(&self, _idle: Duration) {}

    /// Maximum concurrent calls of [`Self::send`].
    fn parallel_max(&self) -> usize {
        usize::MAX
    }

    /// Whether a failure always concerns the first unconfirmed record, so that the runner need not search for it.
    fn answers_each_record(&self) -> bool {
        false
    }

    fn transactional(&self) -> Option<&dyn TransactionalTarget> {
        None
    }
}

/// A target that stores one position per partition. It must get whole messages, in the order of their partition: it
/// would mistake a message that was overtaken for a duplicate.
pub(crate) trait TransactionalTarget: Send + Sync {
    /// Whether the target would accept these records. Stores nothing.
    fn dry_run<'a>(&'a self, batch: &'a [BatchEntry<'a>]) -> SendFuture<'a>;
}

/// The result for a record that need not be sent again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecordOutcome {
    Stored,
    /// Accepted but not stored, such as a row whose unique key exists.
    Ignored,
    /// Not sent, because the record has expired or is outdated.
    Skipped,
    /// Permanently rejected, without affecting the other records of the request.
    Rejected,
}

/// The progress of one call of [`OutputTarget::send`]. It survives the call's failure or cancellation.
pub(crate) struct SendReceipts {
    pub pace: Arc<Pace>,
    confirmed: Mutex<Confirmed>,
}

struct Confirmed {
    outcomes: Vec<Option<RecordOutcome>>,
    rejections: Vec<(usize, String)>,
    last_at: Instant,
}

impl SendReceipts {
    pub fn new(records: usize, pace: &Arc<Pace>) -> Arc<Self> {
        let confirmed =
            Mutex::new(Confirmed { outcomes: vec![None; records], rejections: Vec::new(), last_at: now() });
        Arc::new(Self { pace: Arc::clone(pace), confirmed })
    }

    /// Confirms the records with these indices in the batch.
    pub fn stored(&self, indices: impl IntoIterator<Item = usize>) {
        let mut confirmed = self.confirmed.lock();
        confirmed.last_at = now();
        for index in indices {
            confirmed.outcomes[index] = Some(RecordOutcome::Stored);
        }
    }

    pub fn ignored(&self, indices: Range<usize>) {
        self.confirmed.lock().outcomes[indices].fill(Some(RecordOutcome::Ignored));
    }

    pub fn skipped(&self, index: usize) {
        self.confirmed.lock().outcomes[index] = Some(RecordOutcome::Skipped);
    }

    /// Makes the message of a record a dead letter with this error.
    pub fn rejected(&self, index: usize, error: String) {
        let mut confirmed = self.confirmed.lock();
        confirmed.last_at = now();
        confirmed.outcomes[index] = Some(RecordOutcome::Rejected);
        confirmed.rejections.push((index, error));
    }

    pub fn take_rejections(&self) -> Vec<(usize, String)> {
        std::mem::take(&mut self.confirmed.lock().rejections)
    }

    pub fn outcomes(&self) -> Vec<Option<RecordOutcome>> {
        self.confirmed.lock().outcomes.clone()
    }

    /// Ends when nothing has been confirmed for `limit`. A pause that the target has asked for does not count.
    pub async fn until_stalled(&self, limit: Duration) {
        let deadline = || self.confirmed.lock().last_at.max(self.pace.paused_until()) + limit;
        while now() < deadline() {
            sleep_until(deadline()).await;
        }
    }
}
