//! A directory of scheduled backups: their names contain the time, and the oldest are removed.

use std::fs;
use std::path::{Path, PathBuf};

use rookery_engine::domain::timestamp::Timestamp;

use crate::error::{CliError, using};
use crate::output::note;

const PREFIX: &str = "rookery-";
const SUFFIX: &str = ".backup";
/// Length of a time to the second: `2026-11-26T23:04:05`.
const SECONDS: usize = 19;

/// The file for a backup that is made now.
pub fn next_file(directory: &Path, now: Timestamp) -> PathBuf {
    directory.join(format!("{PREFIX}{}{SUFFIX}", stamp(now)))
}

/// Formats a timestamp for a file name: `20261126T230405Z`.
pub fn stamp(now: Timestamp) -> String {
    let time = now.rfc3339();
    let digits: String = time.chars().take(SECONDS).filter(|char| !matches!(char, '-' | ':')).collect();
    digits + "Z"
}

/// The newest backup of a directory.
///
/// # Errors
/// [`CliError`] if there is none.
pub fn newest(directory: &Path) -> Result<PathBuf, CliError> {
    let none = || CliError::NotDone(format!("{} has no {PREFIX}*{SUFFIX}", directory.display()));
    backups(directory)?.pop().map(|name| directory.join(name)).ok_or_else(none)
}

/// The names of all backups in a directory, the oldest first.
fn backups(directory: &Path) -> Result<Vec<String>, CliError> {
    let mut backups = Vec::new();
    for entry in fs::read_dir(directory).map_err(using(directory))? {
        let name = entry.map_err(using(directory))?.file_name();
        if let Some(name) = name.to_str().filter(|name| is_one(name)) {
            backups.push(name.to_owned());
        }
    }
    backups.sort_unstable();
    Ok(backups)
}

/// Deletes all timestamped backups except the newest `keep`, and those for which `reason_to_keep` returns a reason.
/// Other files are not touched.
///
/// # Errors
/// [`CliError::File`]; some backups may already have been deleted.
pub fn remove_oldest(
    directory: &Path,
    keep: usize,
    reason_to_keep: impl Fn(&Path) -> Option<&'static str>,
) -> Result<(), CliError> {
    let backups = backups(directory)?;
    let old = backups.len().saturating_sub(keep);
    for name in &backups[..old] {
        let path = directory.join(name);
        if let Some(reason) = reason_to_keep(&path) {
            note(&format!("warning: {} was kept despite --keep {keep}: {reason}", path.display()));
            continue;
        }
        fs::remove_file(&path).map_err(using(&path))?;
        note(&format!("{} was removed: --keep {keep}", path.display()));
    }
    Ok(())
}

/// Whether the name is one that [`next_file`] gives.
fn is_one(name: &str) -> bool {
    let time = name.strip_prefix(PREFIX).and_then(|rest| rest.strip_suffix(SUFFIX));
    let fits = |(place, char): (usize, char)| match place {
        8 => char == 'T',
        15 => char == 'Z',
        _ => char.is_ascii_digit(),
    };
    time.is_some_and(|time| time.len() == 16 && time.chars().enumerate().all(fits))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotation_keeps_the_newest_backups_and_unrelated_files() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let second = |second: u64| Timestamp::from_nanoseconds(second * 1_000_000_000);
        let files: Vec<_> = [5, 3, 4].map(|at| next_file(directory.path(), second(at))).to_vec();
        assert_eq!(files[0], path("rookery-19700101T000005Z.backup"));
        let foreign = [
            "rookery-first.backup",
            "rookery-19700101T000005Z.backup.unfinished",
            "rookery-1970010é000001Z.backup",
        ];
        for file in files.iter().cloned().chain(foreign.map(path)) {
            fs::write(file, "x").unwrap();
        }
        assert_eq!(newest(directory.path()).unwrap(), files[0]);
        remove_oldest(directory.path(), 2, |_| None).unwrap();
        assert!(files[0].exists() && !files[1].exists() && files[2].exists());
        remove_oldest(directory.path(), 7, |_| None).unwrap();
        assert_eq!(directory.path().read_dir().unwrap().count(), 2 + foreign.len());
    }
}
