//! Verifies backups, and restores them into a new cluster.
//!
//! A backup is a snapshot file, which holds the replicated state at one log index under a checksum, plus an optional
//! attachment. The snapshot's membership does not apply to a new cluster. [`restore`] therefore builds the data
//! directory of a former member, and turns it into a single-node cluster with [`crate::recovery::recover`].

use std::fs;
use std::io::{self, BufRead, Read, Seek as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::entries::nodes::FOUNDER_NODE_ID;
use crate::entries::raft::LogId;
use crate::interface::disk_space::{DiskProbe as _, DiskReserve, StatvfsProbe};
use crate::interface::error::ClusterStartError;
use crate::interface::replica::{RestoreError, SnapshotView};
use crate::recovery::attachment::{self, Attachment, BackupBytes};
use crate::recovery::recover::{Copied, Recovered, unsafe_new_cluster};
use crate::storage::disk::DiskGuard;
use crate::storage::files::{io_error, sync_parent};
use crate::storage::identity::{DataDir, NodeIdentity};
use crate::storage::log_store::OfflineLog;
use crate::storage::ownership::FileOwner;
use crate::storage::snapshot::format::{FormatError, Verified};
use crate::storage::snapshot::store::SnapshotStore;

/// Why a backup cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is truncated, modified, from a newer version, or not a backup.
    #[error("{}: {rule}", path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// The requirement that the file violates.
        rule: String,
    },
    /// The replica cannot decode the file's content.
    #[error("{}: {error}", path.display())]
    Content {
        /// The file.
        path: PathBuf,
        /// The replica's error.
        error: RestoreError,
    },
    /// The target directory is not empty.
    #[error("{} must be empty or not exist: a backup is restored into a new cluster", .0.display())]
    NotEmpty(PathBuf),
    /// The disk has no room for the restored data.
    #[error("the backup does not fit on the disk: {reason}")]
    NoRoom {
        /// The sizes, or the write that has failed.
        reason: String,
    },
    /// The directory could not be made.
    #[error(transparent)]
    Start(#[from] ClusterStartError),
}

/// The plaintext of an open backup.
#[derive(Clone, Copy)]
pub struct BackupSource<'a> {
    /// A file that starts with the backup's snapshot. For an encrypted backup, it has no name and no attachment.
    pub file: &'a fs::File,
    /// The whole backup.
    pub whole: &'a dyn BackupBytes,
    /// The name to use in errors.
    pub path: &'a Path,
}

impl<'a> BackupSource<'a> {
    /// A backup that is not encrypted.
    #[must_use]
    pub fn plain(file: &'a fs::File, path: &'a Path) -> Self {
        Self { file, whole: file, path }
    }
}

/// The metadata of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupFacts {
    /// The cluster from which the backup was taken.
    pub cluster_id: String,
    /// The last log entry that the backup covers.
    pub log_index: u64,
    /// Size of the file.
    pub bytes: u64,
}

/// Verifies a backup's checksums, then passes its state and its attachment to `content`.
///
/// # Errors
/// If the file is invalid, or `content` fails.
pub fn verify(
    source: BackupSource<'_>,
    content: impl FnOnce(&mut dyn Read, Option<&mut dyn BufRead>) -> Result<(), RestoreError>,
) -> Result<BackupFacts, BackupError> {
    let BackupSource { whole, path, .. } = source;
    let (verified, attachment) = open(source)?;
    read(path, (&verified, attachment.as_ref()), content)?;
    let log_index = verified.header.last_log_id.map_or(0, |id| LogId::from(id).index);
    let bytes = whole.size().map_err(io_error("read", path))?;
    Ok(BackupFacts { cluster_id: verified.header.cluster_id, log_index, bytes })
}

/// Where a backup is restored to.
#[derive(Debug, Clone, Copy)]
pub struct RestoreTarget<'a> {
    /// The storage directory of the node.
    pub storage: &'a Path,
    /// The owner of all restored files.
    pub owner: FileOwner,
    /// The name of a sibling directory to which existing data is moved. If `None`, `storage` must be empty.
    pub aside: Option<&'a str>,
}

/// Restores a backup as the storage directory of a new single-node cluster, without the old cluster's nodes. An
/// interrupted restore leaves the directory unchanged. The partial result stays in a sibling directory that other users
/// cannot read, and the next attempt removes it.
///
/// `content` reads the state and the attachment, and may return a replacement for the state. If there is an attachment,
/// `unpack` then extracts it into the new directory.
///
/// # Errors
/// See [`BackupError`]. The directory is left unchanged.
pub fn restore(
    target: RestoreTarget<'_>,
    backup: BackupSource<'_>,
    content: impl FnOnce(
        &mut dyn Read,
        Option<&mut dyn BufRead>,
    ) -> Result<Option<Box<dyn SnapshotView>>, RestoreError>,
    unpack: impl FnOnce(&Path, &mut dyn BufRead) -> io::Result<()>,
) -> Result<Recovered, BackupError> {
    let RestoreTarget { storage, owner, aside } = target;
    // The path may be a symlink to a larger disk, which must be preserved.
    let storage = &match fs::canonicalize(storage) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => storage.to_owned(),
        found => found.map_err(io_error("find", storage))?,
    };
    let is_empty = match fs::read_dir(storage) {
        Ok(mut entries) => entries.next().is_none(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => true,
        Err(error) => return Err(io_error("read", storage)(error).into()),
    };
    let aside = aside.filter(|_| !is_empty).map(|name| storage.with_file_name(name));
    if !is_empty && aside.is_none() {
        return Err(BackupError::NotEmpty(storage.to_owned()));
    }
    // The lock prevents moving the directory of a running node.
    let _old = aside.as_ref().map(|_| DataDir::lock(storage)).transpose()?;
    let (verified, attachment) = open(backup)?;
    let replaced = read(backup.path, (&verified, attachment.as_ref()), content)?;
    let unfinished = storage.with_extension("restoring");
    remove(&unfinished)?;
    let made = create_member_directory(
        &unfinished,
        backup.path,
        &verified,
        replaced.as_deref().unwrap_or(&Copied(&verified)),
    )
    .and_then(|()| {
        let unpacked = attachment.map_or(Ok(()), |it| unpack(&unfinished, &mut it.read()));
        Ok(unpacked.map_err(io_error("write the queues to", &unfinished))?)
    })
    .and_then(|()| Ok(unsafe_new_cluster(&unfinished, owner)?))
    .and_then(|recovered| {
        put_in_place(&unfinished, storage, aside.as_deref())
            .map_err(io_error("put in place", &unfinished))?;
        Ok(recovered)
    });
    made.map_err(|error| {
        let error = blame_full_disk(error, &unfinished, backup);
        // Removes the partial result, so that a full disk is no fuller than before.
        let _next_attempt_does_it = remove(&unfinished);
        error
    })
}

