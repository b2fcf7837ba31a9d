//! The one thread that writes to the log.
//!
//! Requests are processed in order. Pending requests are written as one group, and confirmed after a single fsync.
//! After a failed write, every request fails until the log is reopened, which discards or rewrites the unsynced data.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::thread::{JoinHandle, Thread, park_timeout};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use rookery_thresholds::Threshold;
use tokio::sync::{oneshot, watch};

use super::backend::{LogBackend, LogChanges, LogError};
use super::conversion::{self, Conversion};
use super::legacy;
use super::tail::Tail;
use crate::entries::raft::{LogId, TypeConfig, Vote};
use crate::interface::health::SyncTimer;
use crate::interface::options::SyncObserver;

/// Maximum number of requests written as one group.
const GROUP_REQUESTS_MAX: Threshold = Threshold::new(64, 2);
/// Idle time after which a pending commit position is written alone. Also the polling interval of an idle writer.
const QUIET: Duration = Duration::from_millis(100);
/// The delay before an abandoned conversion starts again.
const CONVERSION_RETRY: Duration = Duration::from_secs(if cfg!(test) { 0 } else { 60 });

/// The files of the log; `None` once they are closed. Only the writer replaces them, when a conversion ends.
pub(super) type SharedBackend = Arc<RwLock<Option<Arc<dyn LogBackend>>>>;

type Flushed = openraft::storage::IOFlushed<TypeConfig>;
type Done = oneshot::Sender<Result<(), String>>;

/// A write to carry out.
enum WriteRequest {
    /// Encoded entries in order, and the callback to notify once they are on disk.
    Append {
        entries: Vec<(u64, Bytes)>,
        flushed: Flushed,
    },
    Vote {
        vote: Vote,
        done: Done,
    },
    Committed(LogId, IdleWrite),
    /// Removes the entries of `start..end` from the end of the log.
    Truncate {
        start: u64,
        end: u64,
        done: Done,
    },
    /// Removes the entries of `start..end` from the beginning of the log, which then begins after `upto`.
    Purge {
        start: u64,
        end: u64,
        upto: LogId,
        done: Done,
    },
    Stop {
        committed: Option<LogId>,
    },
    #[cfg(test)]
    FailNextWrite,
}

/// What the writer does with the commit position if no other write follows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum IdleWrite {
    Nothing,
    /// The position becomes durable with the next fsync, or when the kernel writes the page back.
    Unsynced,
    Synced,
}

/// Handle to the writer thread.
pub(super) struct LogWriter {
    requests: Sender<WriteRequest>,
    /// Dropped after `requests`, so that the woken thread finds the channel closed.
    waker: Waker,
    thread: JoinHandle<()>,
    pub(super) sync_timer: Arc<Mutex<SyncTimer>>,
    may_convert: Arc<AtomicBool>,
}

/// Wakes the writer thread, on demand and on drop.
struct Waker(Thread);

impl Drop for Waker {
    fn drop(&mut self) {
        self.0.unpark();
    }
}

impl LogWriter {
    /// Starts the thread.
    pub(super) fn spawn(
        path: &Path,
        backend: SharedBackend,
        is_segmented: bool,
        tail: Arc<Mutex<Tail>>,
        failure: Arc<watch::Sender<Option<String>>>,
        synced_next: watch::Sender<u64>,
        syncs: SyncObserver,
    ) -> io::Result<LogWriter> {
        let (requests, receiver) = channel();
        let (sync_timer, may_convert) = (Arc::default(), Arc::default());
        let mut worker = Worker {
            path: path.to_owned(),
            backend,
            format: if is_segmented { LogFormat::Segments(None) } else { LogFormat::Legacy(Instant::now()) },
            may_convert: Arc::clone(&may_convert),
            tail,
            failure,
            synced_next,
            sync_timer: Arc::clone(&sync_timer),
            syncs,
            committed: None,
            idle_write: IdleWrite::Nothing,
            written_at: Instant::now(),
            failed: None,
            #[cfg(test)]
            fails_next_write: false,
        };
        let thread =
            std::thread::Builder::new().name("raft-log".to_owned()).spawn(move || worker.run(&receiver))?;
        Ok(LogWriter { sync_timer, requests, waker: Waker(thread.thread().clone()), thread, may_convert })
    }

