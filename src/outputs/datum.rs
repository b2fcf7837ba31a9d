//! The values that decoders produce and expressions compute with.
//!
//! A clone shares its content, so it takes constant time. A small value can therefore stand for a very large document,
//! and everything that walks through a value must be limited by a [`Budget`] or by the size of its output.

use std::io;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::ser::Error as _;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
use smol_str::{SmolStr, format_smolstr};

use crate::budget::{Budget, OverBudget};

/// A double represents every integer below this exactly.
pub(crate) const EXACT_MAX: f64 = (1_u64 << 53) as f64;
/// The overhead of a reference-counted allocation.
const SHARED_BYTES: usize = 48;
/// A `SmolStr` of up to this length needs no allocation.
const INLINE_BYTES_MAX: usize = 23;

/// A value.
#[derive(Debug, Clone)]
pub enum Datum {
    Null,
    Bool(bool),
    Int(i64),
    UInt(u64),
    Double(f64),
    /// A number with more digits than a double holds. It computes as a double, and is written with all its digits.
    Decimal(f64, Arc<Box<RawValue>>),
    Text(SmolStr),
    Bytes(Arc<Vec<u8>>),
    List(Arc<Vec<Datum>>),
    /// Sorted by key, without duplicates.
    Map(Arc<Vec<(DatumKey, Datum)>>),
    /// The result of `type(x)`.
    Type(&'static str),
}

/// The key of a map. In an expression it may be an integer or a boolean, which differs from the same key in quotes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct DatumKey {
    pub(crate) text: SmolStr,
    pub(crate) is_quoted: bool,
}

impl DatumKey {
    pub(crate) fn new(text: &str, budget: &Budget) -> Result<Self, OverBudget> {
        shared_text(text, budget).map(Self::from)
    }
}

impl From<SmolStr> for DatumKey {
    fn from(text: SmolStr) -> Self {
        Self { text, is_quoted: true }
    }
}

fn shared_text(text: &str, budget: &Budget) -> Result<SmolStr, OverBudget> {
    if text.len() > INLINE_BYTES_MAX {
        budget.allocate(SHARED_BYTES + text.len())?;
    }
    Ok(text.into())
}

impl Datum {
    /// A copy of a text.
    pub fn text(text: &str, budget: &Budget) -> Result<Self, OverBudget> {
        shared_text(text, budget).map(Self::Text)
    }

    pub(crate) fn bytes(bytes: &[u8], budget: &Budget) -> Result<Self, OverBudget> {
        budget.allocate(SHARED_BYTES + bytes.len())?;
        Ok(Self::Bytes(Arc::new(bytes.to_vec())))
    }

    /// An `int` if the number fits, and otherwise a `uint`.
    pub fn unsigned(number: u64) -> Self {
        i64::try_from(number).map_or(Self::UInt(number), Self::Int)
    }

    /// `None` if the number needs more than 64 bits.
    pub(crate) fn integer(number: i128) -> Option<Self> {
        i64::try_from(number).map(Self::Int).ok().or_else(|| u64::try_from(number).map(Self::UInt).ok())
    }

    /// Null for NaN and infinity, which JSON cannot represent.
    pub(crate) fn finite(number: f64) -> Self {
        if number.is_finite() { Self::Double(number) } else { Self::Null }
    }

    /// The shortest decimal that identifies a 32-bit float: 21.3 instead of 21.299999237060547.
    pub(crate) fn single_precision(number: f32) -> Self {
        format_smolstr!("{number:e}").parse().map_or(Self::Null, Self::finite)
    }

    /// `digits` is `number` in the notation of JSON.
    pub(crate) fn decimal(number: f64, digits: &str, budget: &Budget) -> Result<Self, OverBudget> {
        budget.allocate(SHARED_BYTES + digits.len())?;
        let raw = RawValue::from_string(digits.to_owned());
        Ok(raw.map_or(Self::Double(number), |raw| Self::Decimal(number, Arc::new(raw))))
    }

    /// Collects a list, up to the first error.
    pub(crate) fn list<E: From<OverBudget>>(
        items: impl IntoIterator<Item = Result<Self, E>>,
        budget: &Budget,
    ) -> Result<Self, E> {
        Ok(Self::List(Arc::new(collect(items, budget)?)))
    }

    /// Collects a map, up to the first error. If a key is repeated, its last value counts.
    pub(crate) fn map<E: From<OverBudget>>(
        entries: impl IntoIterator<Item = Result<(DatumKey, Self), E>>,
        budget: &Budget,
    ) -> Result<Self, E> {
        let mut entries = collect(entries, budget)?;
        entries.reverse();
        entries.sort_by(|a, b| a.0.cmp(&b.0));
        entries.dedup_by(|a, b| a.0 == b.0);
        Ok(Self::Map(Arc::new(entries)))
    }

    /// A map with these names as keys.
    pub fn object<'a>(
        entries: impl IntoIterator<Item = (&'a str, Self)>,
        budget: &Budget,
    ) -> Result<Self, OverBudget> {
        Self::map(entries.into_iter().map(|(name, value)| Ok((DatumKey::new(name, budget)?, value))), budget)
    }

