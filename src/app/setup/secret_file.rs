//! Writes secret files, and detects changes to them.
//!
//! Files are polled rather than watched, for the reasons given in [`super::certificates`].

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

use crate::app::{NodeStartError, file_access};
use crate::pki::files;

/// The poll interval. CLI commands read the same file, and are rejected until the node has reloaded it.
pub const FILE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Only this many bytes at the start of the file are compared.
const BYTES_MAX: u64 = 1024 * 1024;

/// A file that the node has read, and reads again when it changes.
#[derive(Clone)]
pub struct SecretFile {
    path: PathBuf,
    /// The digest of the content that was last reported as a change.
    reported: Option<[u8; 32]>,
    /// The digest of the content at the last poll.
    seen: Option<[u8; 32]>,
}

impl SecretFile {
    /// Call this before the file is first read, so that no change is missed.
    pub fn new(path: &Path) -> Self {
        let reported = digest(path);
        Self { path: path.to_owned(), reported, seen: reported }
    }

    /// Polls the file once, and returns the result of `read` if the file has changed. Both run on the blocking pool.
    pub async fn read_if_changed<T: Send + 'static>(
        &mut self,
        read: impl FnOnce(&Path) -> T + Send + 'static,
    ) -> Option<T> {
        let mut polled = self.clone();
        let polling =
            file_access::run(&self.path, move || (polled.poll().then(|| read(&polled.path)), polled));
        let (content, polled) = polling.await;
        *self = polled;
        content
    }

    /// Returns whether the file has changed. A change is reported only when two consecutive polls see the same
    /// content, so that a partially written secret is never used. A missing file is not a change.
    fn poll(&mut self) -> bool {
        let now = digest(&self.path);
        let is_steady = std::mem::replace(&mut self.seen, now) == now;
        let has_changed = is_steady && now.is_some() && now != self.reported;
        if has_changed {
            self.reported = now;
        }
        has_changed
    }
}

fn digest(path: &Path) -> Option<[u8; 32]> {
    // Skip pipes, which can be read only once.
    let file = path.is_file().then(|| File::open(path))?.ok()?;
    let mut content = Zeroizing::new(Vec::new());
    file.take(BYTES_MAX).read_to_end(&mut content).ok()?;
    Some(Sha256::digest(&content[..]).into())
}

/// Writes a secret atomically, readable by the owner only.
pub fn write_secret(path: &Path, secret: &str) -> Result<(), NodeStartError> {
    let line = Zeroizing::new([secret, "\n"].concat());
    files::replace(path, line.as_bytes(), files::SECRET)
        .map_err(NodeStartError::system(format!("secret file {}", path.display())))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_change_counts_once_and_only_when_it_is_complete() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        fs::write(&path, "old").unwrap();
        let mut file = SecretFile::new(&path);
        assert!(!file.poll());
        for part in ["", "n", "new"] {
            fs::write(&path, part).unwrap();
            assert!(!file.poll(), "{part:?}");
        }
        assert_eq!([file.poll(), file.poll()], [true, false]);
        fs::remove_file(&path).unwrap();
        assert_eq!([file.poll(), file.poll()], [false, false]);
    }
}
