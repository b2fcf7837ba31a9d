//! Turns the errors of `lsm-tree`, which name no file, into errors that do.

use std::io;
use std::path::Path;
use std::sync::OnceLock;

use lsm_tree::{AbstractTree as _, AnyTree, Table};

use crate::partitions::environment::damaged;
use crate::storage::lsm_files::TableFile;

/// How many tables are searched after a failed read, which blocks the partitions' thread.
const SUSPECTS_MAX: usize = 16;

/// Explains the errors of one tree, and remembers the first damage.
pub(super) struct TreeErrors {
    tree: AnyTree,
    damage: OnceLock<String>,
}

impl TreeErrors {
    pub(super) fn new(tree: AnyTree) -> TreeErrors {
        TreeErrors { tree, damage: OnceLock::new() }
    }

    /// Fails once damage has been found.
    pub(super) fn check(&self) -> io::Result<()> {
        self.damage.get().map_or(Ok(()), |damage| Err(damaged(damage)))
    }

    /// For a read that failed at or just after `key`.
    pub(super) fn of_read(&self, error: lsm_tree::Error, key: &[u8]) -> io::Error {
        let version = self.tree.current_version();
        let mut suspects: Vec<_> =
            version.iter_tables().filter(|table| &table.metadata.key_range.max()[..] >= key).collect();
        suspects.sort_by_key(|table| table.metadata.key_range.min().clone());
        self.note(error, suspects.into_iter().take(SUSPECTS_MAX))
    }

    /// For a flush or compaction.
    pub(super) fn of_job(&self, error: lsm_tree::Error) -> io::Error {
        self.note(error, self.tree.current_version().iter_tables())
    }

    fn note<'a>(&self, error: lsm_tree::Error, suspects: impl Iterator<Item = &'a Table>) -> io::Error {
        if may_be_damage(&error)
            && let Err(known) = self.check()
        {
            return known;
        }
        let error = explain(error, &self.tree.tree_config().path, suspects.map(TableFile::from));
        if error.kind() == io::ErrorKind::InvalidData {
            self.damage.get_or_init(|| error.to_string());
        }
        error
    }
}

/// Whether the content of a file can be the cause of `error`.
pub(super) fn may_be_damage(error: &lsm_tree::Error) -> bool {
    use io::ErrorKind::{InvalidData, InvalidInput, NotFound, UnexpectedEof};

    let lsm_tree::Error::Io(error) = error else { return true };
    matches!(error.kind(), InvalidData | InvalidInput | NotFound | UnexpectedEof)
}

/// If damage can be the cause of `error`, looks for the damaged file among `suspects`.
pub(super) fn explain(
    error: lsm_tree::Error,
    directory: &Path,
    mut suspects: impl Iterator<Item = TableFile>,
) -> io::Error {
    let is_suspicious = may_be_damage(&error);
    let directory = directory.display();
    let error = match error {
        lsm_tree::Error::Io(error) => io::Error::new(error.kind(), format!("{directory}: {error}")),
        other => damaged(format_args!("a file in {directory} is damaged: {other}")),
    };
    if !is_suspicious {
        return error;
    }
    suspects.find_map(|table| table.verify().err()).unwrap_or(error)
}
