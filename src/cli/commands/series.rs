//! A directory of scheduled backups: their names contain the time, and each cluster removes its own oldest.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::store::directory::backup::BackupOrigin;

use crate::error::{CliError, using};
use crate::output::value::Value;
use crate::output::{note, table};

const PREFIX: &str = "rookery-";
const SUFFIX: &str = ".backup";
/// Length of a time to the second: `2026-11-26T23:04:05`.
const SECONDS: usize = 19;

/// The file for a backup that is made now.
pub fn next_file(directory: &Path, now: Timestamp) -> PathBuf {
    directory.join(file_name(now))
}

fn file_name(time: Timestamp) -> String {
    format!("{PREFIX}{}{SUFFIX}", stamp(time))
}

/// Describes a `ScheduledBackup` for `status`.
pub fn describe_last(backup: &Value) -> String {
    let age = match backup.number("age_seconds").unwrap_or(0) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    };
    let lack = if backup.get("incomplete") == Some(&Value::Bool(true)) { ", without its queues" } else { "" };
    format!("{age} ago, at {} UTC{lack}", table::seconds(backup.text("finished_at")))
}

/// Formats a timestamp for a file name: `20261126T230405Z`.
pub fn stamp(now: Timestamp) -> String {
    let time = now.rfc3339();
    let digits: String = time.chars().take(SECONDS).filter(|char| !matches!(char, '-' | ':')).collect();
    digits + "Z"
}

