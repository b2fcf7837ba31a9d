//! Packs the fields of records, one after another and without names.

use std::net::IpAddr;

use smol_str::SmolStr;

use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;

/// A value that can be packed. Equal values have equal bytes.
pub trait Pack: Sized {
    fn pack(&self, bytes: &mut Vec<u8>);

    /// Takes what [`Self::pack`] has written from the beginning of `bytes`.
    fn unpack(bytes: &mut &[u8]) -> Self;
}

/// Implements [`Pack`] for a struct. The code does not compile unless the list has every field.
macro_rules! pack_fields {
    ($name:ident { $($field:ident),+ $(,)? }) => {
        impl $crate::domain::packed::Pack for $name {
            fn pack(&self, bytes: &mut Vec<u8>) {
                let Self { $($field),+ } = self;
                $($crate::domain::packed::Pack::pack($field, bytes);)+
            }

            fn unpack(bytes: &mut &[u8]) -> Self {
                Self { $($field: $crate::domain::packed::Pack::unpack(bytes)),+ }
            }
        }
    };
}

pub(crate) use pack_fields;

/// Writes the length of `slice`, and then its bytes.
pub(crate) fn pack_slice(slice: &[u8], bytes: &mut Vec<u8>) {
    (slice.len() as u64).pack(bytes);
    bytes.extend_from_slice(slice);
}

#[inline]
pub(crate) fn unpack_slice<'a>(bytes: &mut &'a [u8]) -> &'a [u8] {
    let length = u64::unpack(bytes) as usize;
    let (slice, rest) = bytes.split_at(length);
    *bytes = rest;
    slice
}

#[inline]
pub(crate) fn unpack_str<'a>(bytes: &mut &'a [u8]) -> &'a str {
    str::from_utf8(unpack_slice(bytes)).expect("a string was packed")
}

pub(super) fn unpack_array<const N: usize>(bytes: &mut &[u8]) -> [u8; N] {
    let (array, rest) = bytes.split_first_chunk().expect("only packed bytes are unpacked");
    *bytes = rest;
    *array
}

impl Pack for u8 {
    fn pack(&self, bytes: &mut Vec<u8>) {
        bytes.push(*self);
    }

    #[inline]
    fn unpack(bytes: &mut &[u8]) -> Self {
        let byte = bytes[0];
        *bytes = &bytes[1..];
        byte
    }
}

/// Seven bits in each byte, lowest first. The eighth bit says that another byte follows.
impl Pack for u64 {
    fn pack(&self, bytes: &mut Vec<u8>) {
        let mut rest = *self;
        while rest >= 0x80 {
            bytes.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        bytes.push(rest as u8);
    }

    #[inline]
    fn unpack(bytes: &mut &[u8]) -> Self {
        let (mut number, mut shift) = (0, 0);
        loop {
            let byte = u8::unpack(bytes);
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return number;
            }
            shift += 7;
        }
    }
}

macro_rules! pack_as_u64 {
    ($($integer:ty),+) => {$(
        impl Pack for $integer {
            fn pack(&self, bytes: &mut Vec<u8>) {
                (*self as u64).pack(bytes);
            }

            #[inline]
            fn unpack(bytes: &mut &[u8]) -> Self {
                u64::unpack(bytes) as Self
            }
        }
    )+};
}

pack_as_u64!(u16, u32, usize);

impl<const N: usize> Pack for [u8; N] {
    fn pack(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(self);
    }

    fn unpack(bytes: &mut &[u8]) -> Self {
        unpack_array(bytes)
    }
}

impl Pack for bool {
    fn pack(&self, bytes: &mut Vec<u8>) {
        u8::from(*self).pack(bytes);
    }

    fn unpack(bytes: &mut &[u8]) -> Self {
        u8::unpack(bytes) != 0
    }
}

impl Pack for () {
    fn pack(&self, _: &mut Vec<u8>) {}

    fn unpack(_: &mut &[u8]) -> Self {}
}

impl<T: Pack> Pack for Option<T> {
    fn pack(&self, bytes: &mut Vec<u8>) {
        self.is_some().pack(bytes);
        if let Some(value) = self {
            value.pack(bytes);
        }
    }

    fn unpack(bytes: &mut &[u8]) -> Self {
        bool::unpack(bytes).then(|| T::unpack(bytes))
    }
}

impl Pack for SmolStr {
    fn pack(&self, bytes: &mut Vec<u8>) {
        pack_slice(self.as_bytes(), bytes);
    }

    fn unpack(bytes: &mut &[u8]) -> Self {
        Self::new(unpack_str(bytes))
    }
}

impl Pack for IpAddr {
    fn pack(&self, bytes: &mut Vec<u8>) {
        self.is_ipv4().pack(bytes);
        match self {
            Self::V4(address) => address.octets().pack(bytes),
            Self::V6(address) => address.octets().pack(bytes),
        }
    }

    fn unpack(bytes: &mut &[u8]) -> Self {
        if bool::unpack(bytes) { unpack_array::<4>(bytes).into() } else { unpack_array::<16>(bytes).into() }
    }
}

impl Pack for Timestamp {
    fn pack(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.nanoseconds.to_le_bytes());
    }

    fn unpack(bytes: &mut &[u8]) -> Self {
        Self::from_nanoseconds(u64::from_le_bytes(unpack_array(bytes)))
    }
}

pack_fields!(Stamp { term, index, serial });
