//! Finds fleet files and device lists, and detects their formats.

use std::io;
use std::path::{Path as FilePath, PathBuf};

use rookery_engine::input::document::TextEncoding;
use rookery_engine::input::file;
use zeroize::Zeroizing;

use super::{FleetFile, Parent, table};
use crate::large_file::{self, FileLayout};
use crate::tree::location::{Location, Path};
use crate::tree::node::Content;
use crate::tree::{json, yaml};

const FILE_KEYS: [&str; 4] = ["registries", "brokers", "issuers", "authenticators"];

/// Top-level keys with this prefix are ignored and can hold YAML anchors, as in Compose files.
const EXTENSION: &str = "x-";

/// Reads a file, a folder (all `*.yaml` in it) or standard input (`-`).
///
/// # Errors
/// If the path itself cannot be read. Errors in the content are collected in [`FleetFile::errors`].
pub fn read(path: &FilePath, encoding: Option<TextEncoding>) -> io::Result<FleetFile> {
    read_into(FleetFile { encoding, ..FleetFile::default() }, path)
}

/// Like [`read`], but does not load the secrets of outputs, which a preview does not need.
///
/// # Errors
/// As [`read`].
pub fn read_without_secrets(path: &FilePath, encoding: Option<TextEncoding>) -> io::Result<FleetFile> {
    read_into(FleetFile { encoding, skips_secrets: true, ..FleetFile::default() }, path)
}

fn read_into(mut fleet: FleetFile, path: &FilePath) -> io::Result<FleetFile> {
    let encoding = fleet.encoding;
    if path.to_str() == Some("-") {
        let text = large_file::read_standard_input(encoding)?;
        fleet.take_file("standard input", FilePath::new(""), text);
        return Ok(fleet);
    }
    let path = file::expand(path);
    if ["csv", "tsv", "jsonl", "ndjson"].contains(&extension(&path).as_str()) {
        return Err(file::invalid(
            "contains only devices: list it under a registry's devices_from in a fleet file",
        ));
    }
    if !path.is_dir() {
        let text = large_file::read(&path, FileLayout::Tree, encoding)?;
        fleet.take_file(&path.display().to_string(), path.parent().unwrap_or(FilePath::new("")), text);
        return Ok(fleet);
    }
    for file in files_of(&path)? {
        let name = file.display().to_string();
        match large_file::read(&file, FileLayout::Tree, encoding) {
            Ok(text) => fleet.take_file(&name, &path, text),
            Err(error) => {
                let file = fleet.errors.open(name);
                fleet.errors.add(Location::new(file, 0, 0), &Path::Root, error);
            }
        }
    }
    Ok(fleet)
}

/// The fleet files of a folder, in the order of their names.
fn files_of(folder: &FilePath) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        // Skip macOS attribute files (`._NAME`) and Emacs lock files (`.#NAME`).
        let is_beside = matches!(entry.file_name().as_encoded_bytes(), [b'.', b'_' | b'#', ..]);
        if !is_beside && ["yaml", "yml"].contains(&extension(&entry.path()).as_str()) {
            files.push(entry.path());
        }
    }
    files.sort();
    if files.is_empty() { Err(file::invalid("has no *.yaml")) } else { Ok(files) }
}

fn extension(path: &FilePath) -> String {
    path.extension().and_then(|end| end.to_str()).unwrap_or_default().to_ascii_lowercase()
}

/// Whether a text is meant as JSON. YAML may begin with a brace too, but then has no quotes around its keys.
fn is_json(text: &str) -> bool {
    let text = text.trim_start();
    let is_comment = |text: &str| text.starts_with("//") || text.starts_with("/*");
    let inside = text.strip_prefix('{').map(str::trim_start);
    is_comment(text) || inside.is_some_and(|inside| inside.starts_with(['"', '}']) || is_comment(inside))
}

