//! Writes `admin.token` without losing the token that the file held before.
//!
//! Backups contain only the hashes of tokens, so the previous token may be the only way into a restored cluster.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use rookery_engine::input::file;

use super::secret_file::write_secret;
use crate::app::NodeStartError;
use crate::pki::files;

/// Saves `token` at `path`. A different token in that file is kept as `PATH.old-NUMBER`.
pub fn save_admin_token(path: &Path, token: &str) -> Result<(), NodeStartError> {
    if contains(path, token) {
        return Ok(());
    }
    if path.is_file() {
        let kept =
            set_aside(path).map_err(NodeStartError::system(format!("secret file {}", path.display())))?;
        tracing::warn!(
            kept = %kept.display(),
            "replacing the admin token file; use the kept token if you restore a backup of the previous cluster"
        );
    }
    write_secret(path, token)
}

fn contains(path: &Path, token: &str) -> bool {
    file::text(path).is_ok_and(|text| text.trim() == token.trim())
}

/// Renames the file instead of copying it, because the node may lack permission to read a file that root put there.
fn set_aside(path: &Path) -> io::Result<PathBuf> {
    let token = file::text(path).ok();
    let mut names = (1..u32::MAX).map(|number| {
        let mut name = path.as_os_str().to_owned();
        name.push(format!(".old-{number}"));
        PathBuf::from(name)
    });
    let kept = names.find(|name| !name.exists() || token.as_ref().is_some_and(|token| contains(name, token)));
    let kept = kept.ok_or(io::ErrorKind::AlreadyExists)?;
    if !kept.exists() {
        fs::rename(path, &kept)?;
    }
    if !kept.is_symlink() {
        let _owned_by_another_user = fs::set_permissions(&kept, Permissions::from_mode(files::SECRET));
    }
    Ok(kept)
}
