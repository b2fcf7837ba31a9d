//! The order of what the catalog has done, in a form that partitions can compare.

/// A point in the catalog's history. The term comes first, so stamps keep rising even if a cluster is restarted from
/// old copies of its volumes: its next term is the time of day.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct Stamp {
    /// The term of an entry of the catalog's log.
    pub term: u64,
    /// Its index.
    pub index: u64,
    /// Counts the stamps that were given out while the entry was applied.
    pub serial: u32,
}

impl Stamp {
    /// The entry alone, as one number of the same order.
    pub fn entry(self) -> u128 {
        u128::from(self.term) << 64 | u128::from(self.index)
    }

    /// The beginning of the entry that [`Self::entry`] has given.
    pub fn of_entry(entry: u128) -> Self {
        Self { term: (entry >> 64) as u64, index: entry as u64, serial: 0 }
    }
}

impl From<u64> for Stamp {
    /// The beginning of the entry at an index, in a log whose terms are not known.
    fn from(index: u64) -> Self {
        Self { term: 0, index, serial: 0 }
    }
}
