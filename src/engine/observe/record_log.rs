//! A size-bounded, queryable log on disk, with one JSON record per line.
//!
//! A dedicated thread writes the records in batches, because waking it for each record would cost a CONNECT more than
//! the record itself. Callers never wait: if the thread falls behind or the disk is full, records are dropped and
//! counted. A query flushes the pending records and then reads the files in [blocks](super::log_blocks).

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, BufWriter, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{self, Thread};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::log_blocks::{BlockIndex, BlockReader, BlockSummary};

const LOG_TARGET: &str = "rookery::observe::record_log";

/// The capacity of the writer's queue. Further records are dropped.
const WAITING_MAX: usize = 16_384;

/// The batching interval while records keep arriving.
const BATCH_INTERVAL: Duration = Duration::from_millis(50);

/// The longest that a reader waits for a writer that is stalled on the disk.
const FLUSH_MAX: Duration = Duration::from_secs(1);

/// The size at which a new file is started.
const FILE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// This many files are kept: 64 MiB, some 400,000 records.
const FILES_MAX: usize = 4;

/// A handle to a log of records `R` with block summaries `S`, which clones share. The default handle has no directory
/// and discards all records.
#[derive(Debug, Clone)]
pub struct RecordLog<R, S> {
    kept: Option<Kept<R>>,
    lost: Arc<AtomicU64>,
    index: Arc<BlockIndex<S>>,
}

impl<R, S: Default> Default for RecordLog<R, S> {
    fn default() -> Self {
        Self { kept: None, lost: Arc::default(), index: Arc::default() }
    }
}

/// The writer thread and directory of an open log.
#[derive(Debug, Clone)]
struct Kept<R> {
    sender: SyncSender<WriterInput<R>>,
    writer: Thread,
    directory: Arc<Path>,
    /// Asks the writer to reopen its file.
    reopens: Arc<AtomicBool>,
}

/// A request to the writer thread.
#[derive(Debug)]
enum WriterInput<R> {
    Record(R),
    /// Flush all earlier records; the answer confirms that they are readable.
    Flush(SyncSender<()>),
}

impl<R: Serialize + DeserializeOwned + Send + 'static, S: BlockSummary> RecordLog<R, S> {
    /// Opens the log in a directory for appending, and creates the directory with mode 0700 if necessary. `name`, such
    /// as `connection log`, appears in error messages and the thread name. With `sync_delay`, the writer fsyncs each
    /// record within about that time.
    ///
    /// # Errors
    /// If the directory or the writer thread cannot be created.
    pub fn open_named(
        directory: &Path,
        name: &'static str,
        sync_delay: Option<Duration>,
    ) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let lost = Arc::new(AtomicU64::new(0));
        let (sender, receiver) = sync_channel(WAITING_MAX);
        let reopens = Arc::new(AtomicBool::new(false));
        let writer = RecordWriter {
            name,
            directory: directory.to_owned(),
            lost: Arc::clone(&lost),
            reopens: Arc::clone(&reopens),
            file: None,
            unwritten: 0,
            sync_delay,
            until_sync: None,
            is_name_synced: false,
        };
        let thread = thread::Builder::new().name(name.replace(' ', "-"));
        let writer = thread.spawn(move || writer.run(&receiver))?.thread().clone();
        Ok(Self {
            kept: Some(Kept { sender, writer, directory: directory.into(), reopens }),
            lost,
            index: Arc::default(),
        })
    }

    /// The directory of the files; empty if the log keeps nothing.
    pub fn directory(&self) -> &Path {
        self.kept.as_ref().map_or(Path::new(""), |kept| &kept.directory)
    }

    /// Hands a record to the writer.
    pub fn write(&self, record: R) {
        let Some(kept) = &self.kept else { return };
        if kept.sender.try_send(WriterInput::Record(record)).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits until everything that was handed over before is written, 1 s at most.
    pub fn flush(&self) {
        let Some(kept) = &self.kept else { return };
        let (done, is_done) = sync_channel(1);
        if kept.sender.try_send(WriterInput::Flush(done)).is_ok() {
            kept.writer.unpark();
            // Flushing is best effort, so a timeout is ignored.
            let _ = is_done.recv_timeout(FLUSH_MAX);
        }
    }

    /// Closes the current file, which may have been renamed or removed; later records go to a file with its name. Does
    /// not wait.
    pub fn reopen(&self) {
        let Some(kept) = &self.kept else { return };
        kept.reopens.store(true, Ordering::Relaxed);
        // Wake the writer. If its queue is full, it is already awake.
        let (done, _) = sync_channel(1);
        let _ = kept.sender.try_send(WriterInput::Flush(done));
    }

    /// The number of records dropped since the log was opened.
    pub fn lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }

    /// Starts to read all records that were handed over before. Blocks on disk.
    pub(super) fn blocks(&self) -> io::Result<BlockReader<'_, S>> {
        self.flush();
        Ok(self.index.reader(self.kept.as_ref().map_or(Ok(Vec::new()), |kept| files(&kept.directory))?))
    }

    /// `None` if a crash has left half a record.
    pub(super) fn parse(line: &[u8]) -> Option<R> {
        serde_json::from_str(&String::from_utf8_lossy(line)).ok()
    }

    /// The oldest record, if rotation has discarded older ones. Blocks on disk.
    pub fn oldest_after_rotation(&self) -> Option<R> {
        let files = files(&self.kept.as_ref()?.directory).ok()?;
        let (_, oldest) = files.first().filter(|(serial, _)| *serial > 1)?;
        let mut lines = BufReader::new(File::open(oldest).ok()?).split(b'\n').map_while(Result::ok);
        lines.find_map(|line| serde_json::from_slice(&line).ok())
    }
}

