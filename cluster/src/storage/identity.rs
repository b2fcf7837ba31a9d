//! The identity of this node: the identity file, and the lock on the data directory.
//!
//! `<data_dir>/identity.json` stores the cluster ID, the Raft ID, and how often the directory has been opened. The Raft
//! ID belongs to the directory, not to the node's name, so a node with an empty directory is a new node. A node that
//! kept its ID but lost its vote could vote twice and elect two leaders.

use std::fs::{File, OpenOptions, TryLockError};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rand::Rng;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::entries::nodes::FOUNDER_NODE_ID;
use crate::interface::error::ClusterStartError;
use crate::pki::PeerIdentity;
use crate::storage::files::{block_in_place, create_directory, io_error, write_atomically};

/// The newest format: the log may be in segments. Release 0.4.0 refuses such a directory before it touches the log.
const IDENTITY_FORMAT: u32 = 2;

/// The content of the identity file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeIdentity {
    format: u32,
    /// 32 random hexadecimal digits.
    pub(crate) cluster_id: String,
    /// Raft identifier.
    pub(crate) node_id: u64,
    /// How often the directory was opened by a process; distinguishes the commands of two processes.
    pub(crate) incarnation: u64,
    /// Whether the log has held a vote. From then on an empty log means data loss, not a new node.
    pub(crate) initialized: bool,
    /// Whether certificates were ever stored. From then on, missing certificates mean data loss.
    #[serde(default)]
    pub(crate) certified: bool,
}

/// The identity as it is stored. Release 0.3.0 ignores the checksum, and omits it when it rewrites the file.
#[derive(Serialize, Deserialize)]
struct StoredIdentity {
    #[serde(flatten)]
    identity: NodeIdentity,
    checksum: Option<String>,
}

impl NodeIdentity {
    fn checksum(&self) -> String {
        let NodeIdentity { format, cluster_id, node_id, incarnation, initialized, certified } = self;
        let fields = format!("{format} {cluster_id} {node_id} {incarnation} {initialized} {certified}");
        format!("{:016x}", xxh3_64(fields.as_bytes()))
    }

    /// The identity of a node that has just joined a cluster.
    pub(crate) fn new(cluster_id: &str, node_id: u64) -> NodeIdentity {
        NodeIdentity {
            format: IDENTITY_FORMAT,
            cluster_id: cluster_id.to_owned(),
            node_id,
            incarnation: 1,
            initialized: false,
            certified: false,
        }
    }

    /// The identity of a node that founds a cluster.
    pub(crate) fn found() -> NodeIdentity {
        NodeIdentity::new(&new_cluster_id(), FOUNDER_NODE_ID)
    }
}

