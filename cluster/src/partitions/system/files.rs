//! The segments of the log as files: `<number, 16 digits>.log`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::partitions::environment::SegmentFiles;
use crate::storage::files::sync_parent;

/// Files that stay open. The oldest is closed first, so the one that is written stays.
const OPEN_MAX: usize = 8;

pub(super) struct SegmentDirectory {
    path: PathBuf,
    open: Mutex<BTreeMap<u64, Arc<File>>>,
}

impl SegmentDirectory {
    pub(super) fn new(path: PathBuf) -> SegmentDirectory {
        SegmentDirectory { path, open: Mutex::default() }
    }

    fn path_of(&self, segment: u64) -> PathBuf {
        self.path.join(format!("{segment:016}.log"))
    }

    fn file(&self, segment: u64) -> io::Result<Arc<File>> {
        let mut open = self.open.lock();
        if let Some(file) = open.get(&segment) {
            return Ok(Arc::clone(file));
        }
        let file = Arc::new(File::options().read(true).write(true).open(self.path_of(segment))?);
        if open.len() == OPEN_MAX {
            open.pop_first();
        }
        open.insert(segment, Arc::clone(&file));
        Ok(file)
    }
}

impl SegmentFiles for SegmentDirectory {
    fn list(&self) -> io::Result<Vec<u64>> {
        let mut segments = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let name = entry?.file_name();
            segments.extend(name.to_str().and_then(|name| name.strip_suffix(".log")?.parse::<u64>().ok()));
        }
        segments.sort_unstable();
        Ok(segments)
    }

    fn create(&self, segment: u64) -> io::Result<()> {
        let path = self.path_of(segment);
        File::create_new(&path)?;
        sync_parent(&path)
    }

    fn read(&self, segment: u64, offset: u64, bytes: usize) -> io::Result<Bytes> {
        let file = self.file(segment)?;
        let rest = usize::try_from(file.metadata()?.len().saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut content = vec![0; bytes.min(rest)];
        file.read_exact_at(&mut content, offset)?;
        Ok(content.into())
    }

    fn write(&self, segment: u64, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file(segment)?.write_all_at(bytes, offset)
    }

    fn truncate(&self, segment: u64, length: u64) -> io::Result<()> {
        self.file(segment)?.set_len(length)
    }

    fn sync(&self, segment: u64) -> io::Result<()> {
        self.file(segment)?.sync_data()
    }

    fn remove(&self, segment: u64) -> io::Result<()> {
        self.open.lock().remove(&segment);
        let path = self.path_of(segment);
        fs::remove_file(&path)?;
        sync_parent(&path)
    }
}
