//! The `rejoin` marker file, which makes a node whose data conflicts with its cluster join again as a new node.
//!
//! The old storage is moved aside rather than deleted, because it holds changes that no other node has.
//! A second marker, `rejoining`, outlasts restarts until the node has joined, and keeps it from founding a cluster.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use rookery_cluster::{MemberIdentity, StoppedNode, sync_parent, unused_path};

use super::markers::{self, StartMarker};
use crate::domain::catalog::Catalog;
use crate::domain::placement::{Placement, node_of};
use crate::domain::plain_text::shell_word;
use crate::store::STORAGE_DIRECTORY;
use crate::store::error::OpenError;

const MARKER: StartMarker = StartMarker::Rejoin;

/// Marks the directory of a node, which may be running.
///
/// # Errors
/// If the marker cannot be written. `NotFound` if this is not the data directory of a node.
pub fn mark(data_dir: &Path) -> io::Result<()> {
    if !data_dir.join(STORAGE_DIRECTORY).is_dir() {
        let reason = format!("it holds no {STORAGE_DIRECTORY}/, so it is not the data directory of a node");
        return Err(io::Error::new(io::ErrorKind::NotFound, reason));
    }
    MARKER.write(
        data_dir,
        &format!("the next start keeps {STORAGE_DIRECTORY}/ aside and joins as a new node\n"),
    )
}

/// Whether the marker exists.
///
/// # Errors
/// If the directory cannot be read.
pub fn is_marked(data_dir: &Path) -> io::Result<bool> {
    MARKER.exists(data_dir)
}

/// Moves the storage aside, then removes the marker. Returns the storage's new path, or `None` if an earlier
/// attempt has already moved it.
///
/// # Errors
/// If a node runs in the directory, or disk I/O fails. The next start tries again.
pub fn set_aside(data_dir: &Path) -> io::Result<Option<PathBuf>> {
    let storage = data_dir.join(STORAGE_DIRECTORY);
    let mut moved = None;
    let lock = storage.try_exists()?.then(|| StoppedNode::lock(&storage)).transpose();
    let lock = lock.map_err(|error| io::Error::other(OpenError::with_remedy(error, &storage)))?;
    // A repeated command must not make the empty storage of a waiting node pass for its old data.
    let is_waiting = StartMarker::Rejoining.exists(data_dir)?
        && matches!(MemberIdentity::of(&storage), Ok(None))
        && !markers::is_half_moved(&storage)?;
    if lock.is_some() && !is_waiting && is_marked(data_dir)? {
        let aside = unused_path(data_dir, &format!("{STORAGE_DIRECTORY}.aside"))?;
        // A symlink must keep leading to its disk, and a mount point cannot be renamed.
        let stays = storage.is_symlink() || markers::is_half_moved(&storage)?;
        moved = match stays || fs::rename(&storage, &aside).is_err() {
            true => MARKER.set_aside_within(&storage)?,
            false => Some(aside),
        };
    }
    sync_parent(&storage)?;
    if let Some(aside) = moved.clone().or_else(|| newest_aside(data_dir)).filter(|_| !is_waiting) {
        let relative = aside.strip_prefix(data_dir).unwrap_or(&aside);
        StartMarker::Rejoining.write(data_dir, &format!("{}\n", relative.display()))?;
    }
    MARKER.remove(data_dir)?;
    Ok(moved)
}

/// Finds the data that an interrupted start has moved.
fn newest_aside(data_dir: &Path) -> Option<PathBuf> {
    let storage = data_dir.join(STORAGE_DIRECTORY);
    let places =
        [(data_dir, format!("{STORAGE_DIRECTORY}.aside-")), (storage.as_path(), "aside-".to_owned())];
    let entries = places.iter().flat_map(|(directory, stem)| {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        entries.filter(move |entry| entry.file_name().to_string_lossy().starts_with(stem))
    });
    entries.max_by_key(|entry| entry.metadata().and_then(|it| it.modified()).ok()).map(|entry| entry.path())
}

/// A rejoin whose old data may still be needed.
#[derive(Debug)]
pub struct PendingRejoin {
    data_dir: PathBuf,
    /// The directory with the old data.
    pub aside: PathBuf,
    /// The member that the old data belongs to; `None` if its identity is unreadable.
    pub former: Option<MemberIdentity>,
    /// Whether the node had yet to be admitted when it started.
    pub is_waiting: bool,
}

