//! The values that a rollout's patch has replaced, which a rollback restores. From format 12 on.
//!
//! Fleets have few distinct previous values, so each is stored once, and a record refers to it by a number.

use bytes::Bytes;
use imbl::{OrdMap, Vector};

/// The size limit of one table. A snapshot stores the table in one item, together with its rollout.
const BYTES_MAX: u64 = 4 * 1024 * 1024;
/// The memory that a value takes in addition to its text.
const VALUE_OVERHEAD_BYTES: u64 = 128;
/// The bytes that count as one record toward the quota.
const BYTES_PER_RECORD: u64 = 64;

/// The distinct inverse patches of one rollout, as JSON. Clones are cheap.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PreviousValues {
    values: Vector<Bytes>,
    numbers: OrdMap<Bytes, u64>,
    bytes: u64,
    is_complete: bool,
}

fn size_of_value(value: &[u8]) -> u64 {
    value.len() as u64 + VALUE_OVERHEAD_BYTES
}

impl PreviousValues {
    /// A complete table with these values, in the order of [`Self::all`].
    pub fn complete(values: impl IntoIterator<Item = Bytes>) -> Self {
        let mut table = Self { is_complete: true, ..Self::default() };
        for value in values {
            table.push(value);
        }
        table
    }

    /// Whether the table has the values of every device that the rollout has changed. Otherwise it is empty.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// All values, in the order of their numbers.
    pub fn all(&self) -> impl Iterator<Item = &Bytes> {
        self.values.iter()
    }

    /// The value with this number. Numbers start at 1.
    pub fn get(&self, number: u64) -> Option<&Bytes> {
        self.values.get(usize::try_from(number).ok()?.checked_sub(1)?)
    }

    /// How many records the table counts as.
    pub fn record_count(&self) -> u64 {
        self.bytes / BYTES_PER_RECORD
    }

    /// By how much [`Self::record_count`] would grow with this value.
    pub fn growth_for(&self, value: &Bytes) -> u64 {
        if !self.is_complete || self.numbers.contains_key(value) {
            return 0;
        }
        (self.bytes + size_of_value(value)) / BYTES_PER_RECORD - self.record_count()
    }

    /// Adds the value of a changed device, and returns its number, or 0. A rollback needs every value, so the table
    /// gives up all of them if this one is unknown or does not fit.
    pub fn add(&mut self, value: Option<Bytes>) -> u64 {
        if let Some(number) = value.as_ref().and_then(|it| self.numbers.get(it)) {
            return *number;
        }
        match value.filter(|it| self.is_complete && self.bytes + size_of_value(it) <= BYTES_MAX) {
            Some(value) => self.push(value),
            None => {
                *self = Self::default();
                0
            }
        }
    }

    fn push(&mut self, value: Bytes) -> u64 {
        self.bytes += size_of_value(&value);
        self.values.push_back(value.clone());
        let number = self.values.len() as u64;
        self.numbers.insert(value, number);
        number
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_million_devices_with_three_previous_values_need_less_than_a_kibibyte() {
        let values = [r#"{"version":"1.8"}"#, r#"{"version":"1.9"}"#, r#"{"version":null}"#].map(Bytes::from);
        let mut table = PreviousValues::complete([]);
        for device in 0..1_000_000 {
            assert_eq!(table.add(Some(values[device % 3].clone())), device as u64 % 3 + 1);
        }
        assert!(table.bytes < 1024, "{table:?}");
        assert_eq!((table.get(0), table.get(3), table.get(4)), (None, Some(&values[2]), None));
        assert_eq!(PreviousValues::complete(table.all().cloned()), table);
    }

    #[test]
    fn a_full_table_gives_up_all_its_values() {
        let value = |number: u64| Bytes::from(format!(r#"{{"token":"{number:027}"}}"#));
        let (mut table, mut count) = (PreviousValues::complete([]), 0);
        loop {
            let expected = table.record_count() + table.growth_for(&value(count));
            if table.add(Some(value(count))) == 0 {
                break;
            }
            assert_eq!(table.record_count(), expected);
            count += 1;
        }
        assert_eq!(count / 1000, 25);
        assert_eq!((table.add(Some(value(0))), table), (0, PreviousValues::default()));
    }
}