/// Not every step reports a lack of space as such, so this also looks at the disk that `unfinished` is on.
fn blame_full_disk(error: BackupError, unfinished: &Path, backup: BackupSource<'_>) -> BackupError {
    let is_full = || {
        let space = StatvfsProbe.measure(unfinished)?;
        let reserve_bytes = DiskReserve::new(space.total_bytes, None, None, 0).catalog_bytes;
        io::Result::Ok(space.free_bytes < reserve_bytes + attachment::snapshot_bytes(backup.whole)?)
    };
    match error {
        BackupError::Start(ClusterStartError::Io { source, .. })
            if source.kind() == io::ErrorKind::StorageFull =>
        {
            BackupError::NoRoom { reason: source.to_string() }
        }
        error if is_full().unwrap_or(false) => BackupError::NoRoom { reason: error.to_string() },
        error => error,
    }
}

fn remove(path: &Path) -> Result<(), ClusterStartError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(io_error("remove", path)(error)),
        _ => Ok(()),
    }
}

/// Renames `new` to `storage`. Existing data moves to `aside` in the same atomic step, so a node that starts at any
/// moment finds either the old or the new data.
fn put_in_place(new: &Path, storage: &Path, aside: Option<&Path>) -> io::Result<()> {
    let Some(aside) = aside else {
        return match fs::remove_dir(storage) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => fs::rename(new, storage).and_then(|()| sync_parent(storage)),
        };
    };
    fs::rename(new, aside)?;
    if renameat_with(CWD, aside, CWD, storage, RenameFlags::EXCHANGE).is_err() {
        // Fallback for file systems without atomic exchange.
        fs::rename(aside, new)?;
        fs::rename(storage, aside)?;
        fs::rename(new, storage)?;
    }
    sync_parent(storage)
}

fn open(
    BackupSource { mut file, whole, path }: BackupSource<'_>,
) -> Result<(Verified, Option<Attachment<'_>>), BackupError> {
    let mut open = || -> Result<_, FormatError> {
        let attachment = Attachment::find(whole)?;
        let snapshot_bytes = attachment::snapshot_bytes(whole)?;
        file.rewind()?;
        Ok((Verified::within(file.try_clone()?, snapshot_bytes)?, attachment))
    };
    open().map_err(|error| BackupError::Invalid { path: path.to_owned(), rule: error.to_string() })
}

fn read<T>(
    path: &Path,
    (verified, attachment): (&Verified, Option<&Attachment<'_>>),
    content: impl FnOnce(&mut dyn Read, Option<&mut dyn BufRead>) -> Result<T, RestoreError>,
) -> Result<T, BackupError> {
    let mut body = verified.body().map_err(io_error("read", path))?;
    let mut attached = attachment.map(Attachment::read);
    content(&mut body, attached.as_mut().map(|it| it as _))
        .map_err(|error| BackupError::Content { path: path.to_owned(), error })
}

/// Creates the directory of a member of the old cluster that has the snapshot and no later log entries.
fn create_member_directory(
    directory: &Path,
    backup: &Path,
    verified: &Verified,
    state: &dyn SnapshotView,
) -> Result<(), BackupError> {
    let header = &verified.header;
    let invalid = |rule: String| BackupError::Invalid { path: backup.to_owned(), rule };
    let covered = header.last_log_id.map(LogId::from);
    let covered = covered.ok_or_else(|| invalid("it must cover at least one log entry".to_owned()))?;
    let members = header.membership.iter().flat_map(|membership| &membership.peers);
    let node_id = members.map(|peer| peer.node_id).min().unwrap_or(FOUNDER_NODE_ID);
    let data_dir = DataDir::lock(directory)?;
    let guard = DiskGuard::new(Arc::new(StatvfsProbe), directory, None)
        .map_err(io_error("measure free space of", directory))?;
    let snapshots = SnapshotStore::for_cluster(directory, &header.cluster_id, node_id, Arc::new(guard))?;
    snapshots.build(header.clone(), state).map_err(|error| invalid(error.to_string()))?;
    OfflineLog::open(&directory.join("log"), Some(&covered))?;
    let mut identity = NodeIdentity::new(&header.cluster_id, node_id);
    identity.initialized = true;
    data_dir.save_identity(&identity)?;
    Ok(())
}
