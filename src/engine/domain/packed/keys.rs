//! Packs keys so that their bytes sort as the keys do.

use super::fields::unpack_array;
use crate::domain::timestamp::Timestamp;

/// A key of a [`PackedMap`](super::PackedMap). Packing must preserve the order of [`Ord`].
pub(crate) trait PackKey: Ord + Sized {
    fn pack_key(&self, bytes: &mut Vec<u8>);

    /// Takes what [`Self::pack_key`] has written from the beginning of `bytes`.
    fn unpack_key(bytes: &mut &[u8]) -> Self;
}

/// Implements [`PackKey`] for a struct that derives [`Ord`]. List all fields, in the order of their declaration.
macro_rules! pack_key_fields {
    ($name:ident { $($field:ident),+ $(,)? }) => {
        impl $crate::domain::packed::PackKey for $name {
            fn pack_key(&self, bytes: &mut Vec<u8>) {
                let Self { $($field),+ } = self;
                $($crate::domain::packed::PackKey::pack_key($field, bytes);)+
            }

            fn unpack_key(bytes: &mut &[u8]) -> Self {
                Self { $($field: $crate::domain::packed::PackKey::unpack_key(bytes)),+ }
            }
        }
    };
}

pub(crate) use pack_key_fields;

impl<const N: usize> PackKey for [u8; N] {
    fn pack_key(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(self);
    }

    fn unpack_key(bytes: &mut &[u8]) -> Self {
        unpack_array(bytes)
    }
}

macro_rules! pack_big_endian {
    ($($integer:ty),+) => {$(
        impl PackKey for $integer {
            fn pack_key(&self, bytes: &mut Vec<u8>) {
                self.to_be_bytes().pack_key(bytes);
            }

            fn unpack_key(bytes: &mut &[u8]) -> Self {
                Self::from_be_bytes(unpack_array(bytes))
            }
        }
    )+};
}

pack_big_endian!(u16, u32, u64);

/// Flips the sign bit, so that negative numbers sort first.
impl PackKey for i64 {
    fn pack_key(&self, bytes: &mut Vec<u8>) {
        (self ^ Self::MIN).cast_unsigned().pack_key(bytes);
    }

    fn unpack_key(bytes: &mut &[u8]) -> Self {
        u64::unpack_key(bytes).cast_signed() ^ Self::MIN
    }
}

impl<A: PackKey, B: PackKey> PackKey for (A, B) {
    fn pack_key(&self, bytes: &mut Vec<u8>) {
        self.0.pack_key(bytes);
        self.1.pack_key(bytes);
    }

    fn unpack_key(bytes: &mut &[u8]) -> Self {
        (A::unpack_key(bytes), B::unpack_key(bytes))
    }
}

pack_key_fields!(Timestamp { nanoseconds });
