//! Splits a message into items, for an output's `each` setting.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::budget::{Budget, OverBudget};
use crate::datum::{Datum, whole};
use crate::expression::NoValue;

const ITEMS_MAX: usize = 10_000;

/// The elements of a list, or the entries of a map as `{key, value}` in the order of their keys.
pub(super) fn items_of(value: &Datum, keeps_bytes: bool, budget: &Budget) -> Result<Vec<Datum>, NoValue> {
    let too_many =
        |count| Err(NoValue::failed(format_args!("must give at most {ITEMS_MAX} items (got {count})")));
    let item = |value| as_in_json(value, keeps_bytes, budget);
    match value {
        Datum::Null => Ok(Vec::new()),
        Datum::List(items) if items.len() > ITEMS_MAX => too_many(items.len()),
        Datum::Map(entries) if entries.len() > ITEMS_MAX => too_many(entries.len()),
        Datum::List(items) => Ok(items.iter().map(item).collect::<Result<_, _>>()?),
        Datum::Map(entries) => {
            let items = entries.iter().map(|(key, value)| {
                Datum::object([("key", Datum::Text(key.text.clone())), ("value", item(value)?)], budget)
            });
            Ok(items.collect::<Result<_, _>>()?)
        }
        other => Err(NoValue::failed(format_args!("must give a list or a map (got {})", other.type_name()))),
    }
}

/// An item stands in for the payload, so it has the types that it would have after being written and decoded: `21.0` is
/// an `int`, and bytes are Base64 unless the encoding has bytes.
fn as_in_json(value: &Datum, keeps_bytes: bool, budget: &Budget) -> Result<Datum, OverBudget> {
    let convert = |value| as_in_json(value, keeps_bytes, budget);
    match value {
        Datum::Double(number) => Ok(whole(*number).map_or(Datum::Double(*number), Datum::Int)),
        Datum::UInt(number) => Ok(Datum::unsigned(*number)),
        Datum::Type(name) => Datum::text(name, budget),
        Datum::Bytes(bytes) if !keeps_bytes => Datum::text(&STANDARD.encode(&**bytes), budget),
        Datum::List(items) => Datum::list(items.iter().map(convert), budget),
        Datum::Map(entries) => {
            let entries = entries.iter().map(|(key, value)| {
                budget.scan(key.text.len())?;
                Ok((key.text.clone().into(), convert(value)?))
            });
            Datum::map(entries, budget)
        }
        other => Ok(other.clone()),
    }
}
