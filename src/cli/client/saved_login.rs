//! Where `rookery login` keeps its token. Each endpoint has its own file, so a login is never sent to another server.
//! A context keeps its login in its own directory, because two forwarded ports can have the same address.

use std::fs::DirBuilder;
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use rookery_engine::domain::hex;
use sha2::{Digest as _, Sha256};
use tempfile::NamedTempFile;

use crate::arguments::context::ActiveContext;
use crate::durable::sync_parent;

/// The directory of the CLI's own files; `None` if the user has no home directory.
pub(crate) fn configuration_directory() -> Option<PathBuf> {
    let directory =
        |variable| std::env::var_os(variable).map(PathBuf::from).filter(|path| path.is_absolute());
    let configuration = directory("XDG_CONFIG_HOME").or_else(|| Some(directory("HOME")?.join(".config")))?;
    Some(configuration.join("rookery"))
}

/// The token file for an endpoint. The file name depends on the endpoint even in a context, whose file may be edited.
pub(super) fn path(endpoint: &str, context: Option<&ActiveContext>) -> Option<PathBuf> {
    let directory = match context {
        Some(context) => context.directory.clone(),
        None => configuration_directory()?.join("logins"),
    };
    Some(directory.join(file_name(endpoint)))
}

/// Whether a file has a name that [`path`] returns.
pub(crate) fn is_login(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".token"));
    name.is_some_and(|hash| hash.len() == 32 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

fn file_name(endpoint: &str) -> String {
    let endpoint = endpoint.trim_start_matches("https://").trim_end_matches('/').to_ascii_lowercase();
    format!("{}.token", hex::encode(&Sha256::digest(endpoint)[..16]))
}

/// Creates the directory of `path`, and a temporary file with mode 0600 in it.
pub(crate) fn prepare(path: &Path) -> io::Result<NamedTempFile> {
    let directory = path.parent().expect("a login file is in a directory");
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    NamedTempFile::new_in(directory)
}

/// Replaces the file atomically.
pub(crate) fn save(path: &Path, secret: &str) -> io::Result<()> {
    let mut file = prepare(path)?;
    writeln!(file, "{secret}")?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    sync_parent(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_spellings_of_the_same_endpoint_share_a_file() {
        let name = file_name("iot.example.com:8443");
        assert_eq!(file_name("https://IoT.example.com:8443/"), name);
        for other in ["http://iot.example.com:8443", "iot.example.com:443", "example.com:8443"] {
            assert_ne!(file_name(other), name);
        }
    }
}
