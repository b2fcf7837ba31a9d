//! Data format versions: the range that a release supports, and the version that a cluster writes.
//!
//! One version number covers everything that nodes store and exchange: commands, snapshots and link messages. A cluster
//! writes one format at a time. It switches to a newer one when all members can write it, and never switches back.
//! Nodes of two consecutive releases can therefore run together, and each can be rolled back until the last one is
//! upgraded.
//!
//! A release opens every older format, but serves only from the oldest format of its range on, the *floor*. A cluster
//! below the floor switches as soon as a quorum can, because it would otherwise never serve with a dead member.

use std::collections::{BTreeMap, BTreeSet};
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
    /// The data formats in which the release serves.
    pub formats: Formats,
}

impl Default for Release {
    /// Writes the newest format that changed anything in this package.
    fn default() -> Release {
        let formats = Formats::new(FORMAT_OF_COMPRESSED_SNAPSHOTS, FORMAT_OF_COMPRESSED_SNAPSHOTS);
        Release { version: String::new(), formats }
    }
}

/// The formats in which a release serves. It also opens all older ones.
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

    /// The floor: the oldest format in which the release serves.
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

    /// Checks that the release can replay a log or a snapshot of this format.
    pub(crate) fn check_readable(self, recorded: u32) -> Result<(), OtherFormat> {
        if recorded < self.oldest { Ok(()) } else { self.check(recorded) }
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

/// The cluster writes a format below this release's floor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster writes data format {cluster}, and this release serves only from format {floor} on; upgrade the other nodes, or remove cluster.hold_format from them"
)]
pub(crate) struct BelowFloor {
    cluster: u32,
    floor: u32,
}

/// The format that the cluster writes, as of the last applied entry; clones share it.
#[derive(Debug, Clone)]
pub(crate) struct WrittenFormat {
    recorded: Arc<AtomicU32>,
    floor: u32,
}

impl WrittenFormat {
    /// Starts with the first format, which applies until the log records one.
    pub(crate) fn new(formats: Formats) -> WrittenFormat {
        WrittenFormat { recorded: Arc::new(AtomicU32::new(FIRST)), floor: formats.oldest }
    }

    pub(crate) fn get(&self) -> u32 {
        self.recorded.load(Ordering::Acquire)
    }

    /// The format of a command that is submitted now. Below the floor, the command waits for the switch.
    pub(crate) fn of_commands(&self) -> u32 {
        self.get().max(self.floor)
    }

    /// Checks that this node may serve clients and propose commands.
    pub(crate) fn check_floor(&self) -> Result<(), BelowFloor> {
        let (cluster, floor) = (self.get(), self.floor);
        if cluster >= floor { Ok(()) } else { Err(BelowFloor { cluster, floor }) }
    }

    /// Advances to the format recorded in the log. 0 (none recorded) changes nothing.
    pub(crate) fn record(&self, recorded: u32) {
        self.recorded.fetch_max(recorded, Ordering::AcqRel);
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

/// What a leader knows about the formats of its members, including its own.
#[derive(Debug, Default)]
pub(crate) struct MemberFormats {
    /// `None` for a member that has not reported to this leader.
    pub(crate) reported: BTreeMap<u64, Option<Formats>>,
    pub(crate) voters: BTreeSet<u64>,
}

/// What a leader does about the cluster's format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FormatStep {
    Wait,
    Switch(u32),
    /// Transfer leadership to a voter that can serve in the cluster's format.
    StepAside,
}

impl MemberFormats {
    /// The next step of a leader with this `floor`. `has_waited` tells whether silent members have had time to report.
    pub(crate) fn next_step(&self, recorded: u32, floor: u32, has_waited: bool) -> FormatStep {
        if let Some(format) = self.newest_in_common().filter(|format| *format > recorded) {
            return FormatStep::Switch(format);
        }
        if recorded.max(FIRST) >= floor {
            return FormatStep::Wait;
        }
        let is_complete = has_waited || self.reported.values().all(Option::is_some);
        if self.is_quorum(|formats| formats.is_some_and(|formats| formats.contains(floor))) {
            return if is_complete { FormatStep::Switch(floor) } else { FormatStep::Wait };
        }
        let is_possible = self.is_quorum(|formats| formats.is_none_or(|formats| formats.contains(floor)));
        if is_possible && !has_waited { FormatStep::Wait } else { FormatStep::StepAside }
    }

