//! The log of data formats 1 to 4: a fjall [`database`]. Only earlier releases create this log. A node converts it
//! once its cluster has switched to format 5 or later.
//!
//! Several checks run when it is opened. [`mark`] stores the last durable index, to detect a log that has lost entries.
//! [`journal`] tells a torn record from damage before fjall opens its files, and [`keyspaces`] verifies fjall's other
//! files. [`rebuild`] copies the log after a failed fsync.

mod database;
mod journal;
mod keyspaces;
mod mark;
mod rebuild;

use std::path::{Path, PathBuf};
use std::{fs, io};

use bytes::Bytes;
use parking_lot::Mutex;

use self::database::Database;
use self::mark::Mark;
use super::backend::{LogBackend, LogChanges, LogError, LogState, next_index};
use crate::interface::error::ClusterStartError;
use crate::storage::files::{file_error, sync_parent};

pub(super) struct LegacyLog {
    path: PathBuf,
    database: Database,
    mark: Mutex<Mark>,
}

impl LegacyLog {
    /// Checks and opens the database in `path`, or creates it.
    pub(super) fn open(path: &Path) -> Result<LegacyLog, ClusterStartError> {
        let failed = |reason: String| ClusterStartError::Log { path: path.to_owned(), reason };
        keyspaces::verify(path).map_err(|error| failed(error.to_string()))?;
        journal::check(path)?;
        rebuild::finish_or_repeat(path)?;
        let database = Database::open(path).map_err(|error| failed(error.to_string()))?;
        let state = database.state().map_err(|error| failed(error.to_string()))?;
        let mark = Mark::open(path, state.last.map(|id| id.index))?;
        Ok(LegacyLog { path: path.to_owned(), database, mark: Mutex::new(mark) })
    }
}

impl LogBackend for LegacyLog {
    fn state(&self) -> Result<LogState, LogError> {
        self.database.state()
    }

    fn records(&self, start: u64, end: u64, bytes_max: usize) -> Result<Vec<Bytes>, LogError> {
        self.database.records(start, end, bytes_max)
    }

    fn write(&self, changes: LogChanges) -> Result<(), LogError> {
        let mut mark = self.mark.lock();
        let purged_next = next_index(changes.purged.as_ref().map(|(_, position)| *position));
        if let Some(truncated) = &changes.truncated {
            // Lowered before the entries are removed, so that a crash cannot leave the mark ahead of the log.
            mark.lower(truncated.start.max(purged_next));
        }
        let next = changes.entries.last().map_or(purged_next, |(index, _)| index + 1);
        self.database.write(changes).map_err(|failure| {
            if failure.leaves_journal_in_doubt {
                rebuild::require(&self.path);
            }
            failure.error
        })?;
        mark.raise(next);
        Ok(())
    }
}

/// Deletes a database whose creation was interrupted, because fjall can neither open nor complete such a database.
pub(super) fn discard_unfinished(path: &Path) -> io::Result<()> {
    if path.try_exists()? && !mark::exists(path)? {
        tracing::info!(path = %path.display(), "the first start was interrupted; creating the Raft log again");
        fs::remove_dir_all(path)?;
    }
    Ok(())
}

/// Whether `path` holds a database that has not been retired.
pub(super) fn exists(path: &Path) -> io::Result<bool> {
    version_path(path).try_exists()
}

/// Durably turns the database in `path` into leftovers. It may still be open.
pub(super) fn retire(path: &Path) -> io::Result<()> {
    let version = version_path(path);
    fs::remove_file(&version).and_then(|()| sync_parent(&version)).map_err(file_error(&version))
}

/// Whether `path` holds any file of a database, retired or not.
pub(super) fn has_files(path: &Path) -> bool {
    files(path).next().is_some()
}

/// Deletes the files of a retired database, which must be closed. A failure only wastes space, so it is logged.
pub(super) fn remove_leftovers(path: &Path) {
    for file in files(path) {
        let removed = if file.is_dir() { fs::remove_dir_all(&file) } else { fs::remove_file(&file) };
        if let Err(error) = removed {
            tracing::warn!(path = %file.display(), %error, "cannot delete a file of the old Raft log");
        }
    }
}

fn files(path: &Path) -> impl Iterator<Item = PathBuf> {
    let is_of_database = |file: &PathBuf| {
        ["keyspaces", "lock", "version"].iter().any(|name| file.ends_with(name))
            || file.extension().is_some_and(|extension| extension == "jnl")
    };
    fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path()).filter(is_of_database)
}

fn version_path(path: &Path) -> PathBuf {
    path.join("version")
}
