//! The directory of snapshots.
//!
//! `<data_dir>/snapshots/<index>-<serial>.snap`, 20 and 10 digits: the last log index covered and a number that grows
//! with each file. The greatest pair is the newest. The two newest are kept.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use tokio::sync::watch;

use super::format::{self, SnapshotSize, Verified};
use crate::entries::raft::{LogId, Snapshot, SnapshotFile, SnapshotMeta};
use crate::entries::record::{self, SnapshotHeader};
use crate::interface::error::{ClusterStartError, NodeSnapshotError};
use crate::interface::replica::SnapshotView;
use crate::storage::disk::DiskGuard;
use crate::storage::files::{create_directory, io_error, sync_parent};

/// Complete snapshots kept: the newest and, for manual recovery, the one before.
const KEPT: usize = 2;

/// The snapshots of one node.
pub(crate) struct SnapshotStore {
    directory: PathBuf,
    cluster_id: String,
    node_id: u64,
    guard: Arc<DiskGuard>,
    state: Mutex<State>,
    attempts: watch::Sender<Attempts>,
    /// The temporary files of the snapshots that are being built.
    building: watch::Sender<BTreeSet<PathBuf>>,
    /// The progress of the snapshot that was begun last.
    written_bytes: AtomicU64,
    /// Asks the writers to stop.
    closing: AtomicBool,
    /// A change of the directory holds the read lock. True once the store is closed.
    closed: RwLock<bool>,
    #[cfg(test)]
    pub(crate) steps: super::steps::Steps,
}

#[derive(Default)]
struct State {
    current: Option<(SnapshotMeta, SnapshotFile)>,
    current_size: SnapshotSize,
    last_serial: u64,
    /// The snapshot that was verified on arrival and awaits installation. The next snapshot releases it.
    arrived: Option<(PathBuf, Verified)>,
}

/// The outcome of the attempts to build a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Attempts {
    /// The number of finished attempts.
    pub(crate) count: u64,
    /// The error of the last attempt, if it failed.
    pub(crate) failure: Option<NodeSnapshotError>,
}

/// A snapshot's log index and serial number, which order snapshots by age.
type Name = (u64, u64);

impl SnapshotStore {
    /// Opens the directory, removes incomplete files, and verifies the newest snapshot. Blocks on disk.
    ///
    /// # Errors
    /// When the newest snapshot is damaged, of a newer format or of another cluster.
    pub(crate) fn open(
        data_dir: &Path,
        cluster_id: &str,
        node_id: u64,
        guard: Arc<DiskGuard>,
    ) -> Result<(SnapshotStore, Option<Verified>), ClusterStartError> {
        let (store, names) = SnapshotStore::of(data_dir, cluster_id, node_id, guard)?;
        let Some(newest) = names.last() else { return Ok((store, None)) };
        let path = store.path(*newest);
        let invalid = |rule: String| ClusterStartError::SnapshotInvalid { path: path.clone(), rule };
        let verified = store.verify(&path).map_err(invalid)?;
        let meta = meta(&verified.header).map_err(|error| invalid(error.to_string()))?;
        let size = SnapshotSize::of(&path).map_err(io_error("read", &path))?;
        let file = SnapshotFile { path: path.clone(), snapshot_id: verified.header.snapshot_id.clone() };
        store.set_current(&mut store.state.lock(), (meta, file), size);
        Ok((store, Some(verified)))
    }

    /// Opens the directory without verifying the existing snapshots, which may belong to another cluster.
    pub(crate) fn for_cluster(
        data_dir: &Path,
        cluster_id: &str,
        node_id: u64,
        guard: Arc<DiskGuard>,
    ) -> Result<SnapshotStore, ClusterStartError> {
        SnapshotStore::of(data_dir, cluster_id, node_id, guard).map(|(store, _)| store)
    }

    fn of(
        data_dir: &Path,
        cluster_id: &str,
        node_id: u64,
        guard: Arc<DiskGuard>,
    ) -> Result<(SnapshotStore, Vec<Name>), ClusterStartError> {
        let directory = data_dir.join("snapshots");
        create_directory(&directory).map_err(io_error("create", &directory))?;
        let names = list(&directory, true).map_err(io_error("read", &directory))?;
        let last_serial = names.iter().map(|(_, serial)| *serial).max().unwrap_or(0);
        let store = SnapshotStore {
            directory,
            cluster_id: cluster_id.to_owned(),
            node_id,
            guard,
            state: Mutex::new(State { last_serial, ..State::default() }),
            attempts: watch::channel(Attempts::default()).0,
            building: watch::channel(BTreeSet::new()).0,
            written_bytes: AtomicU64::new(0),
            closing: AtomicBool::new(false),
            closed: RwLock::new(false),
            #[cfg(test)]
            steps: super::steps::Steps::default(),
        };
        Ok((store, names))
    }

