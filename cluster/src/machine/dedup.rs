//! Deduplicates commands, so that a resent command is applied only once.

use std::collections::BTreeMap;

use crate::entries::record::DedupRecord;

/// The newest incarnation (process run) and its last applied sequence number, for each node that has submitted
/// commands.
///
/// A process numbers its commands and resends from the first unconfirmed one, so they appear in the log in order,
/// possibly with duplicates. Commands from an older incarnation are dropped too: that process has exited, so no caller
/// is waiting.
///
/// During a leader change, a later group of commands may reach the log although an earlier one did not. Each group
/// names its predecessor and is dropped if that is missing, because applying it would make the earlier group look like
/// a duplicate. The process then resends both.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DedupTable {
    last: BTreeMap<u64, DedupRecord>,
}

/// The position of a command group in its submitter's sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct GroupPosition {
    /// The submitting node.
    pub(crate) node_id: u64,
    /// Identifies the run of that node's process.
    pub(crate) incarnation: u64,
    /// The sequence number that must be applied first, or 0.
    pub(crate) after_sequence: u64,
    /// The sequence number of the group's first command.
    pub(crate) first_sequence: u64,
}

/// Whether to apply a command group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DedupVerdict {
    /// Apply the group, but skip this many leading duplicates.
    Except(usize),
    /// Drop the group, because its predecessor is missing.
    Gap,
}

impl DedupTable {
    /// Restores the table from a snapshot.
    pub(crate) fn from_records(records: &[DedupRecord]) -> DedupTable {
        DedupTable { last: records.iter().map(|record| (record.node_id, *record)).collect() }
    }

    /// Serializes the table for a snapshot.
    pub(crate) fn to_records(&self) -> Vec<DedupRecord> {
        self.last.values().copied().collect()
    }

    /// The node's newest incarnation that has submitted a command, or 0.
    pub(crate) fn incarnation(&self, node_id: u64) -> u64 {
        self.last.get(&node_id).map_or(0, |known| known.incarnation)
    }

    /// The last applied sequence number of an incarnation, or 0.
    pub(crate) fn last(&self, node_id: u64, incarnation: u64) -> u64 {
        let known = self.last.get(&node_id).filter(|known| known.incarnation == incarnation);
        known.map_or(0, |known| known.sequence)
    }

    /// Checks a group of `count` commands, and records the accepted ones as applied.
    pub(crate) fn admit(&mut self, position: GroupPosition, count: usize) -> DedupVerdict {
        let GroupPosition { node_id, incarnation, after_sequence, first_sequence } = position;
        let end = first_sequence.saturating_add(count as u64);
        let known = self.last.entry(node_id).or_insert(DedupRecord { node_id, incarnation, sequence: 0 });
        if incarnation < known.incarnation {
            return DedupVerdict::Except(count);
        }
        if incarnation > known.incarnation {
            *known = DedupRecord { node_id, incarnation, sequence: 0 };
        }
        if known.sequence < after_sequence {
            return DedupVerdict::Gap;
        }
        // Sequences start at 1, so 0 means that nothing of this process was applied.
        let repeated = known.sequence.saturating_add(1).saturating_sub(first_sequence).min(count as u64);
        known.sequence = known.sequence.max(end.saturating_sub(1));
        DedupVerdict::Except(repeated as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admit(table: &mut DedupTable, node_id: u64, incarnation: u64, first: u64, count: usize) -> usize {
        let position = GroupPosition { node_id, incarnation, after_sequence: 0, first_sequence: first };
        match table.admit(position, count) {
            DedupVerdict::Except(repeated) => repeated,
            DedupVerdict::Gap => panic!("a gap"),
        }
    }

    #[test]
    fn a_command_is_admitted_once() {
        let mut table = DedupTable::default();
        assert_eq!(admit(&mut table, 1, 1, 1, 10), 0);
        assert_eq!(admit(&mut table, 1, 1, 1, 10), 10, "the whole batch again");
        assert_eq!(admit(&mut table, 1, 1, 6, 10), 5, "overlapping the end");
        assert_eq!(admit(&mut table, 1, 1, 16, 1), 0);
        assert_eq!(admit(&mut table, 2, 1, 1, 1), 0, "another node has its own sequence");
    }

    #[test]
    fn commands_of_an_older_incarnation_are_dropped() {
        let mut table = DedupTable::default();
        assert_eq!(admit(&mut table, 1, 3, 1, 2), 0);
        assert_eq!(admit(&mut table, 1, 4, 1, 2), 0, "a new process starts again at 1");
        assert_eq!(admit(&mut table, 1, 3, 3, 2), 2, "the old process is dead");
        assert_eq!(admit(&mut table, 1, 4, 4, 1), 0, "it did not say that it follows another one");
        assert_eq!(admit(&mut table, 1, 4, 3, 1), 1);
        assert_eq!((table.last(1, 4), table.last(1, 3), table.last(2, 1)), (4, 0, 0));
    }

    #[test]
    fn a_group_with_a_missing_predecessor_is_dropped() {
        let mut table = DedupTable::default();
        let position = |after_sequence, first_sequence| GroupPosition {
            node_id: 1,
            incarnation: 1,
            after_sequence,
            first_sequence,
        };
        assert_eq!(table.admit(position(2, 3), 2), DedupVerdict::Gap, "1 and 2 did not arrive");
        assert_eq!(table.admit(position(0, 1), 2), DedupVerdict::Except(0));
        assert_eq!(table.admit(position(4, 5), 2), DedupVerdict::Gap);
        assert_eq!(table.admit(position(2, 3), 2), DedupVerdict::Except(0), "sent again");
        assert_eq!(table.admit(position(4, 5), 2), DedupVerdict::Except(0), "sent again");
        assert_eq!(table.admit(position(2, 3), 2), DedupVerdict::Except(2), "of the first stream, late");
        assert_eq!(table.admit(position(6, 9), 1), DedupVerdict::Except(0), "7 and 8 were abandoned");
        assert_eq!(table.admit(position(6, 7), 2), DedupVerdict::Except(2), "and cannot come back");
    }

    #[test]
    fn the_table_survives_a_snapshot() {
        let mut table = DedupTable::default();
        admit(&mut table, 1, 3, 1, 2);
        admit(&mut table, 7, 1, 1, 20);
        assert_eq!(DedupTable::from_records(&table.to_records()), table);
    }
}
