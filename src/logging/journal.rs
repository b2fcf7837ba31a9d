//! Passes each line's severity to the systemd journal, so that `journalctl -p warning` finds warnings and errors.
//!
//! The journal takes a line's priority from a prefix such as `<4>`, and removes it. No other reader gets the prefix.

use std::io::{self, Write};
use std::sync::LazyLock;

use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

use super::output::LogStream;
use crate::config;

/// Whether standard error is connected to the journal. `JOURNAL_STREAM` alone is not proof: child processes inherit it.
static IS_READER: LazyLock<bool> = LazyLock::new(|| {
    let own = rustix::fs::fstat(io::stderr()).map(|stream| format!("{}:{}", stream.st_dev, stream.st_ino));
    config::journal_stream().is_some_and(|journal| own == Ok(journal))
});

/// Gives error priority to complete lines that are written directly to standard error.
pub fn as_error(lines: &str) -> String {
    String::from_utf8_lossy(&with_priority(Level::ERROR, lines.as_bytes())).into_owned()
}

fn with_priority(level: Level, lines: &[u8]) -> Vec<u8> {
    let prefix: &[u8] = match level {
        _ if !*IS_READER => b"",
        Level::ERROR => b"<3>",
        Level::WARN => b"<4>",
        Level::INFO => b"<6>",
        _ => b"<7>",
    };
    lines.split_inclusive(|byte| *byte == b'\n').flat_map(|line| [prefix, line]).collect::<Vec<_>>().concat()
}

/// A log writer for lines of one level.
pub struct LevelledOutput {
    output: LogStream,
    level: Level,
}

impl MakeWriter<'_> for LogStream {
    type Writer = LevelledOutput;

    fn make_writer(&self) -> LevelledOutput {
        LevelledOutput { output: self.clone(), level: Level::INFO }
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> LevelledOutput {
        LevelledOutput { output: self.clone(), level: *event.level() }
    }
}

impl Write for LevelledOutput {
    /// `lines` must consist of complete lines.
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        match *IS_READER {
            true => self.output.write(&with_priority(self.level, lines)).map(|_| lines.len()),
            false => self.output.write(lines),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}
