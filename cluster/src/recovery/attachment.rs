//! The optional attachment that follows the snapshot in a backup file. It holds the queues.
//!
//! | Bytes | Content |
//! |---|---|
//! | … | the snapshot file |
//! | … | the attachment |
//! | 8 | length of the attachment, little-endian |
//! | 32 | SHA-256 of the attachment |
//! | 8 | magic `RKMORE\r\n` |

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;

use bytes::Bytes;
use sha2::{Digest as _, Sha256};

use crate::storage::files::read_array;

const MAGIC: &[u8; 8] = b"RKMORE\r\n";
const TRAILER_BYTES: usize = 48;

/// Computes an attachment's length and checksum while it is written.
#[derive(Default)]
pub struct AttachmentWriter {
    bytes: u64,
    sha: Sha256,
}

impl AttachmentWriter {
    /// Adds the next bytes of the attachment.
    pub fn add(&mut self, bytes: &[u8]) {
        self.bytes += bytes.len() as u64;
        self.sha.update(bytes);
    }

    /// The length, checksum and magic number that end the file.
    #[must_use]
    pub fn trailer(self) -> Bytes {
        [&self.bytes.to_le_bytes()[..], &self.sha.finalize(), MAGIC].concat().into()
    }
}

/// Whether a backup ends with an attachment.
pub(super) fn is_in(backup: &mut (impl Read + Seek)) -> io::Result<bool> {
    backup.seek(SeekFrom::End(-(MAGIC.len() as i64)))?;
    Ok(&read_array::<8>(backup)? == MAGIC)
}

/// The plaintext of a backup, which need not be in a file.
pub trait BackupBytes {
    /// The size of the plaintext.
    ///
    /// # Errors
    /// If it cannot be determined.
    fn size(&self) -> io::Result<u64>;

    /// Reads from `offset` on, and returns the number of bytes.
    ///
    /// # Errors
    /// If reading fails.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
}

impl BackupBytes for File {
    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        FileExt::read_at(self, buffer, offset)
    }
}

/// The size of the snapshot at the start of a backup. Verifies no checksum.
///
/// # Errors
/// If reading fails, or the end of the backup is invalid.
pub fn snapshot_bytes(backup: &dyn BackupBytes) -> io::Result<u64> {
    Attachment::locate(backup)?.map_or_else(|| backup.size(), |attachment| Ok(attachment.offset))
}

/// The attachment of one backup.
pub(super) struct Attachment<'a> {
    backup: &'a dyn BackupBytes,
    /// The offset at which the snapshot ends and the attachment starts.
    offset: u64,
    bytes: u64,
    trailer: [u8; TRAILER_BYTES],
}

impl<'a> Attachment<'a> {
    /// Locates and verifies the attachment of a backup, if there is one. Reads the whole attachment.
    pub(super) fn find(backup: &'a dyn BackupBytes) -> io::Result<Option<Self>> {
        let Some(attachment) = Self::locate(backup)? else { return Ok(None) };
        let (mut source, mut sum) = (attachment.read(), AttachmentWriter::default());
        while let chunk @ [_, ..] = source.fill_buf()? {
            let count = chunk.len();
            sum.add(chunk);
            source.consume(count);
        }
        drop(source);
        if sum.trailer() == attachment.trailer[..] { Ok(Some(attachment)) } else { Err(mismatch()) }
    }

    fn locate(backup: &'a dyn BackupBytes) -> io::Result<Option<Self>> {
        let Some(end) = backup.size()?.checked_sub(TRAILER_BYTES as u64) else { return Ok(None) };
        let trailer = read_array::<TRAILER_BYTES>(&mut OffsetReader { backup, offset: end })?;
        let Some(bytes) = trailer.first_chunk().filter(|_| trailer.ends_with(MAGIC)) else { return Ok(None) };
        let bytes = u64::from_le_bytes(*bytes);
        Ok(Some(Self { backup, offset: end.checked_sub(bytes).ok_or_else(mismatch)?, bytes, trailer }))
    }

    pub(super) fn read(&self) -> impl BufRead + '_ {
        BufReader::with_capacity(64 * 1024, OffsetReader { backup: self.backup, offset: self.offset })
            .take(self.bytes)
    }
}

fn mismatch() -> io::Error {
    io::Error::other("the checksum of its queues does not match")
}

/// Reads without moving the file's position, which the reader of the snapshot uses.
struct OffsetReader<'a> {
    backup: &'a dyn BackupBytes,
    offset: u64,
}

impl Read for OffsetReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.backup.read_at(buffer, self.offset)?;
        self.offset += count as u64;
        Ok(count)
    }
}
