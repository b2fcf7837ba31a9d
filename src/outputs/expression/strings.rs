//! Functions of strings and bytes.

use std::ops::Range;

use base64::Engine as _;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

use super::error::{Evaluated, NoValue};
use super::operators::position;
use crate::budget::Budget;
use crate::datum::Datum;

/// The bytes that one step decodes one at a time.
const DECODED_BYTES_PER_STEP: usize = 4;
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

fn one_text<'a>(arguments: &'a [Datum], budget: &Budget) -> Result<&'a str, NoValue> {
    let [Datum::Text(text)] = arguments else { return Err(NoValue::wrong_types(arguments)) };
    budget.step(text.len() / DECODED_BYTES_PER_STEP)?;
    Ok(text)
}

/// A string and a pattern. Only the pattern is charged for.
fn text_and_pattern<'a>(arguments: &'a [Datum], budget: &Budget) -> Result<(&'a str, &'a str), NoValue> {
    let [Datum::Text(text), Datum::Text(pattern)] = arguments else {
        return Err(NoValue::wrong_types(arguments));
    };
    budget.step(pattern.len() / DECODED_BYTES_PER_STEP)?;
    Ok((text, pattern))
}

pub(super) fn contains(arguments: &[Datum], budget: &Budget) -> Evaluated {
    let (text, pattern) = text_and_pattern(arguments, budget)?;
    budget.scan(text.len())?;
    Ok(Datum::Bool(text.contains(pattern)))
}

pub(super) fn starts_with(arguments: &[Datum], budget: &Budget) -> Evaluated {
    text_and_pattern(arguments, budget).map(|(text, pattern)| Datum::Bool(text.starts_with(pattern)))
}

pub(super) fn ends_with(arguments: &[Datum], budget: &Budget) -> Evaluated {
    text_and_pattern(arguments, budget).map(|(text, pattern)| Datum::Bool(text.ends_with(pattern)))
}

/// An empty separator splits into characters.
pub(super) fn split(arguments: &[Datum], budget: &Budget) -> Evaluated {
    let (text, separator) = text_and_pattern(arguments, budget)?;
    budget.step(text.len() / DECODED_BYTES_PER_STEP)?;
    let parts = text.split(separator).filter(|part| !separator.is_empty() || !part.is_empty());
    Ok(Datum::list(parts.map(|part| Datum::text(part, budget)), budget)?)
}

/// Replaces every occurrence. An empty pattern matches before each character and at the end.
pub(super) fn replace(arguments: &[Datum], budget: &Budget) -> Evaluated {
    let [Datum::Text(text), Datum::Text(old), Datum::Text(new)] = arguments else {
        return Err(NoValue::wrong_types(arguments));
    };
    budget.step((text.len() + old.len()) / DECODED_BYTES_PER_STEP)?;
    let count = text.matches(old.as_str()).count();
    budget.step(count)?;
    // The result can be as long as the product of two inputs, and a growing string doubles its capacity.
    let bytes = count.saturating_mul(new.len()).saturating_add(text.len());
    budget.allocate(bytes.saturating_mul(2))?;
    Ok(Datum::text(&text.replace(old.as_str(), new), budget)?)
}

pub(super) fn trim(arguments: &[Datum], budget: &Budget) -> Evaluated {
    Ok(Datum::text(one_text(arguments, budget)?.trim(), budget)?)
}

pub(super) fn substring(arguments: &[Datum], budget: &Budget) -> Evaluated {
    match arguments {
        [Datum::Bytes(bytes), bounds @ ..] => Ok(Datum::bytes(&bytes[range(bounds, bytes.len())?], budget)?),
        [Datum::Text(text), bounds @ ..] => {
            budget.step(text.len() / DECODED_BYTES_PER_STEP)?;
            let characters = range(bounds, text.chars().count())?;
            let offset = |index| text.char_indices().nth(index).map_or(text.len(), |(offset, _)| offset);
            Ok(Datum::text(&text[offset(characters.start)..offset(characters.end)], budget)?)
        }
        _ => Err(NoValue::wrong_types(arguments)),
    }
}

fn range(bounds: &[Datum], length: usize) -> Result<Range<usize>, NoValue> {
    let start = bounds.first().and_then(position);
    let end = bounds.get(1).map_or(Some(length), position);
    match start.zip(end) {
        Some((start, end)) if start <= end && end <= length => Ok(start..end),
        _ => Err(NoValue::failed(format_args!("needs integers with 0 <= start <= end <= {length}"))),
    }
}

fn hex_digits<'a>(arguments: &'a [Datum], budget: &Budget) -> Result<&'a str, NoValue> {
    let text = one_text(arguments, budget)?;
    Ok(text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")).unwrap_or(text))
}

pub(super) fn parse_hex(arguments: &[Datum], budget: &Budget) -> Evaluated {
    u64::from_str_radix(hex_digits(arguments, budget)?, 16).map(Datum::unsigned).map_err(NoValue::failed)
}

pub(super) fn from_hex(arguments: &[Datum], budget: &Budget) -> Evaluated {
    Ok(Datum::bytes(&hex::decode(hex_digits(arguments, budget)?).map_err(NoValue::failed)?, budget)?)
}

pub(super) fn to_hex(arguments: &[Datum], budget: &Budget) -> Evaluated {
    let [Datum::Bytes(bytes)] = arguments else { return Err(NoValue::wrong_types(arguments)) };
    budget.step(bytes.len())?;
    budget.allocate(2 * bytes.len())?;
    Ok(Datum::text(&hex::encode(&**bytes), budget)?)
}

pub(super) fn from_base64(arguments: &[Datum], budget: &Budget) -> Evaluated {
    Ok(Datum::bytes(&BASE64.decode(one_text(arguments, budget)?).map_err(NoValue::failed)?, budget)?)
}
