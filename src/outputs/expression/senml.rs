//! Resolves a SenML pack (RFC 8428, section 4.6). A base field applies to all later records, which an expression on a
//! single `item` cannot express.

use super::error::{Evaluated, NoValue};
use super::{operators, times};
use crate::budget::Budget;
use crate::datum::Datum;

/// The name of a field in JSON, and its number in CBOR.
type Label = (&'static str, &'static str);

/// Name, time, unit, value and sum.
const FIELDS: [Label; 5] = [("n", "0"), ("t", "6"), ("u", "1"), ("v", "2"), ("s", "5")];
const BASE_FIELDS: [Label; 5] = [("bn", "-2"), ("bt", "-3"), ("bu", "-4"), ("bv", "-5"), BASE_SUM];
const BASE_SUM: Label = ("bs", "-6");
/// Fields that have no base.
const PLAIN_FIELDS: [Label; 4] = [("vs", "3"), ("vb", "4"), ("vd", "8"), ("ut", "7")];
/// Times below this are relative to the time of the message.
const ABSOLUTE_SECONDS_MIN: f64 = (1 << 28) as f64;
const RECORD_STEPS: usize = 100;

fn field(record: &Datum, (name, number): Label) -> Option<&Datum> {
    record.field(name).or_else(|| record.field(number)).filter(|value| !matches!(value, Datum::Null))
}

pub(super) fn resolve(arguments: &[Datum], budget: &Budget) -> Evaluated {
    let [Datum::List(records), Datum::Text(_)] = arguments else {
        return Err(NoValue::wrong_types(arguments));
    };
    let now_s = times::parse(&arguments[1..], budget)?.as_microsecond() as f64 / 1e6;
    let mut bases = [None; BASE_FIELDS.len()];
    let resolved = records.iter().map(|record| {
        for (base, label) in bases.iter_mut().zip(BASE_FIELDS) {
            *base = field(record, label).or(*base);
        }
        resolve_record(record, bases, now_s, budget)
    });
    let measurements =
        resolved.zip(records.iter()).filter(|(result, record)| result.is_err() || is_measurement(record));
    Datum::list(measurements.map(|(result, _)| result), budget)
}

/// False for a record that only sets base fields for later records. A base sum is a measurement in itself.
fn is_measurement(record: &Datum) -> bool {
    let mut labels = FIELDS.into_iter().chain(PLAIN_FIELDS).chain([BASE_SUM]);
    labels.any(|(name, number)| record.field(name).is_some() || record.field(number).is_some())
}

fn resolve_record(record: &Datum, bases: [Option<&Datum>; 5], now_s: f64, budget: &Budget) -> Evaluated {
    budget.step(RECORD_STEPS)?;
    if !matches!(record, Datum::Map(_)) {
        return Err(NoValue::failed(format_args!("a record must be a map, got {}", record.type_name())));
    }
    let add = |base: Option<&Datum>, own: Option<&Datum>| match base.zip(own) {
        Some((base, own)) => operators::add(base, own, budget).map(Some),
        None => Ok(own.or(base).cloned()),
    };
    let [base_name, base_time, base_unit, base_value, base_sum] = bases;
    let [name, time, unit, value, sum] = FIELDS.map(|label| field(record, label));
    let seconds = add(base_time, time)?.map_or(Some(0.0), |time| time.as_double());
    let seconds = seconds.ok_or_else(|| NoValue::failed("a time must be a number"))?;
    let seconds = if seconds < ABSOLUTE_SECONDS_MIN { now_s + seconds } else { seconds };
    let resolved = [
        ("n", add(base_name, name)?),
        ("t", Some(Datum::Double(seconds))),
        ("u", unit.or(base_unit).cloned()),
        ("v", add(value.and(base_value), value)?),
        ("s", add(base_sum, sum)?),
    ];
    let plain = PLAIN_FIELDS.map(|label| (label.0, field(record, label).cloned()));
    let present = resolved.into_iter().chain(plain).filter_map(|(name, value)| Some((name, value?)));
    Ok(Datum::object(present, budget)?)
}
