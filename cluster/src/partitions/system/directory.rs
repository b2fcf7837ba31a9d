//! The directory `queues`, and how a damaged one is replaced.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use super::budget::SpaceBudget;
use super::tree::{self, LsmTree};
use crate::partitions::environment::{SalvageSource, SegmentFiles, Tree};
use crate::partitions::log::ReadableLog;
use crate::partitions::records::{REPLICA, own_key};
use crate::storage::files::{file_error, sync_parent};
use crate::storage::segments::SegmentDirectory;
use crate::storage::{foreign_files, lsm_files};

const IN_USE: &str = "queues";
/// The last directory that was set aside.
const DAMAGED: &str = "queues.damaged";
/// An incomplete salvage.
const SALVAGING: &str = "queues.salvaging";
/// A complete salvage that is about to be put to use.
const SALVAGED: &str = "queues.salvaged";
/// Entries that other programs left among the files. The node never deletes them.
const FOREIGN: &str = "queues.foreign";
const LOG: &str = "log";
const TREE: &str = "state";

/// The free space that the node in `data_dir` sets aside for its next compaction. Only reads, so the node may run.
///
/// # Errors
/// If the node has queue files, and their manifest cannot be read.
pub fn pending_compaction_bytes(data_dir: &Path) -> io::Result<u64> {
    let directory = data_dir.join(IN_USE).join(TREE);
    let read = || match lsm_files::exists(&directory)? {
        true => tree::pending_compaction_bytes(&directory),
        false => Ok(0),
    };
    // A running node may replace the manifest while it is read.
    read().or_else(|_replaced| read())
}

/// Counts the replicas in the files of a stopped node. This is an upper bound, because the log can still have entries
/// of replicas that recently moved away. Only reads.
///
/// # Errors
/// If the node has queue files, and they cannot be read.
pub fn stored_replica_count(data_dir: &Path) -> io::Result<usize> {
    let directory = data_dir.join(IN_USE);
    let mut replicas = BTreeSet::new();
    if directory.join(LOG).try_exists()? {
        let segments = SegmentDirectory::new(directory.join(LOG));
        replicas.extend(ReadableLog::scan(&segments)?.replicas());
    }
    if lsm_files::exists(&directory.join(TREE))? {
        let prefix = own_key(REPLICA, &[]);
        let keys = tree::readable_keys(&directory.join(TREE), &own_key(REPLICA + 1, &[]))?;
        let ids = keys.iter().filter(|key| key.starts_with(&prefix)).filter_map(|key| key.last_chunk());
        replicas.extend(ids.map(|id| u64::from_be_bytes(*id)));
    }
    Ok(replicas.len())
}

pub(super) struct QueueFiles {
    pub(super) data_dir: PathBuf,
    pub(super) budget: SpaceBudget,
    pub(super) cache_bytes: u64,
}

impl QueueFiles {
    fn path(&self, name: &str) -> PathBuf {
        self.data_dir.join(name)
    }

    pub(super) fn exist(&self) -> bool {
        self.path(IN_USE).exists() || self.path(SALVAGED).exists()
    }

    pub(super) fn open(&self) -> io::Result<(Arc<dyn SegmentFiles>, Arc<dyn Tree>)> {
        let directory = self.path(IN_USE);
        if !directory.try_exists()? && self.path(SALVAGED).try_exists()? {
            self.rename(SALVAGED, IN_USE)?;
        }
        self.remove_unused_salvage()?;
        let log = directory.join(LOG);
        fs::create_dir_all(&log).map_err(file_error(&log))?;
        let segments = SegmentDirectory::new(log.clone());
        // The tree is created before the first segment.
        if !segments.list()?.is_empty() {
            lsm_files::read_manifest(&directory.join(TREE))?;
        }
        foreign_files::move_aside(&directory.join(TREE), &self.path(FOREIGN))?;
        let tree = LsmTree::open(&directory.join(TREE), self.budget.clone(), self.cache_bytes)?;
        sync_parent(&log).and_then(|()| sync_parent(&directory)).map_err(file_error(&directory))?;
        Ok((Arc::new(segments), Arc::new(tree)))
    }

    /// Makes way for replicas that are rebuilt from other nodes. The damaged files stay if there is room for both.
    pub(super) fn set_aside(&self) -> io::Result<()> {
        self.remove_unused_salvage()?;
        self.move_to_damaged()?;
        let aside = self.path(DAMAGED);
        tracing::warn!(path = %aside.display(), "damaged queues are set aside, and rebuilt from the other replicas");
        let tables = lsm_files::list_table_paths(&aside.join(TREE))?;
        let tree_bytes: u64 = tables.iter().flat_map(fs::metadata).map(|file| file.len()).sum();
        if self.budget.room_bytes() / 2 < tree_bytes {
            tracing::warn!(path = %aside.display(), "deleting the damaged queues, because the rebuild needs the space");
            self.remove(DAMAGED)?;
        }
        Ok(())
    }

    /// Prepares a new directory for the next [`Self::open`]. The damaged files are only read and renamed, so after a
    /// crash or an error the salvage can be repeated.
    pub(super) fn salvage(&self, rebuild: &dyn Fn(&SalvageSource<'_>) -> io::Result<()>) -> io::Result<()> {
        if !self.path(IN_USE).try_exists()? {
            return Ok(());
        }
        self.remove_unused_salvage()?;
        if let Err(error) = self.write_salvage(rebuild) {
            self.remove_unused_salvage()?;
            return Err(error);
        }
        self.rename(SALVAGING, SALVAGED)?;
        self.move_to_damaged()?;
        let aside = self.path(DAMAGED);
        tracing::warn!(path = %aside.display(), "damaged queues are set aside after a recovery");
        Ok(())
    }

    fn write_salvage(&self, rebuild: &dyn Fn(&SalvageSource<'_>) -> io::Result<()>) -> io::Result<()> {
        let target = self.path(SALVAGING).join(TREE);
        let copy = LsmTree::open(&target, self.budget.clone(), self.cache_bytes)?;
        let is_tree_intact = tree::copy_readable(&self.path(IN_USE).join(TREE), &copy)?;
        let log = self.path(IN_USE).join(LOG);
        fs::create_dir_all(&log)?;
        let source = SalvageSource { log: &SegmentDirectory::new(log), tree: Arc::new(copy), is_tree_intact };
        rebuild(&source)?;
        source.tree.flush()?;
        sync_parent(&target)
    }

    fn move_to_damaged(&self) -> io::Result<()> {
        self.budget.set_uncompacted_bytes(0);
        if !self.path(IN_USE).try_exists()? {
            return Ok(());
        }
        self.remove(DAMAGED)?;
        self.rename(IN_USE, DAMAGED)
    }

    fn remove_unused_salvage(&self) -> io::Result<()> {
        self.remove(SALVAGING)?;
        self.remove(SALVAGED)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let to = self.path(to);
        fs::rename(self.path(from), &to).and_then(|()| sync_parent(&to)).map_err(file_error(&to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.path(name);
        match fs::remove_dir_all(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(file_error(&path)),
        }
    }
}
