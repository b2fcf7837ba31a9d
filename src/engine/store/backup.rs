//! Backups of the catalog, checked down to its records.

use std::fs::File;
use std::io::Read;
use std::path::Path;

pub use rookery_cluster::recovery::backup::BackupError;
use rookery_cluster::recovery::backup::{self, BackupFacts, RestoreTarget};
use rookery_cluster::{ClusterStartError, FileOwner, Formats, NodeSnapshotError, Recovered, SnapshotView};

use super::departure;
use super::open::{STORAGE_DIRECTORY, Store};
use super::replica::{View, read_catalog, state_hash};
use super::wire::SESSIONS_FORMAT;
use crate::domain::catalog::Catalog;

impl Store {
    /// Makes a snapshot and opens its file: everything that the cluster remembers, at the returned log index.
    ///
    /// # Errors
    /// Those of the snapshot.
    pub async fn backup(&self) -> Result<(u64, File), NodeSnapshotError> {
        self.node.backup().await
    }
}

/// What a backup holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupContent {
    /// What the file says about itself.
    pub facts: BackupFacts,
    /// Number of registries.
    pub registries: usize,
    /// Number of devices.
    pub devices: usize,
    /// Number of brokers.
    pub brokers: usize,
    /// Number of stored messages.
    pub stored_messages: u64,
    /// Of all records but sessions, which end with their cluster: equal for a backup and what was restored from it.
    pub hash: [u8; 32],
}

/// Reads a backup as a whole and checks every record, as a release of these formats.
///
/// # Errors
/// [`BackupError`], which names the rule.
pub fn verify(path: &Path, formats: Formats) -> Result<BackupContent, BackupError> {
    let mut content = Catalog::new();
    let facts = backup::verify(path, |body| {
        content = read_catalog(body, formats)?;
        Ok(())
    })?;
    let content = content.without_sessions();
    let (registries, devices, brokers) = content.counts();
    let (stored_messages, _) = content.stored_message_totals();
    Ok(BackupContent { facts, registries, devices, brokers, stored_messages, hash: state_hash(&content) })
}

/// Makes the data directory of the first node of a new cluster out of a backup, for a release of these formats. All
/// files get the owner of the directory. Existing storage is renamed to `aside`, beside its storage; without that name,
/// a directory in which something is stored is refused.
///
/// # Errors
/// [`BackupError`]; the directory's content is unchanged.
pub fn restore(
    path: &Path,
    data_dir: &Path,
    aside: Option<&str>,
    formats: Formats,
) -> Result<Recovered, BackupError> {
    let storage = data_dir.join(STORAGE_DIRECTORY);
    let using = |source| ClusterStartError::Io { action: "use", path: data_dir.to_owned(), source };
    let owner = FileOwner::of_node(data_dir, &storage).map_err(using)?;
    let check = |body: &mut dyn Read| {
        let catalog = read_catalog(body, formats)?;
        // The queues are not in a backup, and wills would tell of connections that ended long ago.
        let is_copied = catalog.partition_count() == 0 && !catalog.has_wills();
        let rest = || Box::new(View { catalog: catalog.without_sessions(), format: SESSIONS_FORMAT });
        Ok((!is_copied).then(|| rest() as Box<dyn SnapshotView>))
    };
    let target = RestoreTarget { storage: &storage, owner, aside };
    // Remove the mark first: it would make the next start empty the restored directory.
    let mark = departure::lift(data_dir).map_err(using)?;
    let restored = backup::restore(target, path, check);
    if restored.is_err() {
        mark.put_back().map_err(using)?;
    }
    restored
}
