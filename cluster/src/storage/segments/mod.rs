//! An append-only log of checksummed records in numbered files. The catalog has one, and the partitions share another.
//!
//! [`format`] defines the files and their recovery, and [`mark`] records which files exist. [`appender`] turns records
//! into writes. All I/O goes through [`files`], which [`directory`] implements. The records' meaning is up to the user.

mod appender;
mod directory;
mod files;
pub(crate) mod format;
mod mark;

#[cfg(test)]
pub(crate) use appender::SMALL_WRITES_MIN;
pub(crate) use appender::{SegmentAppender, SegmentWork};
pub(crate) use directory::SegmentDirectory;
pub use files::SegmentFiles;
pub(crate) use mark::SegmentMark;