    pub(super) fn allow_conversion(&self, is_allowed: bool) {
        if self.may_convert.swap(is_allowed, Ordering::Relaxed) != is_allowed {
            self.waker.0.unpark();
        }
    }

    pub(super) fn append(&self, entries: Vec<(u64, Bytes)>, flushed: Flushed) {
        self.send(WriteRequest::Append { entries, flushed });
    }

    pub(super) fn vote(&self, vote: Vote) -> oneshot::Receiver<Result<(), String>> {
        let (done, receiver) = oneshot::channel();
        self.send(WriteRequest::Vote { vote, done });
        receiver
    }

    /// Does not wake the writer. That would double its wake-ups, and the commit position waits for the next write.
    pub(super) fn committed(&self, committed: LogId) {
        self.enqueue(WriteRequest::Committed(committed, IdleWrite::Unsynced));
    }

    /// Makes an idle log fsync, to measure its disk.
    pub(super) fn probe(&self, committed: LogId) {
        self.enqueue(WriteRequest::Committed(committed, IdleWrite::Synced));
    }

    pub(super) fn truncate(&self, start: u64, end: u64) -> oneshot::Receiver<Result<(), String>> {
        let (done, receiver) = oneshot::channel();
        self.send(WriteRequest::Truncate { start, end, done });
        receiver
    }

    pub(super) fn purge(&self, start: u64, end: u64, upto: LogId) -> oneshot::Receiver<Result<(), String>> {
        let (done, receiver) = oneshot::channel();
        self.send(WriteRequest::Purge { start, end, upto, done });
        receiver
    }

    /// Finishes the queued writes and stops the thread.
    pub(super) fn stop(self, committed: Option<LogId>) {
        self.send(WriteRequest::Stop { committed });
        if self.thread.join().is_err() {
            tracing::error!("the log writer thread panicked");
        }
    }

    #[cfg(test)]
    pub(super) fn fail_next_write(&self) {
        self.enqueue(WriteRequest::FailNextWrite);
    }

    fn send(&self, request: WriteRequest) {
        self.enqueue(request);
        self.waker.0.unpark();
    }

    /// A request to a thread that is gone is dropped; the caller sees the closed channel.
    fn enqueue(&self, request: WriteRequest) {
        if self.requests.send(request).is_err() {
            tracing::error!("the log writer thread is gone");
        }
    }
}

/// The progress of the conversion to segments.
enum LogFormat {
    /// No copy starts before this time.
    Legacy(Instant),
    Converting(Box<Conversion>),
    /// With the thread that deletes the old files, if this process has converted the log.
    Segments(Option<JoinHandle<()>>),
}

struct Worker {
    /// Directory of the log.
    path: PathBuf,
    backend: SharedBackend,
    format: LogFormat,
    may_convert: Arc<AtomicBool>,
    tail: Arc<Mutex<Tail>>,
    failure: Arc<watch::Sender<Option<String>>>,
    synced_next: watch::Sender<u64>,
    syncs: SyncObserver,
    sync_timer: Arc<Mutex<SyncTimer>>,
    /// The newest commit position, until it is fsynced with the next group.
    committed: Option<LogId>,
    /// Due after [`QUIET`] without writes.
    idle_write: IdleWrite,
    written_at: Instant,
    failed: Option<String>,
    #[cfg(test)]
    fails_next_write: bool,
}

/// The changes of one group commit, and its waiters.
#[derive(Default)]
struct WriteGroup {
    changes: LogChanges,
    confirm: Confirmations,
}

#[derive(Default)]
struct Confirmations {
    flushed: Vec<Flushed>,
    done: Vec<Done>,
}

impl Worker {
    fn run(&mut self, requests: &Receiver<WriteRequest>) {
        while let Some(first) = self.next(requests) {
            let waiting = std::iter::once(first).chain(requests.try_iter()).take(GROUP_REQUESTS_MAX.get());
            if !self.write(waiting.collect()) {
                break;
            }
        }
        if let LogFormat::Segments(cleanup) = &mut self.format
            && cleanup.take().is_some_and(|cleanup| cleanup.join().is_err())
        {
            tracing::error!("deleting the old Raft log panicked");
        }
    }

