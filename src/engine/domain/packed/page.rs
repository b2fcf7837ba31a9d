//! A page: sorted rows of a key and a value, in one allocation without spare capacity.
//!
//! | Bytes | Content |
//! |---|---|
//! | 4 | the number of rows |
//! | … | a prefix that all keys have, preceded by its length |
//! | 4 for each row | where the row ends, from the beginning of the first row |
//! | … | each row: the rest of its key, preceded by its length, and then its value |

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use super::fields::{pack_slice, unpack_slice};

type Offset = [u8; 4];

/// One row of a page.
#[derive(Clone, Copy)]
pub(crate) struct PackedRow<'a> {
    prefix: &'a [u8],
    suffix: &'a [u8],
    pub(crate) value: &'a [u8],
}

impl<'a> PackedRow<'a> {
    pub(super) fn new(key: &'a [u8], value: &'a [u8]) -> Self {
        Self { prefix: &[], suffix: key, value }
    }

    pub(crate) fn key(&self) -> Vec<u8> {
        [self.prefix, self.suffix].concat()
    }

    /// Replaces the content of `key`, so that a scan needs only one buffer.
    pub(crate) fn copy_key_to(&self, key: &mut Vec<u8>) {
        key.clear();
        key.extend_from_slice(self.prefix);
        key.extend_from_slice(self.suffix);
    }

    #[inline]
    pub(crate) fn key_ends_with(&self, ending: &[u8]) -> bool {
        let (in_prefix, in_suffix) = ending.split_at(ending.len().saturating_sub(self.suffix.len()));
        // Compares from the end, where neighbouring keys differ most.
        let ends_with = |key: &[u8], end: &[u8]| key.iter().rev().take(end.len()).eq(end.iter().rev());
        ends_with(self.suffix, in_suffix) && ends_with(self.prefix, in_prefix)
    }

    /// The number of bytes that both keys begin with.
    pub(super) fn common_bytes(&self, other: &Self) -> usize {
        let [own, others] = [self, other].map(|row| row.prefix.iter().chain(row.suffix));
        own.zip(others).take_while(|(own, others)| own == others).count()
    }

    /// The row's share of its page.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Offset>() + self.suffix.len() + self.value.len()
    }
}

#[derive(Clone)]
pub(super) struct RowPage(Arc<[u8]>);

impl RowPage {
    /// `rows` must be sorted by key, without duplicates.
    pub(super) fn new(rows: &[PackedRow<'_>]) -> Self {
        let common = rows.first().zip(rows.last()).map_or(0, |(first, last)| first.common_bytes(last));
        let mut key = rows.first().map(PackedRow::key).unwrap_or_default();
        let mut bytes =
            Vec::with_capacity(key.len() + rows.iter().map(|row| row.bytes() + 4).sum::<usize>() + 8);
        bytes.extend_from_slice(&offset(rows.len()));
        pack_slice(&key[..common], &mut bytes);
        let ends_start = bytes.len();
        let rows_start = ends_start + rows.len() * size_of::<Offset>();
        bytes.resize(rows_start, 0);
        for (position, row) in rows.iter().enumerate() {
            row.copy_key_to(&mut key);
            pack_slice(&key[common..], &mut bytes);
            bytes.extend_from_slice(row.value);
            let end = offset(bytes.len() - rows_start);
            bytes[ends_start..rows_start].as_chunks_mut().0[position] = end;
        }
        Self(bytes.into())
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.len()
    }

    #[inline]
    pub(super) fn view(&self) -> PageView<'_> {
        let (count, mut rest) = self.0.split_first_chunk().expect("a page begins with its number of rows");
        let prefix = unpack_slice(&mut rest);
        let (ends, rows) = rest.split_at(from_offset(*count) * size_of::<Offset>());
        PageView { prefix, ends: ends.as_chunks().0, rows }
    }