    /// The voters that can serve in the cluster's format.
    pub(crate) fn serving_voters(&self, recorded: u32) -> impl Iterator<Item = u64> {
        let serves = move |formats: Formats| formats.contains(recorded.max(FIRST));
        self.voters.iter().copied().filter(move |voter| self.of(*voter).is_some_and(serves))
    }

    fn of(&self, node_id: u64) -> Option<Formats> {
        self.reported.get(&node_id).copied().flatten()
    }

    fn is_quorum(&self, counts: impl Fn(Option<Formats>) -> bool) -> bool {
        self.voters.iter().filter(|voter| counts(self.of(**voter))).count() > self.voters.len() / 2
    }

    /// The newest format that all members can write; `None` while a member's formats are unknown.
    fn newest_in_common(&self) -> Option<u32> {
        let newest = self.reported.values().map(|known| known.map(Formats::newest)).min()??;
        self.reported.values().flatten().all(|formats| formats.contains(newest)).then_some(newest)
    }
}

#[cfg(test)]
mod tests {
    use super::FormatStep::{StepAside, Switch, Wait};
    use super::*;

    /// The first three members are voters.
    fn members(reported: &[Option<Formats>]) -> MemberFormats {
        MemberFormats { reported: (1..).zip(reported.iter().copied()).collect(), voters: (1..=3).collect() }
    }

    #[test]
    fn the_format_advances_when_all_members_support_it() {
        let [old, both, new] =
            [(1, 1), (1, 2), (2, 3)].map(|(oldest, newest)| Some(Formats::new(oldest, newest)));
        let next = |recorded, reported: [Option<Formats>; 3]| members(&reported).next_step(recorded, 1, true);
        assert_eq!(next(0, [old, both, both]), Switch(1), "none is on record yet");
        assert_eq!(next(1, [old, old, old]), Wait);
        assert_eq!(next(1, [both, both, old]), Wait, "one cannot write it");
        assert_eq!(next(1, [both, both, None]), Wait, "nothing is known of one");
        assert_eq!(next(1, [both, both, both]), Switch(2));
        assert_eq!(next(2, [both, both, both]), Wait, "it has gone on already");
        assert_eq!(next(2, [both, new, new]), Wait);
        assert_eq!(next(2, [new, new, new]), Switch(3));
        assert_eq!(next(1, [old, new, new]), Wait, "they have nothing in common");
    }

    #[test]
    fn below_the_floor_a_quorum_of_voters_decides() {
        let [held, previous, new] =
            [(1, 9), (1, 10), (10, 11)].map(|(oldest, newest)| Some(Formats::new(oldest, newest)));
        let cases: [(&[Option<Formats>], FormatStep, FormatStep); 10] = [
            (&[new, new, new], Switch(11), Switch(11)),
            (&[new, previous, previous], Switch(10), Switch(10)),
            (&[new, new, None], Wait, Switch(10)),
            (&[new, previous, None], Wait, Switch(10)),
            (&[new, new, held], Switch(10), Switch(10)),
            (&[new, new, new, held], Switch(10), Switch(10)),
            (&[new, held, held], StepAside, StepAside),
            (&[new, held, held, new, new], StepAside, StepAside),
            (&[new, held, None], Wait, StepAside),
            (&[new, None, None], Wait, StepAside),
        ];
        for (reported, at_once, later) in cases {
            for recorded in [0, 9] {
                let steps =
                    [false, true].map(|has_waited| members(reported).next_step(recorded, 10, has_waited));
                assert_eq!(steps, [at_once, later], "{reported:?}");
            }
        }
        assert_eq!(
            members(&[new, new, None]).next_step(10, 10, true),
            Wait,
            "above the floor, all members decide"
        );
        assert!(members(&[new, held, None, held]).serving_voters(9).eq([2]));
    }

    #[test]
    fn a_release_opens_the_formats_below_its_floor_without_serving() {
        let formats = Formats::new(10, 11);
        assert!((0..=11).all(|recorded| formats.check_readable(recorded).is_ok()));
        assert!(formats.check_readable(12).is_err());
        let written = WrittenFormat::new(formats);
        for (recorded, expected) in
            [(0, (1, 10, false)), (9, (9, 10, false)), (10, (10, 10, true)), (11, (11, 11, true))]
        {
            written.record(recorded);
            assert_eq!((written.get(), written.of_commands(), written.check_floor().is_ok()), expected);
        }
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
