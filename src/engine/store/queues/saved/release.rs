//! Releases the shared messages of removed pages.
//!
//! Each message costs a read and a write on the partitions' thread, so a long run of pages is released in pieces. A
//! record remembers the rest of the run, which later saves continue.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;

use rookery_cluster::partitions::{MachineRecords, RecordChanges};
use rookery_thresholds::Threshold;

use super::{REFERENCE_COUNT_KEY, SHARED_KEY, UNRELEASED_KEY, key, last_number};

/// A piece ends with the page that reaches this many references.
const PIECE_REFERENCES: Threshold = Threshold::new(32 * 1024, 8);

/// The keys of the reference records of consecutive pages.
pub(super) type PageRun = Range<Vec<u8>>;

/// The runs whose release has not finished, as they are saved.
pub(super) struct UnreleasedRuns(VecDeque<PageRun>);

impl UnreleasedRuns {
    pub(super) fn open(records: &MachineRecords) -> io::Result<Self> {
        let found = records.scan(&[UNRELEASED_KEY], &[UNRELEASED_KEY + 1]);
        let runs = found.map(|it| it.map(|(key, start)| start.to_vec()..key[1..].to_vec()));
        runs.collect::<io::Result<_>>().map(Self)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Releases a piece of each new run, and of one earlier run. Without `may_defer`, a piece is the whole run.
    pub(super) fn release(
        &mut self,
        records: &MachineRecords,
        new_runs: Vec<PageRun>,
        may_defer: bool,
        changes: &mut RecordChanges,
    ) -> io::Result<()> {
        let references_max = if may_defer { PIECE_REFERENCES.get() } else { usize::MAX };
        let earlier = self.0.pop_front().map(|run| (run, true));
        let mut released = Vec::new();
        for (run, is_saved) in earlier.into_iter().chain(new_runs.into_iter().map(|run| (run, false))) {
            let rest_start = read_piece(records, &run, references_max, &mut released)?;
            if is_saved || rest_start.is_some() {
                let key = [&[UNRELEASED_KEY], &run.end[..]].concat();
                changes.writes.push((key, rest_start.clone().map(Into::into)));
            }
            changes.garbage.push((run.start, rest_start.clone().unwrap_or_else(|| run.end.clone())));
            self.0.extend(rest_start.map(|start| start..run.end));
        }
        count_down(records, released, changes)
    }
}

/// Adds the references of the run's first piece to `released`. Returns the key at which the rest begins.
fn read_piece(
    records: &MachineRecords,
    run: &PageRun,
    references_max: usize,
    released: &mut Vec<u64>,
) -> io::Result<Option<Vec<u8>>> {
    let released_before = released.len();
    for found in records.scan(&run.start, &run.end) {
        let (key, references) = found?;
        if released.len() - released_before >= references_max {
            return Ok(Some(key.to_vec()));
        }
        released.extend(references.as_chunks().0.iter().map(|number| u64::from_be_bytes(*number)));
    }
    Ok(None)
}

/// Removes one reference for each occurrence of a number. Consecutive messages that lose their last reference become
/// one garbage range.
fn count_down(
    records: &MachineRecords,
    mut released: Vec<u64>,
    changes: &mut RecordChanges,
) -> io::Result<()> {
    released.sort_unstable();
    let mut unused: Vec<Range<u64>> = Vec::new();
    for references in released.chunk_by(|a, b| a == b) {
        let (number, released) = (references[0], references.len() as u64);
        let count_key = key(REFERENCE_COUNT_KEY, &[number]);
        let count = records.get(&count_key)?.map_or(Ok(0), |count| last_number(&count))?;
        debug_assert!(released <= count, "shared message {number} has {count} references, not {released}");
        match (count.saturating_sub(released), unused.last_mut()) {
            (0, Some(last)) if last.end == number => last.end += 1,
            (0, _) => unused.push(number..number + 1),
            (left, _) => changes.writes.push((count_key, Some(left.to_be_bytes().to_vec().into()))),
        }
    }
    for Range { start, end } in unused {
        let bounds = |kind| (key(kind, &[start]), key(kind, &[end]));
        changes.garbage.extend([SHARED_KEY, REFERENCE_COUNT_KEY].map(bounds));
    }
    Ok(())
}
