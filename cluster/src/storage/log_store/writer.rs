//! The one thread that writes to the log database.
//!
//! Requests are processed in order. Pending requests are written as one group, and confirmed after a single fsync.
//! After a failed write, every request fails, because the storage engine rejects all writes until it is reopened.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::thread::{JoinHandle, Thread, park_timeout};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use super::database::{Database, DatabaseError, WriteGroup};
use super::mark::Mark;
use super::rebuild;
use super::tail::Tail;
use crate::entries::raft::{LogId, TypeConfig, Vote};
use crate::interface::health::SyncTimer;
use crate::interface::options::SyncObserver;

/// Maximum number of requests written as one group.
const GROUP_REQUESTS_MAX: usize = 64;
/// Idle time after which a pending commit position gets its own fsync. Also the polling interval of an idle writer.
const QUIET: Duration = Duration::from_millis(100);

type Flushed = openraft::storage::LogFlushed<TypeConfig>;
type Done = oneshot::Sender<Result<(), String>>;

/// A write to carry out.
enum WriteRequest {
    /// Encoded entries in order, and the callback to notify once they are on disk.
    Append {
        entries: Vec<(u64, Vec<u8>)>,
        flushed: Flushed,
    },
    Vote {
        vote: Vote,
        done: Done,
    },
    Committed(LogId),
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
}

/// Handle to the writer thread.
pub(super) struct LogWriter {
    requests: Sender<WriteRequest>,
    /// Dropped after `requests`, so that the woken thread finds the channel closed.
    waker: Waker,
    thread: JoinHandle<()>,
    pub(super) sync_timer: Arc<Mutex<SyncTimer>>,
    #[cfg(test)]
    database: Database,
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
        database: Database,
        mark: Mark,
        tail: Arc<Mutex<Tail>>,
        failure: Arc<watch::Sender<Option<String>>>,
        syncs: SyncObserver,
    ) -> io::Result<LogWriter> {
        let (requests, receiver) = channel();
        #[cfg(test)]
        let for_tests = database.clone();
        let path = path.to_owned();
        let written_at = Instant::now();
        let sync_timer = Arc::default();
        let mut worker = Worker {
            path,
            database,
            mark,
            tail,
            failure,
            sync_timer: Arc::clone(&sync_timer),
            syncs,
            committed: None,
            written_at,
            failed: None,
        };
        let thread =
            std::thread::Builder::new().name("raft-log".to_owned()).spawn(move || worker.run(&receiver))?;
        Ok(LogWriter {
            sync_timer,
            requests,
            waker: Waker(thread.thread().clone()),
            thread,
            #[cfg(test)]
            database: for_tests,
        })
    }

    pub(super) fn append(&self, entries: Vec<(u64, Vec<u8>)>, flushed: Flushed) {
        self.send(WriteRequest::Append { entries, flushed });
    }

    pub(super) fn vote(&self, vote: Vote) -> oneshot::Receiver<Result<(), String>> {
        let (done, receiver) = oneshot::channel();
        self.send(WriteRequest::Vote { vote, done });
        receiver
    }

    /// Does not wake the writer. That would double its wake-ups, and the commit position waits for the next write.
    pub(super) fn committed(&self, committed: LogId) {
        self.enqueue(WriteRequest::Committed(committed));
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
        self.database.fail_next_write();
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

struct Worker {
    /// Directory of the log.
    path: PathBuf,
    database: Database,
    mark: Mark,
    tail: Arc<Mutex<Tail>>,
    failure: Arc<watch::Sender<Option<String>>>,
    syncs: SyncObserver,
    sync_timer: Arc<Mutex<SyncTimer>>,
    /// The newest commit position. It is written with the next group, or alone after [`QUIET`] without writes.
    committed: Option<LogId>,
    written_at: Instant,
    failed: Option<String>,
}

/// The confirmations of one group.
#[derive(Default)]
struct Confirmations {
    flushed: Vec<Flushed>,
    done: Vec<Done>,
    last_index: Option<u64>,
}

impl Worker {
    fn run(&mut self, requests: &Receiver<WriteRequest>) {
        while let Some(first) = self.next(requests) {
            let mut waiting = vec![first];
            while waiting.len() < GROUP_REQUESTS_MAX
                && let Ok(next) = requests.try_recv()
            {
                waiting.push(next);
            }
            if !self.write(waiting) {
                return;
            }
        }
    }

    /// Waits for the next request. While idle, writes any pending commit position, which can later show that this node
    /// has committed entries that other nodes lack.
    fn next(&mut self, requests: &Receiver<WriteRequest>) -> Option<WriteRequest> {
        loop {
            match requests.try_recv() {
                Err(TryRecvError::Empty) => {}
                next => return next.ok(),
            }
            match (self.committed, QUIET.checked_sub(self.written_at.elapsed())) {
                (Some(_), None) => {
                    let database = self.database.clone();
                    self.commit(database.group(), None, Confirmations::default());
                }
                (_, rest) => park_timeout(rest.unwrap_or(QUIET)),
            }
        }
    }

    /// Writes the requests in order, and returns `false` after a stop request. Each removal forms its own group,
    /// because a group must not change a key twice.
    fn write(&mut self, requests: Vec<WriteRequest>) -> bool {
        let database = self.database.clone();
        let mut group = database.group();
        let mut confirm = Confirmations::default();
        let mut vote = None;
        for request in requests {
            match request {
                WriteRequest::Append { entries, flushed } => {
                    for (index, record) in entries {
                        confirm.last_index = Some(index);
                        group.put_entry(index, record);
                    }
                    confirm.flushed.push(flushed);
                }
                WriteRequest::Vote { vote: newer, done } => {
                    vote = Some(newer);
                    confirm.done.push(done);
                }
                WriteRequest::Committed(committed) => self.committed = Some(committed),
                WriteRequest::Truncate { start, end, done } => {
                    self.commit(group, vote.take(), std::mem::take(&mut confirm));
                    group = self.truncate(&database, start, end);
                    confirm.done.push(done);
                    self.commit(group, None, std::mem::take(&mut confirm));
                    group = database.group();
                }
                WriteRequest::Purge { start, end, upto, done } => {
                    self.commit(group, vote.take(), std::mem::take(&mut confirm));
                    group = database.group();
                    group.remove_entries(start, end);
                    group.put_purged(&upto);
                    confirm.done.push(done);
                    self.commit(group, None, std::mem::take(&mut confirm));
                    group = database.group();
                }
                WriteRequest::Stop { committed } => {
                    self.committed = committed.or(self.committed);
                    self.commit(group, vote, confirm);
                    return false;
                }
            }
        }
        if !confirm.is_empty() {
            self.commit(group, vote, confirm);
        }
        true
    }

    /// Lowers the mark before the entries are removed, so that a crash in between cannot leave it ahead of the log.
    fn truncate<'a>(&mut self, database: &'a Database, start: u64, end: u64) -> WriteGroup<'a> {
        self.mark.set(start);
        let mut group = database.group();
        group.remove_entries(start, end);
        group
    }

    fn commit(&mut self, mut group: WriteGroup<'_>, vote: Option<Vote>, confirm: Confirmations) {
        if let Some(vote) = vote {
            group.put_vote(&vote);
        }
        if let Some(committed) = self.committed.take() {
            group.put_committed(&committed);
        }
        if self.failed.is_none() {
            let (is_empty, begun) = (group.is_empty(), Instant::now());
            if !is_empty {
                self.sync_timer.lock().start(begun.into());
            }
            match group.commit() {
                Ok(()) if is_empty => {}
                Ok(()) => (self.syncs)(begun.elapsed()),
                Err(error) => self.fail(&error),
            }
        }
        self.written_at = Instant::now();
        match &self.failed {
            None => {
                if let Some(index) = confirm.last_index {
                    self.mark.set(index + 1);
                    self.tail.lock().flushed(index);
                }
                confirm.succeed();
            }
            Some(reason) => confirm.fail(reason),
        }
        self.sync_timer.lock().finish(Instant::now().into());
    }

    fn fail(&mut self, error: &DatabaseError) {
        let reason = error.to_string();
        if error.leaves_journal_in_doubt() {
            rebuild::require(&self.path);
        }
        tracing::error!(%reason, "cannot write the log; no more writes until it is reopened");
        self.failed = Some(reason.clone());
        self.failure.send_replace(Some(reason));
    }
}

