//! Reads the files that can list a whole fleet. Above 512 MiB, the limit is the available memory.
//!
//! The memory that a file needs is estimated from a sample, so that a file that cannot fit is refused before it is
//! read. The size alone is not enough: a device with a password has little text, but as many values as one with a
//! certificate.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsFd as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use rookery_engine::domain::amount::rounded_bytes;
use rookery_engine::input::document::{self, TextEncoding};
use rookery_engine::input::file;
use rookery_engine::observe::memory;
use zeroize::Zeroizing;

const MIB: u64 = 1024 * 1024;

/// Input up to this size is read whatever the available memory.
const UNCHECKED_BYTES_MAX: u64 = 512 * MIB;
/// A million devices with two RSA-4096 certificates each export to 5 GB.
const FILE_BYTES_MAX: u64 = 16 * 1024 * MIB;
/// Lower, because a pipe is refused only after this much was read.
const PIPED_EXPORT_BYTES_MAX: u64 = 4 * 1024 * MIB;

const SAMPLE_BYTES: usize = MIB as usize;
/// A file is sampled in pieces that are spread evenly over its length.
const SAMPLE_PIECES: usize = 16;

/// How `rookery export` begins YAML and JSON.
const EXPORT_PREFIXES: [&[u8]; 2] = [b"registries:\n  - ", b"{\n\"registries\": [\n{"];

/// How a file is parsed, which decides the memory for each value.
#[derive(Clone, Copy)]
pub enum FileLayout {
    /// YAML or JSON, which is parsed into one tree.
    Tree,
    JsonLines,
    Table,
}

impl FileLayout {
    /// The peak memory for each byte of a file that resembles `sample`. The constants are fitted to measurements of
    /// fleets with passwords, and with P-256 and RSA-4096 certificates.
    fn memory_factor(self, sample: &[u8]) -> f64 {
        // The text and the parsed devices are in memory at the same time.
        let (text_copies, separators, bytes_per_value): (f64, &[u8], usize) = match self {
            Self::Tree => (1.8, b":", 145),
            Self::JsonLines => (2.1, b":", 100),
            Self::Table => (2.1, b",;\t|", 400),
        };
        let values = sample.iter().filter(|byte| separators.contains(byte)).count();
        text_copies + (values * bytes_per_value) as f64 / sample.len().max(1) as f64
    }
}

/// Reads and decodes a file, like [`document::read`].
///
/// # Errors
/// An I/O error, or one that names the exceeded limit.
pub fn read(
    path: &Path,
    layout: FileLayout,
    encoding: Option<TextEncoding>,
) -> io::Result<Zeroizing<String>> {
    let bytes = content(&File::open(file::expand(path))?, layout, memory::available_bytes())?;
    document::decode(bytes, encoding).map_err(file::invalid)
}

/// Reads a fleet file from standard input.
///
/// # Errors
/// As [`read`].
pub fn read_standard_input(encoding: Option<TextEncoding>) -> io::Result<Zeroizing<String>> {
    let input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let bytes = content(&input, FileLayout::Tree, memory::available_bytes())?;
    document::decode(bytes, encoding).map_err(file::invalid)
}

fn content(source: &File, layout: FileLayout, available_bytes: u64) -> io::Result<Zeroizing<Vec<u8>>> {
    let metadata = source.metadata()?;
    if !metadata.is_file() {
        return piped_content(source, available_bytes);
    }
    check_size(source, metadata.len(), layout, available_bytes)?;
    file::read_up_to(source, metadata.len().max(UNCHECKED_BYTES_MAX), metadata.len())
}

fn check_size(source: &File, bytes: u64, layout: FileLayout, available_bytes: u64) -> io::Result<()> {
    if bytes <= UNCHECKED_BYTES_MAX {
        return Ok(());
    }
    if bytes > FILE_BYTES_MAX {
        return Err(file::invalid(format!("must have at most {} MiB", FILE_BYTES_MAX / MIB)));
    }
    let mut sample = Zeroizing::new(vec![0; SAMPLE_BYTES]);
    for (number, piece) in (0..).zip(sample.chunks_mut(SAMPLE_BYTES / SAMPLE_PIECES)) {
        source.read_exact_at(piece, bytes / SAMPLE_PIECES as u64 * number)?;
    }
    let needed_bytes = (bytes as f64 * layout.memory_factor(&sample)) as u64;
    if needed_bytes > available_bytes {
        return Err(file::invalid(format!(
            "needs about {} of memory, and {} is available: run the command on a machine with more memory",
            rounded_bytes(needed_bytes),
            rounded_bytes(available_bytes)
        )));
    }
    Ok(())
}

