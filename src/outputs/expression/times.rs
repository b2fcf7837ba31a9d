//! Functions that convert times. A time is an RFC 3339 string in UTC.

use jiff::civil::Time;
use jiff::fmt::strtime;
use jiff::fmt::temporal::{DateTimeParser, Pieces};
use jiff::tz::TimeZone;
use rookery_engine::domain::timestamp::Timestamp;

use super::error::{Evaluated, NoValue};
use crate::budget::Budget;
use crate::datum::{Datum, EXACT_MAX};

/// The longest time, zone or format.
const ARGUMENT_BYTES_MAX: usize = 128;
/// The cost of printing a time, and of parsing one.
const PRINT_STEPS: usize = 16;
const PARSE_STEPS: usize = 100;

pub(super) fn from_unix(arguments: &[Datum], budget: &Budget) -> Evaluated {
    budget.step(PRINT_STEPS)?;
    let time = arguments.first().and_then(nanoseconds).and_then(|count| u64::try_from(count).ok());
    let time = time.ok_or_else(|| NoValue::failed("needs seconds since 1970, up to the year 2554"))?;
    Ok(Datum::text(&Timestamp::from_nanoseconds(time).rfc3339(), budget)?)
}

pub(super) fn to_unix(arguments: &[Datum], budget: &Budget) -> Evaluated {
    Ok(Datum::Double(parse(arguments, budget)?.as_microsecond() as f64 / 1e6))
}

fn nanoseconds(seconds: &Datum) -> Option<i128> {
    if let Some(seconds) = seconds.as_integer() {
        return Some(seconds * 1_000_000_000);
    }
    // At today's times a double resolves only microseconds.
    let seconds = seconds.as_double().filter(|seconds| seconds.abs() < EXACT_MAX)?;
    Some((seconds * 1e6).round() as i128 * 1000)
}

pub(super) fn zone(name: &str) -> Result<TimeZone, NoValue> {
    DateTimeParser::new().parse_time_zone(name).map_err(|_| {
        NoValue::failed(format_args!(
            "unknown time zone {name:?}; use a name such as Europe/Berlin, or +02:00"
        ))
    })
}

pub(super) fn parse_time(arguments: &[Datum], budget: &Budget) -> Evaluated {
    Ok(Datum::text(&parse(arguments, budget)?.to_string(), budget)?)
}

/// The arguments are the time, and optionally a zone and a format. An offset in the time overrides the zone.
pub(super) fn parse(arguments: &[Datum], budget: &Budget) -> Result<jiff::Timestamp, NoValue> {
    budget.step(PARSE_STEPS)?;
    if arguments.iter().any(|argument| argument.byte_length() > ARGUMENT_BYTES_MAX) {
        return Err(NoValue::failed(format_args!(
            "an argument must have at most {ARGUMENT_BYTES_MAX} bytes"
        )));
    }
    let (local, offset) = match arguments {
        [Datum::Text(text)] | [Datum::Text(text), Datum::Text(_)] => {
            let pieces = Pieces::parse(text.as_str()).map_err(NoValue::failed)?;
            (pieces.date().to_datetime(pieces.time().unwrap_or(Time::MIN)), pieces.to_numeric_offset())
        }
        [Datum::Text(text), Datum::Text(_), Datum::Text(format)] => {
            let fields = strtime::parse(format.as_str(), text.as_str()).map_err(NoValue::failed)?;
            (fields.to_datetime().map_err(NoValue::failed)?, fields.offset())
        }
        _ => return Err(NoValue::wrong_types(arguments)),
    };
    match (offset, arguments.get(1).and_then(Datum::as_text)) {
        (Some(offset), _) => offset.to_timestamp(local).map_err(NoValue::failed),
        (None, Some(name)) => zone(name)?.to_timestamp(local).map_err(NoValue::failed),
        (None, None) => {
            Err(NoValue::failed("the time has no UTC offset; pass its zone as the second argument"))
        }
    }
}
