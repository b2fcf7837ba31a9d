//! Logical timestamps that order the catalog's changes. Partitions compare them to detect stale requests.

/// A position in the catalog's history. The term is compared first, so stamps keep increasing even if a cluster
/// restarts from old copies of its volumes: the next term is derived from the wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct Stamp {
    /// The Raft term of the log entry.
    pub term: u64,
    /// The index of the log entry.
    pub index: u64,
    /// Counts the stamps issued while the entry is applied.
    pub serial: u32,
}

impl Stamp {
    /// Packs the term and index into one number with the same ordering.
    pub fn entry(self) -> u128 {
        u128::from(self.term) << 64 | u128::from(self.index)
    }

    /// The inverse of [`Self::entry`], with serial 0.
    pub fn of_entry(entry: u128) -> Self {
        Self { term: (entry >> 64) as u64, index: entry as u64, serial: 0 }
    }
}

impl From<u64> for Stamp {
    /// The first stamp at a log index, for use when the term is unknown.
    fn from(index: u64) -> Self {
        Self { term: 0, index, serial: 0 }
    }
}