    /// Waits for the next request. While idle, writes any pending commit position, which can later show that this node
    /// has committed entries that other nodes lack.
    fn next(&mut self, requests: &Receiver<WriteRequest>) -> Option<WriteRequest> {
        loop {
            self.advance_conversion();
            match requests.try_recv() {
                Err(TryRecvError::Empty) => {}
                next => return next.ok(),
            }
            match (self.committed, QUIET.checked_sub(self.written_at.elapsed())) {
                (Some(committed), None) if self.idle_write != IdleWrite::Nothing => {
                    self.write_alone(committed)
                }
                (_, rest) => park_timeout(rest.unwrap_or(QUIET)),
            }
        }
    }

    fn write_alone(&mut self, committed: LogId) {
        if self.idle_write == IdleWrite::Unsynced && self.failed.is_none() {
            self.sync_timer.lock().start(Instant::now().into());
            let written = self.backend().and_then(|backend| backend.write_unsynced(committed));
            self.sync_timer.lock().cancel();
            match written {
                Ok(true) => {
                    self.idle_write = IdleWrite::Nothing;
                    return;
                }
                Ok(false) => {}
                Err(error) => self.fail(&error),
            }
        }
        self.commit(WriteGroup::default());
    }

    /// Writes the requests in order, and returns `false` after a stop request. Each removal forms its own group.
    fn write(&mut self, requests: Vec<WriteRequest>) -> bool {
        let mut group = WriteGroup::default();
        for request in requests {
            match request {
                WriteRequest::Append { entries, flushed } => {
                    group.changes.entries.extend(entries);
                    group.confirm.flushed.push(flushed);
                }
                WriteRequest::Vote { vote, done } => {
                    group.changes.vote = Some(vote);
                    group.confirm.done.push(done);
                }
                WriteRequest::Committed(committed, idle_write) => {
                    self.committed = Some(committed);
                    self.idle_write = self.idle_write.max(idle_write);
                }
                WriteRequest::Truncate { start, end, done } => {
                    self.abandon_conversion();
                    self.remove(
                        &mut group,
                        LogChanges { truncated: Some(start..end), ..LogChanges::default() },
                        done,
                    );
                }
                WriteRequest::Purge { start, end, upto, done } => {
                    let purged = Some((start..end, upto));
                    self.remove(&mut group, LogChanges { purged, ..LogChanges::default() }, done);
                }
                WriteRequest::Stop { committed } => {
                    self.committed = committed.or(self.committed);
                    self.commit(group);
                    return false;
                }
                #[cfg(test)]
                WriteRequest::FailNextWrite => self.fails_next_write = true,
            }
        }
        if !group.confirm.is_empty() {
            self.commit(group);
        }
        true
    }

    /// Commits the group so far, and then a removal.
    fn remove(&mut self, earlier: &mut WriteGroup, changes: LogChanges, done: Done) {
        if !earlier.confirm.is_empty() {
            self.commit(std::mem::take(earlier));
        }
        self.commit(WriteGroup { changes, confirm: Confirmations { flushed: Vec::new(), done: vec![done] } });
    }

    fn commit(&mut self, WriteGroup { mut changes, confirm }: WriteGroup) {
        changes.committed = self.committed.take();
        self.idle_write = IdleWrite::Nothing;
        let last_index = changes.entries.last().map(|(index, _)| *index);
        let end =
            last_index.map(|index| index + 1).or(changes.truncated.as_ref().map(|removed| removed.start));
        if self.failed.is_none() && !changes.is_empty() {
            let begun = Instant::now();
            self.sync_timer.lock().start(begun.into());
            match self.backend().and_then(|backend| backend.write(changes)) {
                Ok(()) => (self.syncs)(begun.elapsed()),
                Err(error) => self.fail(&error),
            }
        }
        self.written_at = Instant::now();
        match &self.failed {
            None => {
                if let Some(index) = last_index {
                    self.tail.lock().flushed(index);
                }
                if let Some(end) = end {
                    self.synced_next.send_replace(end);
                }
                confirm.succeed();
            }
            Some(reason) => confirm.fail(reason),
        }
        self.sync_timer.lock().finish(Instant::now().into());
    }