/// A random identifier for a cluster: 32 hexadecimal digits.
pub(crate) fn new_cluster_id() -> String {
    let mut id = [0u8; 16];
    rand::rng().fill_bytes(&mut id);
    id.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The identity file of a running node, cached in memory.
#[derive(Debug)]
pub(crate) struct IdentityFile {
    data_dir: PathBuf,
    content: Mutex<NodeIdentity>,
}

impl IdentityFile {
    pub(crate) fn new(data_dir: &Path, content: NodeIdentity) -> IdentityFile {
        IdentityFile { data_dir: data_dir.to_owned(), content: Mutex::new(content) }
    }

    /// Whether the log has held a vote.
    pub(crate) fn is_initialized(&self) -> bool {
        self.content.lock().initialized
    }

    /// Durably closes the directory to releases that cannot read a log in segments.
    pub(crate) fn require_segment_log(&self) -> Result<(), ClusterStartError> {
        if self.content.lock().format < IDENTITY_FORMAT {
            self.change(|identity| identity.format = IDENTITY_FORMAT)?;
        }
        Ok(())
    }

    /// Updates the identity, fsyncs any change, and returns the result.
    pub(crate) fn change(
        &self,
        change: impl FnOnce(&mut NodeIdentity),
    ) -> Result<NodeIdentity, ClusterStartError> {
        let mut content = self.content.lock();
        let mut changed = content.clone();
        change(&mut changed);
        if changed != *content {
            block_in_place(|| save(&self.data_dir, &changed))?;
            *content = changed;
        }
        Ok(content.clone())
    }
}

/// Checks that no other process uses the data directory, without reading its contents.
///
/// # Errors
/// [`ClusterStartError::Locked`], or an error from opening the lock file.
pub fn check_unlocked(path: &Path) -> Result<(), ClusterStartError> {
    DataDir::lock(path).map(drop)
}

/// The locked data directory. The lock is released on drop, or when the process exits.
#[derive(Debug)]
pub(crate) struct DataDir {
    pub(crate) path: PathBuf,
    lock: File,
}

impl Drop for DataDir {
    fn drop(&mut self) {
        // Closing the file is not enough: a forked child holds a copy of the descriptor until it calls `exec`.
        let _closed_next = self.lock.unlock();
    }
}

impl DataDir {
    /// Locks the directory, creating it with mode 0700 if it is missing.
    pub(crate) fn lock(path: &Path) -> Result<DataDir, ClusterStartError> {
        create_directory(path).map_err(io_error("create", path))?;
        let lock_path = path.join("lock");
        let file = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&lock_path)
            .map_err(io_error("open", &lock_path))?;
        match file.try_lock() {
            Ok(()) => Ok(DataDir { path: path.to_owned(), lock: file }),
            Err(TryLockError::WouldBlock) => Err(ClusterStartError::Locked { path: path.to_owned() }),
            Err(TryLockError::Error(error)) => Err(io_error("lock", &lock_path)(error)),
        }
    }

    /// Reads the identity. `None` if the directory was never used.
    pub(crate) fn read_identity(&self) -> Result<Option<NodeIdentity>, ClusterStartError> {
        let identity = read(&self.path)?;
        if identity.is_none() {
            self.refuse_foreign_files()?;
        }
        Ok(identity)
    }

    /// Reads the identity and durably increments its incarnation. `None` if the directory was never used.
    pub(crate) fn open_identity(&self) -> Result<Option<NodeIdentity>, ClusterStartError> {
        refuse_unfinished_recovery(&self.path)?;
        let Some(mut identity) = self.read_identity()? else { return Ok(None) };
        identity.incarnation += 1;
        self.save_identity(&identity)?;
        Ok(Some(identity))
    }

    /// Writes the identity so that after a crash either the old or the new content is there.
    pub(crate) fn save_identity(&self, identity: &NodeIdentity) -> Result<(), ClusterStartError> {
        save(&self.path, identity)
    }

    fn identity_path(&self) -> PathBuf {
        identity_path(&self.path)
    }

    /// A log or snapshot without an identity file means that the identity file was lost, which is an error.
    fn refuse_foreign_files(&self) -> Result<(), ClusterStartError> {
        match ["log", "snapshots"].iter().map(|name| self.path.join(name)).find(|path| path.exists()) {
            None => Ok(()),
            Some(found) => Err(ClusterStartError::IdentityInvalid {
                path: self.identity_path(),
                rule: format!("it must exist next to {}", found.display()),
            }),
        }
    }
}

/// Reads the cluster and node ID of a directory without locking it. `None` if it belongs to no cluster yet.
pub(crate) fn membership_of(data_dir: &Path) -> Result<Option<PeerIdentity>, ClusterStartError> {
    let identity = read(data_dir)?;
    Ok(identity.map(|NodeIdentity { cluster_id, node_id, .. }| PeerIdentity { cluster_id, node_id }))
}

/// Whether the directory's log may never have held a vote. Does not lock the directory.
pub(crate) fn is_uninitialized(data_dir: &Path) -> bool {
    matches!(read(data_dir), Ok(Some(identity)) if !identity.initialized)
}

/// The path of the recovery plan. The file exists only while a recovery is unfinished.
pub(crate) fn recovery_plan_path(data_dir: &Path) -> PathBuf {
    data_dir.join("recover.json")
}

fn refuse_unfinished_recovery(data_dir: &Path) -> Result<(), ClusterStartError> {
    let path = recovery_plan_path(data_dir);
    if path.exists() { Err(ClusterStartError::RecoveryUnfinished { path }) } else { Ok(()) }
}

fn read(data_dir: &Path) -> Result<Option<NodeIdentity>, ClusterStartError> {
    let path = identity_path(data_dir);
    match std::fs::read(&path) {
        Ok(bytes) => parse(&path, &bytes).map(Some),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error("read", &path)(error)),
    }
}