    /// The newest complete snapshot.
    pub(crate) fn current(&self) -> Option<Snapshot> {
        let state = self.state.lock();
        state.current.as_ref().map(|(meta, file)| Snapshot { meta: meta.clone(), snapshot: file.clone() })
    }

    /// The last log entry that the newest snapshot covers.
    pub(crate) fn covered(&self) -> Option<LogId> {
        self.state.lock().current.as_ref().and_then(|(meta, _)| meta.last_log_id)
    }

    /// The index of [`Self::covered`].
    pub(crate) fn current_index(&self) -> Option<u64> {
        self.covered().map(|id| id.index)
    }

    /// The size of the newest snapshot; 0 if there is none.
    pub(crate) fn current_size(&self) -> SnapshotSize {
        self.state.lock().current_size
    }

    fn set_current(&self, state: &mut State, current: (SnapshotMeta, SnapshotFile), size: SnapshotSize) {
        (state.current, state.current_size) = (Some(current), size);
        self.guard.snapshot_bytes.store(size.file_bytes, Ordering::Relaxed);
    }

    /// The file of the newest snapshot.
    pub(crate) fn current_path(&self) -> Option<PathBuf> {
        self.state.lock().current.as_ref().map(|(_, file)| file.path.clone())
    }

    /// Watches the attempts to make a snapshot.
    pub(crate) fn attempts(&self) -> watch::Receiver<Attempts> {
        self.attempts.subscribe()
    }

    /// The bytes written so far, if a snapshot is being built.
    pub(crate) fn progress_bytes(&self) -> Option<u64> {
        (!self.building.borrow().is_empty()).then(|| self.written_bytes.load(Ordering::Relaxed))
    }

    /// Waits until a snapshot is being built.
    pub(crate) async fn until_building(&self) {
        // The sender lives in `self`, so this cannot fail.
        let _ = self.building.subscribe().wait_for(|files| !files.is_empty()).await;
    }

    /// Writes a snapshot and makes it the newest. Fills in the header's cluster ID and snapshot ID. Blocks on disk.
    pub(crate) fn build(
        &self,
        mut header: SnapshotHeader,
        view: &dyn SnapshotView,
    ) -> Result<Snapshot, NodeSnapshotError> {
        let result = self.guard.check().map_err(full).and_then(|()| {
            let name = self.next_name(header.last_log_id.map_or(0, |id| id.index));
            header.cluster_id.clone_from(&self.cluster_id);
            header.snapshot_id = format!("{}-{}-{}", self.node_id, name.0, name.1);
            self.write(name, &header, view).map_err(|error| match error.kind() {
                io::ErrorKind::StorageFull => {
                    self.guard.refresh();
                    self.guard.check().err().map_or_else(|| write_error(&error), full)
                }
                _ => write_error(&error),
            })
        });
        match &result {
            Err(error) if self.closing.load(Ordering::Acquire) => {
                tracing::debug!(%error, "snapshot cancelled because the node is shutting down");
            }
            Err(error) => tracing::warn!(%error, "cannot write a snapshot; keeping the previous one"),
            Ok(_) => {}
        }
        self.attempts.send_modify(|attempts| {
            attempts.count += 1;
            attempts.failure = result.as_ref().err().cloned();
        });
        result
    }

    fn write(&self, name: Name, header: &SnapshotHeader, view: &dyn SnapshotView) -> io::Result<Snapshot> {
        let meta = meta(header).map_err(io::Error::other)?;
        let temporary = self.path(name).with_extension("tmp");
        let open = self.writing()?;
        let file = File::create(&temporary)?;
        self.written_bytes.store(0, Ordering::Relaxed);
        self.building.send_if_modified(|files| files.insert(temporary.clone()));
        // The lock is not held while the content is written, so that `close` does not wait for a slow disk.
        drop(open);
        let limits = format::WriteLimits {
            guard: &self.guard,
            stop: &self.closing,
            written_bytes: &self.written_bytes,
        };
        let written = format::write(file, header, view, limits);
        // If the store was closed meanwhile, `close` has removed the file.
        let _open = self.writing()?;
        let published = written.and_then(|()| self.publish(&temporary, name, meta, &header.snapshot_id));
        if published.is_err() {
            // Free the partial file's space now. If this fails, the next start removes the file.
            let _absent = std::fs::remove_file(&temporary);
        }
        self.building.send_if_modified(|files| files.remove(&temporary));
        published
    }

