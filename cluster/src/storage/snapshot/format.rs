//! The layout of a snapshot file.
//!
//! | Bytes | Content |
//! |---|---|
//! | 8 | magic `RKSNAP\r\n`: a copy in text mode is noticed |
//! | 4 | file format, little-endian: 1, 2 or 3 |
//! | 4 | length of the header, little-endian |
//! | … | header, a protobuf record |
//! | … | body: the replica's bytes |
//! | 8 | length of the body, little-endian: known only once it is written |
//! | 32 | checksum of everything before |
//!
//! The checksum of format 1 is SHA-256. Later formats have XXH3-128, little-endian and padded with zeros, which is
//! about ten times as fast on processors without SHA extensions. In format 3, the body is the replica's bytes in
//! compressed [`blocks`](super::blocks), followed by their uncompressed length in 8 bytes, little-endian.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use aws_lc_rs::digest::{Context, SHA256};
use prost::Message;
use xxhash_rust::xxh3::Xxh3;

use super::blocks::{BlockReader, BlockWriter};
use crate::entries::record::SnapshotHeader;
use crate::interface::formats::{FORMAT_OF_COMPRESSED_SNAPSHOTS, FORMAT_OF_XXH3_SNAPSHOTS};
use crate::interface::replica::SnapshotView;
use crate::storage::disk::{DiskGuard, Importance};
use crate::storage::files::read_array;
use crate::storage::paced_writer::PacedWriter;

const MAGIC: &[u8; 8] = b"RKSNAP\r\n";
const SHA256_FORMAT: u32 = 1;
const XXH3_FORMAT: u32 = 2;
/// The newest file format.
const COMPRESSED_FORMAT: u32 = 3;
const CHECKSUM_BYTES: usize = 32;
const PREFIX_BYTES: u64 = 16;
const TRAILER_BYTES: u64 = 40;
/// The uncompressed length at the end of a compressed body.
const LENGTH_BYTES: u64 = 8;
/// Large enough to list tens of thousands of nodes. Limits the allocation that a damaged length can cause.
const HEADER_BYTES_MAX: u32 = 4 * 1024 * 1024;
const COPY_BYTES: usize = 64 * 1024;
/// Free space is checked each time this many bytes were written.
const GUARD_BYTES: u64 = 1024 * 1024;

/// Why a file is not a usable snapshot.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FormatError {
    #[error("it cannot be read: {0}")]
    Read(#[from] io::Error),
    #[error("it must begin with the snapshot mark")]
    Magic,
    #[error("its format is {0}, newest known format is {COMPRESSED_FORMAT}")]
    UnknownFormat(u32),
    #[error("its header must be at most {HEADER_BYTES_MAX} bytes long (says {0})")]
    HeaderLength(u32),
    #[error("its header is not valid: {0}")]
    Header(#[from] prost::DecodeError),
    #[error("its length must be {expected} bytes (is {found})")]
    Length { expected: u64, found: u64 },
    #[error("its checksum does not match")]
    Checksum,
}

/// A snapshot file whose checksum was verified.
#[derive(Debug)]
pub(crate) struct Verified {
    pub(crate) header: SnapshotHeader,
    file: File,
    body_offset: u64,
    body_bytes: u64,
    /// The length of the replica's bytes, if the body is compressed.
    uncompressed_bytes: Option<u64>,
}

impl Verified {
    /// Reads the whole of `path` once and checks everything that can be checked without the replica.
    pub(crate) fn open(path: &Path) -> Result<Verified, FormatError> {
        let file = File::open(path)?;
        let found = file.metadata()?.len();
        Verified::within(file, found)
    }

    /// Like [`Self::open`], for a snapshot that occupies the first `found` bytes of a file.
    pub(crate) fn within(file: File, found: u64) -> Result<Verified, FormatError> {
        if found < PREFIX_BYTES + TRAILER_BYTES {
            return Err(FormatError::Length { expected: PREFIX_BYTES + TRAILER_BYTES, found });
        }
        let mut file = BufReader::with_capacity(COPY_BYTES, file);
        let prefix = read_array::<{ PREFIX_BYTES as usize }>(&mut file)?;
        let (format, header_bytes) = parse_prefix(&prefix)?;
        let mut source = Hashing { inner: file, checksum: Checksum::of_format(format) };
        source.checksum.update(&prefix);
        let mut header = vec![0; header_bytes as usize];
        source.read_exact(&mut header)?;
        let body_offset = PREFIX_BYTES + u64::from(header_bytes);
        let is_compressed = format == COMPRESSED_FORMAT;
        let bytes_min = body_offset + if is_compressed { LENGTH_BYTES } else { 0 } + TRAILER_BYTES;
        if found < bytes_min {
            return Err(FormatError::Length { expected: bytes_min, found });
        }
        let body_bytes = found - body_offset - TRAILER_BYTES;
        io::copy(&mut (&mut source).take(body_bytes), &mut io::sink())?;
        let stated = u64::from_le_bytes(read_array(&mut source)?);
        if read_array::<CHECKSUM_BYTES>(&mut source.inner)? != source.checksum.finish() {
            return Err(FormatError::Checksum);
        }
        if stated != body_bytes {
            return Err(FormatError::Length { expected: body_offset + stated + TRAILER_BYTES, found });
        }
        let header = SnapshotHeader::decode(&header[..])?;
        let file = source.inner.into_inner();
        let uncompressed_bytes =
            is_compressed.then(|| stated_uncompressed_bytes(&file, found)).transpose()?;
        Ok(Verified { header, file, body_offset, body_bytes, uncompressed_bytes })
    }

    /// The replica's bytes.
    pub(crate) fn body(&self) -> io::Result<io::Take<impl Read + '_>> {
        let mut file = &self.file;
        file.seek(SeekFrom::Start(self.body_offset))?;
        let stored = BufReader::with_capacity(COPY_BYTES, file);
        let body: Box<dyn Read + '_> = match self.uncompressed_bytes {
            Some(bytes) => Box::new(BlockReader::new(stored.take(self.body_bytes - LENGTH_BYTES), bytes)),
            None => Box::new(stored),
        };
        Ok(body.take(self.uncompressed_bytes.unwrap_or(self.body_bytes)))
    }
}

