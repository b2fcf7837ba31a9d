//! The *mark*: the last durable log index, stored in a separate file.
//!
//! After a crash, the storage engine must drop a torn record at the end of its journal, but it cannot tell whether that
//! record was acknowledged. The mark is written after each fsync and compared with the log at startup, so a log that
//! has lost acknowledged entries is rejected.
//!
//! Layout (24 bytes): magic `RKMARK1\0`, the index after the last durable entry (64-bit little-endian), and the first 8
//! bytes of the SHA-256 of both. The file is not fsynced when the index grows. After a power loss it may lag behind the
//! log, which only weakens the check. It is fsynced before the log is truncated, so it is never ahead.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use crate::interface::error::ClusterStartError;
use crate::storage::files::{io_error, sync_parent};

const MAGIC: &[u8; 8] = b"RKMARK1\0";
const LENGTH: usize = 24;

/// The open mark file.
pub(crate) struct Mark {
    file: File,
    path: PathBuf,
    next: u64,
}

impl Mark {
    /// Opens the mark beside the log directory and compares it with the last index found in the log.
    pub(crate) fn open(log_path: &Path, last_index: Option<u64>) -> Result<Mark, ClusterStartError> {
        let path = log_path.with_extension("mark");
        let is_new = !exists(log_path).map_err(io_error("read", &path))?;
        let file = OpenOptions::new()
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .open(&path)
            .map_err(io_error("open", &path))?;
        if is_new {
            sync_parent(&path).map_err(io_error("sync the directory of", &path))?;
        }
        let found_next = last_index.map_or(0, |index| index + 1);
        let expected_next = read(&file).unwrap_or_else(|| {
            tracing::debug!(path = %path.display(), "no valid end marker; not checking the length of the Raft log");
            0
        });
        if found_next < expected_next {
            return Err(ClusterStartError::LogTruncated {
                path: log_path.to_owned(),
                expected: expected_next - 1,
                found: found_next.saturating_sub(1),
            });
        }
        let mut mark = Mark { file, path, next: expected_next };
        mark.set(found_next);
        Ok(mark)
    }

    /// Records that the log is about to end before `next`.
    pub(crate) fn lower(&mut self, next: u64) {
        self.set(next.min(self.next));
    }

    /// Records that the entries before `next` are durable.
    pub(crate) fn raise(&mut self, next: u64) {
        self.set(next.max(self.next));
    }

    /// Records that the durable log ends just before `next`. A failed write is only logged, because the mark is an
    /// extra check, not a guarantee.
    fn set(&mut self, next: u64) {
        if next == self.next {
            return;
        }
        let back = next < self.next;
        self.next = next;
        let mut written = self.file.write_all_at(&encode(next), 0);
        if back {
            // Otherwise a power loss could restore the old mark, and the truncated log would be rejected.
            written = written.and_then(|()| self.file.sync_data());
        }
        if let Err(error) = written {
            tracing::warn!(path = %self.path.display(), %error, "cannot write the end marker of the Raft log");
        }
    }
}

/// Whether the file exists. It is created durably after the database, and before the first write to the log.
pub(super) fn exists(log_path: &Path) -> std::io::Result<bool> {
    log_path.with_extension("mark").try_exists()
}

/// Reads the mark: all entries before the returned index were durable. `None` if the mark is missing or invalid.
pub(super) fn stated(log_path: &Path) -> Option<u64> {
    read(&File::open(log_path.with_extension("mark")).ok()?)
}

fn encode(next: u64) -> [u8; LENGTH] {
    let mut bytes = [0; LENGTH];
    bytes[..8].copy_from_slice(MAGIC);
    bytes[8..16].copy_from_slice(&next.to_le_bytes());
    let digest = Sha256::digest(&bytes[..16]);
    bytes[16..].copy_from_slice(&digest[..8]);
    bytes
}

fn read(file: &File) -> Option<u64> {
    let mut bytes = [0; LENGTH];
    file.read_exact_at(&mut bytes, 0).ok()?;
    let next = u64::from_le_bytes(bytes[8..16].try_into().ok()?);
    (bytes == encode(next)).then_some(next)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_shorter_log_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        let mut mark = Mark::open(&log, None).unwrap();
        mark.set(8);
        drop(mark);
        assert!(Mark::open(&log, Some(7)).is_ok());
        assert!(Mark::open(&log, Some(9)).is_ok(), "entries that were never confirmed may be there");
        drop(Mark::open(&log, Some(7)));
        let error = Mark::open(&log, Some(6)).err().unwrap();
        assert_matches!(error, ClusterStartError::LogTruncated { expected: 9, found: 6, .. });
    }

    #[test]
    fn a_damaged_mark_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        Mark::open(&log, Some(50)).unwrap();
        std::fs::write(dir.path().join("log.mark"), b"RKMARK1\0garbage-garbage").unwrap();
        assert!(Mark::open(&log, Some(3)).is_ok());
    }
}
