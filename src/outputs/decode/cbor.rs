//! CBOR (RFC 8949). No memory is reserved for a length that the payload only announces.

use std::iter;

use minicbor::Decoder;
use minicbor::data::Type;
use num_bigint::{BigInt, Sign};

use super::error::{Undecodable, check_depth};
use super::json;
use crate::budget::Budget;
use crate::datum::{Datum, DatumKey};

const ENCODING: &str = "CBOR";
const POSITIVE_BIGNUM: u64 = 2;
const NEGATIVE_BIGNUM: u64 = 3;
const DECIMAL_FRACTION: u64 = 4;
/// Printing a bignum takes quadratic time.
const BIGNUM_BYTES_MAX: usize = 64;
/// The cost of printing a number and parsing it again.
const EXACT_NUMBER_STEPS: usize = 50;

impl From<minicbor::decode::Error> for Undecodable {
    fn from(error: minicbor::decode::Error) -> Self {
        malformed(error)
    }
}

fn malformed(reason: impl std::fmt::Display) -> Undecodable {
    Undecodable::malformed(ENCODING, reason)
}

pub(super) fn decode(payload: &[u8], budget: &Budget) -> Result<Datum, Undecodable> {
    let mut reader = Reader { decoder: Decoder::new(payload), budget };
    let value = reader.value(0)?;
    match reader.decoder.position() {
        end if end == payload.len() => Ok(value),
        end => Err(malformed(format_args!("trailing bytes at position {end}"))),
    }
}

struct Reader<'a> {
    decoder: Decoder<'a>,
    budget: &'a Budget,
}

impl Reader<'_> {
    fn value(&mut self, depth: usize) -> Result<Datum, Undecodable> {
        check_depth(ENCODING, depth)?;
        let budget = self.budget;
        Ok(match self.decoder.datatype()? {
            Type::Null => self.decoder.null().map(|()| Datum::Null)?,
            Type::Undefined => self.decoder.undefined().map(|()| Datum::Null)?,
            Type::Bool => Datum::Bool(self.decoder.bool()?),
            Type::U8 | Type::U16 | Type::U32 | Type::U64 => Datum::unsigned(self.decoder.u64()?),
            Type::I8 | Type::I16 | Type::I32 | Type::I64 | Type::Int => {
                let number = i128::from(self.decoder.int()?);
                Datum::integer(number).map_or_else(|| self.exact(&number.to_string()), Ok)?
            }
            Type::F32 => match self.decoder.f32()? {
                // Encoders shorten a double that fits into 32 bits, so a timestamp or a short decimal must stay exact.
                number if number.fract() == 0.0 || is_short_decimal(number) => Datum::Double(number.into()),
                number => Datum::single_precision(number),
            },
            Type::F16 | Type::F64 => Datum::finite(self.decoder.f64()?),
            Type::String => Datum::text(self.decoder.str()?, budget)?,
            Type::StringIndef => {
                Datum::text(&self.decoder.str_iter()?.collect::<Result<String, _>>()?, budget)?
            }
            Type::Bytes | Type::BytesIndef => {
                let mut bytes = Vec::new();
                for chunk in self.decoder.bytes_iter()? {
                    bytes.extend_from_slice(chunk?);
                }
                Datum::bytes(&bytes, budget)?
            }
            Type::Array | Type::ArrayIndef => {
                let mut remaining = self.decoder.array()?;
                Datum::list(
                    iter::from_fn(|| self.has_next(&mut remaining).then(|| self.value(depth + 1))),
                    budget,
                )?
            }
            Type::Map | Type::MapIndef => {
                let mut remaining = self.decoder.map()?;
                Datum::map(
                    iter::from_fn(|| self.has_next(&mut remaining).then(|| self.entry(depth + 1))),
                    budget,
                )?
            }
            Type::Tag => self.tagged(depth + 1)?,
            other => {
                return Err(malformed(format_args!(
                    "unexpected {other} at position {}",
                    self.decoder.position()
                )));
            }
        })
    }

    /// Whether a list or map has another item. `remaining` is `None` for an indefinite length.
    fn has_next(&mut self, remaining: &mut Option<u64>) -> bool {
        match remaining {
            Some(0) => false,
            Some(count) => {
                *count -= 1;
                true
            }
            None if matches!(self.decoder.datatype(), Ok(Type::Break)) => {
                self.decoder.set_position(self.decoder.position() + 1);
                false
            }
            None => true,
        }
    }

    /// Keys become strings, as in JSON.
    fn entry(&mut self, depth: usize) -> Result<(DatumKey, Datum), Undecodable> {
        let key = match self.value(depth)? {
            Datum::Text(text) => text.into(),
            Datum::Bytes(bytes) => DatumKey::new(&hex::encode(&**bytes), self.budget)?,
            other => {
                let number = other.as_integer();
                let number = number.ok_or_else(|| malformed("a map key must be a string or an integer"))?;
                DatumKey::new(&number.to_string(), self.budget)?
            }
        };
        Ok((key, self.value(depth)?))
    }

    /// Tags that do not define a number are ignored.
    fn tagged(&mut self, depth: usize) -> Result<Datum, Undecodable> {
        let tag = self.decoder.tag()?.as_u64();
        match (tag, self.value(depth)?) {
            (POSITIVE_BIGNUM | NEGATIVE_BIGNUM, Datum::Bytes(bytes)) if bytes.len() <= BIGNUM_BYTES_MAX => {
                let magnitude = BigInt::from_bytes_be(Sign::Plus, &bytes);
                let number = if tag == POSITIVE_BIGNUM { magnitude } else { -magnitude - 1 };
                self.exact(&number.to_string())
            }
            (POSITIVE_BIGNUM | NEGATIVE_BIGNUM, _) => {
                Err(malformed(format_args!("a bignum must be a string of at most {BIGNUM_BYTES_MAX} bytes")))
            }
            (DECIMAL_FRACTION, parts) => {
                let digits = decimal_fraction(&parts);
                self.exact(&digits.ok_or_else(|| malformed("a decimal fraction must be two integers"))?)
            }
            (_, value) => Ok(value),
        }
    }

    fn exact(&self, digits: &str) -> Result<Datum, Undecodable> {
        self.budget.step(EXACT_NUMBER_STEPS)?;
        let number = json::decode(digits.as_bytes(), self.budget);
        self.budget.check()?;
        number.map_err(|_| malformed("a number is out of range"))
    }
}

fn decimal_fraction(parts: &Datum) -> Option<String> {
    let Datum::List(parts) = parts else { return None };
    match &parts[..] {
        [Datum::Int(exponent), Datum::Decimal(_, mantissa)] => Some(format!("{mantissa}e{exponent}")),
        [Datum::Int(exponent), mantissa] => Some(format!("{}e{exponent}", mantissa.as_integer()?)),
        _ => None,
    }
}

/// Whether nine digits give the exact value, as for 1234567.25. No 32-bit float needs more digits to be identified.
fn is_short_decimal(number: f32) -> bool {
    let exact = f64::from(number);
    let rounded = smol_str::format_smolstr!("{exact:.8e}").parse::<f64>();
    number.is_finite() && rounded.is_ok_and(|rounded| rounded.to_bits() == exact.to_bits())
}