/// The size of a snapshot.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SnapshotSize {
    pub(crate) file_bytes: u64,
    /// The length of the replica's bytes if the file is compressed, and otherwise that of the file. The time to write
    /// or load the snapshot depends on this.
    pub(crate) uncompressed_bytes: u64,
}

impl SnapshotSize {
    /// Reads only the beginning and the end of a file that was just written or verified.
    pub(crate) fn of(path: &Path) -> io::Result<SnapshotSize> {
        let mut file = File::open(path)?;
        let file_bytes = file.metadata()?.len();
        let uncompressed_bytes = match parse_prefix(&read_array::<{ PREFIX_BYTES as usize }>(&mut file)?) {
            Ok((COMPRESSED_FORMAT, _)) => stated_uncompressed_bytes(&file, file_bytes)?,
            _ => file_bytes,
        };
        Ok(SnapshotSize { file_bytes, uncompressed_bytes })
    }
}

/// The last field of the body of a compressed snapshot that ends at `end`.
fn stated_uncompressed_bytes(file: &File, end: u64) -> io::Result<u64> {
    let mut length = [0; LENGTH_BYTES as usize];
    file.read_exact_at(&mut length, end.saturating_sub(TRAILER_BYTES + LENGTH_BYTES))?;
    Ok(u64::from_le_bytes(length))
}

/// Returns the file format and the length of the header.
/// Reads the header at the start of a snapshot, without verifying the checksum.
pub(crate) fn read_header(source: &mut impl Read) -> Result<SnapshotHeader, FormatError> {
    let (_, header_bytes) = parse_prefix(&read_array::<{ PREFIX_BYTES as usize }>(source)?)?;
    let mut header = vec![0; header_bytes as usize];
    source.read_exact(&mut header)?;
    Ok(SnapshotHeader::decode(&header[..])?)
}

fn parse_prefix(mut prefix: &[u8]) -> Result<(u32, u32), FormatError> {
    let source = &mut prefix;
    if &read_array::<8>(source)? != MAGIC {
        return Err(FormatError::Magic);
    }
    let format = u32::from_le_bytes(read_array(source)?);
    if !(SHA256_FORMAT..=COMPRESSED_FORMAT).contains(&format) {
        return Err(FormatError::UnknownFormat(format));
    }
    let header_bytes = u32::from_le_bytes(read_array(source)?);
    if header_bytes > HEADER_BYTES_MAX {
        return Err(FormatError::HeaderLength(header_bytes));
    }
    Ok((format, header_bytes))
}

/// The conditions that abort writing a snapshot, and the progress of the write.
#[derive(Clone, Copy)]
pub(crate) struct WriteLimits<'a> {
    /// Keeps the reserve of disk space.
    pub(crate) guard: &'a DiskGuard,
    /// Set to cancel the write.
    pub(crate) stop: &'a AtomicBool,
    /// Grows by the bytes that are written.
    pub(crate) written_bytes: &'a AtomicU64,
}

