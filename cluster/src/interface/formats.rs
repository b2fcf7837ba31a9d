//! Data format versions: the range that a release supports, and the version that a cluster writes.
//!
//! One version number covers everything that nodes store and exchange: commands, snapshots and link messages. A cluster
//! writes one format at a time. It switches to a newer one when all members can write it, and never switches back.
//! Nodes of two consecutive releases can therefore run together, and each can be rolled back until the last one is
//! upgraded.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// The format of a cluster whose log records none.
const FIRST: u32 = 1;
/// From this format on, the log records the lease length.
pub(crate) const FORMAT_OF_LEASES: u32 = 2;
/// From this format on, the catalog's log is stored in segments.
pub(crate) const FORMAT_OF_SEGMENT_LOG: u32 = 5;
/// From this format on, nodes accept a second stream of partition frames, with copies of election messages.
pub(crate) const FORMAT_OF_ELECTION_COPIES: u32 = 7;
/// From this format on, snapshot files have an XXH3 checksum instead of SHA-256.
pub(crate) const FORMAT_OF_XXH3_SNAPSHOTS: u32 = 7;
/// From this format on, the body of a snapshot file is compressed.
pub(crate) const FORMAT_OF_COMPRESSED_SNAPSHOTS: u32 = 10;

/// A release of the program, as other nodes see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Release {
    /// The version string shown to operators.
    pub version: String,
    /// The data formats that the release can write.
    pub formats: Formats,
}

impl Default for Release {
    /// Writes the newest format that changed anything in this package.
    fn default() -> Release {
        let formats = Formats::new(FORMAT_OF_COMPRESSED_SNAPSHOTS, FORMAT_OF_COMPRESSED_SNAPSHOTS);
        Release { version: String::new(), formats }
    }
}

/// The formats that a release can write. It reads these and all older ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Formats {
    oldest: u32,
    newest: u32,
}

impl Formats {
    /// Creates an inclusive range. The first format is 1.
    ///
    /// # Panics
    /// If the range is empty or starts at 0.
    #[must_use]
    pub const fn new(oldest: u32, newest: u32) -> Formats {
        assert!(
            FIRST <= oldest && oldest <= newest,
            "a release writes at least one format, and the first is 1"
        );
        Formats { oldest, newest }
    }

    /// The range that another node announces; `None` if it is invalid. Releases that announce none write the first
    /// format.
    pub(crate) fn announced(oldest: u32, newest: u32) -> Option<Formats> {
        match (oldest, newest) {
            (0, 0) => Some(Formats::new(FIRST, FIRST)),
            _ => (FIRST <= oldest && oldest <= newest).then_some(Formats { oldest, newest }),
        }
    }

    /// The oldest format that the release writes.
    #[must_use]
    pub fn oldest(self) -> u32 {
        self.oldest
    }

    /// The newest format that the release writes and reads.
    #[must_use]
    pub fn newest(self) -> u32 {
        self.newest
    }

    /// Whether the release can write `format`.
    #[must_use]
    pub fn contains(self, format: u32) -> bool {
        (self.oldest..=self.newest).contains(&format)
    }

    /// Caps the range at `newest`. Returns `None` if `newest` is outside the range.
    #[must_use]
    pub fn up_to(self, newest: u32) -> Option<Formats> {
        self.contains(newest).then_some(Formats { newest, ..self })
    }

    /// Checks that the release can write the cluster's format. `recorded` is 0 if the log records no format yet.
    pub(crate) fn check(self, recorded: u32) -> Result<(), OtherFormat> {
        if recorded == 0 || self.contains(recorded) {
            return Ok(());
        }
        Err(OtherFormat { cluster: recorded, release: self })
    }
}

/// This release cannot write the cluster's data format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster writes format {cluster}, this release writes {release}: upgrade by one release at a time, never back, and check cluster.hold_format"
)]
pub(crate) struct OtherFormat {
    cluster: u32,
    release: Formats,
}

