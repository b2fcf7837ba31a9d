//! The body of a compressed snapshot: independent LZ4 blocks.
//!
//! Each block is preceded by its uncompressed and its compressed length, both in four bytes, little-endian. The blocks
//! have no checksums of their own, because the whole file is verified before its body is read.

use std::io::{self, BufRead, Read, Write};

use lz4_flex::block::{compress_into, decompress_into, get_maximum_output_size};

use crate::storage::files::read_array;

/// The uncompressed length of a full block. Readers reject longer blocks, so this is part of the file format.
const BLOCK_BYTES_MAX: usize = 256 * 1024;

/// Compresses what is written to it. [`Self::finish`] writes the last block.
pub(super) struct BlockWriter<W> {
    sink: W,
    block: Vec<u8>,
    compressed: Vec<u8>,
    uncompressed_bytes: u64,
}

impl<W: Write> BlockWriter<W> {
    pub(super) fn new(sink: W) -> Self {
        Self { sink, block: Vec::new(), compressed: Vec::new(), uncompressed_bytes: 0 }
    }

    /// Returns the uncompressed length of all blocks.
    pub(super) fn finish(mut self) -> io::Result<u64> {
        self.write_block()?;
        Ok(self.uncompressed_bytes)
    }

    fn write_block(&mut self) -> io::Result<()> {
        if self.block.is_empty() {
            return Ok(());
        }
        self.compressed.resize(get_maximum_output_size(self.block.len()), 0);
        let compressed_bytes = compress_into(&self.block, &mut self.compressed).map_err(io::Error::other)?;
        for length in [self.block.len(), compressed_bytes] {
            self.sink.write_all(&u32::try_from(length).map_err(io::Error::other)?.to_le_bytes())?;
        }
        self.sink.write_all(&self.compressed[..compressed_bytes])?;
        self.uncompressed_bytes += self.block.len() as u64;
        self.block.clear();
        Ok(())
    }
}

impl<W: Write> Write for BlockWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.block.len() == BLOCK_BYTES_MAX {
            self.write_block()?;
        }
        let count = bytes.len().min(BLOCK_BYTES_MAX - self.block.len());
        self.block.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.write_block()?;
        self.sink.flush()
    }
}

/// Decompresses the blocks of `source`, which must end with the last block.
pub(super) struct BlockReader<R> {
    source: R,
    block: Vec<u8>,
    /// The part of `block` that was already read.
    position: usize,
    compressed: Vec<u8>,
    /// The uncompressed length of the blocks that are still in `source`.
    remaining_bytes: u64,
}

impl<R: BufRead> BlockReader<R> {
    pub(super) fn new(source: R, uncompressed_bytes: u64) -> Self {
        let remaining_bytes = uncompressed_bytes;
        Self { source, block: Vec::new(), position: 0, compressed: Vec::new(), remaining_bytes }
    }

    fn read_block(&mut self) -> io::Result<()> {
        let invalid = |rule: String| io::Error::new(io::ErrorKind::InvalidData, rule);
        let block_bytes = u32::from_le_bytes(read_array(&mut self.source)?) as usize;
        let compressed_bytes = u32::from_le_bytes(read_array(&mut self.source)?) as usize;
        let bytes_max = self.remaining_bytes.min(BLOCK_BYTES_MAX as u64) as usize;
        if !(1..=bytes_max).contains(&block_bytes) || compressed_bytes > get_maximum_output_size(block_bytes)
        {
            let lengths = format!("{block_bytes} bytes in {compressed_bytes}");
            return Err(invalid(format!(
                "a compressed block must have 1 to {bytes_max} bytes (says {lengths})"
            )));
        }
        self.compressed.resize(compressed_bytes, 0);
        self.source.read_exact(&mut self.compressed)?;
        self.block.resize(block_bytes, 0);
        // After an error, nothing of the block may be read.
        self.position = block_bytes;
        let found = decompress_into(&self.compressed, &mut self.block)
            .map_err(|error| invalid(format!("a compressed block is not valid: {error}")))?;
        if found != block_bytes {
            return Err(invalid(format!("a compressed block must have {block_bytes} bytes (has {found})")));
        }
        self.remaining_bytes -= block_bytes as u64;
        if self.remaining_bytes == 0 && !self.source.fill_buf()?.is_empty() {
            return Err(invalid("the body must end with its last compressed block".to_owned()));
        }
        self.position = 0;
        Ok(())
    }
}

impl<R: BufRead> Read for BlockReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.position == self.block.len() && self.remaining_bytes > 0 {
            self.read_block()?;
        }
        let count = (&self.block[self.position..]).read(buffer)?;
        self.position += count;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::{any, proptest};

    use super::*;

    fn compress(content: &[u8]) -> Vec<u8> {
        let mut compressed = Vec::new();
        let mut writer = BlockWriter::new(&mut compressed);
        content.chunks(100_000).for_each(|chunk| writer.write_all(chunk).unwrap());
        assert_eq!(writer.finish().unwrap(), content.len() as u64);
        compressed
    }

    fn decompress(compressed: &[u8], uncompressed_bytes: usize) -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        BlockReader::new(compressed, uncompressed_bytes as u64).read_to_end(&mut content).map(|_| content)
    }

    #[test]
    fn content_is_read_back_on_both_sides_of_a_block_boundary() {
        let text = b"meter-0000001 ".iter().copied().cycle().take(2 * BLOCK_BYTES_MAX).collect::<Vec<_>>();
        let noise: Vec<u8> = (0..BLOCK_BYTES_MAX + 1).map(|_| rand::random()).collect();
        for content in [&text[..0], &text[..1], &text[..BLOCK_BYTES_MAX], &text, &noise] {
            assert!(decompress(&compress(content), content.len()).unwrap() == content, "{}", content.len());
        }
        assert!(compress(&text).len() < text.len() / 50);
        assert!(compress(&noise).len() < noise.len() * 101 / 100);
    }

    #[test]
    fn lengths_that_contradict_the_content_are_rejected() {
        let compressed = compress(b"the state");
        assert!(decompress(&compressed, 8).is_err() && decompress(&compressed, 10).is_err());
        assert!(decompress(&compressed.repeat(2), 9).is_err(), "a block after the end");
        for length in 0..compressed.len() {
            assert!(decompress(&compressed[..length], 9).is_err(), "cut at byte {length}");
        }
        let huge = [&[0xff; 8], &compressed[8..]].concat();
        let error = decompress(&huge, usize::MAX).unwrap_err().to_string();
        assert!(error.starts_with("a compressed block must have 1 to 262144 bytes"), "{error}");
    }

    proptest! {
        #[test]
        fn any_block_has_its_stated_length_or_is_rejected(length in 0..40_u32, block in vec(any::<u8>(), 0..20)) {
            let body = [&length.to_le_bytes()[..], &(block.len() as u32).to_le_bytes(), &block].concat();
            if let Ok(content) = decompress(&body, length as usize) {
                assert_eq!(content.len(), length as usize);
            }
        }
    }
}
