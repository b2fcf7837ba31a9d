//! Writes the directory that `rookery apply` reads. Each file is replaced atomically, and is readable only by its owner
//! because it may contain password hashes.

use std::collections::HashMap;
use std::fs;
use std::io::{self, Write as _};
use std::path::Path;

use rookery_engine::input::file::expand;
use tempfile::NamedTempFile;

use super::fleet::{ImportedFleet, ImportedRegistry};
use super::report::ImportReport;
use crate::arguments::import::Destination;
use crate::durable::sync_parent;
use crate::error::CliError;
use crate::output::{json, yaml};
use crate::tree::lenient;
use crate::tree::node::Node;

const FLEET: &str = "fleet.yaml";
const DEVICES: &str = "devices.jsonl";
const REPORT: &str = "report.md";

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
    let mut files: Vec<(String, String)> = Vec::new();
    let with_devices = || fleet.registries.iter().filter(|registry| !registry.devices.is_empty());
    let is_alone = with_devices().count() == 1;
    for registry in with_devices() {
        let lines =
            registry.devices.iter().map(|device| json::line(&device.to_value(&registry.source))).collect();
        files.push((devices_file(registry, is_alone), lines));
    }
    let file = yaml::to_yaml(&fleet.to_value(|registry| devices_file(registry, is_alone)));
    files.push((FLEET.to_owned(), file));
    files.push((REPORT.to_owned(), report.to_markdown()));

    fs::create_dir_all(&folder).map_err(writing(&folder))?;
    let mut differing = Vec::new();
    let mut changed = Vec::new();
    for (name, text) in files {
        let path = folder.join(&name);
        match fs::read(&path) {
            Ok(present) if present == text.as_bytes() => continue,
            Ok(_) => differing.push(name),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(CliError::reading(&path)(error)),
        }
        changed.push((path, text));
    }
    if !differing.is_empty() && !destination.overwrite {
        return Err(CliError::NotDone(format!(
            "{} in {} would change, and nothing was written: use --overwrite, or choose another directory with --out",
            differing.join(", "),
            folder.display()
        )));
    }
    for (path, text) in changed {
        write_file(&folder, &path, &text).map_err(writing(&path))?;
    }
    Ok(folder.join(REPORT).display().to_string())
}

/// The password hashes from an earlier single-registry import, by device ID or name. Empty if unreadable.
pub fn earlier_hashes(destination: &Destination) -> HashMap<String, Vec<String>> {
    let text = fs::read_to_string(expand(&destination.out).join(DEVICES)).unwrap_or_default();
    let devices = lenient::parse_lines(&text).unwrap_or_default();
    let hashes = devices.iter().map(|device| {
        let passwords = device.get("passwords").map_or(&[][..], Node::fields).iter();
        let word = device.text(if device.has_any(&["id"]) { "id" } else { "name" });
        (word.to_owned(), passwords.map(|(_, password)| password.text("hash").to_owned()).collect())
    });
    hashes.collect()
}

/// Whether this directory is the output of an earlier import, which must be skipped if it is inside the export.
pub fn is_written(folder: &Path) -> bool {
    folder.join(FLEET).is_file() && folder.join(REPORT).is_file()
}

/// The name of a registry's device file. IDs and names are safe to use in paths.
fn devices_file(registry: &ImportedRegistry, is_alone: bool) -> String {
    let space = &registry.space;
    match is_alone {
        true => DEVICES.to_owned(),
        false => format!("devices-{}.jsonl", if space.id.is_empty() { &space.name } else { &space.id }),
    }
}

fn write_file(folder: &Path, path: &Path, text: &str) -> io::Result<()> {
    let mut file = NamedTempFile::new_in(folder)?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    sync_parent(path)
}

fn writing(path: &Path) -> impl FnOnce(io::Error) -> CliError + use<> {
    let path = path.to_owned();
    move |error| CliError::File { action: "write", path, error }
}