/// The format that this node writes at the moment; clones share it.
#[derive(Debug, Clone)]
pub(crate) struct WrittenFormat(Arc<AtomicU32>);

impl WrittenFormat {
    /// Starts with the oldest supported format, which applies until the log records one.
    pub(crate) fn new(formats: Formats) -> WrittenFormat {
        WrittenFormat(Arc::new(AtomicU32::new(formats.oldest)))
    }

    pub(crate) fn get(&self) -> u32 {
        self.0.load(Ordering::Acquire)
    }

    /// Advances to the format recorded in the log. 0 (none recorded) changes nothing.
    pub(crate) fn record(&self, recorded: u32) {
        self.0.fetch_max(recorded, Ordering::AcqRel);
    }
}

impl fmt::Display for Formats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.oldest == self.newest {
            true => write!(f, "{}", self.newest),
            false => write!(f, "{} to {}", self.oldest, self.newest),
        }
    }
}

/// The newest format that all members can write, if it is newer than `recorded`. A member whose formats are unknown
/// blocks the upgrade.
pub(crate) fn next(recorded: u32, members: &BTreeMap<u64, Option<Formats>>) -> Option<u32> {
    let newest = members.values().map(|known| known.map_or(0, Formats::newest)).min()?;
    let all_write = |format: &u32| members.values().flatten().all(|formats| formats.contains(*format));
    Some(newest).filter(|newest| *newest > recorded).filter(all_write)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_advances_when_all_members_support_it() {
        let (old, both, new) = (Formats::new(1, 1), Formats::new(1, 2), Formats::new(2, 3));
        let next = |recorded, members: [Option<Formats>; 3]| next(recorded, &(1..).zip(members).collect());
        assert_eq!(next(0, [Some(old), Some(both), Some(both)]), Some(1), "none is on record yet");
        assert_eq!(next(1, [Some(old), Some(old), Some(old)]), None);
        assert_eq!(next(1, [Some(both), Some(both), Some(old)]), None, "one cannot write it");
        assert_eq!(next(1, [Some(both), Some(both), None]), None, "nothing is known of one");
        assert_eq!(next(1, [Some(both), Some(both), Some(both)]), Some(2));
        assert_eq!(next(2, [Some(both), Some(both), Some(both)]), None, "it has gone on already");
        assert_eq!(next(2, [Some(both), Some(new), Some(new)]), None);
        assert_eq!(next(2, [Some(new), Some(new), Some(new)]), Some(3));
        assert_eq!(next(1, [Some(old), Some(new), Some(new)]), None, "they have nothing in common");
    }

    #[test]
    fn an_operator_may_hold_a_format_that_the_release_writes() {
        let formats = Formats::new(2, 3);
        assert_eq!(formats.up_to(2), Some(Formats::new(2, 2)));
        assert_eq!(formats.up_to(3), Some(formats));
        assert_eq!((formats.up_to(1), formats.up_to(4)), (None, None));
        assert_eq!(
            (formats.to_string(), Formats::new(2, 2).to_string()),
            ("2 to 3".to_owned(), "2".to_owned())
        );
    }

    #[test]
    fn a_release_that_cannot_write_the_format_of_the_cluster_says_so() {
        let formats = Formats::new(2, 3);
        assert_eq!((formats.check(0), formats.check(2), formats.check(3)), (Ok(()), Ok(()), Ok(())));
        let too_old = formats.check(4).map_err(|error| error.to_string());
        let rule = "the cluster writes format 4, this release writes 2 to 3: upgrade by one release at a time, never back, and check cluster.hold_format";
        assert_eq!(too_old, Err(rule.to_owned()));
        assert!(formats.check(1).is_err());
    }

    #[test]
    fn announced_format_ranges_are_validated() {
        assert_eq!(Formats::announced(0, 0), Some(Formats::new(1, 1)), "a release from before the number");
        assert_eq!(Formats::announced(1, 2), Some(Formats::new(1, 2)));
        assert_eq!(Formats::announced(2, 1), None);
        assert_eq!(Formats::announced(0, 1), None);
    }
}
