//! Resolves the paths in a configuration that may have been copied from a container or another machine.

use std::path::{Path, PathBuf};
use std::{fs, io};

/// Resolves a path in a configuration whose directory is `folder`. A path that does not exist is replaced by its
/// longest suffix that exists in `folder`, which is where a copy of the configuration has it, or else in a directory
/// next to `folder`.
///
/// # Errors
/// The message for the user if both exist and differ. Reading the wrong one could skip the ACL.
pub(super) fn resolve(folder: &Path, written: &str) -> Result<PathBuf, String> {
    let path = folder.join(written);
    let parts: Vec<_> = Path::new(written).iter().collect();
    let suffixes = (1..parts.len()).map(|skipped| parts[skipped..].iter().collect::<PathBuf>());
    let Some(copy) = suffixes.clone().map(|suffix| folder.join(suffix)).find(|copy| copy.exists()) else {
        // A bare file name is not enough here: above `/etc/mosquitto`, `passwd` would be the system's file.
        let with_directory = suffixes.filter(|suffix| suffix.iter().count() > 1);
        let mut siblings = with_directory.map(|suffix| folder.join("..").join(suffix));
        return Ok(siblings.find(|sibling| !path.exists() && sibling.exists()).unwrap_or(path));
    };
    if !path.exists() {
        return Ok(copy);
    }
    if Path::new(written).is_relative() || is_inside(&path, folder) || is_same(&path, &copy) {
        return Ok(path);
    }
    Err(format!(
        "{} and {} both exist and differ: if the configuration is a copy, write the second path on this line, \
         relative to the configuration; otherwise rename the second",
        path.display(),
        copy.display()
    ))
}

/// The absolute path of a file for a printed command; `None` if the file cannot be read on this machine.
pub(super) fn readable(folder: &Path, written: &str) -> Option<String> {
    let found = resolve(folder, written).ok().filter(|it| it.is_file() && fs::File::open(it).is_ok())?;
    std::path::absolute(found).ok()?.into_os_string().into_string().ok()
}

/// The `.conf` files of an included directory, in the order in which Mosquitto reads them.
///
/// # Errors
/// If the directory cannot be listed.
pub(super) fn included_files(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths: Vec<PathBuf> =
        fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "conf"));
    paths.sort_by_cached_key(|path| (path.to_string_lossy().to_lowercase(), path.clone()));
    Ok(paths)
}

fn is_inside(path: &Path, folder: &Path) -> bool {
    // The directory of a bare file name is the empty path.
    matches!((path.canonicalize(), folder.join(".").canonicalize()), (Ok(path), Ok(folder)) if path.starts_with(&folder))
}

/// Whether two files, or two included directories, have the same content. Unreadable ones count as different.
fn is_same(one: &Path, other: &Path) -> bool {
    if let (Ok(ones), Ok(others)) = (included_files(one), included_files(other)) {
        return ones.len() == others.len()
            && ones.iter().zip(&others).all(|(one, other)| has_same_bytes(one, other));
    }
    has_same_bytes(one, other)
}

fn has_same_bytes(one: &Path, other: &Path) -> bool {
    let read = |path: &Path| path.is_file().then(|| fs::read(path).ok()).flatten();
    read(one).is_some_and(|bytes| Some(bytes) == read(other))
}
