//! Backup encryption, using the STREAM construction so that truncated, modified or reordered chunks are detected.
//!
//! A file consists of [`MAGIC`], a 32-byte salt, and 64 KiB chunks (the last may be shorter or empty), each followed by
//! a 16-byte tag. The cipher is ChaCha20-Poly1305 (RFC 8439). Each file's key is derived from the salt and the key file
//! with HKDF-SHA256 (RFC 5869). A chunk's nonce is its index plus a last-chunk flag.
//!
//! The `age` format uses the same construction, but its crate has over a hundred dependencies, for key types and
//! translations that are not needed here.

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};

use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use aws_lc_rs::rand::{SecureRandom as _, SystemRandom};
use rookery_engine::store::directory::backup::BackupBytes;

/// The header of an encrypted file, including the format version.
pub const MAGIC: &[u8; 17] = b"rookery sealed 1\n";
const SALT_BYTES: usize = 32;
const CHUNK_BYTES: usize = 64 * 1024;
const TAG_BYTES: usize = 16;
const PURPOSE: &[u8] = b"rookery backup";

/// Authentication has failed.
#[derive(Debug, thiserror::Error)]
#[error("cannot be decrypted: the key is wrong, or the file is modified or truncated")]
struct UnsealError;

/// Encrypts all of `plain`.
///
/// # Errors
/// If reading, writing or generating the salt fails.
pub fn seal(secret: &[u8], plain: &mut impl Read, sealed: &mut impl Write) -> io::Result<()> {
    let mut salt = [0; SALT_BYTES];
    SystemRandom::new()
        .fill(&mut salt)
        .map_err(|_| io::Error::other("the random number generator failed"))?;
    sealed.write_all(MAGIC)?;
    sealed.write_all(&salt)?;
    let mut chunks = Chunks::new(secret, &salt);
    let mut chunk = read_chunk(plain, CHUNK_BYTES)?;
    loop {
        let next = read_chunk(plain, CHUNK_BYTES)?;
        let is_last = next.is_empty();
        let (nonce, bound) = chunks.next(is_last);
        let tag = chunks.key.seal_in_place_separate_tag(nonce, bound, &mut chunk);
        let tag = tag.map_err(|_| io::Error::other("a chunk is too long for its cipher"))?;
        sealed.write_all(&chunk)?;
        sealed.write_all(tag.as_ref())?;
        if is_last {
            return Ok(());
        }
        chunk = next;
    }
}

/// An encrypted backup that is decrypted as it is read.
pub struct SealedBackup<R = File>(RefCell<SealedReader<R>>);

impl<R: Read + Seek> SealedBackup<R> {
    /// Checks the secret against the last chunk, which also shows a truncation.
    ///
    /// # Errors
    /// If reading or decrypting fails.
    pub fn open(secret: &[u8], sealed: R) -> io::Result<Self> {
        let mut reader = SealedReader::new(secret, sealed)?;
        reader.decrypt(reader.chunk_count.saturating_sub(1))?;
        Ok(Self(RefCell::new(reader)))
    }

    /// Authenticates the whole file, and writes the first `bytes` of its plaintext.
    ///
    /// # Errors
    /// If reading, decrypting or writing fails. The output is then authentic but incomplete.
    pub fn copy_start(&self, mut bytes: u64, plain: &mut impl Write) -> io::Result<()> {
        let reader = &mut *self.0.borrow_mut();
        for index in 0..reader.chunk_count {
            let chunk = reader.decrypt(index)?;
            let wanted = bytes.min(chunk.len() as u64);
            plain.write_all(&chunk[..wanted as usize])?;
            bytes -= wanted;
        }
        Ok(())
    }
}

impl<R: Read + Seek> BackupBytes for SealedBackup<R> {
    fn size(&self) -> io::Result<u64> {
        Ok(self.0.borrow().plain_bytes)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let reader = &mut *self.0.borrow_mut();
        reader.position = offset;
        reader.read(buffer)
    }
}

/// Reads parts of an encrypted file, and decrypts only the chunks that contain them.
pub struct SealedReader<R> {
    sealed: R,
    chunks: Chunks,
    chunk_count: u64,
    plain_bytes: u64,
    position: u64,
}

impl<R: Read + Seek> SealedReader<R> {
    const START: u64 = (MAGIC.len() + SALT_BYTES) as u64;
    const STRIDE: u64 = (CHUNK_BYTES + TAG_BYTES) as u64;

    /// A wrong secret shows only when reading.
    ///
    /// # Errors
    /// If reading the salt fails.
    pub fn new(secret: &[u8], mut sealed: R) -> io::Result<Self> {
        let body_bytes = sealed.seek(SeekFrom::End(0))?.saturating_sub(Self::START);
        sealed.seek(SeekFrom::Start(MAGIC.len() as u64))?;
        let chunks = Chunks::new(secret, &read_chunk(&mut sealed, SALT_BYTES)?);
        let chunk_count = body_bytes.div_ceil(Self::STRIDE);
        let plain_bytes = body_bytes.saturating_sub(chunk_count * TAG_BYTES as u64);
        Ok(Self { sealed, chunks, chunk_count, plain_bytes, position: 0 })
    }

    /// The plaintext of one chunk.
    fn decrypt(&mut self, index: u64) -> io::Result<Vec<u8>> {
        self.sealed.seek(SeekFrom::Start(Self::START + index * Self::STRIDE))?;
        let mut chunk = read_chunk(&mut self.sealed, CHUNK_BYTES + TAG_BYTES)?;
        self.chunks.next = index;
        let (nonce, bound) = self.chunks.next(index + 1 == self.chunk_count);
        let opened = self.chunks.key.open_in_place(nonce, bound, &mut chunk);
        let plain_bytes = opened.map_err(|_| io::Error::other(UnsealError))?.len();
        chunk.truncate(plain_bytes);
        Ok(chunk)
    }
}

