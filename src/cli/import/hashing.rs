//! Computes the Argon2id hashes of an import: of passwords in clear text, and of the one-round hashes of other brokers.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use rookery_engine::verify::hash::{HashCost, Hasher, matches};
use rookery_engine::verify::wrapped::OneRoundHash;
use zeroize::Zeroizing;

use super::fleet::{ImportedDevice, ImportedPassword};
use super::folder;
use super::report::ImportReport;
use crate::arguments::import::Destination;
use crate::error::CliError;
use crate::output::progress::ProgressLine;

/// A password in a form that must not be written to the fleet file.
pub enum UnprotectedPassword {
    Clear(Zeroizing<String>),
    OneRound(OneRoundHash),
}

impl UnprotectedPassword {
    fn hash(&self, hasher: &Hasher) -> Option<String> {
        match self {
            Self::Clear(password) => hasher.hash(password.as_bytes()),
            Self::OneRound(hash) => hash.wrap(hasher),
        }
    }

    fn has_hash(&self, stored: &str) -> bool {
        match self {
            Self::Clear(password) => matches(password.as_bytes(), stored),
            Self::OneRound(hash) => hash.is_wrapped_in(stored),
        }
    }
}

/// Hashes the passwords, each of which has the index of its device, and adds them to the devices.
///
/// # Errors
/// [`CliError`] if a hash cannot be computed.
pub fn add_passwords(
    devices: &mut [ImportedDevice],
    passwords: &[(usize, UnprotectedPassword)],
    destination: &Destination,
    report: &mut ImportReport,
) -> Result<(), CliError> {
    let earlier = if passwords.is_empty() { HashMap::new() } else { folder::earlier_hashes(destination) };
    let earlier: Vec<_> = devices.iter().map(|device| earlier.get(device.word())).collect();
    for (device, hash) in hashed(passwords, &earlier)? {
        devices[device].passwords.push(ImportedPassword::Hash(hash));
    }
    let wrapped = passwords.iter().filter(|(_, it)| matches!(it, UnprotectedPassword::OneRound(_))).count();
    if wrapped > 0 {
        report.took(format!(
            "one-round SHA-2 hashes, wrapped in Argon2id: {wrapped}. Try one password before you move the clients"
        ));
    }
    Ok(())
}

/// Hashes passwords in parallel; each deliberately takes about 20 ms. Reuses an `earlier` hash of the same password,
/// because a new salt would make `rookery apply` replace the password and disconnect its clients.
fn hashed(
    passwords: &[(usize, UnprotectedPassword)],
    earlier: &[Option<&Vec<String>>],
) -> Result<Vec<(usize, String)>, CliError> {
    let failed = || CliError::NotDone("a password cannot be hashed on this machine".to_owned());
    let hasher = Hasher::new(HashCost::default()).map_err(|_| failed())?;
    let threads = crate::hashing::thread_count(HashCost::default());
    let parts = passwords.chunks(passwords.len().div_ceil(threads).max(1));
    let (progress, done) = (ProgressLine::new(), AtomicUsize::new(0));
    let hash = |part: &[(usize, UnprotectedPassword)]| -> Option<Vec<(usize, String)>> {
        let hashes = part.iter().map(|(device, password)| {
            let same = earlier[*device].into_iter().flatten().find(|hash| password.has_hash(hash));
            let hash = same.cloned().or_else(|| password.hash(&hasher))?;
            progress.show("passwords hashed", done.fetch_add(1, Ordering::Relaxed) + 1, passwords.len());
            Some((*device, hash))
        });
        hashes.collect()
    };
    let hashed: Option<Vec<Vec<_>>> = thread::scope(|scope| {
        let threads: Vec<_> = parts.map(|part| scope.spawn(move || hash(part))).collect();
        threads.into_iter().map(|thread| thread.join().ok().flatten()).collect()
    });
    Ok(hashed.ok_or_else(failed)?.concat())
}
