//! Packs keys so that their bytes sort as the keys do.

use super::fields::unpack_array;

/// A key of a [`PackedMap`](super::PackedMap). Packing must preserve the order of [`Ord`].
pub(crate) trait PackKey: Ord + Sized {
    fn pack_key(&self, bytes: &mut Vec<u8>);

    /// Takes what [`Self::pack_key`] has written from the beginning of `bytes`.
    fn unpack_key(bytes: &mut &[u8]) -> Self;
}

impl<const N: usize> PackKey for [u8; N] {
    fn pack_key(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(self);
    }

    fn unpack_key(bytes: &mut &[u8]) -> Self {
        unpack_array(bytes)
    }
}

impl PackKey for u64 {
    fn pack_key(&self, bytes: &mut Vec<u8>) {
        self.to_be_bytes().pack_key(bytes);
    }

    fn unpack_key(bytes: &mut &[u8]) -> Self {
        Self::from_be_bytes(unpack_array(bytes))
    }
}
