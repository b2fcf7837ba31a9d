//! Reads an export, which is either one file or a directory tree.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rookery_engine::input::document::{self, TextEncoding};
use rookery_engine::input::file;
use zeroize::Zeroizing;

use super::errors::{FileLine, ImportErrors};
use super::folder;
use crate::error::CliError;
use crate::tree::lenient;
use crate::tree::node::Node;

/// Maximum directory depth. Also stops symlink loops.
const DEPTH_MAX: usize = 8;

/// Largest file that is read, in bytes: a quarter of a million devices with certificates.
pub const FILE_BYTES_MAX: u64 = 512 * 1024 * 1024;

/// One parsed file of an export.
pub struct ExportFile {
    /// The file's name in error messages.
    pub location: FileLine,
    /// The path relative to the export's root, without the last extension.
    pub stem: String,
    pub content: SourceContent,
}

/// The content of a file.
pub enum SourceContent {
    /// JSON or YAML.
    Values(Vec<Node>),
    /// Certificates.
    Pem(Zeroizing<String>),
    /// An unrecognized file type.
    Foreign,
}

/// Reads all files in the order of their names, so that the same export always gives the same result.
///
/// # Errors
/// [`CliError`] if a directory cannot be listed. Errors in files are added to `errors`.
pub fn read(
    root: &Path,
    encoding: Option<TextEncoding>,
    errors: &mut ImportErrors,
) -> Result<Vec<ExportFile>, CliError> {
    let root = file::expand(root);
    let mut paths = Vec::new();
    match fs::metadata(&root).map_err(CliError::reading(&root))?.is_dir() {
        true => collect(&root, DEPTH_MAX, &mut paths)?,
        false => paths.push(root.clone()),
    }
    let base = if root.is_dir() { root.as_path() } else { root.parent().unwrap_or(Path::new("")) };
    let mut sources = Vec::with_capacity(paths.len());
    for path in &paths {
        let location = FileLine { file: Arc::from(path.display().to_string()), line: 0 };
        let stem = path.strip_prefix(base).unwrap_or(path).with_extension("").display().to_string();
        if let Some(content) = content(path, encoding, &location, errors) {
            sources.push(ExportFile { location, stem, content });
        }
    }
    Ok(sources)
}

fn collect(parent: &Path, depth: usize, paths: &mut Vec<PathBuf>) -> Result<(), CliError> {
    let entries = fs::read_dir(parent).and_then(Iterator::collect);
    let mut entries: Vec<fs::DirEntry> = entries.map_err(CliError::reading(parent))?;
    entries.sort_by_cached_key(fs::DirEntry::file_name);
    for entry in entries.iter().filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b".")) {
        let path = entry.path();
        // Check `file_type` first to avoid a `stat` call for each of up to 100,000 files.
        match !entry.file_type().is_ok_and(|kind| kind.is_file()) && path.is_dir() {
            true if depth > 0 && !folder::is_written(&path) => collect(&path, depth - 1, paths)?,
            true => {}
            false => paths.push(path),
        }
    }
    Ok(())
}

/// Parses a file according to its extension. Returns `None` after reporting an error.
fn content(
    path: &Path,
    encoding: Option<TextEncoding>,
    location: &FileLine,
    errors: &mut ImportErrors,
) -> Option<SourceContent> {
    let extension = path.extension().map(|extension| extension.to_string_lossy().to_lowercase());
    let text = match extension.as_deref() {
        Some("json" | "jsonl" | "ndjson" | "yaml" | "yml") => document::read(path, FILE_BYTES_MAX, encoding),
        Some("pem" | "crt" | "cer") => file::certificates(path),
        _ => return Some(SourceContent::Foreign),
    };
    let text = match text {
        Ok(text) => text,
        Err(error) => {
            errors.add(location, error);
            return None;
        }
    };
    match extension.as_deref() {
        Some("pem" | "crt" | "cer") => Some(SourceContent::Pem(text)),
        Some("jsonl" | "ndjson") => lines(&text, location, errors),
        _ => values(&text, location, errors),
    }
}

fn values(text: &str, location: &FileLine, errors: &mut ImportErrors) -> Option<SourceContent> {
    if text.trim().is_empty() {
        errors.add(
            location,
            "is empty, so the export command probably failed; delete the file or repeat the command",
        );
        return None;
    }
    match lenient::parse(text) {
        // Almost any plain text parses as a YAML scalar.
        Ok(nodes) if nodes.iter().any(|node| node.as_text().is_some()) => {
            let rule = "has plain text, such as a table or an error message, and no JSON or YAML: repeat the command \
                        with `--format json` (yc) or `--output json` (aws)";
            errors.add(location, rule);
            None
        }
        Ok(nodes) => Some(SourceContent::Values(nodes)),
        Err(error) => {
            errors.add(&location.at(error.line), error.message);
            None
        }
    }
}

/// Parses JSON Lines.
fn lines(text: &str, location: &FileLine, errors: &mut ImportErrors) -> Option<SourceContent> {
    let found = lenient::parse_lines(text);
    let found = found.map_err(|syntax_errors| {
        syntax_errors.into_iter().for_each(|error| errors.add(&location.at(error.line), error.message));
    });
    found.ok().map(SourceContent::Values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_is_read_in_the_order_of_the_names_and_broken_ones_are_named_together() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        fs::create_dir(path("b")).unwrap();
        let utf_16: Vec<u8> =
            "\u{feff}[{\"id\": \"день\"}]\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(path("b/x.json"), utf_16).unwrap();
        fs::write(path("a.jsonl"), "{\"id\": \"1\"}\n\n{\"id\":\"2\", \"x\": [7]}\n").unwrap();
        fs::write(path("notes.txt"), "x").unwrap();
        fs::write(path(".hidden.json"), "x: [").unwrap();
        let mut errors = ImportErrors::default();
        let sources = read(folder.path(), None, &mut errors).unwrap();
        let stems: Vec<_> = sources.iter().map(|source| source.stem.as_str()).collect();
        assert_eq!(stems, ["a", "b/x", "notes"]);
        let SourceContent::Values(lines) = &sources[0].content else { panic!("it is JSON") };
        assert_eq!((lines[1].line(), lines[1].list("x")[0].line()), (3, 3));
        let SourceContent::Values(values) = &sources[1].content else { panic!("it is JSON") };
        assert_eq!(values[0].items()[0].text("id"), "день");
        errors.check().unwrap();

        fs::write(path("c.json"), "").unwrap();
        fs::write(path("d.yaml"), "a: 1\nb: [\n").unwrap();
        fs::write(path("e.json"), b"caf\xe9").unwrap();
        let mut errors = ImportErrors::default();
        read(folder.path(), None, &mut errors).unwrap();
        let text = errors.check().unwrap_err().to_string();
        for part in ["3 errors", "c.json: is empty", "d.yaml:2: ", "e.json: must be UTF-8"] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
}
