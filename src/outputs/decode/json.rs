//! JSON, strict or lenient, with exact numbers.
//!
//! The parser reports a long number only as a rounded double. The builder therefore counts the unquoted words that it
//! is given, and looks up the digits of each double in the text.

use std::{fmt, iter};

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use smol_str::format_smolstr;

use super::error::Undecodable;
use super::words::BareWords;
use crate::budget::{Budget, OverBudget};
use crate::datum::Datum;

const ENCODING: &str = "JSON";
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// The strings that C, Python and Arduino print for non-finite or overflowing floats.
const NOT_FINITE: [&str; 4] = ["nan", "inf", "infinity", "ovf"];

pub(super) fn decode(payload: &[u8], budget: &Budget) -> Result<Datum, Undecodable> {
    let text = str::from_utf8(payload).map_err(|error| Undecodable::malformed(ENCODING, error))?;
    let mut parser = serde_json::Deserializer::from_str(text);
    let mut builder = Builder { text, words: BareWords::new(text), words_behind: 0, budget };
    let parsed = builder.deserialize(&mut parser).and_then(|value| parser.end().map(|()| value));
    budget.check()?;
    parsed.map_err(|error| Undecodable::malformed(ENCODING, error))
}

pub(super) fn decode_leniently(payload: &[u8], budget: &Budget) -> Result<Datum, Undecodable> {
    let mut payload = payload.trim_prefix(BYTE_ORDER_MARK);
    while let Some(shorter) = payload.trim_ascii_end().strip_suffix(b"\0") {
        payload = shorter;
    }
    // Two copies, each up to twice as long.
    budget.allocate(4 * payload.len())?;
    decode(with_nulls(&utf8_or_latin1(payload)).as_bytes(), budget)
}

pub(super) fn utf8_or_latin1(payload: &[u8]) -> String {
    let mut text = String::with_capacity(payload.len());
    for chunk in payload.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().copied().map(char::from));
    }
    text
}

/// Replaces each unquoted word from [`NOT_FINITE`] with `null`.
fn with_nulls(text: &str) -> String {
    let mut repaired = String::with_capacity(text.len());
    let mut copied = 0;
    for range in BareWords::new(text) {
        let word = &text[range.clone()];
        let unsigned = word.trim_prefix(['-', '+']);
        if NOT_FINITE.iter().any(|known| known.eq_ignore_ascii_case(unsigned)) {
            repaired.push_str(&text[copied..range.start]);
            repaired.push_str("null");
            copied = range.end;
        }
    }
    repaired + &text[copied..]
}

fn significant_digits(number: &str) -> impl Iterator<Item = u8> {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    mantissa.trim_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit)
}

/// Whether writing `number` would change the `digits` that it was parsed from, other than in notation.
fn loses_digits(number: f64, digits: &str) -> bool {
    if digits.len() <= f64::DIGITS as usize {
        return false;
    }
    let is_integer = !digits.contains(['.', 'e', 'E']);
    // Two spellings of 16 or 17 digits can be equally short, so a long fraction is never printed again.
    let is_long_fraction = number.fract() != 0.0 && significant_digits(digits).count() > f64::DIGITS as usize;
    is_integer
        || is_long_fraction
        || significant_digits(digits).ne(significant_digits(&format_smolstr!("{number:e}")))
}

struct Builder<'a> {
    text: &'a str,
    words: BareWords<'a>,
    /// How many unquoted words the parser is ahead of `words`.
    words_behind: usize,
    budget: &'a Budget,
}

impl Builder<'_> {
    fn word(&mut self, value: Datum) -> Datum {
        self.words_behind += 1;
        value
    }
}

/// Lets `?` turn an exceeded budget into an error of the parser.
struct ParserError<E>(E);

impl<E: Error> From<OverBudget> for ParserError<E> {
    fn from(error: OverBudget) -> Self {
        Self(E::custom(error))
    }
}

impl<'de> DeserializeSeed<'de> for &mut Builder<'_> {
    type Value = Datum;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Datum, D::Error> {
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Builder<'_> {
    type Value = Datum;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Datum, E> {
        Ok(self.word(Datum::Null))
    }

    fn visit_bool<E>(self, flag: bool) -> Result<Datum, E> {
        Ok(self.word(Datum::Bool(flag)))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Datum, E> {
        Ok(self.word(Datum::Int(number)))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Datum, E> {
        Ok(self.word(Datum::unsigned(number)))
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Datum, E> {
        let range = self.words.nth(std::mem::take(&mut self.words_behind));
        match range.map(|range| &self.text[range]).filter(|digits| loses_digits(number, digits)) {
            Some(digits) => Datum::decimal(number, digits, self.budget).map_err(E::custom),
            None => Ok(Datum::Double(number)),
        }
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Datum, E> {
        Datum::text(text, self.budget).map_err(E::custom)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Datum, A::Error> {
        let budget = self.budget;
        let items = iter::from_fn(|| list.next_element_seed(&mut *self).map_err(ParserError).transpose());
        Datum::list(items, budget).map_err(|error| error.0)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Datum, A::Error> {
        let budget = self.budget;
        let mut next_entry = || match map.next_key_seed(&mut *self)? {
            Some(Datum::Text(key)) => Ok(Some((key.into(), map.next_value_seed(&mut *self)?))),
            Some(_) => Err(A::Error::custom("key must be a string")),
            None => Ok(None),
        };
        let entries = iter::from_fn(|| next_entry().map_err(ParserError).transpose());
        Datum::map(entries, budget).map_err(|error| error.0)
    }
}
