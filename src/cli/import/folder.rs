//! Writes the directory that `rookery apply` reads. Each file is replaced atomically, and is readable only by its owner
//! because it may contain password hashes.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, BufWriter, Read as _, Write as _};
use std::path::Path;

use rookery_engine::input::file::expand;
use tempfile::NamedTempFile;

use super::fleet::{ImportedFleet, ImportedRegistry};
use super::report::{ImportReport, TITLE};
use crate::arguments::import::Destination;
use crate::durable::sync_parent;
use crate::error::CliError;
use crate::output::{json, yaml};
use crate::tree::lenient;
use crate::tree::node::Node;

const FLEET: &str = "fleet.yaml";
const DEVICES: &str = "devices.jsonl";
const REPORT: &str = "report.md";

enum FileContent<'a> {
    Text(String),
    /// JSON Lines, which are rendered one by one because they can take gigabytes.
    Devices(&'a ImportedRegistry),
}

impl FileContent<'_> {
    fn pieces(&self) -> Box<dyn Iterator<Item = String> + '_> {
        match self {
            Self::Text(text) => Box::new(std::iter::once(text.clone())),
            Self::Devices(registry) => {
                Box::new(registry.devices.iter().map(|device| json::line(&device.to_value(&registry.source))))
            }
        }
    }

    /// Whether the file has exactly this content.
    fn is_in(&self, path: &Path) -> io::Result<bool> {
        let (mut file, mut present) = (BufReader::new(File::open(path)?), Vec::new());
        for piece in self.pieces() {
            present.clear();
            file.by_ref().take(piece.len() as u64).read_to_end(&mut present)?;
            if present != piece.as_bytes() {
                return Ok(false);
            }
        }
        Ok(file.fill_buf()?.is_empty())
    }
}

/// Writes all files, and returns the path of the report. Files that already have the same content are left alone.
///
/// # Errors
/// [`CliError`] if a file cannot be written, or if an existing file differs and `--overwrite` is not set. The user may
/// have edited that file.
pub fn write(
    fleet: &ImportedFleet,
    report: &ImportReport,
    destination: &Destination,
) -> Result<String, CliError> {
    let folder = expand(&destination.out);
    let mut files = Vec::new();
    let with_devices = || fleet.registries.iter().filter(|registry| !registry.devices.is_empty());
    let is_alone = with_devices().count() == 1;
    for registry in with_devices() {
        files.push((devices_file(registry, is_alone), FileContent::Devices(registry)));
    }
    let file = yaml::to_yaml(&fleet.to_value(|registry| devices_file(registry, is_alone)));
    files.push((FLEET.to_owned(), FileContent::Text(file)));
    files.push((REPORT.to_owned(), FileContent::Text(report.to_markdown())));

    fs::create_dir_all(&folder).map_err(writing(&folder))?;
    let mut differing = Vec::new();
    let mut changed = Vec::new();
    for (name, content) in files {
        let path = folder.join(&name);
        match content.is_in(&path) {
            Ok(true) => continue,
            Ok(false) if name == REPORT && has_only_report(&folder) => {}
            Ok(false) => differing.push(name),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(CliError::reading(&path)(error)),
        }
        changed.push((path, content));
    }
    if !differing.is_empty() && !destination.overwrite {
        return Err(CliError::NotDone(format!(
            "{} in {} would change, and nothing was written: use --overwrite, or choose another directory with --out",
            differing.join(", "),
            folder.display()
        )));
    }
    for (path, content) in changed {
        write_file(&folder, &path, &content).map_err(writing(&path))?;
    }
    Ok(folder.join(REPORT).display().to_string())
}

/// Writes only the report, unless that would replace a file of the user or of a completed import.
///
/// # Errors
/// [`CliError`] if the file cannot be written.
pub fn write_report(report: &ImportReport, destination: &Destination) -> Result<(), CliError> {
    let folder = expand(&destination.out);
    let path = folder.join(REPORT);
    if path.exists() && !has_only_report(&folder) {
        return Ok(());
    }
    fs::create_dir_all(&folder).map_err(writing(&folder))?;
    write_file(&folder, &path, &FileContent::Text(report.to_markdown())).map_err(writing(&path))
}

/// Whether the directory has the report of a refused import, which the next import replaces.
fn has_only_report(folder: &Path) -> bool {
    !folder.join(FLEET).exists()
        && fs::read_to_string(folder.join(REPORT)).is_ok_and(|it| it.starts_with(TITLE))
}

/// The password hashes from an earlier single-registry import, by device ID or name. Empty if unreadable.
pub fn earlier_hashes(destination: &Destination) -> HashMap<String, Vec<String>> {
    let Ok(file) = File::open(expand(&destination.out).join(DEVICES)) else { return HashMap::new() };
    let lines = BufReader::new(file).lines().map_while(Result::ok);
    let devices = lines.flat_map(|line| lenient::parse_lines(&line).unwrap_or_default());
    let hashes = devices.map(|device| {
        let passwords = device.get("passwords").map_or(&[][..], Node::fields).iter();
        let word = device.text(if device.has_any(&["id"]) { "id" } else { "name" });
        (word.to_owned(), passwords.map(|(_, password)| password.text("hash").to_owned()).collect())
    });
    hashes.collect()
}

/// Whether this directory is the output of an earlier import, which must be skipped if it is inside the export.
pub fn is_written(folder: &Path) -> bool {
    (folder.join(FLEET).is_file() && folder.join(REPORT).is_file()) || has_only_report(folder)
}

/// The name of a registry's device file. IDs and names are safe to use in paths.
fn devices_file(registry: &ImportedRegistry, is_alone: bool) -> String {
    let space = &registry.space;
    match is_alone {
        true => DEVICES.to_owned(),
        false => format!("devices-{}.jsonl", if space.id.is_empty() { &space.name } else { &space.id }),
    }
}

fn write_file(folder: &Path, path: &Path, content: &FileContent<'_>) -> io::Result<()> {
    let mut writer = BufWriter::new(NamedTempFile::new_in(folder)?);
    content.pieces().try_for_each(|piece| writer.write_all(piece.as_bytes()))?;
    let file = writer.into_inner()?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    sync_parent(path)
}

fn writing(path: &Path) -> impl FnOnce(io::Error) -> CliError + use<> {
    let path = path.to_owned();
    move |error| CliError::File { action: "write", path, error }
}