/// The files by their serial number, oldest first.
fn files(directory: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let serial = path.file_stem().and_then(|stem| stem.to_str()).and_then(|stem| stem.parse().ok());
        if let (Some(serial), Some("log")) = (serial, path.extension().and_then(|it| it.to_str())) {
            files.push((serial, path));
        }
    }
    files.sort_unstable();
    Ok(files)
}

struct RecordWriter {
    /// The log's name in error messages.
    name: &'static str,
    directory: PathBuf,
    lost: Arc<AtomicU64>,
    reopens: Arc<AtomicBool>,
    /// The newest file and how long it is.
    file: Option<(BufWriter<File>, u64)>,
    /// Records in the buffer of the file.
    unwritten: u64,
    sync_delay: Option<Duration>,
    /// The time until waiting records are fsynced. Each batch takes one [`BATCH_INTERVAL`] off it.
    until_sync: Option<Duration>,
    /// Whether the directory entries that lead to the file are durable.
    is_name_synced: bool,
}

impl RecordWriter {
    /// Writes until the last sender is gone.
    fn run<R: Serialize>(mut self, entries: &Receiver<WriterInput<R>>) {
        let mut fails = false;
        while let Ok(first) = entries.recv() {
            let mut gathered = vec![first];
            while !gathered.is_empty() || self.until_sync.is_some() {
                for entry in gathered.drain(..) {
                    if self.reopens.swap(false, Ordering::Relaxed) {
                        fails = self.note(Self::sync, fails);
                        self.file = None;
                    }
                    fails = self.note(|writer| writer.take(entry), fails);
                }
                fails = self.note(Self::flush, fails);
                self.until_sync = self.until_sync.map(|left| left.saturating_sub(BATCH_INTERVAL));
                if self.until_sync == Some(Duration::ZERO) {
                    fails = self.note(Self::sync, fails);
                }
                // Sending to a parked thread does not wake it.
                thread::park_timeout(BATCH_INTERVAL);
                gathered.extend(entries.try_iter().take(WAITING_MAX));
            }
        }
    }