/// The newest backup of a directory. Files whose `origin` cannot be read are left to the restore, which rejects them.
///
/// # Errors
/// [`CliError`] if there is none, or if the directory has backups of several clusters that may be in use.
pub fn newest(
    directory: &Path,
    origin: impl Fn(&Path) -> io::Result<BackupOrigin>,
) -> Result<PathBuf, CliError> {
    let none = || CliError::NotDone(format!("{} has no {PREFIX}*{SUFFIX}", directory.display()));
    let mut names = backups(directory)?;
    let name = names.pop().ok_or_else(none)?;
    let newest = directory.join(&name);
    let Ok(own) = origin(&newest) else { return Ok(newest) };
    let found = names.into_iter().filter_map(|name| Some((origin(&directory.join(&name)).ok()?, name)));
    let (earlier, others): (Vec<_>, Vec<_>) = found.partition(|(it, _)| own.covers(it));
    let first = earlier.iter().find(|(it, _)| it.taken_at.cluster_id == own.taken_at.cluster_id);
    // During a drill, production makes backups after the restore, and between any two backups of the copy.
    let founded =
        own.founded_at_s.map(|seconds| file_name(Timestamp::default().plus_seconds(seconds.into())));
    let stopped_by = first.map(|(_, name)| name).or(founded.as_ref()).unwrap_or(&name).clone();
    let (abandoned, others): (Vec<_>, Vec<_>) =
        others.into_iter().partition(|(it, name)| own.has_left(it) && *name <= stopped_by);
    let mut clusters: BTreeMap<_, _> =
        others.into_iter().map(|(it, name)| (it.taken_at.cluster_id, name)).collect();
    if clusters.is_empty() {
        if let Some((_, name)) = abandoned.last() {
            note(&format!("note: {name} is ignored, because an earlier restore has gone back to before it"));
        }
        return Ok(newest);
    }
    clusters.insert(own.taken_at.cluster_id, name);
    let lines: String = clusters.iter().map(|(id, name)| format!("\n  cluster {id}: {name}")).collect();
    Err(CliError::NotDone(format!(
        "{} has backups of several clusters, so name the file to restore. The newest of each:{lines}",
        directory.display()
    )))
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

/// Deletes the timestamped backups of the cluster that made `new`, except the newest `keep`. With `spares_queues`, the
/// newest backup with queues stays too. Other files are neither counted nor touched.
///
/// # Errors
/// [`CliError::File`]; some backups may already have been deleted.
pub fn remove_oldest(
    (directory, new): (&Path, &Path),
    keep: usize,
    spares_queues: bool,
    origin: impl Fn(&Path) -> io::Result<BackupOrigin>,
) -> Result<(), CliError> {
    let own = origin(new).map_err(CliError::reading(new))?;
    let warn = |path: &Path, reason: &str| {
        note(&format!("warning: {} was kept despite --keep {keep}: {reason}", path.display()));
    };
    let (mut series, mut others) = (Vec::new(), BTreeMap::new());
    for path in backups(directory)?.iter().map(|name| directory.join(name)) {
        match origin(&path) {
            Ok(found) if own.covers(&found) => series.push((path, found.has_queues)),
            Ok(found) => drop(others.insert(found.taken_at.cluster_id.clone(), (path, own.has_left(&found)))),
            Err(error) => warn(&path, &format!("its cluster is unknown: {error}")),
        }
    }
    for (id, (path, is_left)) in &others {
        let reason = if *is_left {
            format!(
                "it is from cluster {id}, which a restore has left behind; move it away unless that cluster runs"
            )
        } else {
            format!("it is from another cluster, {id}, so a restore from this directory must name the file")
        };
        warn(path, &reason);
    }
    let spared = series.iter().rposition(|(_, has_queues)| *has_queues).filter(|_| spares_queues);
    for (index, (path, _)) in series[..series.len().saturating_sub(keep)].iter().enumerate() {
        if path == new {
            warn(path, "this is the new backup, but others have later timestamps; check the clock");
        } else if spared == Some(index) {
            warn(path, "it is the newest backup with queues");
        } else {
            fs::remove_file(path).map_err(using(path))?;
            note(&format!("{} was removed: --keep {keep}", path.display()));
        }
    }
    Ok(())
}

/// Whether the name is one that [`next_file`] gives.
fn is_one(name: &str) -> bool {
    let time = name.strip_circumfix(PREFIX, SUFFIX);
    let fits = |(place, char): (usize, char)| match place {
        8 => char == 'T',
        15 => char == 'Z',
        _ => char.is_ascii_digit(),
    };
    time.is_some_and(|time| time.len() == 16 && time.chars().enumerate().all(fits))
}

#[cfg(test)]
mod tests {
    use rookery_engine::store::directory::backup::HistoryPoint;

    use super::*;

    /// Each file is one letter for its cluster and one digit for its log index, followed by `q` if it has queues.
    /// Clusters `b`, `d` and `e` were restored from `a2`: `b` by an earlier release, the others in second 2.
    fn origin(path: &Path) -> io::Result<BackupOrigin> {
        let text = fs::read_to_string(path)?;
        let point = |id: &str, log_index| HistoryPoint { cluster_id: id.to_owned(), log_index };
        let taken_at = point(&text[..1], text[1..2].parse().map_err(io::Error::other)?);
        let predecessors = text.starts_with(['b', 'd', 'e']).then(|| point("a", 2)).into_iter().collect();
        let founded_at_s = text.starts_with(['d', 'e']).then_some(2);
        Ok(BackupOrigin { taken_at, predecessors, founded_at_s, has_queues: text.ends_with('q') })
    }

    /// Writes files in the order of their names, and returns their paths.
    fn series(directory: &Path, files: &str) -> Vec<PathBuf> {
        let write = |(second, text): (u64, &str)| {
            let path = next_file(directory, Timestamp::from_nanoseconds(second * 1_000_000_000));
            fs::write(&path, text).unwrap();
            path
        };
        (1..).zip(files.split(' ')).map(write).collect()
    }

    fn rotated(files: &str, keep: usize, spares_queues: bool) -> String {
        let directory = tempfile::tempdir().unwrap();
        let paths = series(directory.path(), files);
        remove_oldest((directory.path(), paths.last().unwrap()), keep, spares_queues, origin).unwrap();
        paths.iter().flat_map(fs::read_to_string).collect::<Vec<_>>().join(" ")
    }

    /// Staging's job deleted all backups of production.
    #[test]
    fn rotation_counts_only_the_own_lineage() {
        assert_eq!(rotated("a1 c1 a2 c2 ?? c3", 2, false), "a1 a2 c2 ?? c3");
        assert_eq!(rotated("a1 a2 a3 b4 b5", 3, false), "a2 a3 b4 b5");
        assert_eq!(rotated("a1 a2 a3 b4 b5", 1, false), "a3 b5");
        assert_eq!(rotated("a1 b3 a4", 1, false), "b3 a4");
        assert_eq!(rotated("a1 a2", 7, false), "a1 a2");
    }

    #[test]
    fn backups_without_their_queues_never_displace_the_last_complete_one() {
        assert_eq!(rotated("a1q a2q a3 a4", 1, true), "a2q a4");
        assert_eq!(rotated("a1q a2q a3 a4", 1, false), "a4");
    }

    #[test]
    fn a_directory_stands_for_its_newest_backup_only_if_it_has_one_lineage() {
        let found = |files: &str| {
            let directory = tempfile::tempdir().unwrap();
            series(directory.path(), files);
            newest(directory.path(), origin)
                .map(|it| fs::read_to_string(it).unwrap())
                .map_err(|it| it.to_string())
        };
        assert_eq!(found("a1 a2 ?? b3"), Ok("b3".to_owned()));
        let error = found("c1 c2 a1").unwrap_err();
        assert!(
            error.ends_with(
                "a: rookery-19700101T000003Z.backup\n  cluster c: rookery-19700101T000002Z.backup"
            )
        );
        // One restore of an older backup made every later restore from the directory fail.
        for files in ["a2 a3 b3", "a2 a3 d3", "a2 a3 a4 d3 d4", "a2 b3 d3"] {
            assert_eq!(found(files).as_deref(), Ok(&files[files.len() - 2..]));
        }
        // Both clusters may be in use.
        for files in ["a1 a2 a3 d3", "a2 b3 a3 b4", "a2 d3 a3", "a2 d3 e3 d4", "c1 d3 d4"] {
            assert!(found(files).is_err(), "{files}");
        }
    }

    #[test]
    fn other_names_are_not_backups() {
        assert!(is_one("rookery-19700101T000005Z.backup"));
        let foreign = [
            "rookery-first.backup",
            "rookery-19700101T000005Z.backup.unfinished",
            "rookery-1970010é000001Z.backup",
        ];
        assert!(!foreign.into_iter().any(is_one));
    }
}
