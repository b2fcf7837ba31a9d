//! Non-blocking log output. The reader may stall: a container's log driver, a suspended terminal or a slow disk.
//!
//! Lines are buffered in memory for a writer thread. If the buffer is full, lines are dropped and counted, and a later
//! line reports how many. The node never waits for the reader of its log.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// The buffer size; further lines are dropped. The writer thread holds a second buffer of up to the same size.
const WAITING_BYTES_MAX: usize = 1024 * 1024;

/// The pause after each write, which batches lines. Waking the thread would cost more than writing a line.
const GATHER: Duration = Duration::from_millis(20);

/// Longest wait for a reader, at the end of the process and for one-time messages.
pub const WAIT_MAX: Duration = Duration::from_secs(1);

/// Lines queued for a stream; clones write to the same stream.
#[derive(Clone)]
pub struct LogStream(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    /// Notified when lines are queued, and when all have been written.
    changed: Condvar,
}

#[derive(Default)]
struct State {
    waiting: Vec<u8>,
    /// Whether the thread has lines that are not written yet.
    is_writing: bool,
    lines_lost: u64,
}

impl LogStream {
    /// Starts the writer thread. It calls `report_lost` with the number of dropped lines once the stream recovers.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn start(stream: impl Write + Send + 'static, report_lost: fn(u64)) -> io::Result<Self> {
        let shared = Arc::new(Shared { state: Mutex::default(), changed: Condvar::new() });
        let for_thread = Arc::clone(&shared);
        thread::Builder::new().name("log".to_owned()).spawn(move || for_thread.run(stream, report_lost))?;
        Ok(Self(shared))
    }

    /// Lines dropped since startup.
    pub fn lines_lost(&self) -> u64 {
        self.0.state.lock().lines_lost
    }

    /// Waits until all lines are written. Returns false if that takes longer than `wait_max`.
    pub fn finish(&self, wait_max: Duration) -> bool {
        let is_unfinished = |state: &mut State| state.is_writing || !state.waiting.is_empty();
        let mut state = self.0.state.lock();
        !self.0.changed.wait_while_for(&mut state, is_unfinished, wait_max).timed_out()
    }
}

impl Write for LogStream {
    /// Queues complete lines, or drops them if the buffer is full.
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        let mut state = self.0.state.lock();
        if state.waiting.len() + lines.len() > WAITING_BYTES_MAX {
            state.lines_lost += count(lines);
        } else {
            state.waiting.extend_from_slice(lines);
            self.0.changed.notify_all();
        }
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Shared {
    /// The writer thread's loop. Never returns.
    fn run(&self, mut stream: impl Write, report_lost: fn(u64)) {
        let (mut lines, mut told) = (Vec::new(), 0);
        loop {
            self.take(&mut lines);
            let written = stream.write_all(&lines).and_then(|()| stream.flush());
            thread::sleep(GATHER);
            let mut state = self.state.lock();
            if written.is_err() {
                state.lines_lost += count(&lines);
            } else if state.lines_lost > told && state.waiting.len() < WAITING_BYTES_MAX / 2 {
                // Report the loss only when the queue has room for that line.
                let lost = state.lines_lost - told;
                told = state.lines_lost;
                drop(state);
                report_lost(lost);
            }
        }
    }

    /// Waits for queued lines, and moves all of them into `lines`.
    fn take(&self, lines: &mut Vec<u8>) {
        lines.clear();
        let mut state = self.state.lock();
        state.is_writing = false;
        while state.waiting.is_empty() {
            self.changed.notify_all();
            self.changed.wait(&mut state);
        }
        std::mem::swap(&mut state.waiting, lines);
        state.is_writing = true;
    }
}

fn count(lines: &[u8]) -> u64 {
    lines.iter().filter(|byte| **byte == b'\n').count() as u64
}

/// Writes a one-time message, and waits for its reader for `wait_max` at most.
///
/// # Errors
/// An I/O error, or `TimedOut`. After a timeout the message is still written if the reader resumes.
pub fn say(mut stream: impl Write + Send + 'static, text: String, wait_max: Duration) -> io::Result<()> {
    let (done, is_done) = sync_channel(1);
    let write = move || {
        // The caller may have stopped waiting.
        let _ = done.send(stream.write_all(text.as_bytes()).and_then(|()| stream.flush()));
    };
    thread::Builder::new().name("say".to_owned()).spawn(write)?;
    is_done.recv_timeout(wait_max).unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    /// Passes each write to the test, and blocks until the test supplies the result.
    struct Reader(Sender<Vec<u8>>, Receiver<io::Result<()>>);

    impl Write for Reader {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.send(bytes.to_vec()).unwrap();
            self.1.recv().unwrap_or(Ok(())).map(|()| bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn reader() -> (Reader, Receiver<Vec<u8>>, Sender<io::Result<()>>) {
        let ((written, read), (go_on, may_go_on)) = (channel(), channel());
        (Reader(written, may_go_on), read, go_on)
    }

    #[test]
    fn unread_lines_are_dropped_counted_and_reported_later() {
        static TOLD: AtomicU64 = AtomicU64::new(0);
        let (stream, read, go_on) = reader();
        let report_lost = |lines| {
            TOLD.fetch_add(lines, Ordering::Relaxed);
        };
        let mut output = LogStream::start(stream, report_lost).unwrap();
        output.write_all(b"first\n").unwrap();
        assert_eq!(read.recv().unwrap(), b"first\n");
        let line = [&[b'x'; 1023][..], b"\n"].concat();
        // With no reader, the queue fills up and two lines do not fit.
        for _ in 0..WAITING_BYTES_MAX / 1024 + 2 {
            output.write_all(&line).unwrap();
        }
        assert_eq!(output.lines_lost(), 2);
        assert!(!output.finish(Duration::ZERO));
        go_on.send(Ok(())).unwrap();
        assert_eq!(read.recv().unwrap().len(), WAITING_BYTES_MAX);
        drop(go_on);
        assert!(output.finish(Duration::from_secs(60)));
        assert_eq!(TOLD.load(Ordering::Relaxed), 2);
    }

    /// Simulates a full disk or a closed pipe.
    #[test]
    fn lines_that_cannot_be_written_are_counted_and_the_next_are_tried() {
        static TOLD: AtomicU64 = AtomicU64::new(0);
        let (stream, read, go_on) = reader();
        let report_lost = |lines| {
            TOLD.fetch_add(lines, Ordering::Relaxed);
        };
        let mut output = LogStream::start(stream, report_lost).unwrap();
        output.write_all(b"lost\nlost, too\n").unwrap();
        go_on.send(Err(io::ErrorKind::StorageFull.into())).unwrap();
        assert_eq!(read.recv().unwrap(), b"lost\nlost, too\n");
        assert!(output.finish(Duration::from_secs(60)));
        assert_eq!((output.lines_lost(), TOLD.load(Ordering::Relaxed)), (2, 0));
        go_on.send(Ok(())).unwrap();
        output.write_all(b"written\n").unwrap();
        assert_eq!(read.recv().unwrap(), b"written\n");
        assert!(output.finish(Duration::from_secs(60)));
        assert_eq!((output.lines_lost(), TOLD.load(Ordering::Relaxed)), (2, 2));
    }

    #[test]
    fn a_one_time_message_times_out_without_a_reader() {
        let (stream, read, go_on) = reader();
        let error = say(stream, "ready\n".to_owned(), Duration::ZERO).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert_eq!(read.recv().unwrap(), b"ready\n");
        drop(go_on);
        say(io::sink(), "ready\n".to_owned(), Duration::from_secs(60)).unwrap();
    }
}
