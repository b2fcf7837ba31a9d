//! A device command that is assigned to a connection, and has not reached its socket yet.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;

use super::inbox::{Control, ShardHandle};
use crate::clock;
use crate::domain::device_command::Handover;

/// An unwritten call is given up this long before its deadline. The report must be in the log before the call expires,
/// or else the caller is told that the outcome is unknown.
const CALL_REPORT_TIME: Duration = Duration::from_millis(500);
/// A call keeps its place behind messages for this long, so that it overtakes nothing on a fast link.
const CALL_PATIENCE: Duration = Duration::from_millis(200);

pub(super) struct PendingCommand {
    pub handover: Arc<Handover>,
    /// Dropping this stops the timer of a call.
    _timer: Option<oneshot::Sender<()>>,
}

impl PendingCommand {
    /// While a call stays pending, `shard` gets [`Control::AdvanceCall`], and finally [`Control::GiveUpCall`].
    pub fn new(handover: Arc<Handover>, shard: &Arc<ShardHandle>) -> Self {
        let timer = handover.command.is_call().then(|| {
            let left_ns = handover.command.expires_at.nanoseconds.saturating_sub(clock::now().nanoseconds);
            let left = Duration::from_nanos(left_ns);
            let wait_max = left.saturating_sub(CALL_REPORT_TIME).max(left / 2);
            let (timer, stopped) = oneshot::channel();
            actix_rt::spawn(watch_call(Arc::clone(shard), Arc::clone(&handover), wait_max, stopped));
            timer
        });
        Self { handover, _timer: timer }
    }

    pub fn is(&self, handover: &Arc<Handover>) -> bool {
        Arc::ptr_eq(&self.handover, handover)
    }
}

/// Repeats the advance, because the call may enter the outbox late, or wait behind a command that leaves.
async fn watch_call(
    shard: Arc<ShardHandle>,
    call: Arc<Handover>,
    wait_max: Duration,
    mut stopped: oneshot::Receiver<()>,
) {
    let (begun, mut wait) = (clock::monotonic(), CALL_PATIENCE);
    while timeout(wait.min(wait_max.saturating_sub(begun.elapsed())), &mut stopped).await.is_err() {
        if begun.elapsed() >= wait_max {
            return shard.control(Control::GiveUpCall(call));
        }
        shard.control(Control::AdvanceCall(Arc::clone(&call)));
        wait *= 2;
    }
}

/// A pending command whose packet is in the outbox.
pub(super) struct BufferedCommand {
    pub pending: PendingCommand,
    /// The packet's offset in the connection's output stream.
    pub offset: u64,
    pub bytes: usize,
}

impl BufferedCommand {
    /// The packet's place among the unwritten bytes, after the connection has written `sent_bytes`.
    pub fn place(&self, sent_bytes: u64) -> Range<usize> {
        let start = self.offset.saturating_sub(sent_bytes) as usize;
        start..start + self.bytes
    }
}
