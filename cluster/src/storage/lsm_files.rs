//! Verifies the files of an `lsm-tree` directory. The catalog's log and the partitions' state both use that format.
//!
//! `current` names the manifest `v<number>` and holds its checksum. The manifest lists the files in `tables/` with
//! their checksums. The library writes these checksums, but only verifies those of single blocks.
//!
//! Every error names the file. Damage, including a missing file, has the kind [`io::ErrorKind::InvalidData`].

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use lsm_tree::file::{CURRENT_VERSION_FILE, TABLES_FOLDER};
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::files::{damaged_file, evict_from_page_cache, file_error, read_array};
use super::foreign_files::is_table;

/// A table ends with the checksum (16 bytes), offset (8) and length (8) of its table of contents.
const FOOTER_BYTES: u64 = 32;
const CONTENTS_BYTES_MAX: u64 = 4096;
const READ_BYTES: usize = 256 * 1024;

/// A table file and the checksum that it must have.
#[derive(Debug, Clone)]
pub(crate) struct TableFile {
    pub(crate) path: PathBuf,
    pub(crate) checksum: u128,
}

impl From<&lsm_tree::Table> for TableFile {
    fn from(table: &lsm_tree::Table) -> TableFile {
        TableFile { path: PathBuf::clone(&table.path), checksum: table.checksum().into_u128() }
    }
}

impl TableFile {
    /// Reads the whole file from the device, and returns its length.
    pub(crate) fn verify(&self) -> io::Result<u64> {
        let mut file = File::open(&self.path).map_err(file_error(&self.path))?;
        evict_from_page_cache(&file);
        let mut hasher = Xxh3::new();
        let mut buffer = vec![0; READ_BYTES];
        let mut length = 0;
        while let read @ 1.. = file.read(&mut buffer).map_err(file_error(&self.path))? {
            hasher.update(&buffer[..read]);
            length += read as u64;
        }
        if hasher.digest128() != self.checksum {
            return Err(damaged_file(&self.path, "checksum mismatch"));
        }
        Ok(length)
    }

    /// A cheap check that finds truncation. It must precede opening: the library allocates memory by a count in the
    /// table of contents before it verifies that count, so a flipped bit would abort the process.
    pub(crate) fn verify_footer(&self) -> io::Result<()> {
        let is_valid = has_valid_footer(&self.path).map_err(file_error(&self.path))?;
        if is_valid { Ok(()) } else { Err(damaged_file(&self.path, "truncated, or invalid footer")) }
    }
}

fn has_valid_footer(path: &Path) -> io::Result<bool> {
    let file = File::open(path)?;
    let Some(footer_offset) = file.metadata()?.len().checked_sub(FOOTER_BYTES) else { return Ok(false) };
    let mut footer = [0; FOOTER_BYTES as usize];
    file.read_exact_at(&mut footer, footer_offset)?;
    let fields = &mut &footer[..];
    let checksum = u128::from_le_bytes(read_array(fields)?);
    let offset = u64::from_le_bytes(read_array(fields)?);
    let length = u64::from_le_bytes(read_array(fields)?);
    if offset > footer_offset || length > CONTENTS_BYTES_MAX {
        return Ok(false);
    }
    let mut contents = vec![0; length as usize];
    file.read_exact_at(&mut contents, offset)?;
    Ok(xxh3_128(&contents) == checksum)
}

/// The table files in `tables/`, whether or not the manifest lists them.
pub(crate) fn list_table_paths(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let tables = directory.join(TABLES_FOLDER);
    match fs::read_dir(&tables) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => {
            let entries: Vec<_> = entries.map_err(file_error(&tables))?.collect::<io::Result<_>>()?;
            Ok(entries.into_iter().filter(is_table).map(|entry| entry.path()).collect())
        }
    }
}

/// Whether the tree was ever created. Without `current`, the library would create a new tree and delete the tables.
pub(crate) fn exists(directory: &Path) -> io::Result<bool> {
    Ok(directory.join(CURRENT_VERSION_FILE).try_exists()? || !list_table_paths(directory)?.is_empty())
}

/// Verifies the manifest, and returns the tables that it lists.
pub(crate) fn read_manifest(directory: &Path) -> io::Result<Vec<TableFile>> {
    Ok(read_levels(directory)?.concat())
}

/// Verifies the manifest, and returns the tables of each level. The first level has the flushed tables.
pub(crate) fn read_levels(directory: &Path) -> io::Result<Vec<Vec<TableFile>>> {
    let current = directory.join(CURRENT_VERSION_FILE);
    let (number, checksum) = read_current(&current).map_err(file_error(&current))?;
    let path = directory.join(format!("v{number}"));
    if !path.try_exists()? {
        return Err(damaged_file(&path, format_args!("missing, although {} names it", current.display())));
    }
    if xxh3_128(&fs::read(&path).map_err(file_error(&path))?) != checksum {
        return Err(damaged_file(
            &path,
            format_args!("does not match the checksum in {}", current.display()),
        ));
    }
    parse_manifest(&path, &directory.join(TABLES_FOLDER)).map_err(file_error(&path))
}

fn read_current(path: &Path) -> io::Result<(u64, u128)> {
    let file = &mut File::open(path)?;
    let number = u64::from_le_bytes(read_array(file)?);
    let checksum = u128::from_le_bytes(read_array(file)?);
    Ok((number, checksum))
}

fn parse_manifest(path: &Path, tables_directory: &Path) -> io::Result<Vec<Vec<TableFile>>> {
    let archive = sfa::Reader::new(path).map_err(io::Error::other)?;
    let section = archive.toc().section(b"tables").ok_or(io::ErrorKind::InvalidData)?;
    let source = &mut section.buf_reader(path)?;
    let [level_count] = read_array(source)?;
    let mut levels = vec![Vec::new(); level_count.into()];
    for tables in &mut levels {
        let [runs] = read_array(source)?;
        for _ in 0..runs {
            let count = u32::from_le_bytes(read_array(source)?);
            for _ in 0..count {
                let id = u64::from_le_bytes(read_array(source)?);
                let [_checksum_type] = read_array(source)?;
                let checksum = u128::from_le_bytes(read_array(source)?);
                let _sequence_offset = u64::from_le_bytes(read_array(source)?);
                tables.push(TableFile { path: tables_directory.join(id.to_string()), checksum });
            }
        }
    }
    Ok(levels)
}
