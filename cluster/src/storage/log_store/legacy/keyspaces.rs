//! Verifies the storage engine's keyspaces before the engine opens them.
//!
//! The engine does not verify manifests, and deletes a keyspace that it cannot identify. A node could then start
//! without its vote. Snapshots keep the log short, so all tables are read in full.

use std::fs;
use std::io;
use std::path::Path;

use super::mark;
use crate::storage::files::{damaged_file, file_error};
use crate::storage::lsm_files;

/// The content of the engine's `version` file.
const ENGINE_VERSION: &[u8] = b"FJL\x03";

/// Changes nothing on disk. Errors name the damaged file.
pub(super) fn verify(log: &Path) -> io::Result<()> {
    // Until the first entry is on disk, missing files may be the result of a crash during creation.
    let is_in_use = mark::stated(log).is_some_and(|next| next > 0);
    let version = log.join("version");
    if !log.exists() || !is_in_use && !version.exists() {
        return Ok(());
    }
    if fs::read(&version).map_err(file_error(&version))? != ENGINE_VERSION {
        return Err(damaged_file(&version, "unknown content"));
    }
    // The engine needs its lock file, which holds no data.
    let lock = log.join("lock");
    fs::File::options().append(true).create(true).open(&lock).map_err(file_error(&lock))?;
    let keyspaces = log.join("keyspaces");
    for entry in fs::read_dir(&keyspaces).map_err(file_error(&keyspaces))? {
        let keyspace = entry?.path();
        if keyspace.is_dir() && (is_in_use || lsm_files::exists(&keyspace)?) {
            for table in lsm_files::read_manifest(&keyspace)? {
                table.verify()?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::log_store::LogStore;
    use crate::storage::test_damage::{FileDamage, files_below};

    #[test]
    fn a_damaged_keyspace_file_is_named_and_nothing_is_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("log");
        // The second opening removes outdated manifests.
        for _ in 0..2 {
            LogStore::open_legacy(&log).unwrap().close();
        }
        mark::Mark::open(&log, Some(0)).unwrap();
        let mut files = files_below(&log.join("keyspaces"));
        files.push(log.join("version"));
        assert!(files.len() >= 8, "{files:?}");
        for path in &files {
            for damage in FileDamage::ALL {
                let original = damage.apply(path);
                let error = LogStore::open_legacy(&log).err().unwrap().to_string();
                assert!(error.contains(path.to_str().unwrap()), "{damage:?} {path:?}: {error}");
                fs::write(path, original).unwrap();
            }
        }
        verify(&log).unwrap();
    }
}