    /// Lets the caller change the directory while it holds the returned guard. An error when the store is closed.
    pub(super) fn writing(&self) -> io::Result<RwLockReadGuard<'_, bool>> {
        let closed = self.closed.read();
        if *closed { Err(io::Error::other(format::Stopped)) } else { Ok(closed) }
    }

    /// Aborts the snapshots that are being built and removes their files, without waiting for their writes. The store
    /// never touches the directory afterwards, so another process may use it. Blocks on disk.
    pub(crate) fn close(&self) {
        self.closing.store(true, Ordering::Release);
        let mut closed = self.closed.write();
        *closed = true;
        for temporary in self.building.send_replace(BTreeSet::new()) {
            // If this fails, the next start removes the file.
            let _absent = std::fs::remove_file(temporary);
        }
    }

    /// Gives a complete and synced file its final name and removes the snapshots that are no longer kept.
    fn publish(
        &self,
        temporary: &Path,
        name: Name,
        meta: SnapshotMeta,
        snapshot_id: &str,
    ) -> io::Result<Snapshot> {
        let path = self.path(name);
        let size = SnapshotSize::of(temporary)?;
        std::fs::rename(temporary, &path)?;
        sync_parent(&path)?;
        let file = SnapshotFile { path, snapshot_id: snapshot_id.to_owned() };
        let mut state = self.state.lock();
        state.arrived = None;
        if state.current.as_ref().is_none_or(|(current, _)| current.last_log_id <= meta.last_log_id) {
            self.set_current(&mut state, (meta.clone(), file.clone()), size);
        }
        drop(state);
        self.prune();
        Ok(Snapshot { meta, snapshot: file })
    }

    fn prune(&self) {
        let Ok(names) = list(&self.directory, false) else { return };
        for name in names.iter().rev().skip(KEPT) {
            let path = self.path(*name);
            if let Err(error) = std::fs::remove_file(&path) {
                tracing::warn!(path = %path.display(), %error, "cannot remove an old snapshot");
            }
        }
    }

    /// A new empty file that the next start removes.
    pub(super) fn create_temporary(&self) -> io::Result<(File, PathBuf)> {
        let _open = self.writing()?;
        let path = self.path(self.next_name(0)).with_extension("tmp");
        Ok((File::create(&path)?, path))
    }

    /// Durably adds a complete snapshot from another node to this store. Does nothing if it was already added.
    pub(crate) fn adopt(&self, meta: SnapshotMeta, file: &SnapshotFile) -> io::Result<Snapshot> {
        let _open = self.writing()?;
        let is_here = file.path.parent() == Some(&self.directory);
        if is_here && parse(&file.path).is_some() {
            return Ok(Snapshot { meta, snapshot: file.clone() });
        }
        let name = self.next_name(meta.last_log_id.map_or(0, |id| id.index));
        let temporary = self.path(name).with_extension("tmp");
        if is_here {
            std::fs::rename(&file.path, &temporary)?;
        } else {
            std::fs::copy(&file.path, &temporary)?;
        }
        File::open(&temporary)?.sync_all()?;
        self.publish(&temporary, name, meta, &file.snapshot_id)
    }

    /// Verifies a snapshot file, and checks that it belongs to this cluster.
    pub(crate) fn verify(&self, path: &Path) -> Result<Verified, String> {
        let verified = Verified::open(path).map_err(|error| error.to_string())?;
        let found = &verified.header.cluster_id;
        if found != &self.cluster_id {
            return Err(format!("it must belong to cluster {} (belongs to {found})", self.cluster_id));
        }
        Ok(verified)
    }

    /// Remembers that the snapshot at `path` has just been verified.
    pub(super) fn note_arrival(&self, path: PathBuf, verified: Verified) {
        self.state.lock().arrived = Some((path, verified));
    }

    /// As [`Self::verify`], but does not hash a snapshot again that has just arrived.
    pub(crate) fn verify_for_install(&self, path: &Path) -> Result<Verified, String> {
        let arrived = self.state.lock().arrived.take_if(|(arrived, _)| arrived.as_path() == path);
        arrived.map_or_else(|| self.verify(path), |(_, verified)| Ok(verified))
    }

    fn next_name(&self, index: u64) -> Name {
        let mut state = self.state.lock();
        state.last_serial += 1;
        (index, state.last_serial)
    }

    fn path(&self, name: Name) -> PathBuf {
        path_in(&self.directory, name)
    }
}