impl Confirmations {
    fn is_empty(&self) -> bool {
        self.flushed.is_empty() && self.done.is_empty()
    }

    fn succeed(self) {
        for flushed in self.flushed {
            flushed.log_io_completed(Ok(()));
        }
        for done in self.done {
            // The caller may have stopped waiting.
            let _gone = done.send(Ok(()));
        }
    }

    fn fail(self, reason: &str) {
        for flushed in self.flushed {
            flushed.log_io_completed(Err(io::Error::other(reason.to_owned())));
        }
        for done in self.done {
            let _gone = done.send(Err(reason.to_owned()));
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::CommittedLeaderId;
    use openraft::storage::RaftLogStorage as _;

    use super::super::LogStore;
    use super::*;

    #[tokio::test]
    async fn a_commit_position_is_synced_although_no_write_follows() {
        let (dir, (synced, syncs)) = (tempfile::tempdir().unwrap(), channel());
        let observer = Arc::new(move |_time| synced.send(()).unwrap());
        let mut log = LogStore::open(&dir.path().join("log"), None, Arc::new(|_| true), observer).unwrap();
        for index in 0..2 {
            log.save_committed(Some(LogId::new(CommittedLeaderId::new(1, 1), index))).await.unwrap();
            syncs.recv_timeout(Duration::from_secs(60)).expect("the writer finds it without being woken");
        }
        log.close();
    }
}
