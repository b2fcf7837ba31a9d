//! A sorted set of shared records, for the tables and indices that have an entry per device.
//!
//! A map stores each key beside its value, in tree nodes that are often half empty, so a key of two IDs costs about 150
//! bytes. This set stores only a pointer and reads the key from the record, which costs about 25 bytes.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdSet;

use crate::domain::timestamp::Timestamp;
use crate::domain::visits;

/// A container, a time, and a name or ID. An order that does not need a part leaves it empty.
pub(in crate::domain::catalog) type RecordKey<'a> = (&'a str, Timestamp, &'a str);

/// The key of an order by ID alone.
pub(in crate::domain::catalog) fn id_key(id: &str) -> RecordKey<'_> {
    ("", Timestamp::default(), id)
}

/// One way to sort records. No two records of an index have the same key.
pub(in crate::domain::catalog) trait RecordOrder: 'static {
    type Record: fmt::Debug + PartialEq;

    fn key(record: &Self::Record) -> RecordKey<'_>;
}

/// Records in the order `O`. Cloning takes constant time.
pub(in crate::domain::catalog) struct RecordIndex<O: RecordOrder>(OrdSet<IndexedRecord<O>>);

impl<O: RecordOrder> RecordIndex<O> {
    /// Adds a record, or replaces and returns the one with the same key.
    pub(in crate::domain::catalog) fn insert(&mut self, record: &Arc<O::Record>) -> Option<Arc<O::Record>> {
        self.0.insert(IndexedRecord(Arc::clone(record))).map(|entry| entry.0)
    }

    pub(in crate::domain::catalog) fn remove(&mut self, key: RecordKey<'_>) -> Option<Arc<O::Record>> {
        self.0.remove(&key as &dyn HasKey).map(|entry| entry.0)
    }

    /// Removes the record with the same key as `record`.
    pub(in crate::domain::catalog) fn remove_record(&mut self, record: &O::Record) {
        self.remove(O::key(record));
    }

    pub(in crate::domain::catalog) fn get(&self, key: RecordKey<'_>) -> Option<&Arc<O::Record>> {
        self.0.get(&key as &dyn HasKey).map(|entry| &entry.0)
    }

    pub(in crate::domain::catalog) fn first(&self) -> Option<&Arc<O::Record>> {
        self.0.get_min().map(|entry| &entry.0)
    }

    /// Whether one index is a clone of the other, and neither has changed since.
    pub(in crate::domain::catalog) fn ptr_eq(&self, other: &Self) -> bool {
        self.0.ptr_eq(&other.0)
    }

    pub(in crate::domain::catalog) fn len(&self) -> usize {
        self.0.len()
    }

    pub(in crate::domain::catalog) fn iter(&self) -> impl Iterator<Item = &Arc<O::Record>> {
        self.0.iter().map(|entry| &entry.0).inspect(|_| visits::note())
    }

    /// All records of a container.
    pub(in crate::domain::catalog) fn of<'a>(
        &'a self,
        container: &str,
    ) -> impl Iterator<Item = &'a Arc<O::Record>> + use<'a, O> {
        self.starting(container, Bound::Unbounded)
    }

    /// The records from `start` to the end of the container.
    pub(in crate::domain::catalog) fn starting<'a>(
        &'a self,
        container: &str,
        start: Bound<(Timestamp, &str)>,
    ) -> impl Iterator<Item = &'a Arc<O::Record>> + use<'a, O> {
        let start: Bound<RecordKey<'_>> = match start {
            Bound::Unbounded => Bound::Included((container, Timestamp::default(), "")),
            start => start.map(|(at, id)| (container, at, id)),
        };
        let start = start.as_ref().map(|key| key as &dyn HasKey);
        let records = self.0.range::<_, dyn HasKey>((start, Bound::Unbounded)).map(|entry| &entry.0);
        let container = smol_str::SmolStr::new(container);
        records.take_while(move |record| O::key(record).0 == container).inspect(|_| visits::note())
    }
}

impl<O: RecordOrder> Default for RecordIndex<O> {
    fn default() -> Self {
        Self(OrdSet::new())
    }
}

impl<O: RecordOrder> Clone for RecordIndex<O> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

/// Compares whole records, so that an index with an outdated record differs from a rebuilt one.
impl<O: RecordOrder> PartialEq for RecordIndex<O> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<O: RecordOrder> Eq for RecordIndex<O> {}

impl<O: RecordOrder> fmt::Debug for RecordIndex<O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

/// A record that compares by its key.
struct IndexedRecord<O: RecordOrder>(Arc<O::Record>);

impl<O: RecordOrder> Clone for IndexedRecord<O> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

/// Lets the set be searched with a bare key, through [`Borrow`].
trait HasKey {
    fn key(&self) -> RecordKey<'_>;
}

impl HasKey for RecordKey<'_> {
    fn key(&self) -> RecordKey<'_> {
        *self
    }
}

impl<O: RecordOrder> HasKey for IndexedRecord<O> {
    fn key(&self) -> RecordKey<'_> {
        O::key(&self.0)
    }
}

impl<'a, O: RecordOrder> Borrow<dyn HasKey + 'a> for IndexedRecord<O> {
    fn borrow(&self) -> &(dyn HasKey + 'a) {
        self
    }
}

/// The order of the tuples. An empty string has a dangling pointer, for which the AVX-512 `memcmp` is very slow.
#[inline]
fn compare(left: RecordKey<'_>, right: RecordKey<'_>) -> Ordering {
    let containers = match left.0.is_empty() || right.0.is_empty() {
        true => left.0.len().cmp(&right.0.len()),
        false => left.0.cmp(right.0),
    };
    containers.then(left.1.cmp(&right.1)).then_with(|| left.2.cmp(right.2))
}

macro_rules! ordered_by_key {
    ([$($generics:tt)*] $name:ty) => {
        impl<$($generics)*> Ord for $name {
            fn cmp(&self, other: &Self) -> Ordering {
                compare(self.key(), other.key())
            }
        }

        impl<$($generics)*> PartialOrd for $name {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl<$($generics)*> PartialEq for $name {
            fn eq(&self, other: &Self) -> bool {
                self.key() == other.key()
            }
        }

        impl<$($generics)*> Eq for $name {}
    };
}

ordered_by_key!([O: RecordOrder] IndexedRecord<O>);
ordered_by_key!([] dyn HasKey + '_);