/// Detects JSON Lines by content, because tools also save JSON Lines as `.json` and arrays as `.jsonl`.
fn is_json_lines(text: &str, path: &FilePath) -> bool {
    let first = text.trim_start().lines().next().unwrap_or_default().trim_end();
    !first.starts_with('[') && (first.ends_with('}') || extension(path) != "json")
}

impl FleetFile {
    /// Reads a `devices_from` file: a table, JSON Lines, or a JSON or YAML list. The first two are converted line by
    /// line, because the nodes of a device take kilobytes.
    pub(super) fn take_devices(&mut self, path: &FilePath, parent: &Parent) -> io::Result<()> {
        let layout = match extension(path).as_str() {
            "csv" | "tsv" | "txt" => FileLayout::Table,
            "jsonl" | "ndjson" => FileLayout::JsonLines,
            _ => FileLayout::Tree,
        };
        let text = large_file::read(path, layout, self.encoding)?;
        let (file, known) = (self.errors.open(path.display().to_string()), self.errors.count());
        let mut has_devices = false;
        let mut take = |fleet: &mut Self, node, parent: &Parent| {
            has_devices = true;
            fleet.device(node, path.parent().unwrap_or(FilePath::new("")), &Path::Root, parent);
        };
        let mut lists = Vec::new();
        match extension(path).as_str() {
            "csv" | "tsv" | "txt" => {
                if let Some((device_scope, rows)) = table::read(&text, file, &mut self.errors) {
                    let parent = Parent { device_scope, is_table: true, ..parent.clone() };
                    rows.for_each(|node| take(self, node, &parent));
                }
            }
            "jsonl" | "ndjson" | "json" if is_json_lines(&text, path) => {
                for (text, line) in json::lines(&text) {
                    if let Some(node) = json::read_from(text, file, line, &mut self.errors) {
                        take(self, node, parent);
                    }
                }
            }
            "jsonl" | "ndjson" | "json" => lists.extend(json::read(&text, file, &mut self.errors)),
            "yaml" | "yml" => lists = yaml::read(&text, file, &mut self.errors),
            _ => return Err(file::invalid("its name must end in .csv, .tsv, .jsonl, .json or .yaml")),
        }
        drop(text);
        for list in lists {
            for node in list.into_list(&Path::Root, &mut self.errors) {
                take(self, node, parent);
            }
        }
        if !has_devices && self.errors.count() == known {
            self.errors.note(Location::new(file, 0, 0), &Path::Root, "has no devices");
        }
        Ok(())
    }

    /// Reads a whole file; paths in it are relative to `directory`.
    pub(super) fn take_file(&mut self, name: &str, directory: &FilePath, text: Zeroizing<String>) {
        let (file, known) = (self.errors.open(name.to_owned()), self.errors.count());
        let documents = match is_json(&text) {
            true => json::read(&text, file, &mut self.errors).into_iter().collect(),
            false => yaml::read(&text, file, &mut self.errors),
        };
        // The objects reuse the memory of the text.
        drop(text);
        if documents.is_empty() && self.errors.count() == known {
            self.errors.add(Location::new(file, 0, 0), &Path::Root, "is empty");
        }
        for mut document in documents {
            if let Content::Map(entries) = &mut document.content {
                entries.retain(|(key, _)| !key.text.starts_with(EXTENSION));
            }
            let mut fields = document.into_fields(&FILE_KEYS, &Path::Root, &mut self.errors);
            let path = Path::Key(&Path::Root, "registries");
            let registries = fields.take("registries").map(|node| node.into_list(&path, &mut self.errors));
            for (index, node) in registries.unwrap_or_default().into_iter().enumerate() {
                self.registry(node, directory, &Path::Index(&path, index));
            }
            let path = Path::Key(&Path::Root, "brokers");
            let brokers = fields.take("brokers").map(|node| node.into_list(&path, &mut self.errors));
            for (index, node) in brokers.unwrap_or_default().into_iter().enumerate() {
                self.broker(node, directory, &Path::Index(&path, index));
            }
            self.identities(&mut fields, directory);
        }
    }
}
