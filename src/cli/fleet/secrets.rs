//! Reads, validates and hashes new passwords in the CLI, so that plaintext never reaches a server, log or backup.

use std::collections::{HashMap, HashSet};
use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path as FilePath;
use std::sync::atomic::{AtomicUsize, Ordering};

use rookery_engine::input::file;
use rookery_engine::verify::hash::{HashCost, Hasher, fast_hash};
use zeroize::Zeroizing;

use super::read::{FleetFile, Object, PasswordLocation, PasswordReference, Path};
use super::results::{ApplyResults, Hashes};
use crate::error::CliError;
use crate::output::progress::ProgressLine;

/// Bits of a file's mode that give access to group or others.
const OTHERS: u32 = 0o077;

/// A password that the server does not have yet.
pub(super) struct MissingPassword {
    /// Index of the object that it belongs to.
    pub(super) object: usize,
    pub(super) id: String,
    text: Zeroizing<String>,
    pub(super) is_generated: bool,
}

/// Reads the passwords that the dry run reported as new. Records failures as errors in `fleet`.
pub(super) fn obtain(
    fleet: &mut FleetFile,
    objects: &[Object],
    planned: &ApplyResults,
) -> Vec<MissingPassword> {
    let mut found = Vec::new();
    for answer in &planned.changes {
        let Some(object) = answer.object else { continue };
        let is_new = |password: &&PasswordReference| answer.new_passwords.contains(&password.id);
        for password in objects[object].passwords.iter().filter(is_new) {
            let is_generated = password.source == PasswordLocation::Generate;
            match password.obtain() {
                Ok(text) => {
                    found.push(MissingPassword { object, id: password.id.clone(), text, is_generated })
                }
                Err(rule) => blame(fleet, password, rule),
            }
        }
    }
    found
}

/// Reports generated passwords whose ID another caller set concurrently. Their `--secrets-out` lines are invalid.
pub(super) fn note_unused(
    fleet: &mut FleetFile,
    objects: &[Object],
    passwords: &[MissingPassword],
    made: &ApplyResults,
) {
    let mut used: HashSet<(usize, &str)> = HashSet::new();
    for answer in &made.changes {
        let object = answer.object.unwrap_or(usize::MAX);
        used.extend(answer.new_passwords.iter().map(|id| (object, id.as_str())));
    }
    let unused =
        passwords.iter().filter(|new| new.is_generated && !used.contains(&(new.object, new.id.as_str())));
    for new in unused.filter(|_| made.ended.is_none()) {
        let password = objects[new.object].passwords.iter().find(|password| password.id == new.id);
        if let Some(password) = password {
            blame(
                fleet,
                password,
                "was set concurrently by someone else; the generated password is not valid",
            );
        }
    }
}

fn blame(fleet: &mut FleetFile, password: &PasswordReference, rule: impl std::fmt::Display) {
    let path = Path::Key(&Path::Root, "passwords");
    fleet.errors.add(password.location, &Path::Key(&path, &password.id), rule);
}

/// Hashes the passwords in parallel. Generated passwords get a fast hash. All other hashes deliberately take tens of
/// milliseconds.
pub(super) fn hash(passwords: &[MissingPassword], progress: &ProgressLine) -> Result<Hashes, CliError> {
    let failed = || CliError::NotDone("a password cannot be hashed on this machine".to_owned());
    let hasher = Hasher::new(HashCost::default()).map_err(|_| failed())?;
    let (next, done) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let work = || {
        let mut hashes = Vec::new();
        while let Some(password) = passwords.get(next.fetch_add(1, Ordering::Relaxed)) {
            let hash = match password.is_generated {
                true => fast_hash(&password.text)?,
                false => hasher.hash(password.text.as_bytes())?,
            };
            hashes.push((password.object, password.id.clone(), hash));
            progress.show("passwords hashed", done.fetch_add(1, Ordering::Relaxed) + 1, passwords.len());
        }
        Some(hashes)
    };
    let threads = crate::hashing::thread_count(HashCost::default()).min(passwords.len());
    let parts = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        workers.into_iter().map(|worker| worker.join().ok().flatten()).collect::<Option<Vec<_>>>()
    });
    let mut hashes = Hashes::new();
    for (object, id, hash) in parts.ok_or_else(failed)?.into_iter().flatten() {
        hashes.entry(object).or_default().push((id, hash));
    }
    Ok(hashes)
}

/// Appends generated passwords to the `--secrets-out` CSV file and fsyncs it. Runs before the hashes are sent, so that
/// a failure cannot lose a password. If a password has several lines, the last one is valid.
pub(super) fn write(
    path: &FilePath,
    passwords: &[MissingPassword],
    objects: &[Object],
    logins: &HashMap<usize, &str>,
) -> Result<(), CliError> {
    let path = &file::expand(path);
    let failed = |error| CliError::File { action: "write", path: path.clone(), error };
    let mut file = OpenOptions::new().create(true).append(true).mode(0o600).open(path).map_err(failed)?;
    let metadata = file.metadata().map_err(failed)?;
    if metadata.mode() & OTHERS != 0 {
        return Err(failed(io::Error::other(
            "other users can access the file; restrict it with `chmod 600`",
        )));
    }
    let mut text = Zeroizing::new(String::new());
    if metadata.len() == 0 {
        text.push_str("login,password,password_id,resource\n");
    }
    for password in passwords.iter().filter(|password| password.is_generated) {
        let login = logins.get(&password.object).copied().unwrap_or_default();
        let title = &objects[password.object].title;
        // No CSV escaping is needed: these values cannot contain commas or quotes.
        for part in [login, ",", &password.text, ",", &password.id, ",", title, "\n"] {
            text.push_str(part);
        }
    }
    file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).map_err(failed)
}
