//! The files of a segment log: `log/<number, 16 digits>.log` and `log.mark`. Every error names its file.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rookery_thresholds::Threshold;

use super::files::SegmentFiles;
use crate::storage::files::{evict_from_page_cache, file_error, sync_parent};

/// How many files stay open. The oldest is closed first, so the active segment stays open.
const OPEN_MAX: Threshold = Threshold::new(8, 2);

pub(crate) struct SegmentDirectory {
    path: PathBuf,
    open: Mutex<BTreeMap<u64, Arc<File>>>,
}

impl SegmentDirectory {
    pub(crate) fn new(path: PathBuf) -> SegmentDirectory {
        SegmentDirectory { path, open: Mutex::default() }
    }

    fn mark_path(&self) -> PathBuf {
        self.path.with_extension("mark")
    }

    fn with_file<T>(&self, segment: u64, act: impl FnOnce(&File) -> io::Result<T>) -> io::Result<T> {
        self.file(segment)
            .and_then(|file| act(&file))
            .map_err(|error| file_error(&self.path_of(segment))(error))
    }

    fn file(&self, segment: u64) -> io::Result<Arc<File>> {
        let mut open = self.open.lock();
        if let Some(file) = open.get(&segment) {
            return Ok(Arc::clone(file));
        }
        let file = Arc::new(File::options().read(true).write(true).open(self.path_of(segment))?);
        if open.len() == OPEN_MAX.get() {
            open.pop_first();
        }
        open.insert(segment, Arc::clone(&file));
        Ok(file)
    }
}

impl SegmentFiles for SegmentDirectory {
    fn list(&self) -> io::Result<Vec<u64>> {
        let mut segments = Vec::new();
        for entry in fs::read_dir(&self.path).map_err(file_error(&self.path))? {
            let name = entry?.file_name();
            segments.extend(name.to_str().and_then(|name| name.strip_suffix(".log")?.parse::<u64>().ok()));
        }
        segments.sort_unstable();
        Ok(segments)
    }

    fn path_of(&self, segment: u64) -> PathBuf {
        self.path.join(format!("{segment:016}.log"))
    }

    fn create(&self, segment: u64) -> io::Result<()> {
        let path = self.path_of(segment);
        File::create_new(&path).and_then(|_| sync_parent(&path)).map_err(file_error(&path))
    }

    fn read(&self, segment: u64, offset: u64, bytes: usize) -> io::Result<Bytes> {
        self.with_file(segment, |file| read_range(file, offset, bytes))
    }

    fn read_uncached(&self, segment: u64, bytes: usize) -> io::Result<Bytes> {
        // Opened by name, so that a deleted file is noticed.
        let path = self.path_of(segment);
        let file = File::open(&path).map_err(file_error(&path))?;
        evict_from_page_cache(&file);
        read_range(&file, 0, bytes).map_err(file_error(&path))
    }

    fn write(&self, segment: u64, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.with_file(segment, |file| file.write_all_at(bytes, offset))
    }

    fn truncate(&self, segment: u64, length: u64) -> io::Result<()> {
        self.with_file(segment, |file| file.set_len(length))
    }

    fn sync(&self, segment: u64) -> io::Result<()> {
        self.with_file(segment, File::sync_data)
    }

    fn remove(&self, segment: u64) -> io::Result<()> {
        self.open.lock().remove(&segment);
        let path = self.path_of(segment);
        match fs::remove_file(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| sync_parent(&path)).map_err(file_error(&path)),
        }
    }

    fn read_mark(&self) -> io::Result<Vec<u8>> {
        let path = self.mark_path();
        match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            read => read.map_err(file_error(&path)),
        }
    }

    fn write_mark(&self, bytes: &[u8], must_sync: bool) -> io::Result<()> {
        let path = self.mark_path();
        let write = || {
            let file = File::options().write(true).create(true).truncate(false).open(&path)?;
            file.write_all_at(bytes, 0)?;
            file.set_len(bytes.len() as u64)?;
            if must_sync { file.sync_data() } else { Ok(()) }
        };
        write().map_err(file_error(&path))
    }
}

pub(super) fn read_range(file: &File, offset: u64, bytes: usize) -> io::Result<Bytes> {
    let rest = usize::try_from(file.metadata()?.len().saturating_sub(offset)).unwrap_or(usize::MAX);
    let mut content = vec![0; bytes.min(rest)];
    file.read_exact_at(&mut content, offset)?;
    Ok(content.into())
}
