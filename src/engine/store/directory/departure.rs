//! The `departed` marker file, which records that a node has permanently left its cluster.
//!
//! A removed node's ID is never accepted again, so its data is useless. The marker makes the next start empty the
//! storage and join as a new node. Without the marker, the node would wait forever.
//!
//! Releases before 0.8.0 wrote only a node name, and could write the marker into any node's directory. Such a marker
//! deletes nothing until the node's own log or its cluster confirms the removal.

use std::path::{Path, PathBuf};
use std::{fs, io};

use rookery_cluster::{ClusterStartError, MemberIdentity, StoppedNode};

use super::markers::{self, StartMarker};
use crate::store::error::OpenError;
use crate::store::{STORAGE_DIRECTORY, Store};

const MARKER: StartMarker = StartMarker::Departed;

/// Creates the marker for a node whose removal the cluster has confirmed.
///
/// # Errors
/// If the marker cannot be written.
pub fn mark(data_dir: &Path, name: &str, identity: &MemberIdentity) -> io::Result<()> {
    let MemberIdentity { cluster_id, node_id } = identity;
    let text = format!(
        "node {name} left its cluster; its next start empties {STORAGE_DIRECTORY}/ and joins as a new node\n\
         cluster_id: {cluster_id}\nnode_id: {node_id}\n"
    );
    MARKER.write(data_dir, &text)
}

fn marked_identity(text: &str) -> Option<MemberIdentity> {
    let field = |key: &str| text.lines().rev().find_map(|line| line.strip_prefix(key));
    let cluster_id = field("cluster_id: ")?.to_owned();
    Some(MemberIdentity { cluster_id, node_id: field("node_id: ")?.parse().ok()? })
}

fn marked_name(text: &str) -> Option<&str> {
    Some(text.strip_prefix("node ")?.rsplit_once(" left its cluster")?.0)
}

/// What a start did about the marker.
#[derive(Debug, PartialEq, Eq)]
pub enum DepartureOutcome {
    /// The marker does not apply to this node, for the given reason. The data is untouched.
    Ignored(&'static str),
    /// The node was removed, and its data is deleted.
    Emptied,
    /// The removal is unconfirmed, so the data is kept in this directory.
    SetAside(PathBuf),
}

enum Removal {
    Confirmed,
    Unconfirmed,
    Refuted(&'static str),
}

/// Acts on the marker, if there is one, and removes it. Blocks on disk.
///
/// Unreadable data is set aside only if the node `will_join` a cluster. Any other node would start empty.
///
/// # Errors
/// If a node runs in the directory, or a file cannot be read or moved. The next start tries again.
pub async fn settle(data_dir: &Path, will_join: bool) -> Result<Option<DepartureOutcome>, OpenError> {
    let storage = data_dir.join(STORAGE_DIRECTORY);
    settle_storage(data_dir, &storage, will_join)
        .await
        .map_err(|error| OpenError::with_remedy(error, &storage))
}

async fn settle_storage(
    data_dir: &Path,
    storage: &Path,
    will_join: bool,
) -> Result<Option<DepartureOutcome>, ClusterStartError> {
    let failed = |source| ClusterStartError::Io {
        action: "handle the `departed` marker in",
        path: data_dir.to_owned(),
        source,
    };
    if !MARKER.exists(data_dir).map_err(failed)? {
        return Ok(None);
    }
    let node = StoppedNode::lock(storage)?;
    let Some(text) = MARKER.read(data_dir).map_err(failed)? else { return Ok(None) };
    let removal = match MemberIdentity::of(storage) {
        Ok(Some(own)) if !markers::is_half_moved(storage).map_err(failed)? => judge(&text, &node, &own).await,
        identity => identity.map(|_| Removal::Unconfirmed),
    };
    let removal = if will_join { removal.unwrap_or(Removal::Unconfirmed) } else { removal? };
    let outcome = match removal {
        Removal::Refuted(reason) => DepartureOutcome::Ignored(reason),
        _ => match MARKER.set_aside_within(storage).map_err(failed)? {
            Some(aside) if matches!(removal, Removal::Unconfirmed) => DepartureOutcome::SetAside(aside),
            Some(aside) => delete_set_aside(&aside).map(|()| DepartureOutcome::Emptied).map_err(failed)?,
            None => DepartureOutcome::Emptied,
        },
    };
    MARKER.remove(data_dir).map_err(failed)?;
    Ok(Some(outcome))
}

async fn judge(text: &str, node: &StoppedNode, own: &MemberIdentity) -> Result<Removal, ClusterStartError> {
    const ANOTHER_NODE: Removal = Removal::Refuted("the marker names another node");
    let recorded = match (marked_identity(text), node.membership(own.node_id)) {
        (Some(marked), _) if marked != *own => return Ok(ANOTHER_NODE),
        (_, Ok(recorded)) if recorded.is_sole_member => {
            return Ok(Removal::Refuted("this node is the only member of its cluster"));
        }
        (Some(_), _) => return Ok(Removal::Confirmed),
        (None, recorded) => recorded?,
    };
    if marked_name(text).zip(recorded.name.as_deref()).is_some_and(|(marked, own)| marked != own) {
        return Ok(ANOTHER_NODE);
    }
    if recorded.is_removed {
        return Ok(Removal::Confirmed);
    }
    Ok(match node.ask_if_removed(&recorded).await {
        Some(true) => Removal::Confirmed,
        Some(false) => Removal::Refuted("the cluster has not removed this node"),
        None => Removal::Unconfirmed,
    })
}

/// The directories with data that was set aside, and the nodes that the data belonged to.
pub fn list_set_aside(data_dir: &Path) -> Vec<(PathBuf, MemberIdentity)> {
    let entries = fs::read_dir(data_dir.join(STORAGE_DIRECTORY)).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(MARKER.aside_stem()))
        .filter_map(|entry| Some((entry.path(), MemberIdentity::of(&entry.path()).ok()??)))
        .collect()
}

/// Deletes data that was set aside. The identity file outlasts the large files, so [`list_set_aside`] finds the
/// directory again after an interruption.
///
/// # Errors
/// If a file cannot be deleted.
pub fn delete_set_aside(aside: &Path) -> io::Result<()> {
    for entry in fs::read_dir(aside)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        }
    }
    fs::remove_dir_all(aside)
}

impl Store {
    /// Whether `member` belonged to this node's cluster, and its removal is committed.
    pub fn has_removed(&self, member: &MemberIdentity) -> bool {
        let is_same_cluster = self.status().borrow().cluster_id == member.cluster_id;
        is_same_cluster && self.node.has_removed(member.node_id)
    }
}
