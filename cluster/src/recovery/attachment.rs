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
use std::os::unix::fs::FileExt as _;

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

/// An attachment whose checksum was verified.
pub(super) struct Attachment {
    file: File,
    /// The file offset at which the snapshot ends and the attachment starts.
    pub(super) offset: u64,
    bytes: u64,
}

impl Attachment {
    /// Locates and verifies the attachment of a backup file, if there is one. Reads the whole attachment.
    pub(super) fn find(file: File) -> io::Result<Option<Attachment>> {
        let mut trailer = [0; TRAILER_BYTES];
        let Some(end) = file.metadata()?.len().checked_sub(TRAILER_BYTES as u64) else { return Ok(None) };
        file.read_exact_at(&mut trailer, end)?;
        let Some(bytes) = trailer.first_chunk().filter(|_| trailer.ends_with(MAGIC)) else { return Ok(None) };
        let bytes = u64::from_le_bytes(*bytes);
        let mismatch = || io::Error::other("the checksum of its queues does not match");
        let attachment = Attachment { file, offset: end.checked_sub(bytes).ok_or_else(mismatch)?, bytes };
        let (mut source, mut sum) = (attachment.read(), AttachmentWriter::default());
        while let chunk @ [_, ..] = source.fill_buf()? {
            let count = chunk.len();
            sum.add(chunk);
            source.consume(count);
        }
        drop(source);
        if sum.trailer() == trailer[..] { Ok(Some(attachment)) } else { Err(mismatch()) }
    }

    pub(super) fn read(&self) -> impl BufRead + '_ {
        BufReader::with_capacity(64 * 1024, OffsetReader { file: &self.file, offset: self.offset })
            .take(self.bytes)
    }
}

/// Reads without moving the file's position, which the reader of the snapshot uses.
struct OffsetReader<'a> {
    file: &'a File,
    offset: u64,
}

impl Read for OffsetReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(buffer, self.offset)?;
        self.offset += count as u64;
        Ok(count)
    }
}
