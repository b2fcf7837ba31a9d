//! The file format of the [`Ledger`], which holds a node's chart history.
//!
//! [`MAGIC`] is followed by the rings, the curves of the totals, and each topic space's ID and curves. Lists are
//! length-prefixed, and numbers are 32-bit big-endian. The file ends with the SHA-256 of the preceding bytes.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use bytes::{Buf as _, BufMut as _};
use sha2::{Digest as _, Sha256};
use smol_str::SmolStr;

use super::ledger::{Curves, Ledger, RANGES, SPACES_MAX};
use super::ring::{Figures, Ring, RingCurve, RingStep};
use crate::pki::files;

/// Increment the version when the layout or the length of a time step changes.
const MAGIC: &[u8] = b"rookery history 1\n";
const CHECKSUM_BYTES: usize = 32;
/// An upper bound on the size of a full ledger.
const BYTES_MAX: u64 = 64 << 20;
const ID_BYTES_MAX: usize = 255;

/// Why the history file cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum HistoryFileError {
    #[error(transparent)]
    System(#[from] io::Error),
    /// The checksum or the format is wrong.
    #[error("the file is damaged, or was written by a newer release")]
    Damaged,
}

/// Loads the ledger. Returns an empty one if the file does not exist.
///
/// # Errors
/// [`HistoryFileError`].
pub fn read(path: &Path) -> Result<Ledger, HistoryFileError> {
    let mut content = Vec::new();
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Ledger::default()),
        file => file?.take(BYTES_MAX).read_to_end(&mut content)?,
    };
    let checked = content.split_last_chunk::<CHECKSUM_BYTES>();
    let checked = checked.filter(|(content, checksum)| Sha256::digest(content)[..] == checksum[..]);
    checked.and_then(|(content, _)| decode(content)).ok_or(HistoryFileError::Damaged)
}

/// Atomically replaces the file with the output of [`encode`] and its checksum.
///
/// # Errors
/// An I/O error. The old file is kept, and no temporary file remains.
pub fn write(path: &Path, mut content: Vec<u8>) -> io::Result<()> {
    let checksum = Sha256::digest(&content);
    content.extend_from_slice(&checksum);
    files::replace(path, &content, files::SECRET)
}

/// The content of the file, without its checksum.
pub fn encode(ledger: &Ledger) -> Vec<u8> {
    let mut content = MAGIC.to_vec();
    for Ring(steps) in &ledger.rings {
        content.put_u32(steps.len() as u32);
        let numbers = steps.iter().flat_map(|step| [step.number, step.recorded_ms, step.served_ms]);
        numbers.for_each(|number| content.put_u32(number));
    }
    put_curves(&mut content, &ledger.total);
    content.put_u32(ledger.spaces.len() as u32);
    for (id, curves) in &ledger.spaces {
        content.put_u32(id.len() as u32);
        content.put_slice(id.as_bytes());
        put_curves(&mut content, curves);
    }
    content
}

fn put_curves(content: &mut Vec<u8>, curves: &Curves) {
    for RingCurve(points) in curves {
        content.put_u32(points.len() as u32);
        for (number, figures) in points {
            let Figures { devices, devices_online, backlog, messages_per_second, refusals_per_second } =
                *figures;
            content.put_u32(*number);
            for figure in [devices, devices_online, backlog, messages_per_second, refusals_per_second] {
                content.put_f32(figure);
            }
        }
    }
}

fn decode(content: &[u8]) -> Option<Ledger> {
    let (mut ledger, rest) = (Ledger::default(), &mut content.strip_prefix(MAGIC)?);
    for (Ring(steps), (_, steps_max)) in ledger.rings.iter_mut().zip(RANGES) {
        for _ in 0..length(rest, steps_max)? {
            let mut next = || rest.try_get_u32().ok();
            steps.push_back(RingStep { number: next()?, recorded_ms: next()?, served_ms: next()? });
        }
    }
    ledger.total = curves(rest)?;
    for _ in 0..length(rest, SPACES_MAX)? {
        let id_bytes = length(rest, ID_BYTES_MAX)?;
        let id = SmolStr::new(std::str::from_utf8(rest.split_off(..id_bytes)?).ok()?);
        ledger.spaces.insert(id, curves(rest)?);
    }
    rest.is_empty().then_some(ledger)
}

fn length(rest: &mut &[u8], max: usize) -> Option<usize> {
    Some(rest.try_get_u32().ok()? as usize).filter(|length| *length <= max)
}

fn curves(rest: &mut &[u8]) -> Option<Curves> {
    let mut curves = Curves::default();
    for (RingCurve(points), (_, steps_max)) in curves.iter_mut().zip(RANGES) {
        // One point may be older than the oldest step.
        let count = length(rest, steps_max + 1)?;
        points.reserve_exact(count);
        for _ in 0..count {
            let number = rest.try_get_u32().ok()?;
            let mut next = || rest.try_get_f32().ok();
            let figures = Figures {
                devices: next()?,
                devices_online: next()?,
                backlog: next()?,
                messages_per_second: next()?,
                refusals_per_second: next()?,
            };
            points.push_back((number, figures));
        }
    }
    Some(curves)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::super::ledger::tests::{START_S, period};
    use super::*;

    fn ledger(samples: u16) -> Ledger {
        let mut ledger = Ledger::default();
        for sample in 0..samples {
            let spaces = [("busy", f32::from(sample) + 1.0), ("at-rest", 3.0)];
            ledger.record(START_S + u64::from(sample) * 3600, &period(&spaces));
        }
        ledger
    }

    #[test]
    fn full_rings_round_trip_within_the_size_limit() {
        let directory = tempfile::tempdir().unwrap();
        let (path, ledger) = (directory.path().join("history.bin"), ledger(1000));
        assert_eq!(read(&path).unwrap(), Ledger::default());
        write(&path, encode(&ledger)).unwrap();
        assert_eq!(read(&path).unwrap(), ledger);
        let mut of_one = Vec::new();
        put_curves(&mut of_one, &ledger.spaces["busy"]);
        assert!(of_one.len() < 20 << 10 && ((of_one.len() + ID_BYTES_MAX) * SPACES_MAX) < BYTES_MAX as usize);
    }

    #[test]
    fn a_file_that_is_cut_or_changed_anywhere_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let (path, content) = (directory.path().join("history.bin"), encode(&ledger(2)));
        assert!((0..content.len()).all(|length| decode(&content[..length]).is_none()));
        write(&path, content).unwrap();
        let whole = fs::read(&path).unwrap();
        for place in (0..whole.len()).step_by(13) {
            let mut changed = whole.clone();
            changed[place] ^= 0x40;
            for content in [&changed[..], &whole[..place]] {
                fs::write(&path, content).unwrap();
                assert!(matches!(read(&path), Err(HistoryFileError::Damaged)), "{place}");
            }
        }
    }

    #[test]
    fn a_write_that_fails_leaves_the_old_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("history.bin");
        write(&path, encode(&ledger(1))).unwrap();
        fs::create_dir(format!("{}.new", path.display())).unwrap();
        write(&path, encode(&ledger(2))).unwrap_err();
        assert_eq!(read(&path).unwrap(), ledger(1));
    }
}