    fn take<R: Serialize>(&mut self, entry: WriterInput<R>) -> io::Result<()> {
        match entry {
            WriterInput::Record(record) => self.write(&record),
            WriterInput::Flush(done) => {
                let flushed = self.flush();
                // The requester may have stopped waiting.
                let _ = done.try_send(());
                flushed
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.as_mut().map_or(Ok(()), |(file, _)| file.flush())?;
        self.unwritten = 0;
        Ok(())
    }

    /// Flushes the file, and fsyncs it if records wait for that.
    fn sync(&mut self) -> io::Result<()> {
        let is_needed = self.until_sync.take().is_some();
        self.flush()?;
        let Some((file, _)) = self.file.as_ref().filter(|_| is_needed) else { return Ok(()) };
        file.get_ref().sync_data()?;
        if !std::mem::replace(&mut self.is_name_synced, true) {
            File::open(&self.directory)?.sync_all()?;
            File::open(self.directory.join(".."))?.sync_all()?;
        }
        Ok(())
    }

    /// Counts the records lost to an error, and logs it unless the previous write failed too. Returns whether writing
    /// is still failing.
    fn note(&mut self, write: impl FnOnce(&mut Self) -> io::Result<()>, failed_before: bool) -> bool {
        let Err(error) = write(self) else { return failed_before && self.file.is_none() };
        // The buffered records are lost with the file.
        self.file = None;
        self.lost.fetch_add(std::mem::take(&mut self.unwritten), Ordering::Relaxed);
        if !failed_before {
            tracing::error!(target: LOG_TARGET, %error, "the {} cannot be written; records are lost", self.name);
        }
        true
    }

    fn write(&mut self, record: &impl Serialize) -> io::Result<()> {
        self.unwritten += 1;
        // Room for nearly every record.
        let mut line = Vec::with_capacity(512);
        serde_json::to_writer(&mut line, record)?;
        line.push(b'\n');
        if self.file.as_ref().is_none_or(|(_, bytes)| *bytes >= FILE_BYTES_MAX) {
            // After the flush, only the current record is unwritten.
            self.sync()?;
            self.unwritten = 1;
            self.file = Some(self.next_file()?);
            self.is_name_synced = false;
        }
        self.until_sync = self.until_sync.or(self.sync_delay);
        let (file, bytes) = self.file.as_mut().expect("it was opened above");
        *bytes += line.len() as u64;
        file.write_all(&line)
    }

    /// Opens the newest file if it has room, or else a new one. Deletes the oldest files beyond [`FILES_MAX`].
    fn next_file(&self) -> io::Result<(BufWriter<File>, u64)> {
        let mut files = files(&self.directory)?;
        let has_room = |path: &PathBuf| fs::metadata(path).map(|file| file.len() < FILE_BYTES_MAX);
        let newest = match files.last() {
            Some((_, path)) if has_room(path)? => path.clone(),
            last => {
                let serial = last.map_or(1, |(serial, _)| serial + 1);
                let path = self.directory.join(format!("{serial:010}.log"));
                files.push((serial, path.clone()));
                path
            }
        };
        for (_, old) in files.iter().rev().skip(FILES_MAX) {
            fs::remove_file(old)?;
        }
        let file = OpenOptions::new().append(true).create(true).mode(0o600).open(&newest)?;
        let bytes = file.metadata()?.len();
        let mut file = BufWriter::new(file);
        if bytes > 0 {
            // Ends a line that a crash may have cut off.
            file.write_all(b"\n")?;
        }
        Ok((file, bytes + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct NoSummary;

    impl BlockSummary for NoSummary {
        fn add(&mut self, _: &[u8]) {}
    }

    type TextLog = RecordLog<String, NoSummary>;

    fn open(directory: &Path) -> TextLog {
        RecordLog::open_named(directory, "test log", Some(Duration::ZERO)).unwrap()
    }

    fn read(log: &TextLog) -> Vec<String> {
        let (mut blocks, mut records) = (log.blocks().unwrap(), Vec::new());
        while let Some(block) = blocks.previous(|_| true).unwrap() {
            records.extend(block.split(|byte| *byte == b'\n').filter_map(TextLog::parse));
        }
        records
    }

    #[test]
    fn failed_writes_are_counted_and_logging_recovers() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let log = open(&path);
        // Makes writes fail, as a full disk would.
        fs::remove_dir(&path).unwrap();
        log.write("lost".to_owned());
        log.write("lost, too".to_owned());
        log.flush();
        assert_eq!(log.lost(), 2);
        fs::create_dir(&path).unwrap();
        log.write("back".to_owned());
        assert_eq!(read(&log), ["back"]);
        assert_eq!(log.lost(), 2);
    }

    #[test]
    fn reopen_recreates_a_rotated_file() {
        let dir = tempfile::tempdir().unwrap();
        let log = open(dir.path());
        log.write("before".to_owned());
        assert_eq!(read(&log), ["before"]);
        let path = files(dir.path()).unwrap().remove(0).1;
        let rotated = dir.path().join("rotated");
        fs::rename(&path, &rotated).unwrap();
        log.reopen();
        log.write("after".to_owned());
        assert_eq!(read(&log), ["after"]);
        assert!(!fs::read_to_string(rotated).unwrap().contains("after"));
        assert_eq!(log.lost(), 0);
    }

    #[test]
    fn the_oldest_files_make_room() {
        let dir = tempfile::tempdir().unwrap();
        for serial in 1..=5 {
            fs::write(dir.path().join(format!("{serial:010}.log")), vec![b'\n'; FILE_BYTES_MAX as usize])
                .unwrap();
        }
        let log = open(dir.path());
        log.write("x".to_owned());
        log.flush();
        let serials: Vec<u64> = files(dir.path()).unwrap().into_iter().map(|(serial, _)| serial).collect();
        assert_eq!(serials, [3, 4, 5, 6]);
    }
}