fn path_in(directory: &Path, (index, serial): Name) -> PathBuf {
    directory.join(format!("{index:020}-{serial:010}.snap"))
}

/// The log indexes and paths of a node's snapshots, oldest first. Only reads.
pub(crate) fn files(data_dir: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let directory = data_dir.join("snapshots");
    let names = if directory.try_exists()? { list(&directory, false)? } else { Vec::new() };
    Ok(names.into_iter().map(|name| (name.0, path_in(&directory, name))).collect())
}

/// Verifies a node's newest snapshot. Only reads.
pub(crate) fn read_newest(data_dir: &Path) -> Result<Option<Verified>, ClusterStartError> {
    let Some((_, path)) = files(data_dir).map_err(io_error("read", data_dir))?.pop() else { return Ok(None) };
    let verified = Verified::open(&path).map(Some);
    verified.map_err(|error| ClusterStartError::SnapshotInvalid { path, rule: error.to_string() })
}

fn full(below: crate::storage::disk::BelowReserve) -> NodeSnapshotError {
    NodeSnapshotError::StorageFull { free_bytes: below.free_bytes, reserve_bytes: below.reserve_bytes }
}

fn write_error(error: &io::Error) -> NodeSnapshotError {
    NodeSnapshotError::Write { reason: error.to_string() }
}

/// The names of the complete snapshots, in ascending order. With `clean`, also deletes temporary files.
fn list(directory: &Path, clean: bool) -> io::Result<Vec<Name>> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        let is_temporary = path.extension().is_some_and(|extension| extension == "tmp");
        if clean && is_temporary && parse(&path.with_extension("snap")).is_some() {
            std::fs::remove_file(&path)?;
        }
        names.extend(parse(&path));
    }
    names.sort_unstable();
    Ok(names)
}

fn parse(path: &Path) -> Option<Name> {
    let (index, serial) = path.file_name()?.to_str()?.strip_suffix(".snap")?.split_once('-')?;
    Some((index.parse().ok()?, serial.parse().ok()?))
}