/// The write was cancelled.
#[derive(Debug, thiserror::Error)]
#[error("the node is shutting down")]
pub(crate) struct Stopped;

/// Writes a snapshot to an empty file and fsyncs it. Fails if it would use the disk reserve, or is cancelled.
pub(crate) fn write(
    file: File,
    header: &SnapshotHeader,
    view: &dyn SnapshotView,
    limits: WriteLimits<'_>,
) -> io::Result<()> {
    let file = BufWriter::with_capacity(COPY_BYTES, PacedWriter::new(file));
    // The header has the data format at the snapshot's log index. Every release that supports it can read the file.
    let format = match &header.nodes {
        Some(nodes) if nodes.format >= FORMAT_OF_COMPRESSED_SNAPSHOTS => COMPRESSED_FORMAT,
        Some(nodes) if nodes.format >= FORMAT_OF_XXH3_SNAPSHOTS => XXH3_FORMAT,
        _ => SHA256_FORMAT,
    };
    let checksum = Checksum::of_format(format);
    let mut sink = Hashing { inner: Limited { inner: file, limits, unchecked: 0 }, checksum };
    let header = header.encode_to_vec();
    let header_bytes = u32::try_from(header.len()).map_err(io::Error::other)?;
    sink.write_all(MAGIC)?;
    sink.write_all(&format.to_le_bytes())?;
    sink.write_all(&header_bytes.to_le_bytes())?;
    sink.write_all(&header)?;
    let mut body = Counting { inner: &mut sink, bytes: 0 };
    if format == COMPRESSED_FORMAT {
        let mut blocks = BlockWriter::new(&mut body);
        view.write(&mut blocks)?;
        let uncompressed_bytes = blocks.finish()?;
        body.write_all(&uncompressed_bytes.to_le_bytes())?;
    } else {
        view.write(&mut body)?;
    }
    let body_bytes = body.bytes;
    sink.write_all(&body_bytes.to_le_bytes())?;
    sink.inner.write_all(&sink.checksum.finish())?;
    let file = sink.inner.inner.into_inner().map_err(io::IntoInnerError::into_error)?;
    file.into_inner().sync_all()
}

/// The running checksum of a file.
enum Checksum {
    /// From aws-lc-rs, which has the fastest SHA-256 on processors without SHA extensions.
    Sha256(Box<Context>),
    Xxh3(Box<Xxh3>),
}

impl Checksum {
    fn of_format(format: u32) -> Checksum {
        match format {
            SHA256_FORMAT => Checksum::Sha256(Box::new(Context::new(&SHA256))),
            _ => Checksum::Xxh3(Box::default()),
        }
    }

    fn update(&mut self, bytes: &[u8]) {
        match self {
            Checksum::Sha256(context) => context.update(bytes),
            Checksum::Xxh3(hasher) => hasher.update(bytes),
        }
    }

    fn finish(self) -> [u8; CHECKSUM_BYTES] {
        let mut bytes = [0; CHECKSUM_BYTES];
        match self {
            Checksum::Sha256(context) => bytes.copy_from_slice((*context).finish().as_ref()),
            Checksum::Xxh3(hasher) => bytes[..16].copy_from_slice(&hasher.digest128().to_le_bytes()),
        }
        bytes
    }
}

/// A reader or writer that hashes its bytes.
struct Hashing<T> {
    inner: T,
    checksum: Checksum,
}

impl<T: Read> Read for Hashing<T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.checksum.update(&buffer[..count]);
        Ok(count)
    }
}

impl<T: Write> Write for Hashing<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.inner.write(bytes)?;
        self.checksum.update(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// A writer that counts its bytes.
struct Counting<T> {
    inner: T,
    bytes: u64,
}

impl<T: Write> Write for Counting<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.inner.write(bytes)?;
        self.bytes += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// A writer that fails when it reaches the disk reserve or is cancelled.
struct Limited<'a, T> {
    inner: T,
    limits: WriteLimits<'a>,
    unchecked: u64,
}