fn identity_path(data_dir: &Path) -> PathBuf {
    data_dir.join("identity.json")
}

fn save(data_dir: &Path, identity: &NodeIdentity) -> Result<(), ClusterStartError> {
    let path = identity_path(data_dir);
    let stored = StoredIdentity { identity: identity.clone(), checksum: Some(identity.checksum()) };
    let bytes = serde_json::to_vec_pretty(&stored).expect("an identity is valid JSON");
    write_atomically(&path, &bytes).map_err(io_error("write", &path))
}

fn parse(path: &Path, bytes: &[u8]) -> Result<NodeIdentity, ClusterStartError> {
    let invalid = |rule: String| ClusterStartError::IdentityInvalid { path: path.to_owned(), rule };
    let StoredIdentity { identity, checksum } =
        serde_json::from_slice(bytes).map_err(|error| invalid(format!("it must be JSON: {error}")))?;
    if identity.format > IDENTITY_FORMAT {
        let rule = format!("its format is {}, newest known format is {IDENTITY_FORMAT}", identity.format);
        return Err(invalid(rule));
    }
    if checksum.is_some_and(|checksum| checksum != identity.checksum()) {
        return Err(invalid("it must match its checksum; the file is damaged".to_owned()));
    }
    Ok(identity)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn no_flipped_bit_changes_the_identity_unnoticed() {
        let directory = tempfile::tempdir().unwrap();
        let identity = NodeIdentity { certified: true, ..NodeIdentity::found() };
        save(directory.path(), &identity).unwrap();
        let path = identity_path(directory.path());
        let bytes = std::fs::read(&path).unwrap();
        for bit in 0..8 * bytes.len() {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(parse(&path, &flipped).ok().is_none_or(|parsed| parsed == identity), "bit {bit}");
        }
        let without_checksum = serde_json::to_vec(&identity).unwrap();
        assert_eq!(parse(&path, &without_checksum).unwrap(), identity);
    }

    #[test]
    fn each_open_increments_the_incarnation() {
        let dir = tempfile::tempdir().unwrap();
        let first = DataDir::lock(dir.path()).unwrap();
        assert_eq!(first.open_identity().unwrap(), None);
        let one = NodeIdentity::found();
        first.save_identity(&one).unwrap();
        let two = first.open_identity().unwrap().unwrap();
        assert_eq!((one.incarnation, two.incarnation), (1, 2));
        assert_eq!(one.cluster_id, two.cluster_id);
        assert_eq!(one.cluster_id.len(), 32);
    }

    #[test]
    fn a_new_directory_is_closed_to_others() {
        // The log and the snapshots hold secrets such as password hashes. Other users must not be able to read them,
        // even if the parent directory has the usual mode 0755.
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("raft");
        let _held = DataDir::lock(&path).unwrap();
        let mode = std::os::unix::fs::PermissionsExt::mode(&std::fs::metadata(&path).unwrap().permissions());
        assert_eq!(mode & 0o777, 0o700);
    }

    #[test]
    fn a_directory_in_use_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let _held = DataDir::lock(dir.path()).unwrap();
        let error = DataDir::lock(dir.path()).unwrap_err();
        assert_matches!(error, ClusterStartError::Locked { .. });
    }

    #[test]
    fn a_copy_of_the_lock_file_in_another_process_does_not_hold_the_directory() {
        let dir = tempfile::tempdir().unwrap();
        let held = DataDir::lock(dir.path()).unwrap();
        let _copy = held.lock.try_clone().unwrap();
        drop(held);
        DataDir::lock(dir.path()).unwrap();
    }

    #[test]
    fn a_lost_identity_is_not_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = DataDir::lock(dir.path()).unwrap();
        std::fs::create_dir(dir.path().join("log")).unwrap();
        let error = data_dir.open_identity().unwrap_err();
        assert_matches!(error, ClusterStartError::IdentityInvalid { .. });
    }

    #[test]
    fn an_identity_from_a_newer_version_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = DataDir::lock(dir.path()).unwrap();
        let mut identity = NodeIdentity::found();
        identity.format = 9;
        data_dir.save_identity(&identity).unwrap();
        let error = data_dir.open_identity().unwrap_err();
        assert!(error.to_string().contains("newest known format is 2"), "{error}");
    }
}
