//! Sorted maps that hold small records as bytes, without an allocation per record.
//!
//! As structs in an ordinary tree, the records of a sleeping device take several times their content: each has
//! pointers, counters, padding and the allocator's rounding. A packed map keeps neighbouring records in one page, and
//! unpacks a copy for each read. The map suits large tables whose records are mostly idle. A table keeps its large,
//! unusual or busy records whole, in an ordinary map beside the packed one.
//!
//! Reading order: a [`page`] of sorted rows; the [`tree`] of pages; how [`fields`] and [`keys`] become bytes; and the
//! typed [`map`], with a variant for [`counts`].
//!
//! Invariants:
//! * **Packed bytes are never stored, sent or hashed**, so any release may change them. They come only from this
//!   process, so unpacking cannot fail.
//! * A clone takes constant time, and never sees later changes. A change copies one page and the branches above it.
//! * Maps compare by content. The division into pages depends on the order of changes, and is not observable.

mod counts;
mod fields;
mod keys;
mod map;
mod page;
mod tree;

pub(crate) use counts::PackedCounts;
pub(crate) use fields::{Pack, pack_fields, pack_slice, unpack_slice, unpack_str};
pub(crate) use keys::{PackKey, pack_key_fields};
pub(crate) use map::PackedMap;
pub(crate) use page::PackedRow;
pub(crate) use tree::PageTree;

#[cfg(test)]
mod tests;
