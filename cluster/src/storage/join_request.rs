//! The ID of this node's join request, kept on disk until the node is a member.
//!
//! A node whose join is interrupted retries with the same request ID and gets the same Raft ID, so no Raft ID is
//! orphaned. The file is removed before the node first runs. A node with an empty log must never regain a Raft ID that
//! has voted, because it could vote twice and elect two leaders.

use std::path::{Path, PathBuf};

use rand::Rng;

use crate::interface::error::ClusterStartError;
use crate::storage::files::{io_error, sync_parent, write_atomically};

/// Length of a request's identifier in bytes.
pub(crate) const REQUEST_ID_BYTES: usize = 16;

/// Reads the request ID from the data directory, or creates and fsyncs a new one.
pub(crate) fn load_or_create(data_dir: &Path) -> Result<Vec<u8>, ClusterStartError> {
    let path = path(data_dir);
    match std::fs::read(&path) {
        Ok(id) if id.len() == REQUEST_ID_BYTES => Ok(id),
        // The file is written atomically, so this is not a partial write. A new ID is always safe.
        Ok(_other) => create(&path),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => create(&path),
        Err(error) => Err(io_error("read", &path)(error)),
    }
}

/// The identifier of a new request.
pub(crate) fn new_request_id() -> Vec<u8> {
    let mut id = vec![0; REQUEST_ID_BYTES];
    rand::rng().fill_bytes(&mut id);
    id
}

/// Makes sure that the identifier is never used again.
pub(crate) fn discard(data_dir: &Path) -> Result<(), ClusterStartError> {
    let path = path(data_dir);
    match std::fs::remove_file(&path) {
        Ok(()) => sync_parent(&path).map_err(io_error("sync", data_dir)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(io_error("remove", &path)(error)),
    }
}

fn create(path: &Path) -> Result<Vec<u8>, ClusterStartError> {
    let id = new_request_id();
    write_atomically(path, &id).map_err(io_error("write", path))?;
    Ok(id)
}

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("join.request")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identifier_stays_until_it_is_discarded() {
        let dir = tempfile::tempdir().unwrap();
        let first = load_or_create(dir.path()).unwrap();
        assert_eq!(load_or_create(dir.path()).unwrap(), first);
        discard(dir.path()).unwrap();
        discard(dir.path()).unwrap();
        assert_ne!(load_or_create(dir.path()).unwrap(), first);
    }
}