impl PendingRejoin {
    /// Reads the marker. Ends the rejoin if the operator has put the old data back.
    ///
    /// # Errors
    /// If the marker cannot be read or removed.
    pub fn find(data_dir: &Path) -> io::Result<Option<Self>> {
        let Some(text) = StartMarker::Rejoining.read(data_dir)? else { return Ok(None) };
        let data_dir = std::path::absolute(data_dir)?;
        let aside = data_dir.join(text.trim_end());
        let (former, current) =
            (MemberIdentity::of(&aside), MemberIdentity::of(&data_dir.join(STORAGE_DIRECTORY)));
        let is_waiting = matches!(current, Ok(None));
        let is_moved = matches!(former, Ok(None));
        let former = former.ok().flatten();
        if !is_waiting && (is_moved || former == current.ok().flatten()) {
            return StartMarker::Rejoining.remove(&data_dir).map(|()| None);
        }
        Ok(Some(Self { data_dir, aside, former, is_waiting }))
    }

    /// Tells the operator how to return to the old data. The command does nothing once the node has been admitted.
    pub fn way_back(&self) -> String {
        if matches!(MemberIdentity::of(&self.aside), Ok(None)) {
            return format!("{} holds no member's data, so this node can only join", self.aside.display());
        }
        let [aside, storage] = [&self.aside, &self.data_dir.join(STORAGE_DIRECTORY)]
            .map(|path| shell_word(&path.to_string_lossy()));
        format!(
            "Keep the old data. To return to it, stop this node, run \
             `test ! -e {storage}/identity.json && mv {aside}/* {storage}/`, and start the node"
        )
    }

    /// Removes the marker.
    ///
    /// # Errors
    /// If the marker cannot be removed.
    pub fn finish(self) -> io::Result<()> {
        StartMarker::Rejoining.remove(&self.data_dir)
    }
}

/// Describes the partitions whose last replica is on `node_id`. They arise if several nodes rejoin at once.
pub(in crate::store) fn last_replicas(
    catalog: &Catalog,
    node_id: u64,
    members: &BTreeSet<u64>,
) -> Option<String> {
    let is_last = |placement: &&Placement| {
        let hosts = placement.voters.iter().map(|replica| u64::from(node_of(*replica)));
        hosts.filter(|host| members.contains(host)).eq([node_id])
    };
    let count = catalog.placements().iter().filter(is_last).count();
    (count > 0).then(|| {
        format!(
            "that data has the last replica of {count} of the partitions. To discard their sessions and messages, run \
             `rookery partition recover --accept-data-loss`"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_or_repeated_rejoin_still_points_at_the_old_data() {
        let dir = tempfile::tempdir().unwrap();
        let (storage, aside) = (dir.path().join(STORAGE_DIRECTORY), dir.path().join("raft.aside-1"));
        fs::create_dir(&storage).unwrap();
        mark(dir.path()).unwrap();
        fs::rename(&storage, &aside).unwrap();
        for _ in 0..2 {
            assert_eq!(set_aside(dir.path()).unwrap(), None);
            let pending = PendingRejoin::find(dir.path()).unwrap().unwrap();
            assert_eq!((pending.is_waiting, &pending.aside), (true, &aside));
            fs::create_dir_all(&storage).unwrap();
            mark(dir.path()).unwrap();
        }
    }

    #[test]
    fn the_storage_of_a_marked_directory_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(mark(dir.path()).unwrap_err().kind(), io::ErrorKind::NotFound);
        for round in 1..=2 {
            let storage = dir.path().join(STORAGE_DIRECTORY);
            fs::create_dir(&storage).unwrap();
            fs::write(storage.join("identity.json"), round.to_string()).unwrap();
            assert!(!is_marked(dir.path()).unwrap());
            mark(dir.path()).unwrap();
            assert!(is_marked(dir.path()).unwrap());
            let aside = set_aside(dir.path()).unwrap().unwrap();
            assert_eq!(fs::read_to_string(aside.join("identity.json")).unwrap(), round.to_string());
            assert!(!storage.exists() && !is_marked(dir.path()).unwrap());
        }
        fs::write(dir.path().join("rejoin"), "").unwrap();
        assert_eq!(set_aside(dir.path()).unwrap(), None, "cut off before the mark was taken away");
        assert!(!is_marked(dir.path()).unwrap());
    }
}
