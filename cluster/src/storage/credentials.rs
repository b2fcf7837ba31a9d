//! The files with a member's certificates, in `<data_dir>/peer/`: `ca.pem`, `ca.key`, `node.pem`, `node.key`. Only
//! their owner may read them.

use std::fs::DirBuilder;
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

use crate::interface::error::ClusterStartError;
use crate::pki::{ClusterAuthority, PeerCredentials};
use crate::storage::files::{io_error, sync_parent};

const DIRECTORY: &str = "peer";
const CA_CERTIFICATE: &str = "ca.pem";
const CA_KEY: &str = "ca.key";
const NODE_CERTIFICATE: &str = "node.pem";
const NODE_KEY: &str = "node.key";

/// Reads the files. `None` if the node never had any.
pub(crate) fn load(data_dir: &Path) -> Result<Option<PeerCredentials>, ClusterStartError> {
    let directory = data_dir.join(DIRECTORY);
    let Some(certificate_pem) = read(&directory.join(NODE_CERTIFICATE))? else { return Ok(None) };
    let required = |name: &str| {
        let path = directory.join(name);
        let missing = || invalid(&path, &"it must exist");
        read(&path).and_then(|text| text.ok_or_else(missing))
    };
    let key_pem = required(NODE_KEY)?;
    let authority = ClusterAuthority::from_pem(&required(CA_CERTIFICATE)?, &required(CA_KEY)?);
    let credentials = authority.and_then(|authority| {
        let credentials = PeerCredentials::new(authority, &certificate_pem, key_pem)?;
        credentials.authority().check_signed(credentials.certificate(), "the node's certificate")?;
        Ok(credentials)
    });
    credentials.map(Some).map_err(|error| invalid(&directory, &error))
}

/// Writes the files. They are on disk when this returns; the node's certificate is written last, so that its presence
/// means that all are there.
pub(crate) fn save(credentials: &PeerCredentials, data_dir: &Path) -> Result<(), ClusterStartError> {
    let directory = data_dir.join(DIRECTORY);
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&directory)
        .map_err(io_error("create", &directory))?;
    let files = [
        (CA_CERTIFICATE, credentials.authority().certificate_pem()),
        (CA_KEY, credentials.authority().key_pem()),
        (NODE_KEY, credentials.key_pem()),
        (NODE_CERTIFICATE, credentials.certificate_pem()),
    ];
    for (name, text) in files {
        let path = directory.join(name);
        write_private(&path, text).map_err(io_error("write", &path))?;
    }
    sync_parent(&directory).map_err(io_error("sync", data_dir))
}

fn read(path: &Path) -> Result<Option<Zeroizing<String>>, ClusterStartError> {
    match std::fs::read_to_string(path) {
        Ok(text) => Ok(Some(Zeroizing::new(text))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error("read", path)(error)),
    }
}

/// Replaces a file that only its owner may read, so that after a crash either the old or the new content is there.
fn write_private(path: &Path, text: &str) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    if let Err(error) = std::fs::remove_file(&temporary)
        && error.kind() != io::ErrorKind::NotFound
    {
        return Err(error);
    }
    let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    std::fs::rename(&temporary, path)?;
    sync_parent(path)
}

fn invalid(path: &Path, rule: &dyn std::fmt::Display) -> ClusterStartError {
    ClusterStartError::CredentialsInvalid { path: PathBuf::from(path), rule: rule.to_string() }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::pki::{NodeKey, PeerIdentity};

    fn mode(path: &Path) -> u32 {
        std::fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn credentials_round_trip_and_are_private() {
        let dir = tempfile::tempdir().unwrap();
        assert!(load(dir.path()).unwrap().is_none());
        let identity = PeerIdentity { cluster_id: "c1".to_owned(), node_id: 1 };
        let made = PeerCredentials::found(&identity).unwrap();
        save(&made, dir.path()).unwrap();
        save(&made, dir.path()).unwrap();
        let peer = dir.path().join(DIRECTORY);
        assert_eq!(mode(&peer), 0o700);
        for name in [CA_CERTIFICATE, CA_KEY, NODE_CERTIFICATE, NODE_KEY] {
            assert_eq!(mode(&peer.join(name)), 0o600, "{name}");
        }
        let loaded = load(dir.path()).unwrap().unwrap();
        assert_eq!(loaded.identity(), &identity);
        assert_eq!(loaded.certificate(), made.certificate());
    }

    #[test]
    fn a_flipped_bit_in_the_signed_part_of_a_certificate_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let identity = PeerIdentity { cluster_id: "c1".to_owned(), node_id: 1 };
        save(&PeerCredentials::found(&identity).unwrap(), dir.path()).unwrap();
        for name in [CA_CERTIFICATE, NODE_CERTIFICATE] {
            let path = dir.path().join(DIRECTORY).join(name);
            let intact = std::fs::read(&path).unwrap();
            for offset in (40..intact.len() * 2 / 3).filter(|offset| intact[*offset] != b'\n') {
                let mut damaged = intact.clone();
                damaged[offset] ^= 1;
                std::fs::write(&path, damaged).unwrap();
                assert!(load(dir.path()).is_err(), "byte {offset} of {name}");
            }
            std::fs::write(&path, intact).unwrap();
        }
    }

    #[test]
    fn a_foreign_key_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let identity = PeerIdentity { cluster_id: "c1".to_owned(), node_id: 1 };
        save(&PeerCredentials::found(&identity).unwrap(), dir.path()).unwrap();
        let key = dir.path().join(DIRECTORY).join(NODE_KEY);
        std::fs::write(&key, NodeKey::generate().unwrap().pem().as_bytes()).unwrap();
        assert!(matches!(load(dir.path()), Err(ClusterStartError::CredentialsInvalid { .. })));
        std::fs::remove_file(&key).unwrap();
        let error = load(dir.path()).err().unwrap();
        assert!(error.to_string().contains("node.key"), "{error}");
    }
}
