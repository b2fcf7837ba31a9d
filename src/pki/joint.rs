//! Manages the CA files so that clients need only one CA for the whole cluster.
//!
//! A node needs a certificate for its listeners before it has joined, so it generates its own CA. That CA is marked as
//! *unsettled* (provisional) until the node joins and adopts the cluster's CA. If the directory already had a CA,
//! clients may trust it. The node then keeps using that CA if the cluster lists it, and otherwise backs it up.
//!
//! Clusters created by earlier releases have one CA per node, each trusted by some devices. Each such node keeps its
//! own CA, and appends the others to `ca.pem`, so that a client with the current file trusts every node.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use rookery_engine::input::pem;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use zeroize::Zeroizing;

use super::authority::{Paths, own_certificate};
use super::server_key::ServerKey;
use super::{ServerIdentity, ServerPkiError, files};

/// The marker file for an unsettled CA, in the PKI directory.
const MARK: &str = "unsettled";

/// The marker's content if the CA existed before. Otherwise the CA was generated only to open the listeners.
const HAS_CLIENTS: &str = "clients may trust this CA\n";

/// A CA with its key, both PEM.
pub struct JointAuthority {
    pub certificate: String,
    pub key: Zeroizing<String>,
    /// The key of the server certificate. Releases before 0.5.0 do not share it.
    pub server_key: Option<ServerKey>,
}

/// Marks the CA of a directory as unsettled, whether it is there already or is about to be made.
pub fn mark_unsettled(directory: &Path) -> Result<(), ServerPkiError> {
    files::create_directory(directory)?;
    if is_unsettled(directory) {
        return Ok(());
    }
    let text = if Paths::new(directory).authority_certificate.exists() { HAS_CLIENTS } else { "" };
    files::write(&directory.join(MARK), text.as_bytes(), files::PUBLIC)
}

/// Whether the CA may still be replaced by that of the cluster.
pub fn is_unsettled(directory: &Path) -> bool {
    directory.join(MARK).exists()
}

/// Whether clients may trust the unsettled CA.
pub fn has_clients(directory: &Path) -> bool {
    fs::read(directory.join(MARK)).is_ok_and(|text| text == HAS_CLIENTS.as_bytes())
}

/// Makes the current CA permanent.
pub fn settle(directory: &Path) -> Result<(), ServerPkiError> {
    let mark = directory.join(MARK);
    match fs::remove_file(&mark).and_then(|()| files::sync_directory(directory)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(ServerPkiError::File { action: "remove", path: mark, error })
        }
        _ => Ok(()),
    }
}

/// The CA of a directory; `None` if there is none.
pub fn authority(directory: &Path) -> Result<Option<JointAuthority>, ServerPkiError> {
    let paths = Paths::new(directory);
    if !paths.authority_certificate.exists() {
        return Ok(None);
    }
    let certificate = String::from_utf8_lossy(&own_certificate(&paths)?).into_owned();
    let key = Zeroizing::new(files::read(&paths.authority_key)?);
    let key = std::str::from_utf8(&key).map_err(|_| ServerPkiError::NoKey(paths.authority_key.clone()))?;
    let server_key = ServerKey::read(&paths.server_key).ok();
    Ok(Some(JointAuthority { certificate, key: Zeroizing::new(key.to_owned()), server_key }))
}

/// All CAs that clients should trust, as PEM, with the node's own first. Empty if there are none.
pub fn trusted(directory: &Path) -> String {
    let text = fs::read(Paths::new(directory).authority_certificate).unwrap_or_default();
    encode(&certificates(&text))
}

/// Adopts the cluster's CA permanently. If clients may trust the old CA, backs it up and returns the backup's path.
pub fn adopt(directory: &Path, new: &JointAuthority) -> Result<Option<PathBuf>, ServerPkiError> {
    let paths = Paths::new(directory);
    let (certificate, key) = (new.certificate.as_bytes(), new.key.as_bytes());
    // Check that the key matches the certificate before replacing anything.
    let (from_certificate, from_key) = (Path::new("the cluster's CA"), Path::new("its key"));
    ServerIdentity::from_pem(certificate, key, from_certificate, from_key)?;
    let aside = has_clients(directory).then(|| keep_aside(&paths)).transpose()?;
    // The mark is removed last, so a start after an interruption adopts the CA again. Until both files are written, the
    // server certificate from the old CA stays in use.
    files::write(&paths.authority_key, key, files::SECRET)?;
    files::write(&paths.authority_certificate, certificate, files::PUBLIC)?;
    // A node that has served clients keeps its own server key, which they may have pinned.
    if let Some(server_key) = new.server_key.as_ref().filter(|_| aside.is_none()) {
        files::write(&paths.server_key, server_key.pem().as_bytes(), files::SECRET)?;
    }
    settle(directory)?;
    Ok(aside)
}

