//! Makes renamed files survive a power loss.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

/// The directory that contains `path`.
pub(crate) fn parent_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Fsyncs the directory that contains `path`. Does nothing where that is impossible: in a directory that the user may
/// write but not read, and on some network file systems.
pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(parent_of(path)).and_then(|directory| directory.sync_all()).or_else(|error| {
        match error.kind() {
            ErrorKind::PermissionDenied | ErrorKind::InvalidInput | ErrorKind::Unsupported => Ok(()),
            _ => Err(error),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_file_name_is_in_the_current_directory_and_a_missing_directory_is_an_error() {
        sync_parent(Path::new("backup")).unwrap();
        assert_eq!(sync_parent(Path::new("missing/backup")).unwrap_err().kind(), ErrorKind::NotFound);
    }
}
