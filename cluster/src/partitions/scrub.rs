//! The background scrub reads every file of the log and the tree, so that damage in cold data is found while the other
//! replicas are still intact.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::Instant;

use super::environment::{PartitionEnvironment, Tree};
use super::log::SharedLog;
use super::options::PartitionOptions;
use super::storage::OpenedStorage;
use super::storage_metrics::StorageMetrics;
use crate::storage::files::is_damage_or_bad_sector;

const BYTES_PER_SECOND: f64 = 8.0 * 1024.0 * 1024.0;
/// A damaged file is read again after this pause, or after a fraction of the finding's age if that is longer. The
/// finding ends when the file is intact or no longer in use.
const RECHECK_PAUSE_MIN: Duration = Duration::from_secs(10);
const RECHECK_AGE_DIVISOR: u32 = 4;

#[derive(Clone, Copy)]
enum ScrubTarget {
    Manifest,
    Segment(u64),
    Table(u64),
}

/// The scrub of an open storage. It verifies one file at a time, in a background job.
pub(super) struct Scrub {
    log: SharedLog,
    tree: Arc<dyn Tree>,
    metrics: Arc<StorageMetrics>,
    /// The files that this pass has yet to verify. The last is verified next.
    remaining: Vec<ScrubTarget>,
    running: Option<oneshot::Receiver<io::Result<u64>>>,
    /// The pause between two passes. The first pass begins when the storage opens.
    interval: Duration,
    next_at: Instant,
    /// The damage that the scrub has found, and when it first did.
    pub(super) finding: Option<(String, Instant)>,
}

impl Scrub {
    pub(super) fn new(storage: &OpenedStorage, options: &PartitionOptions, now: Instant) -> Scrub {
        Scrub {
            log: storage.log.clone(),
            tree: Arc::clone(&storage.tree),
            metrics: Arc::clone(&options.metrics),
            remaining: Vec::new(),
            running: None,
            interval: options.scrub_interval,
            next_at: now,
            finding: None,
        }
    }

    /// Takes the result of the last job, and starts the next job when it is due. Each job holds `token`.
    pub(super) fn tick(
        &mut self,
        environment: &dyn PartitionEnvironment,
        token: &Arc<()>,
        now: Instant,
    ) -> io::Result<()> {
        match self.running.as_mut().map(oneshot::Receiver::try_recv) {
            Some(Ok(result)) => self.finish(result, now),
            Some(Err(TryRecvError::Closed)) => return Err(io::Error::other("the scrub has panicked")),
            None if now >= self.next_at => environment.run(self.next_job(Arc::clone(token))),
            Some(Err(TryRecvError::Empty)) | None => {}
        }
        Ok(())
    }

    fn next_job(&mut self, token: Arc<()>) -> Box<dyn FnOnce() + Send> {
        if self.remaining.is_empty() {
            self.remaining.push(ScrubTarget::Manifest);
            self.remaining.extend(self.log.segments().into_iter().map(ScrubTarget::Segment));
            self.remaining.extend(self.tree.tables().into_iter().map(ScrubTarget::Table));
        }
        let target = *self.remaining.last().expect("a pass includes the manifest");
        let log = self.log.clone();
        let tree = Arc::clone(&self.tree);
        let (sender, receiver) = oneshot::channel();
        self.running = Some(receiver);
        Box::new(move || {
            let _closed = sender.send(match target {
                ScrubTarget::Manifest => tree.verify_manifest().map(|()| 0),
                ScrubTarget::Segment(segment) => log.verify_segment(segment),
                ScrubTarget::Table(table) => tree.verify_table(table),
            });
            // Dropping the tree can delete files, which must be over before the storage is reopened.
            drop(tree);
            drop(token);
        })
    }

    fn finish(&mut self, result: io::Result<u64>, now: Instant) {
        self.running = None;
        let bytes = match result {
            Ok(bytes) => bytes,
            Err(error) => return self.note_failure(&error, now),
        };
        if self.finding.take().is_some() {
            tracing::info!("the damaged file of the queues is intact again, or no longer in use");
        }
        self.metrics.scrubbed_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.remaining.pop();
        self.next_at = if self.remaining.is_empty() {
            now + self.interval
        } else {
            now + Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND)
        };
    }

    fn note_failure(&mut self, error: &io::Error, now: Instant) {
        let age = self.finding.as_ref().map_or(Duration::ZERO, |(_, since)| now - *since);
        self.next_at = now + (age / RECHECK_AGE_DIVISOR).min(self.interval).max(RECHECK_PAUSE_MIN);
        if !is_damage_or_bad_sector(error) {
            tracing::warn!(%error, "the scrub cannot read a file of the queues");
            if self.finding.is_none() {
                // The other files must still be verified. The next pass tries this file again.
                self.remaining.pop();
            }
        } else if self.finding.is_none() {
            tracing::error!(%error, "the scrub has found a damaged file of the queues");
            self.finding = Some((error.to_string(), now));
            if let Some(ScrubTarget::Segment(_)) = self.remaining.last() {
                // The next checkpoint then makes the damaged segment obsolete.
                self.log.rotate();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partitions::simulation::MemoryDisk;

    fn new_scrub(now: Instant) -> Scrub {
        let (files, tree) = MemoryDisk::default().open();
        Scrub::new(&OpenedStorage::read(files, tree, 4096).unwrap(), &PartitionOptions::default(), now)
    }

    /// Counts the reads in three days, which all have the same result.
    fn count_reads(result: impl Fn() -> io::Result<u64>) -> usize {
        let start = Instant::now();
        let mut scrub = new_scrub(start);
        let mut reads = 0;
        while scrub.next_at < start + Duration::from_hours(3 * 24) {
            scrub.remaining = vec![ScrubTarget::Table(1)];
            scrub.finish(result(), scrub.next_at);
            reads += 1;
        }
        reads
    }

    #[test]
    fn an_idle_node_reads_its_files_once_a_day() {
        // A small backlog was read every minute, and a damaged file every ten seconds.
        assert_eq!(count_reads(|| Ok(48 << 20)), 3);
        assert!(count_reads(|| Err(io::ErrorKind::InvalidData.into())) < 60);
    }

    #[test]
    fn only_a_damaged_file_is_read_again_in_the_same_pass() {
        // One file without read permission kept the scrub from all other files.
        for (error, remaining) in [(io::ErrorKind::PermissionDenied, 1), (io::ErrorKind::InvalidData, 2)] {
            let mut scrub = new_scrub(Instant::now());
            scrub.remaining = vec![ScrubTarget::Manifest, ScrubTarget::Table(1)];
            scrub.finish(Err(error.into()), Instant::now());
            assert_eq!(scrub.remaining.len(), remaining, "{error}");
        }
    }
}
