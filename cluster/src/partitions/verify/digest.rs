//! Computes the digest of one replica, in slices on a background thread.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rookery_thresholds::Threshold;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::Instant;

use crate::partitions::environment::PartitionEnvironment;
use crate::partitions::owner::DigestScan;

/// The first slice is read on the partitions' thread, so that a nearly empty partition needs no background job.
const FIRST_SLICE_BYTES: Threshold = Threshold::new(32 * 1024, 128);
/// A slice is collected on the tick after its start, and its pause begins only then. A digest therefore reads at most
/// one slice in two ticks, which is 10 MiB/s.
const SLICE_BYTES: Threshold = Threshold::new(2 << 20, 16 * 1024);
/// The pause after a slice, as a multiple of the time that the slice took.
const PAUSE_FACTOR: u32 = 20;
/// A digest must finish on a busy node too, because its scan keeps replaced files on disk.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Paces the digests of one node. They follow every restart and move, just when clients fetch their backlogs. A slice
/// that has to wait for a core or for the disk takes longer, so digests slow down while the node is busy.
#[derive(Default)]
pub(in crate::partitions) struct DigestThrottle {
    paused_until: Option<Instant>,
}

impl DigestThrottle {
    fn record_slice(&mut self, duration: Duration, now: Instant) {
        let pause = (duration * PAUSE_FACTOR).min(PAUSE_MAX);
        self.paused_until = self.paused_until.max(Some(now + pause));
    }

    pub(super) fn allows_slice(&self, now: Instant) -> bool {
        self.paused_until.is_none_or(|until| now >= until)
    }
}

pub(super) enum DigestProgress {
    Paused(Box<dyn DigestScan>),
    Reading(oneshot::Receiver<(DigestProgress, Duration)>),
    Done(Bytes),
    Abandoned,
}

impl DigestProgress {
    pub(super) fn start(partition: u16, scan: Box<dyn DigestScan>) -> Self {
        Self::read(partition, scan, FIRST_SLICE_BYTES.get())
    }

    fn read(partition: u16, mut scan: Box<dyn DigestScan>, bytes: usize) -> Self {
        match scan.advance(bytes) {
            Ok(Some(digest)) => Self::Done(digest),
            Ok(None) => Self::Paused(scan),
            Err(error) => Self::abandon(partition, &error),
        }
    }

    /// A read error does not close the storage: all replicas read at the same time, and could all stop together.
    pub(super) fn abandon(partition: u16, error: &io::Error) -> Self {
        tracing::warn!(partition, %error, "cannot compute the digest of a replica");
        Self::Abandoned
    }

    pub(super) fn is_running(&self) -> bool {
        matches!(self, Self::Paused(_) | Self::Reading(_))
    }

    pub(super) fn digest(&self) -> Option<&Bytes> {
        if let Self::Done(digest) = self { Some(digest) } else { None }
    }

    /// Collects the result of a finished slice.
    pub(super) fn poll(&mut self, partition: u16, throttle: &mut DigestThrottle, now: Instant) {
        let Self::Reading(result) = self else { return };
        match result.try_recv() {
            Ok((progress, duration)) => {
                throttle.record_slice(duration, now);
                *self = progress;
            }
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Closed) => {
                *self = Self::abandon(partition, &io::Error::other("the job panicked"))
            }
        }
    }

    /// Starts the next slice if the scan is paused. `token` keeps the storage from being reopened during the job.
    pub(super) fn resume(&mut self, partition: u16, environment: &dyn PartitionEnvironment, token: &Arc<()>) {
        *self = match std::mem::replace(self, Self::Abandoned) {
            Self::Paused(scan) => {
                let (sender, result) = oneshot::channel();
                let token = Arc::clone(token);
                environment.run(Box::new(move || {
                    let started_at = Instant::now();
                    let progress = Self::read(partition, scan, SLICE_BYTES.get());
                    drop(sender.send((progress, started_at.elapsed())));
                    drop(token);
                }));
                Self::Reading(result)
            }
            other => other,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finish_slice(throttle: &mut DigestThrottle, duration_ms: u64, now: Instant) {
        let (sender, result) = oneshot::channel();
        drop(sender.send((DigestProgress::Done(Bytes::new()), Duration::from_millis(duration_ms))));
        DigestProgress::Reading(result).poll(0, throttle, now);
    }

    #[test]
    fn the_pause_grows_with_the_duration_of_a_slice_up_to_a_limit() {
        for (duration_ms, pause_ms) in [(5, 100), (30, 600), (60_000, 1000)] {
            let now = Instant::now();
            let mut throttle = DigestThrottle::default();
            assert!(throttle.allows_slice(now));
            finish_slice(&mut throttle, duration_ms, now);
            // A quick slice of another partition does not shorten the pause.
            finish_slice(&mut throttle, 1, now);
            assert!(!throttle.allows_slice(now + Duration::from_millis(pause_ms - 1)));
            assert!(throttle.allows_slice(now + Duration::from_millis(pause_ms)));
        }
    }
}