fn piped_content(mut source: impl Read, available_bytes: u64) -> io::Result<Zeroizing<Vec<u8>>> {
    let mut start = Zeroizing::new(Vec::with_capacity(SAMPLE_BYTES));
    // A terminal reports the end of its input only once.
    if source.by_ref().take(SAMPLE_BYTES as u64).read_to_end(&mut start)? < SAMPLE_BYTES {
        return Ok(start);
    }
    let bytes_max = piped_bytes_max(&start, available_bytes);
    file::read_up_to(start.as_slice().chain(source), bytes_max, 0).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => {
            file::invalid(format!("{error} in a pipe: save larger input as a file"))
        }
        _ => error,
    })
}

/// Only an export gets a higher limit, so that other endless input is refused quickly.
fn piped_bytes_max(start: &[u8], available_bytes: u64) -> u64 {
    if !EXPORT_PREFIXES.iter().any(|prefix| start.starts_with(prefix)) {
        return UNCHECKED_BYTES_MAX;
    }
    // The buffer grows by doubling, which can cost another copy of the text.
    let fitting_bytes = (available_bytes as f64 / (FileLayout::Tree.memory_factor(start) + 1.0)) as u64;
    (fitting_bytes / MIB * MIB).clamp(UNCHECKED_BYTES_MAX, PIPED_EXPORT_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1024 * MIB;

    fn checked(bytes: u64, available_bytes: u64) -> Result<(), String> {
        let sparse = tempfile::tempfile().unwrap();
        sparse.set_len(bytes).unwrap();
        check_size(&sparse, bytes, FileLayout::Tree, available_bytes).map_err(|error| error.to_string())
    }

    /// `apply` refused the export of a large fleet with certificates.
    #[test]
    fn only_a_large_file_that_cannot_fit_is_refused() {
        assert_eq!(checked(512 * MIB, 0), Ok(()));
        assert_eq!(checked(3 * GIB, 8 * GIB), Ok(()));
        let error = checked(3 * GIB, 4 * GIB).unwrap_err();
        assert!(error.starts_with("needs about 5.4") && error.contains("GiB of memory, and 4"), "{error}");
        assert_eq!(checked(17 * GIB, u64::MAX).unwrap_err(), "must have at most 16384 MiB");
    }

    #[test]
    fn short_values_need_more_memory_than_certificates() {
        let with_certificate = format!("- name: meter-1\n  pem: {}\n", "A".repeat(1900));
        assert!(FileLayout::Tree.memory_factor(with_certificate.as_bytes()) < 3.0);
        assert!(FileLayout::Tree.memory_factor(b"- name: meter-1\n") > 6.0);
    }

    #[test]
    fn a_pipe_may_be_large_only_for_an_export_that_fits() {
        let export = format!("registries:\n  - name: {}", "a".repeat(1000));
        assert_eq!(piped_bytes_max(b"y\ny\n", u64::MAX), 512 * MIB);
        assert_eq!(piped_bytes_max(export.as_bytes(), u64::MAX), 4 * GIB);
        assert!((GIB..2 * GIB).contains(&piped_bytes_max(export.as_bytes(), 4 * GIB)));
        assert_eq!(piped_bytes_max(export.as_bytes(), 0), 512 * MIB);
    }

    #[test]
    fn the_sample_of_a_pipe_stays_in_its_content() {
        for length in [0, 5, SAMPLE_BYTES, SAMPLE_BYTES + 5] {
            let bytes: Vec<u8> = (0..251).cycle().take(length).collect();
            assert!(*piped_content(&bytes[..], 0).unwrap() == bytes, "{length}");
        }
    }
}