impl<R: Read + Seek> Read for SealedReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.position >= self.plain_bytes {
            return Ok(0);
        }
        let (index, offset) = (self.position / CHUNK_BYTES as u64, self.position % CHUNK_BYTES as u64);
        let count = self.decrypt(index)?.get(offset as usize..).unwrap_or_default().read(buffer)?;
        self.position += count as u64;
        Ok(count)
    }
}

impl<R> Seek for SealedReader<R> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::End(distance) => self.plain_bytes.checked_add_signed(distance),
            SeekFrom::Current(distance) => self.position.checked_add_signed(distance),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}

/// The key of one file, and the number of the next chunk.
struct Chunks {
    key: LessSafeKey,
    next: u64,
}

impl Chunks {
    fn new(secret: &[u8], salt: &[u8]) -> Self {
        let extracted = Salt::new(HKDF_SHA256, salt).extract(secret);
        let expanded =
            extracted.expand(&[PURPOSE], &CHACHA20_POLY1305).expect("a key is shorter than 255 hashes");
        Self { key: LessSafeKey::new(UnboundKey::from(expanded)), next: 0 }
    }

    /// The next chunk's nonce, which is unique for this key, and its associated data.
    fn next(&mut self, is_last: bool) -> (Nonce, Aad<&'static [u8]>) {
        let mut nonce = [0; NONCE_LEN];
        nonce[3..11].copy_from_slice(&self.next.to_be_bytes());
        nonce[11] = is_last.into();
        self.next += 1;
        (Nonce::assume_unique_for_key(nonce), Aad::from(&MAGIC[..]))
    }
}

/// Reads `bytes` bytes, or fewer at the end of the input.
fn read_chunk(input: &mut impl Read, bytes: usize) -> io::Result<Vec<u8>> {
    let mut chunk = Vec::with_capacity(bytes);
    input.take(bytes as u64).read_to_end(&mut chunk)?;
    Ok(chunk)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_file_can_be_read_alone() {
        for length in [8, CHUNK_BYTES, CHUNK_BYTES + 3, 2 * CHUNK_BYTES + 8] {
            let (plain, mut file): (Vec<u8>, _) = ((0..251).cycle().take(length).collect(), Vec::new());
            seal(b"secret", &mut &plain[..], &mut file).unwrap();
            let end = |secret: &[u8], file: &[u8]| {
                let (mut reader, mut end) =
                    (SealedReader::new(secret, io::Cursor::new(file)).ok()?, Vec::new());
                reader.seek(SeekFrom::End(-8)).and_then(|_| reader.read_to_end(&mut end)).ok().map(|_| end)
            };
            assert_eq!(end(b"secret", &file).unwrap(), plain[length - 8..]);
            assert_eq!((end(b"other", &file), end(b"secret", &file[..file.len() - 1])), (None, None));
        }
    }

    fn sealed(plain: &[u8]) -> Vec<u8> {
        let mut sealed = Vec::new();
        seal(b"key", &mut &plain[..], &mut sealed).unwrap();
        assert!(sealed.starts_with(MAGIC));
        sealed
    }

    fn opened(secret: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        let mut plain = Vec::new();
        match SealedBackup::open(secret, io::Cursor::new(sealed))
            .and_then(|it| it.copy_start(u64::MAX, &mut plain))
        {
            Ok(()) => Some(plain),
            Err(error) if error.get_ref().is_some_and(|cause| cause.is::<UnsealError>()) => None,
            Err(error) => panic!("{error}"),
        }
    }

    #[test]
    fn what_was_sealed_is_unsealed_whatever_its_length() {
        for length in [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 3 * CHUNK_BYTES] {
            let plain: Vec<u8> = (0..length).map(|number| (number % 251) as u8).collect();
            let sealed = sealed(&plain);
            assert_eq!(opened(b"key", &sealed), Some(plain), "{length}");
            assert_eq!(opened(b"another", &sealed), None);
        }
        assert_ne!(sealed(b"same"), sealed(b"same"));
    }

    #[test]
    fn a_flipped_bit_a_cut_and_another_order_are_noticed() {
        let plain = vec![7; 2 * CHUNK_BYTES + 100];
        let sealed = sealed(&plain);
        let (start, chunk) = (MAGIC.len() + SALT_BYTES, CHUNK_BYTES + TAG_BYTES);
        for place in [MAGIC.len(), start, start + chunk - 1, start + chunk, sealed.len() - 1] {
            let mut changed = sealed.clone();
            changed[place] ^= 1;
            assert_eq!(opened(b"key", &changed), None, "{place}");
        }
        // Truncation at a chunk boundary is detected too, because the preceding chunk lacks the last-chunk flag.
        for length in [MAGIC.len() + 1, start, start + 1, start + chunk, start + 2 * chunk, sealed.len() - 1]
        {
            assert_eq!(opened(b"key", &sealed[..length]), None, "{length}");
        }
        let swapped = [
            &sealed[..start],
            &sealed[start + chunk..start + 2 * chunk],
            &sealed[start..start + chunk],
            &sealed[start + 2 * chunk..],
        ]
        .concat();
        assert_eq!(opened(b"key", &swapped), None);
        assert_eq!(opened(b"key", &[&sealed[..], b"x"].concat()), None);
    }
}
