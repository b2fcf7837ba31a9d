//! Functions that read numbers from their binary representation.

use super::error::{Evaluated, NoValue};
use super::operators::position;
use crate::budget::Budget;
use crate::datum::{Datum, whole};

/// The cost of finding the shortest decimal of a float.
const FLOAT_STEPS: usize = 16;

#[derive(Clone, Copy)]
pub(super) enum ByteOrder {
    Big,
    Little,
}

/// The bytes as a number, and how many of its 64 bits they leave unused.
fn bits(arguments: &[Datum], order: ByteOrder) -> Result<(u64, usize), NoValue> {
    let [Datum::Bytes(bytes)] = arguments else { return Err(NoValue::wrong_types(arguments)) };
    if !(1..=8).contains(&bytes.len()) {
        return Err(NoValue::failed(format_args!("needs 1 to 8 bytes (got {})", bytes.len())));
    }
    let append = |number: u64, byte: &u8| number << 8 | u64::from(*byte);
    let number = match order {
        ByteOrder::Big => bytes.iter().fold(0, append),
        ByteOrder::Little => bytes.iter().rfold(0, append),
    };
    Ok((number, 64 - 8 * bytes.len()))
}

pub(super) fn unsigned(arguments: &[Datum], order: ByteOrder) -> Evaluated {
    bits(arguments, order).map(|(number, _)| Datum::unsigned(number))
}

pub(super) fn signed(arguments: &[Datum], order: ByteOrder) -> Evaluated {
    bits(arguments, order).map(|(number, unused)| sign_extend(number, unused))
}

fn sign_extend(number: u64, unused_bits: usize) -> Datum {
    Datum::Int((number << unused_bits).cast_signed() >> unused_bits)
}

/// Reads an IEEE 754 number. NaN and infinity become null, as in the decoders.
pub(super) fn float(arguments: &[Datum], order: ByteOrder, budget: &Budget) -> Evaluated {
    budget.step(FLOAT_STEPS)?;
    let [Datum::Bytes(bytes)] = arguments else { return Err(NoValue::wrong_types(arguments)) };
    match bytes.len() {
        4 => Ok(Datum::single_precision(f32::from_bits(bits(arguments, order)?.0 as u32))),
        8 => Ok(Datum::finite(f64::from_bits(bits(arguments, order)?.0))),
        length => Err(NoValue::failed(format_args!("needs 4 or 8 bytes (got {length})"))),
    }
}

/// Reads the low bits of an integer as two's complement. Higher bits are ignored, because some senders sign-extend.
pub(super) fn to_signed(arguments: &[Datum]) -> Evaluated {
    let [number, width] = arguments else { return Err(NoValue::wrong_types(arguments)) };
    let number = number.as_integer().or_else(|| whole(number.as_double()?).map(i128::from));
    match (number, position(width)) {
        (Some(number), Some(width @ 1..=64)) => Ok(sign_extend(number as u64, 64 - width)),
        _ => Err(NoValue::failed("needs an integer, and a width of 1 to 64 bits")),
    }
}
