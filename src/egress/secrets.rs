//! Encrypts secrets for the catalog. The encryption keys are stored outside it, so backups expose no secrets.
//!
//! `pki/secrets.key` has one key per line, and each ciphertext identifies its key. Nodes exchange all their keys before
//! encrypting, and whenever one is missing. So they need not agree on a single key, and restoring one only takes
//! copying a file.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use parking_lot::Mutex;
use smol_str::SmolStr;
use zeroize::Zeroizing;

/// A ciphertext starts with this many bytes of its key's hash.
const KEY_ID_BYTES: usize = 8;
/// Maximum keys to accept from other nodes. A second key arises only if two nodes generate one concurrently.
const KEYS_MAX: usize = 64;

type Key = Zeroizing<[u8; 32]>;

/// Why a secret cannot be encrypted or read.
#[derive(Debug, thiserror::Error)]
pub enum KeyRingError {
    /// The key file cannot be read or written.
    #[error("cannot use {}: {error}", path.display())]
    File { path: PathBuf, error: io::Error },
    /// No node has the key.
    #[error(
        "its secrets need the file pki/secrets.key of the cluster that they were made in: put it on one node, or apply them again"
    )]
    Missing,
    /// The secret was encrypted for another target, or is corrupt.
    #[error("a secret cannot be decrypted: apply it again")]
    Damaged,
    /// Too few nodes have the key, so losing a node could make the secret unreadable.
    #[error("too few nodes have received the encryption key for secrets")]
    NotShared,
}

/// Plaintext secrets, by their path within the target's settings.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secrets(pub BTreeMap<SmolStr, Zeroizing<String>>);

impl Secrets {
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(|value| value.as_str())
    }

    pub fn values(&self) -> impl Iterator<Item = &str> {
        self.0.values().map(|value| value.as_str())
    }
}

/// This node's encryption keys.
pub(crate) struct KeyRing {
    path: PathBuf,
    /// Never locked during disk I/O, so that known keys work while the disk hangs.
    known: Mutex<Vec<Key>>,
}

fn cipher(key: &Key) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &key[..]).expect("it has 256 bits"))
}

fn id_of(key: &Key) -> Vec<u8> {
    digest(&SHA256, &key[..]).as_ref()[..KEY_ID_BYTES].to_vec()
}

fn key_of(bytes: &[u8]) -> Option<Key> {
    bytes.try_into().ok().map(Zeroizing::new)
}

impl KeyRing {
    pub fn new(path: PathBuf) -> Self {
        Self { path, known: Mutex::default() }
    }

    /// Merges the key file and `others` into the ring, and returns all keys. Blocks on disk I/O. Calls must not
    /// overlap.
    pub fn merge(&self, others: &[Bytes]) -> Result<Vec<Bytes>, KeyRingError> {
        let failed = |error| KeyRingError::File { path: self.path.clone(), error };
        let known = self.known.lock().clone();
        let text = match fs::read_to_string(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            read => read.map_err(failed)?,
        };
        let text = Zeroizing::new(text);
        let saved = text.split_whitespace().map(|line| key_of(&Zeroizing::new(STANDARD.decode(line).ok()?)));
        let saved: Vec<Key> = saved
            .collect::<Option<_>>()
            .ok_or_else(|| failed(io::Error::other("a line is not a valid key")))?;
        let mut all = saved.clone();
        for key in known.into_iter().chain(others.iter().take(KEYS_MAX).filter_map(|it| key_of(it))) {
            if !all.contains(&key) {
                all.push(key);
            }
        }
        if all != saved {
            self.write(&all).map_err(failed)?;
        }
        let keys = all.iter().map(|key| Bytes::copy_from_slice(&key[..])).collect();
        *self.known.lock() = all;
        Ok(keys)
    }

    /// Replaces the key file atomically.
    fn write(&self, keys: &[Key]) -> io::Result<()> {
        let (temporary, directory) = (self.path.with_extension("new"), self.path.with_file_name(""));
        rookery_engine::store::create_directory(&directory)?;
        let mut file =
            OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
        keys.iter().try_for_each(|key| writeln!(file, "{}", *Zeroizing::new(STANDARD.encode(&key[..]))))?;
        file.sync_all()?;
        fs::rename(&temporary, &self.path)?;
        fs::File::open(directory)?.sync_all()
    }

    /// Encrypts secrets so that they can be decrypted only with the same `binding`.
    pub fn seal(&self, secrets: &Secrets, binding: &str) -> Result<BTreeMap<SmolStr, Bytes>, KeyRingError> {
        let seal = |(name, value): (&SmolStr, &Zeroizing<String>)| {
            let key = self.known.lock().first().cloned().ok_or(KeyRingError::Missing)?;
            let (nonce, mut text): ([u8; NONCE_LEN], _) = (rand::random(), value.as_bytes().to_vec());
            let aad = Aad::from(format!("{name} {binding}"));
            let sealed =
                cipher(&key).seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), aad, &mut text);
            sealed.expect("secrets are short");
            Ok((name.clone(), [&id_of(&key)[..], &nonce, &text].concat().into()))
        };
        secrets.0.iter().map(seal).collect()
    }

    /// Decrypts the result of [`Self::seal`].
    pub fn open(&self, sealed: &BTreeMap<SmolStr, Bytes>, binding: &str) -> Result<Secrets, KeyRingError> {
        let open = |(name, sealed): (&SmolStr, &Bytes)| {
            let (id, rest) = sealed.split_first_chunk::<KEY_ID_BYTES>().ok_or(KeyRingError::Damaged)?;
            let (nonce, text) = rest.split_first_chunk::<NONCE_LEN>().ok_or(KeyRingError::Damaged)?;
            let key = self
                .known
                .lock()
                .iter()
                .find(|key| id_of(key) == id)
                .cloned()
                .ok_or(KeyRingError::Missing)?;
            let (aad, mut text) = (Aad::from(format!("{name} {binding}")), Zeroizing::new(text.to_vec()));
            let plain = cipher(&key).open_in_place(Nonce::assume_unique_for_key(*nonce), aad, &mut text).ok();
            let plain = plain.and_then(|it| str::from_utf8(it).ok()).ok_or(KeyRingError::Damaged)?;
            Ok((name.clone(), Zeroizing::new(plain.to_owned())))
        };
        sealed.iter().map(open).collect::<Result<_, _>>().map(Secrets)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_secret_opens_with_its_key_and_for_its_target_alone() {
        let directory = tempfile::tempdir().unwrap();
        let ring = |name: &str| KeyRing::new(directory.path().join(name).join("secrets.key"));
        let (maker, other) = (ring("a"), ring("b"));
        let keys = maker.merge(&[vec![7; 32].into()]).unwrap();
        let secrets = Secrets([("password".into(), Zeroizing::new("sesame".to_owned()))].into());
        let sealed = maker.seal(&secrets, "here").unwrap();
        assert!(!sealed["password"].windows(6).any(|it| it == b"sesame"));
        assert!(matches!(maker.open(&sealed, "there"), Err(KeyRingError::Damaged)));
        other.merge(&[vec![8; 32].into()]).unwrap();
        assert!(matches!(other.open(&sealed, "here"), Err(KeyRingError::Missing)));
        assert_eq!(other.merge(&keys).unwrap().len(), 2);
        let restarted = ring("b");
        restarted.merge(&[]).unwrap();
        assert!(restarted.open(&sealed, "here").unwrap() == secrets);
        assert_eq!(fs::metadata(&restarted.path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
