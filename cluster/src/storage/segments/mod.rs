//! An append-only log of checksummed records in numbered files. The catalog has one, and the partitions share another.
//!
//! [`format`] defines the files and their recovery, and [`mark`] records which files exist. [`appender`] turns records
//! into writes. All I/O goes through [`files`], which [`directory`] and [`read_only`] implement. The records' meaning
//! is up to the user.

mod appender;
mod directory;
mod files;
pub(crate) mod format;
mod mark;
mod read_only;

#[cfg(test)]
pub(crate) use appender::SMALL_WRITES_MIN;
pub(crate) use appender::{SegmentAppender, SegmentWork};
pub(crate) use directory::SegmentDirectory;
pub use files::SegmentFiles;
pub(crate) use mark::SegmentMark;
pub(crate) use read_only::ReadOnlySegments;
