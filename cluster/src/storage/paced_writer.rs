//! Writes a large file without delaying the fsyncs of the logs.
//!
//! A file that is synced only at its end hands the disk all of its data at once, and a log's fsync waits behind that
//! data: about six seconds for 800 MB at 125 MB/s. Syncing in pieces limits the wait to one piece.

use std::borrow::Borrow;
use std::fs::File;
use std::io::{self, Write};

use rookery_thresholds::Threshold;

/// About 35 ms at 125 MB/s. Smaller pieces would spend more time on fsyncs than on writing.
const PIECE_BYTES: Threshold = Threshold::new(4 * 1024 * 1024, 16 * 1024);

/// A writer whose data can be made durable.
pub trait SyncData: Write {
    fn sync_data(&mut self) -> io::Result<()>;
}

impl<F: Write + Borrow<File>> SyncData for F {
    fn sync_data(&mut self) -> io::Result<()> {
        File::sync_data((*self).borrow())
    }
}

/// A writer that leaves at most 4 MiB unsynced. The caller syncs the last piece.
pub struct PacedWriter<F = File> {
    file: F,
    unsynced_bytes: usize,
}

impl<F> PacedWriter<F> {
    /// Wraps a file, or a reference to one.
    pub fn new(file: F) -> Self {
        Self { file, unsynced_bytes: 0 }
    }

    pub(crate) fn into_inner(self) -> F {
        self.file
    }
}

impl<F: SyncData> Write for PacedWriter<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced_bytes == PIECE_BYTES.get() {
            self.file.sync_data()?;
            self.unsynced_bytes = 0;
        }
        let count = self.file.write(&bytes[..bytes.len().min(PIECE_BYTES.get() - self.unsynced_bytes)])?;
        self.unsynced_bytes += count;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct RecordedFile {
        content: Vec<u8>,
        synced_at: Vec<usize>,
    }

    impl Write for RecordedFile {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.content.write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl SyncData for RecordedFile {
        fn sync_data(&mut self) -> io::Result<()> {
            self.synced_at.push(self.content.len());
            Ok(())
        }
    }

    #[test]
    fn small_and_large_writes_are_synced_in_equal_pieces() {
        let content = b"0123456".repeat(PIECE_BYTES.get() / 2);
        for write_bytes in [1000, content.len()] {
            let mut writer = PacedWriter::new(RecordedFile::default());
            for chunk in content.chunks(write_bytes) {
                writer.write_all(chunk).unwrap();
            }
            let file = writer.into_inner();
            assert_eq!(file.synced_at, [PIECE_BYTES.get(), 2 * PIECE_BYTES.get(), 3 * PIECE_BYTES.get()]);
            assert!(file.content == content, "the content has changed");
        }
    }
}
