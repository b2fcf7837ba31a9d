//! The way back from each refusal of the storage to open.

use std::io;
use std::path::Path;

use rookery_cluster::ClusterStartError;
use rookery_cluster::recovery::damage;

use crate::domain::plain_text::shell_word;
use crate::store::STORAGE_DIRECTORY;

/// The commands that bring a node back, with its data directory filled in.
struct RepairCommands {
    rejoin: String,
    recover: String,
    restore: String,
}

impl RepairCommands {
    fn new(storage: &Path) -> Self {
        let storage = std::path::absolute(storage).unwrap_or_else(|_| storage.to_owned());
        let data_dir = storage.parent().filter(|_| storage.ends_with(STORAGE_DIRECTORY)).unwrap_or(&storage);
        let data_dir = shell_word(&data_dir.to_string_lossy());
        Self {
            rejoin: format!(
                "If the cluster's other members have a quorum, run `rookery node rejoin --data-dir {data_dir}` and \
                 start this node with --join"
            ),
            recover: format!("rookery cluster recover --unsafe-new-cluster --from {data_dir}"),
            restore: format!("`rookery backup restore FILE --to {data_dir} --replace`"),
        }
    }

    fn for_damage(&self) -> String {
        let Self { rejoin, recover, .. } = self;
        format!(
            "{rejoin}. On a single node, or if no member is intact, `{recover} --accept-data-loss` keeps the catalog \
             up to the damage"
        )
    }
}

/// Tells the operator what to do about `error`. `None` if the error itself does. Blocks on disk.
pub(in crate::store) fn for_error(error: &ClusterStartError, storage: &Path) -> Option<String> {
    let commands = RepairCommands::new(storage);
    let RepairCommands { rejoin, recover, restore } = &commands;
    Some(match error {
        ClusterStartError::Duplicate(_) => return None,
        ClusterStartError::Locked { .. } => "Stop that process, or use another data directory".to_owned(),
        ClusterStartError::Peers { .. } => "Check --peer and --advertise-peer".to_owned(),
        ClusterStartError::RecoveryUnfinished { .. } => format!("The command is `{recover}`"),
        ClusterStartError::Io { .. } => {
            "Check the path, its owner and the free disk space, for example with `rookery doctor`".to_owned()
        }
        ClusterStartError::NothingToRecover { .. } => {
            format!("Check the path, or restore a backup with {restore}")
        }
        ClusterStartError::CredentialsInvalid { .. } => {
            format!("{rejoin}. Otherwise `{recover}` keeps the data and issues new certificates")
        }
        ClusterStartError::LogMissing { .. } => {
            format!("{rejoin}. Otherwise put the files back, or restore a backup with {restore}")
        }
        ClusterStartError::Log { .. }
        | ClusterStartError::SnapshotMissing { .. }
        | ClusterStartError::SnapshotInvalid { .. }
            if matches!(damage::find(storage), Ok(Some(_))) =>
        {
            commands.for_damage()
        }
        ClusterStartError::IdentityInvalid { .. }
        | ClusterStartError::Log { .. }
        | ClusterStartError::LogTruncated { .. }
        | ClusterStartError::SnapshotMissing { .. }
        | ClusterStartError::SnapshotInvalid { .. }
        | ClusterStartError::Restore { .. }
        | ClusterStartError::Raft { .. } => format!(
            "First rule out a full disk, a wrong file owner, and data written by a newer release. {rejoin}. Otherwise \
             restore a backup with {restore}"
        ),
    })
}

/// Describes any damage to the catalog's files, and the way back. Only reads, so the node may be running.
///
/// # Errors
/// If the files cannot be checked.
pub fn catalog_damage(data_dir: &Path) -> io::Result<Option<String>> {
    let storage = data_dir.join(STORAGE_DIRECTORY);
    let found = damage::find(&storage)?;
    Ok(found.map(|damage| format!("{damage}. {}", RepairCommands::new(&storage).for_damage())))
}