/// Converts a snapshot header to openraft's metadata.
pub(crate) fn meta(header: &SnapshotHeader) -> Result<SnapshotMeta, record::RecordError> {
    Ok(SnapshotMeta {
        last_log_id: header.last_log_id.map(LogId::from),
        last_membership: record::stored_membership(header)?,
    })
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::entries::raft::LeaderId;
    use crate::interface::disk_space::StatvfsProbe;
    use crate::storage::snapshot::arriving::Arriving;

    /// A view that never finishes writing.
    struct Endless(mpsc::SyncSender<()>);

    impl SnapshotView for Endless {
        fn write(&self, sink: &mut dyn io::Write) -> io::Result<()> {
            loop {
                sink.write_all(&[0; 64])?;
                let _sent_already = self.0.try_send(());
            }
        }
    }

    struct Empty;

    impl SnapshotView for Empty {
        fn write(&self, _sink: &mut dyn io::Write) -> io::Result<()> {
            Ok(())
        }
    }

    fn files(store: &SnapshotStore) -> usize {
        std::fs::read_dir(&store.directory).unwrap().count()
    }

    #[test]
    fn closing_aborts_running_writes_and_rejects_new_ones() {
        let dir = tempfile::tempdir().unwrap();
        let guard = Arc::new(DiskGuard::new(Arc::new(StatvfsProbe), dir.path(), Some(0)).unwrap());
        let store = SnapshotStore::for_cluster(dir.path(), "c", 1, guard).unwrap();
        let (begun, begins) = mpsc::sync_channel(1);
        let build = |begun| store.build(SnapshotHeader::default(), &Endless(begun));
        let first = begun.clone();
        std::thread::scope(|scope| {
            let builder = scope.spawn(move || build(first));
            begins.recv().unwrap();
            assert_eq!(files(&store), 1, "it is being written");
            store.close();
            assert_eq!(files(&store), 0, "nothing is left when closing ends");
            assert!(matches!(builder.join().unwrap(), Err(NodeSnapshotError::Write { .. })));
        });

        assert!(matches!(build(begun), Err(NodeSnapshotError::Write { .. })));
    }

    /// A view that blocks like a hanging disk, until the test has met it twice at the barrier.
    struct Hanging(std::sync::Barrier);

    impl SnapshotView for Hanging {
        fn write(&self, _sink: &mut dyn io::Write) -> io::Result<()> {
            self.0.wait();
            self.0.wait();
            Ok(())
        }
    }

    #[test]
    fn closing_does_not_wait_for_a_hanging_write() {
        let dir = tempfile::tempdir().unwrap();
        let guard = Arc::new(DiskGuard::new(Arc::new(StatvfsProbe), dir.path(), Some(0)).unwrap());
        let store = SnapshotStore::for_cluster(dir.path(), "c", 1, guard).unwrap();
        let view = Hanging(std::sync::Barrier::new(2));
        std::thread::scope(|scope| {
            let builder = scope.spawn(|| store.build(SnapshotHeader::default(), &view).is_ok());
            view.0.wait();
            let before = (files(&store), store.progress_bytes().is_some());
            store.close();
            let after = (files(&store), store.progress_bytes().is_some());
            view.0.wait();
            assert_eq!((before, after), ((1, true), (0, false)));
            assert!(!builder.join().unwrap());
        });
        assert_eq!(files(&store), 0);
    }

    #[test]
    fn only_complete_snapshots_are_kept_and_a_closed_store_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let guard = Arc::new(DiskGuard::new(Arc::new(StatvfsProbe), dir.path(), Some(0)).unwrap());
        let open = || {
            let (store, newest) = SnapshotStore::open(dir.path(), "c", 1, Arc::clone(&guard)).unwrap();
            (Arc::new(store), newest.map(|newest| LogId::from(newest.header.last_log_id.unwrap()).index))
        };
        let log_id = |index| LogId::new(LeaderId { term: 1, node_id: 1 }, index);
        let sent = |index| {
            let elsewhere = tempfile::tempdir().unwrap();
            let leader = SnapshotStore::for_cluster(elsewhere.path(), "c", 2, Arc::clone(&guard)).unwrap();
            let header = SnapshotHeader { last_log_id: Some((&log_id(index)).into()), ..Default::default() };
            let made = leader.build(header, &Empty).unwrap();
            (std::fs::read(&made.snapshot.path).unwrap(), made.snapshot.snapshot_id)
        };
        let (store, _) = open();
        let arrive = |bytes: &[u8]| {
            let mut arriving = Arriving::begin(Arc::clone(&store)).unwrap();
            arriving.write(bytes).unwrap();
            arriving
        };
        let (bytes, id) = sent(7);
        drop(arrive(&bytes));
        assert!(arrive(&bytes[..bytes.len() - 1]).keep(Some(log_id(7)), &id).is_err(), "cut");
        assert!(arrive(&bytes).keep(Some(log_id(8)), &id).is_err(), "another one");
        assert_eq!((files(&store), store.current_index()), (0, None));

        let kept = arrive(&bytes).keep(Some(log_id(7)), &id).unwrap();
        assert_eq!((files(&store), store.current_index()), (1, Some(7)));
        store.adopt(kept.meta, &kept.snapshot).unwrap();
        let path = &kept.snapshot.path;
        std::fs::write(path, &bytes[1..]).unwrap();
        assert!(
            store.verify_for_install(path).is_ok(),
            "the first installation does not hash the file again"
        );
        assert!(store.verify_for_install(path).is_err() && store.verify(path).is_err());
        std::fs::write(path, &bytes).unwrap();
        assert_eq!(files(&store), 1, "it is there already");
        let (older, older_id) = sent(5);
        arrive(&older).keep(Some(log_id(5)), &older_id).unwrap();
        assert_eq!((files(&store), store.current_index()), (2, Some(7)), "an older one takes no place");

        let (newer, newer_id) = sent(9);
        let (late, mut later) = (arrive(&newer), arrive(&newer));
        store.close();
        assert!(late.keep(Some(log_id(9)), &newer_id).is_err());
        assert!(later.write(b"more").is_err() && Arriving::begin(Arc::clone(&store)).is_err());
        drop(later);
        assert_eq!(files(&store), 4, "the directory may be another process's now");
        let (store, newest) = open();
        assert_eq!((files(&store), newest), (2, Some(7)), "which removes what is not complete");
    }
}