    /// Replaces the rows at `replaced` with at most one row, whose key must belong at that position.
    pub(super) fn splice(&mut self, replaced: Range<usize>, new: Option<(&[u8], &[u8])>) {
        let view = self.view();
        // Most updates keep the size of their value, which is the end of its row.
        if let Some((key, value)) = new
            && let Some(old) = (replaced.len() == 1).then(|| view.row(replaced.start))
            && old.value.len() == value.len()
            && key.strip_prefix(view.prefix) == Some(old.suffix)
        {
            let end = self.0.len() - view.rows.len() + view.start_of(replaced.end);
            return Arc::make_mut(&mut self.0)[end - value.len()..end].copy_from_slice(value);
        }
        let mut row = Vec::new();
        if let Some((key, value)) = new {
            let Some(suffix) = key.strip_prefix(view.prefix) else {
                let mut rows = view.rows();
                rows.splice(replaced, [PackedRow::new(key, value)]);
                *self = Self::new(&rows);
                return;
            };
            row.reserve(suffix.len() + value.len() + 2);
            pack_slice(suffix, &mut row);
            row.extend_from_slice(value);
        }
        let (start, end) = (view.start_of(replaced.start), view.start_of(replaced.end));
        let rows_start = self.0.len() - view.rows.len();
        if row.len() == end - start {
            Arc::make_mut(&mut self.0)[rows_start + start..rows_start + end].copy_from_slice(&row);
            return;
        }
        let mut bytes = Vec::with_capacity(self.0.len() + size_of::<Offset>() + row.len());
        bytes.extend_from_slice(&offset(view.len() - replaced.len() + usize::from(new.is_some())));
        pack_slice(view.prefix, &mut bytes);
        bytes.extend_from_slice(view.ends[..replaced.start].as_flattened());
        if new.is_some() {
            bytes.extend_from_slice(&offset(start + row.len()));
        }
        let moved_start = bytes.len();
        bytes.extend_from_slice(view.ends[replaced.end..].as_flattened());
        let shift =
            u32::from_le_bytes(offset(row.len())).wrapping_sub(u32::from_le_bytes(offset(end - start)));
        for moved in bytes[moved_start..].as_chunks_mut().0 {
            *moved = u32::from_le_bytes(*moved).wrapping_add(shift).to_le_bytes();
        }
        for part in [&view.rows[..start], &row, &view.rows[end..]] {
            bytes.extend_from_slice(part);
        }
        self.0 = bytes.into();
    }
}

/// The parts of a page.
#[derive(Clone, Copy, Default)]
pub(super) struct PageView<'a> {
    prefix: &'a [u8],
    ends: &'a [Offset],
    rows: &'a [u8],
}

impl<'a> PageView<'a> {
    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    pub(super) fn row(&self, position: usize) -> PackedRow<'a> {
        let mut value = &self.rows[self.start_of(position)..from_offset(self.ends[position])];
        let suffix = unpack_slice(&mut value);
        PackedRow { prefix: self.prefix, suffix, value }
    }

    pub(super) fn rows(&self) -> Vec<PackedRow<'a>> {
        (0..self.len()).map(|position| self.row(position)).collect()
    }

    /// The position of `key`, or else the position at which to insert it.
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let Some(suffix) = key.strip_prefix(self.prefix) else {
            return Err(if key < self.prefix { 0 } else { self.len() });
        };
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            // Keys differ early, so a loop is faster than a call of `memcmp`.
            match unpack_slice(&mut &self.rows[self.start_of(middle)..]).iter().cmp(suffix) {
                Ordering::Less => low = middle + 1,
                Ordering::Greater => high = middle,
                Ordering::Equal => return Ok(middle),
            }
        }
        Err(low)
    }

    /// The position of the first row with a greater key.
    pub(super) fn position_after(&self, key: &[u8]) -> usize {
        self.search(key).map_or_else(|position| position, |position| position + 1)
    }

    fn start_of(&self, position: usize) -> usize {
        if position == 0 { 0 } else { from_offset(self.ends[position - 1]) }
    }
}

fn offset(number: usize) -> Offset {
    u32::try_from(number).expect("a page is far smaller than 4 GiB").to_le_bytes()
}

fn from_offset(offset: Offset) -> usize {
    u32::from_le_bytes(offset) as usize
}