    /// A map of texts, such as labels.
    pub fn texts<'a>(
        entries: impl IntoIterator<Item = (&'a str, &'a str)>,
        budget: &Budget,
    ) -> Result<Self, OverBudget> {
        let entry = |(name, value)| Ok((DatumKey::new(name, budget)?, Self::text(value, budget)?));
        Self::map(entries.into_iter().map(entry), budget)
    }

    /// A list of texts.
    pub fn text_list<'a>(
        texts: impl IntoIterator<Item = &'a str>,
        budget: &Budget,
    ) -> Result<Self, OverBudget> {
        Self::list(texts.into_iter().map(|text| Self::text(text, budget)), budget)
    }

    /// `None` if the key is missing, or if this is not a map.
    pub(crate) fn get(&self, key: &DatumKey) -> Option<&Self> {
        let Self::Map(entries) = self else { return None };
        entries.binary_search_by(|entry| entry.0.cmp(key)).ok().map(|index| &entries[index].1)
    }

    pub(crate) fn field(&self, name: &'static str) -> Option<&Self> {
        self.get(&SmolStr::new_static(name).into())
    }

    /// A text, or the name of a type.
    pub fn as_text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            Self::Type(name) => Some(name),
            _ => None,
        }
    }

    pub(crate) fn as_integer(&self) -> Option<i128> {
        match *self {
            Self::Int(number) => Some(number.into()),
            Self::UInt(number) => Some(number.into()),
            _ => None,
        }
    }

    /// Any number, rounded if necessary.
    pub(crate) fn as_double(&self) -> Option<f64> {
        match *self {
            Self::Double(number) | Self::Decimal(number, _) => Some(number),
            _ => self.as_integer().map(|number| number as f64),
        }
    }

    /// The length of a text or of bytes; 0 for other values.
    pub(crate) fn byte_length(&self) -> usize {
        match self {
            Self::Text(text) => text.len(),
            Self::Bytes(bytes) => bytes.len(),
            _ => 0,
        }
    }

    /// The name of the type in CEL.
    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Self::Null => "null_type",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::UInt(_) => "uint",
            Self::Double(_) | Self::Decimal(..) => "double",
            Self::Text(_) => "string",
            Self::Bytes(_) => "bytes",
            Self::List(_) => "list",
            Self::Map(_) => "map",
            Self::Type(_) => "type",
        }
    }

    /// Appends the value to `buffer` as JSON.
    ///
    /// # Errors
    /// [`NotWritten`]. The buffer then holds the beginning of the value.
    pub fn write_json(&self, buffer: &mut Vec<u8>, bytes_max: usize) -> Result<(), NotWritten> {
        serde_json::to_writer(LimitedBuffer { buffer, bytes_max }, self)
            .map_err(|error| if error.is_io() { NotWritten::TooLong } else { NotWritten::NotFinite })
    }
}

fn collect<T, E: From<OverBudget>>(
    items: impl IntoIterator<Item = Result<T, E>>,
    budget: &Budget,
) -> Result<Vec<T>, E> {
    budget.allocate(SHARED_BYTES)?;
    let mut collected = Vec::new();
    for item in items {
        budget.push(&mut collected, item?)?;
    }
    Ok(collected)
}

/// A double without a fraction, as an integer.
pub(crate) fn whole(number: f64) -> Option<i64> {
    (number.fract() == 0.0 && number.abs() < EXACT_MAX).then_some(number as i64)
}

/// Why a value was not written as JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotWritten {
    #[error("the result is too long")]
    TooLong,
    #[error("the result is not a finite number")]
    NotFinite,
}

/// Accepts no more bytes once it is full, which ends the serializer with an error.
struct LimitedBuffer<'a> {
    buffer: &'a mut Vec<u8>,
    bytes_max: usize,
}

impl io::Write for LimitedBuffer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = bytes.len().min(self.bytes_max.saturating_sub(self.buffer.len()));
        self.buffer.extend_from_slice(&bytes[..length]);
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Serialize for Datum {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_unit(),
            Self::Bool(flag) => serializer.serialize_bool(*flag),
            Self::Int(number) => serializer.serialize_i64(*number),
            Self::UInt(number) => serializer.serialize_u64(*number),
            Self::Double(number) => match whole(*number) {
                // An integer column accepts `70` and rejects `70.0`.
                Some(integer) => serializer.serialize_i64(integer),
                None if number.is_finite() => serializer.serialize_f64(*number),
                None => Err(S::Error::custom(NotWritten::NotFinite)),
            },
            Self::Decimal(_, digits) => digits.as_ref().serialize(serializer),
            Self::Text(text) => serializer.serialize_str(text),
            Self::Type(name) => serializer.serialize_str(name),
            Self::Bytes(bytes) => serializer.serialize_str(&STANDARD.encode(&**bytes)),
            Self::List(items) => serializer.collect_seq(items.iter()),
            Self::Map(entries) => {
                serializer.collect_map(entries.iter().map(|(key, value)| (key.text.as_str(), value)))
            }
        }
    }
}