impl<T: Write> Write for Limited<'_, T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.limits.stop.load(Ordering::Relaxed) {
            return Err(io::Error::other(Stopped));
        }
        if self.unchecked >= GUARD_BYTES {
            self.limits
                .guard
                .admit(self.unchecked, Importance::Ordinary)
                .map_err(|_below| io::ErrorKind::StorageFull)?;
            self.unchecked = 0;
        }
        let count = self.inner.write(bytes)?;
        self.unchecked += count as u64;
        self.limits.written_bytes.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::entries::record::NodesRecord;
    use crate::interface::disk_space::StatvfsProbe;

    struct Text(String);

    impl SnapshotView for Text {
        fn write(&self, sink: &mut dyn Write) -> io::Result<()> {
            sink.write_all(self.0.as_bytes())
        }
    }

    fn written(text: &str, data_format: u32) -> (tempfile::TempDir, std::path::PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("one.snap");
        let guard = DiskGuard::new(Arc::new(StatvfsProbe), dir.path(), Some(0)).unwrap();
        let nodes = Some(NodesRecord { format: data_format, ..NodesRecord::default() });
        let header = SnapshotHeader { cluster_id: "c".to_owned(), nodes, ..SnapshotHeader::default() };
        let limits =
            WriteLimits { guard: &guard, stop: &AtomicBool::new(false), written_bytes: &AtomicU64::new(0) };
        write(File::create(&path).unwrap(), &header, &Text(text.to_owned()), limits).unwrap();
        (dir, path)
    }

    #[test]
    fn what_was_written_is_read() {
        for (written_text, data_format) in [("the state", 7), ("", 7), ("the state", 10), ("", 10)] {
            let (_dir, path) = written(written_text, data_format);
            let verified = Verified::open(&path).unwrap();
            assert_eq!(verified.header.cluster_id, "c");
            for _twice in 0..2 {
                let mut text = String::new();
                verified.body().unwrap().read_to_string(&mut text).unwrap();
                assert_eq!(text, written_text);
            }
        }
    }

    #[test]
    fn the_body_is_compressed_from_data_format_10_on() {
        let text = "a device and its state ".repeat(20_000);
        let [plain, compressed] = [9, 10].map(|it| SnapshotSize::of(&written(&text, it).1).unwrap());
        assert!(plain.file_bytes > text.len() as u64 && plain.uncompressed_bytes == plain.file_bytes);
        assert!(compressed.file_bytes < plain.file_bytes / 10);
        assert_eq!(compressed.uncompressed_bytes, text.len() as u64);
    }

    /// A backup with queues has an attachment after its snapshot.
    #[test]
    fn a_compressed_snapshot_is_read_from_the_beginning_of_a_longer_file() {
        let (_dir, path) = written("the state", 10);
        let snapshot = std::fs::read(&path).unwrap();
        std::fs::write(&path, [&snapshot[..], &[7; 100]].concat()).unwrap();
        let verified = Verified::within(File::open(&path).unwrap(), snapshot.len() as u64).unwrap();
        assert_eq!(io::read_to_string(verified.body().unwrap()).unwrap(), "the state");
    }

    #[test]
    fn the_file_format_follows_the_data_format() {
        let sha256: fn(&[u8]) -> Vec<u8> =
            |content| aws_lc_rs::digest::digest(&SHA256, content).as_ref().to_vec();
        let xxh3: fn(&[u8]) -> Vec<u8> =
            |content| [xxhash_rust::xxh3::xxh3_128(content).to_le_bytes(), [0; 16]].concat();
        for (data_format, file_format, expected) in
            [(0, 1, sha256), (6, 1, sha256), (7, 2, xxh3), (9, 2, xxh3), (10, 3, xxh3)]
        {
            let (_dir, path) = written("state", data_format);
            let file = std::fs::read(&path).unwrap();
            let (content, checksum) = file.split_at(file.len() - CHECKSUM_BYTES);
            assert_eq!(content[8..12], u32::to_le_bytes(file_format));
            assert_eq!(checksum, expected(content));
            assert!(Verified::open(&path).is_ok(), "data format {data_format}");
        }
    }

    #[test]
    fn every_flipped_bit_and_every_cut_is_noticed() {
        check_damage_is_noticed(6);
        check_damage_is_noticed(7);
        check_damage_is_noticed(10);
    }

    fn check_damage_is_noticed(data_format: u32) {
        let (_dir, path) = written("state", data_format);
        let whole = std::fs::read(&path).unwrap();
        for position in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[position] ^= 1 << (position % 8);
            std::fs::write(&path, &damaged).unwrap();
            assert!(Verified::open(&path).is_err(), "flipped bit in byte {position}");
            std::fs::write(&path, &whole[..position]).unwrap();
            assert!(Verified::open(&path).is_err(), "cut at byte {position}");
        }
        let mut longer = whole;
        longer.push(0);
        std::fs::write(&path, &longer).unwrap();
        assert!(Verified::open(&path).is_err(), "one byte more");
    }

    #[test]
    fn a_newer_format_is_named() {
        let (_dir, path) = written("state", 7);
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[8] = 4;
        std::fs::write(&path, &bytes).unwrap();
        let error = Verified::open(&path).unwrap_err();
        assert_eq!(error.to_string(), "its format is 4, newest known format is 3");
    }
}
