//! Finds damage in a node's log and snapshots, and replaces the damaged files as the first step of a recovery.
//!
//! The intact entries are first copied to `catalog.salvaging/`. The files are exchanged only after the recovery plan
//! is saved, so the node can never start in its old cluster with fewer entries than it has acknowledged.

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};

use crate::entries::raft::LogId;
use crate::interface::error::ClusterStartError;
use crate::interface::system_clock::time_of_day_ms;
use crate::storage::files::{
    create_directory, damaged_file, file_error, io_error, is_damage_or_bad_sector, sync_parent, unused_path,
};
use crate::storage::identity;
use crate::storage::log_store::salvage::{self, IntactLog};
use crate::storage::snapshot::format::{FormatError, Verified};
use crate::storage::snapshot::store;

const STAGING: &str = "catalog.salvaging";
/// A running node changes its files while they are read, so damage must show this often in a row.
const CHECKS: usize = 3;

/// Describes the damage in the log or the newest snapshot, if there is any. Only reads, so the node may be running. A
/// log of data formats 1 to 4 is not checked.
///
/// # Errors
/// If a file cannot be read for another reason, such as its permissions or a newer format.
pub fn find(data_dir: &Path) -> io::Result<Option<String>> {
    match (1..CHECKS).fold(check(data_dir), |result, _| result.or_else(|_| check(data_dir))) {
        Err(error) if is_damage_or_bad_sector(&error) => Ok(Some(error.to_string())),
        result => result.map(|()| None),
    }
}

fn check(data_dir: &Path) -> io::Result<()> {
    let log = data_dir.join("log");
    let is_new = identity::is_uninitialized(data_dir);
    // The log comes first, because a node writes a snapshot before it purges the log.
    let purged = if salvage::is_supported(&log)? { salvage::check(&log, is_new)? } else { None };
    let snapshot = store::files(data_dir)?.pop().map(|(_, path)| read_snapshot(&path)).transpose()?;
    let covered = snapshot.and_then(|snapshot| snapshot.header.last_log_id).map(|id| id.index);
    match purged {
        Some(purged) if covered < Some(purged.index) => {
            let (path, purged_index) = (data_dir.join("snapshots"), purged.index);
            let missing = ClusterStartError::SnapshotMissing { path, purged_index };
            Err(io::Error::new(io::ErrorKind::InvalidData, missing))
        }
        _ => Ok(()),
    }
}

fn read_snapshot(path: &Path) -> io::Result<Verified> {
    Verified::open(path).map_err(|error| match error {
        FormatError::Read(error) => file_error(path)(error),
        FormatError::UnknownFormat(_) => io::Error::other(format!("{}: {error}", path.display())),
        _ => damaged_file(path, error),
    })
}

/// What a recovery drops from a damaged catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogLoss {
    /// The number of dropped log entries that are known. Unreadable records may have held more.
    pub entries_min: u64,
    /// The size of the dropped log records.
    pub bytes: u64,
    /// The name of the directory with the damaged files, in the data directory.
    pub aside: PathBuf,
    /// The names of the damaged snapshots.
    snapshots: Vec<PathBuf>,
}

impl CatalogLoss {
    /// Copies the intact entries to [`Self::staged_log`]. Also returns the newest intact snapshot, which they follow.
    pub(super) fn stage(data_dir: &Path) -> Result<(CatalogLoss, Option<Verified>), ClusterStartError> {
        let stage = || {
            let path = data_dir.join("log");
            if !salvage::is_supported(&path)? {
                return Err(io::Error::other("the log has a data format before 5; restore a backup"));
            }
            let mut files = store::files(data_dir)?;
            let snapshot_end = files.last().map_or(0, |(index, _)| index + 1);
            let (mut snapshots, mut intact) = (Vec::new(), None);
            while intact.is_none()
                && let Some((_, file)) = files.pop()
            {
                match read_snapshot(&file) {
                    Err(error) if is_damage_or_bad_sector(&error) => {
                        snapshots.extend(file.file_name().map(PathBuf::from));
                    }
                    read => intact = Some(read?),
                }
            }
            let covered = intact.as_ref().and_then(|it| it.header.last_log_id).map(LogId::from);
            let log = IntactLog::read(&path, covered)?;
            let loss = CatalogLoss {
                entries_min: log.known_end.max(snapshot_end).saturating_sub(log.end()),
                bytes: log.dropped_bytes,
                aside: unused_path(data_dir, "catalog.damaged")?.file_name().unwrap_or_default().into(),
                snapshots,
            };
            Self::discard_staged(data_dir)?;
            // The queues may refer to terms of the lost entries. As after a rollback, the clock gives a higher term.
            log.write(&Self::staged_log(data_dir), time_of_day_ms())?;
            sync_parent(&Self::staged_log(data_dir))?;
            Ok((loss, intact))
        };
        stage().map_err(io_error("salvage the catalog in", data_dir))
    }

    pub(super) fn staged_log(data_dir: &Path) -> PathBuf {
        data_dir.join(STAGING).join("log")
    }

    pub(super) fn discard_staged(data_dir: &Path) -> io::Result<()> {
        let staging = data_dir.join(STAGING);
        if staging.try_exists()? {
            fs::remove_dir_all(&staging)?;
        }
        sync_parent(&staging)
    }

    /// Sets the damaged files aside, and puts the staged log in their place. Idempotent.
    pub(super) fn exchange_files(&self, data_dir: &Path) -> io::Result<()> {
        let (staging, aside) = (data_dir.join(STAGING), data_dir.join(&self.aside));
        if !staging.try_exists()? {
            return Ok(());
        }
        create_directory(&aside)?;
        for name in &self.snapshots {
            move_if_present(&data_dir.join("snapshots").join(name), &aside.join(name))?;
        }
        for name in ["log.mark", "log"] {
            if staging.join(name).try_exists()? {
                // After a power loss, a moved file can have both names. The file that is already aside must stay.
                if !aside.join(name).try_exists()? {
                    move_if_present(&data_dir.join(name), &aside.join(name))?;
                }
                move_if_present(&staging.join(name), &data_dir.join(name))?;
            }
        }
        Self::discard_staged(data_dir)
    }
}

fn move_if_present(from: &Path, to: &Path) -> io::Result<()> {
    if from.try_exists()? {
        fs::rename(from, to)?;
        sync_parent(to)?;
        sync_parent(from)?;
    }
    Ok(())
}
