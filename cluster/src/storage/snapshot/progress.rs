//! Logs how far a large snapshot has been loaded, so that a long start does not look like a hang.

use std::io::{self, Read, Take};

/// Loading this much takes a few seconds. A smaller snapshot logs nothing.
const STEP_BYTES: u64 = 100 << 20;

/// The body of a snapshot.
pub(crate) struct LoggedProgress<R> {
    body: Take<R>,
    total_bytes: u64,
}

impl<R> LoggedProgress<R> {
    pub(crate) fn new(body: Take<R>) -> Self {
        let progress = Self { total_bytes: body.limit(), body };
        if progress.total_bytes > STEP_BYTES {
            progress.log();
        }
        progress
    }

    fn read_bytes(&self) -> u64 {
        self.total_bytes - self.body.limit()
    }

    fn log(&self) {
        let percent = self.read_bytes() * 100 / self.total_bytes;
        tracing::info!(bytes = self.total_bytes, percent, "loading the catalog's snapshot");
    }
}

impl<R: Read> Read for LoggedProgress<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let step = self.read_bytes() / STEP_BYTES;
        let count = self.body.read(buffer)?;
        if self.read_bytes() / STEP_BYTES > step {
            self.log();
        }
        Ok(count)
    }
}