    fn backend(&self) -> Result<Arc<dyn LogBackend>, LogError> {
        #[cfg(test)]
        if self.fails_next_write {
            return Err(io::Error::other("write refused by a test").into());
        }
        self.backend.read().clone().ok_or(LogError::Closed)
    }

    fn fail(&mut self, error: &LogError) {
        let reason = error.to_string();
        tracing::error!(%reason, "cannot write the log; no more writes until it is reopened");
        self.failed = Some(reason.clone());
        self.failure.send_replace(Some(reason));
    }

    /// Takes one step of the conversion, if one is due. A failed copy does not affect the log.
    fn advance_conversion(&mut self) {
        if self.failed.is_some() || !self.may_convert.load(Ordering::Relaxed) {
            return self.abandon_conversion();
        }
        match self.copy_next_entries() {
            Ok(false) => {}
            Ok(true) => self.finish_conversion().unwrap_or_else(|error| self.fail(&error.into())),
            Err(error) => {
                tracing::warn!(%error, "cannot convert the Raft log to the new format; retrying later");
                self.abandon_conversion();
                self.format = LogFormat::Legacy(Instant::now() + CONVERSION_RETRY);
            }
        }
    }

    /// Returns true if the copy is complete.
    fn copy_next_entries(&mut self) -> Result<bool, LogError> {
        if matches!(self.format, LogFormat::Legacy(not_before) if Instant::now() >= not_before) {
            self.format = LogFormat::Converting(Box::new(Conversion::begin(&self.path)?));
        }
        let LogFormat::Converting(conversion) = &mut self.format else { return Ok(false) };
        let source = self.backend.read().clone().ok_or(LogError::Closed)?;
        conversion.step(&*source)
    }

    fn finish_conversion(&mut self) -> io::Result<()> {
        let LogFormat::Converting(conversion) =
            std::mem::replace(&mut self.format, LogFormat::Segments(None))
        else {
            unreachable!("only a running conversion completes");
        };
        let converted = Arc::new(conversion.finish(&self.path)?);
        let old = self.backend.write().replace(converted);
        tracing::debug!(path = %self.path.display(), "converted the Raft log to segments");
        // Closing the database waits for its compaction, which must not delay commits.
        let path = self.path.clone();
        let cleanup = std::thread::Builder::new().name("raft-log-cleanup".to_owned()).spawn(move || {
            drop(old);
            legacy::remove_leftovers(&path);
        });
        self.format = LogFormat::Segments(Some(cleanup?));
        Ok(())
    }

    fn abandon_conversion(&mut self) {
        if matches!(self.format, LogFormat::Converting(_)) {
            self.format = LogFormat::Legacy(Instant::now() + CONVERSION_RETRY);
            if let Err(error) = conversion::discard_copy(&self.path) {
                tracing::warn!(%error, "cannot delete an unfinished copy of the Raft log");
            }
        }
    }
}

impl Confirmations {
    fn is_empty(&self) -> bool {
        self.flushed.is_empty() && self.done.is_empty()
    }

    fn succeed(self) {
        for flushed in self.flushed {
            flushed.io_completed(Ok(()));
        }
        for done in self.done {
            // The caller may have stopped waiting.
            let _gone = done.send(Ok(()));
        }
    }

    fn fail(self, reason: &str) {
        for flushed in self.flushed {
            flushed.io_completed(Err(io::Error::other(reason.to_owned())));
        }
        for done in self.done {
            let _gone = done.send(Err(reason.to_owned()));
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::storage::RaftLogStorage as _;

    use super::super::LogStore;
    use super::*;
    use crate::entries::raft::LeaderId;

    #[tokio::test]
    async fn a_legacy_log_syncs_a_commit_position_although_no_write_follows() {
        let (dir, (synced, syncs)) = (tempfile::tempdir().unwrap(), channel());
        let observer = Arc::new(move |_time| synced.send(()).unwrap());
        LogStore::open_legacy(&dir.path().join("log")).unwrap().close();
        let mut log = LogStore::open(&dir.path().join("log"), None, Arc::new(|_| true), observer).unwrap();
        for index in 0..2 {
            log.save_committed(Some(LogId::new(LeaderId { term: 1, node_id: 1 }, index))).await.unwrap();
            syncs.recv_timeout(Duration::from_secs(60)).expect("the writer finds it without being woken");
        }
        log.close();
    }
}