/// Backs up a CA, so that an operator whose devices trust it can restore it.
fn keep_aside(paths: &Paths) -> Result<PathBuf, ServerPkiError> {
    let name =
        |number: u32, extension| paths.authority_key.with_file_name(format!("ca.aside-{number}.{extension}"));
    let mut number = 1;
    while name(number, "pem").exists() {
        number += 1;
    }
    files::write(&name(number, "key"), &Zeroizing::new(files::read(&paths.authority_key)?), files::SECRET)?;
    let certificate = name(number, "pem");
    files::write(&certificate, &files::read(&paths.authority_certificate)?, files::PUBLIC)?;
    Ok(certificate)
}

/// Lists the CAs of other nodes after this node's own, so that clients which get `ca.pem` now trust every node. None is
/// removed: the operator may have put it there. Returns whether the file has changed.
pub fn list_others(directory: &Path, others: &str) -> Result<bool, ServerPkiError> {
    let path = Paths::new(directory).authority_certificate;
    let mut listed = certificates(&files::read(&path)?);
    if listed.is_empty() {
        return Err(ServerPkiError::NoCertificate(path));
    }
    let known = listed.len();
    for certificate in certificates(others.as_bytes()) {
        if !listed.contains(&certificate) {
            listed.push(certificate);
        }
    }
    if listed.len() > known {
        files::write(&path, encode(&listed).as_bytes(), files::PUBLIC)?;
    }
    Ok(listed.len() > known)
}

/// The first certificate of a PEM text.
pub fn first(text: &str) -> Option<String> {
    certificates(text.as_bytes()).first().map(|first| pem::encode(pem::CERTIFICATE, first))
}

/// Whether two PEM texts have a certificate in common.
pub fn overlap(one: &str, other: &str) -> bool {
    let other = certificates(other.as_bytes());
    certificates(one.as_bytes()).iter().any(|certificate| other.contains(certificate))
}

fn certificates(text: &[u8]) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(text).flatten().collect()
}

fn encode(certificates: &[CertificateDer<'_>]) -> String {
    certificates.iter().map(|certificate| pem::encode(pem::CERTIFICATE, certificate)).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::time::{Duration, SystemTime, UNIX_EPOCH};

    use super::*;
    use crate::pki::{ServerNames, is_current, open_or_create};

    fn now() -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(1_790_000_000)
    }

    fn open(directory: &Path) -> ServerIdentity {
        open_or_create(directory, &ServerNames::new(&[]), now()).unwrap()
    }

    #[test]
    fn a_joining_node_presents_a_certificate_from_the_cluster_ca() {
        let (founder, joining) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        open(founder.path());
        mark_unsettled(joining.path()).unwrap();
        open(joining.path());
        let of_cluster = authority(founder.path()).unwrap().unwrap();
        assert_eq!(adopt(joining.path(), &of_cluster).unwrap(), None, "nobody trusted the first one");
        assert!(!is_unsettled(joining.path()));
        assert!(
            !is_current(joining.path(), &ServerNames::new(&[]), now()),
            "it needs a certificate of the new CA"
        );
        let identity = open(joining.path());
        assert_eq!(identity.key().cert[1], certificates(of_cluster.certificate.as_bytes())[0]);
        let mode = fs::metadata(joining.path().join("ca.key")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn a_ca_that_devices_may_trust_is_kept() {
        let (founder, old) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        open(founder.path());
        open(old.path());
        let before = fs::read(old.path().join("ca.key")).unwrap();
        let server_key = fs::read(old.path().join("server.key")).unwrap();
        mark_unsettled(old.path()).unwrap();
        let aside = adopt(old.path(), &authority(founder.path()).unwrap().unwrap()).unwrap().unwrap();
        assert_eq!(fs::read(aside.with_extension("key")).unwrap(), before);
        assert_eq!(fs::read(old.path().join("server.key")).unwrap(), server_key);
    }

    #[test]
    fn a_key_of_another_ca_replaces_nothing() {
        let (one, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        open(one.path());
        open(other.path());
        let mixed = JointAuthority {
            certificate: authority(one.path()).unwrap().unwrap().certificate,
            key: authority(other.path()).unwrap().unwrap().key,
            server_key: None,
        };
        let before = fs::read(one.path().join("ca.key")).unwrap();
        assert!(adopt(one.path(), &mixed).is_err());
        assert_eq!(fs::read(one.path().join("ca.key")).unwrap(), before);
    }

    #[test]
    fn cas_of_other_nodes_are_listed_behind_the_own_one() {
        let (one, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let identity = open(one.path());
        open(other.path());
        let theirs = authority(other.path()).unwrap().unwrap().certificate;
        assert!(list_others(one.path(), &theirs).unwrap());
        assert!(!list_others(one.path(), &theirs).unwrap() && !list_others(one.path(), "").unwrap());
        assert!(overlap(&trusted(one.path()), &theirs));
        assert_eq!(open(one.path()).key().cert, identity.key().cert, "the own one is the first");
        // The chain of a new server certificate does not include other nodes' CAs.
        fs::remove_file(one.path().join("server.pem")).unwrap();
        assert_eq!(open(one.path()).key().cert.len(), 2);
    }
}
